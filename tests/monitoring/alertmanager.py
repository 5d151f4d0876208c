"""A local Alertmanager, and a mail server that keeps what it receives. Both listen only on loopback."""

from __future__ import annotations

import email
import email.policy
import re
import shutil
import socket
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from email.message import EmailMessage
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingTCPServer
from threading import Thread
from typing import Any

import yaml
from hack.kube.component import Component
from hack.kube.control_plane import free_ports

ALERTMANAGER = shutil.which("prometheus-alertmanager") or shutil.which("alertmanager")


@contextmanager
def mail_sink() -> Iterator[tuple[str, list[EmailMessage]]]:
    """Accept mail by SMTP. Yield the server's host:port, and the list to which each mail is added."""
    mails = []

    class Handler(StreamRequestHandler):
        def handle(self) -> None:
            self.wfile.write(b"220 ready\r\n")
            for line in self.rfile:
                if line.startswith(b"DATA"):
                    self.wfile.write(b"354 go on\r\n")
                    self._receive()
                self.wfile.write(b"221 bye\r\n" if line.startswith(b"QUIT") else b"250 ok\r\n")

        def _receive(self) -> None:
            content = b""
            for line in self.rfile:
                if line == b".\r\n":
                    mails.append(email.message_from_bytes(content, policy=email.policy.default))
                    return
                content += line.removeprefix(b".")

    with ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        Thread(target=server.serve_forever).start()
        try:
            yield f"127.0.0.1:{server.server_address[1]}", mails
        finally:
            server.shutdown()


@contextmanager
def alertmanager(folder: Path, resource: Mapping[str, Any], smarthost: str) -> Iterator[str]:
    """Run Alertmanager with an AlertmanagerConfig whose mail goes to `smarthost`, and yield its host:port."""
    (port,) = free_ports(1)
    (folder / "alertmanager.yaml").write_text(yaml.safe_dump(_configuration(resource, smarthost)))
    command = [
        ALERTMANAGER,
        f"--config.file={folder / 'alertmanager.yaml'}",
        f"--storage.path={folder / 'alerts'}",
        f"--web.listen-address=127.0.0.1:{port}",
        "--cluster.listen-address=",
    ]

    def is_listening() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    process = Component(command, folder / "alertmanager.log")
    try:
        process.wait_until(is_listening)
        yield f"127.0.0.1:{port}"
    finally:
        process.stop()


def _configuration(resource: Mapping[str, Any], smarthost: str) -> dict[str, Any]:
    """Translate an AlertmanagerConfig as the Prometheus Operator does, which limits its route to its namespace."""
    route = _snake_case(resource["spec"]["route"])
    matchers = [f'{each["name"]}{each["matchType"]}"{each["value"]}"' for each in route["matchers"]]
    route["matchers"] = [*matchers, f'namespace="{resource["metadata"]["namespace"]}"']
    (receiver,) = resource["spec"]["receivers"]
    configs = [_snake_case(each) | {"smarthost": smarthost, "require_tls": False} for each in receiver["emailConfigs"]]
    return {
        "route": {"receiver": "null", "group_wait": "0s", "routes": [route]},
        "receivers": [{"name": "null"}, {"name": receiver["name"], "email_configs": configs}],
    }


def _snake_case(fields: Mapping[str, Any]) -> dict[str, Any]:
    return {re.sub("([A-Z]+)", r"_\1", name).lower(): value for name, value in fields.items()}
