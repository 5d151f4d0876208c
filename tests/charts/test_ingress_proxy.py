"""The ingress proxy forwards known server names only; nginx runs with the chart's configuration."""

from __future__ import annotations

import contextlib
import select
import shutil
import socket
import ssl
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
from hack.federation.helm import of_kind, render
from hack.kube.control_plane import free_ports, listens
from hack.kube.waiting import wait_until

from fedward_cli.cluster.firewall import API_SERVER_NAME, name_for_checks

LIMIT = 3
MODULES = Path("/etc/nginx/modules-enabled/50-mod-stream.conf")

pytestmark = pytest.mark.charts


class DnsServer:
    """Records the queried names, and answers NXDOMAIN."""

    def __init__(self) -> None:
        self.queried: set[str] = set()
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.bind(("127.0.0.1", 0))
        self.port: int = self._socket.getsockname()[1]
        threading.Thread(target=self._answer, daemon=True).start()

    def _answer(self) -> None:
        while True:
            try:
                query, client = self._socket.recvfrom(512)
            except OSError:
                return
            labels, at = [], 12
            while query[at]:
                labels.append(query[at + 1 : at + 1 + query[at]].decode())
                at += 1 + query[at]
            self.queried.add(".".join(labels))
            self._socket.sendto(query[:2] + b"\x81\x83" + query[4:6] + bytes(6) + query[12:], client)

    def close(self) -> None:
        self._socket.close()


@pytest.fixture(scope="module")
def proxy(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[int, DnsServer]]:
    if not (shutil.which("nginx") and MODULES.exists()):
        pytest.skip("no nginx with its stream module")
    folder, dns, (port, health) = tmp_path_factory.mktemp("proxy"), DnsServer(), free_ports(2)
    limited = {"connectionsPerAddress": LIMIT}
    manifests = render("hub", values={"ingressProxy": limited})
    text: str = of_kind(manifests, "ConfigMap")["fedward-ingress-proxy"]["data"]["nginx.conf"]
    for original, local in (
        (" valid=10s", f":{dns.port} ipv6=off valid=10s"),
        ("listen 8443 ", f"listen {port} "),
        ("listen 8081;", f"listen {health};"),
        ("127.0.0.0/8 1;", "127.0.0.0/31 1;"),  # so that the other local addresses stand for public ones
        ("pid /tmp/", f"pid {folder}/"),
        ("/dev/stdout", f"{folder}/access.log"),
    ):
        assert text.count(original) == 1, original
        text = text.replace(original, local)
    (folder / "mounted.conf").write_text(text)
    (container,) = of_kind(manifests, "Deployment")["fedward-ingress-proxy"]["spec"]["template"]["spec"]["containers"]
    (script,) = container["args"]
    script = script.replace("/tmp/", f"{folder}/").replace("/etc/nginx/nginx.conf", f"{folder}/mounted.conf")
    (folder / "resolv.conf").write_text("search svc.cluster.local\nnameserver 127.0.0.1\noptions ndots:5\n")
    script = script.replace("/etc/resolv.conf", f"{folder}/resolv.conf")
    process = subprocess.Popen([*container["command"], script], stderr=subprocess.PIPE)
    try:
        wait_until("nginx listens", lambda: listens(port) or process.poll() is not None)
        assert process.poll() is None, process.stderr and process.stderr.read().decode()
        yield port, dns
    finally:
        process.terminate()
        process.wait()
        dns.close()


def test_a_given_resolver_replaces_that_of_the_pod() -> None:
    manifests = render("hub", values={"ingressProxy": {"resolver": "192.0.2.53"}})
    assert "resolver 192.0.2.53 " in of_kind(manifests, "ConfigMap")["fedward-ingress-proxy"]["data"]["nginx.conf"]


@pytest.mark.linux
def test_one_public_address_cannot_keep_others_out(proxy: tuple[int, DnsServer]) -> None:
    with contextlib.ExitStack() as stack:

        def connect(source: str, count: int) -> list[socket.socket]:
            target = ("127.0.0.1", proxy[0])
            return [
                stack.enter_context(socket.create_connection(target, source_address=(source, 0))) for _ in range(count)
            ]

        def closed(connections: list[socket.socket]) -> int:
            return len(select.select(connections, [], [], 0)[0])

        others = [*connect("127.0.0.1", 3 * LIMIT), *connect("127.0.0.3", LIMIT)]
        greedy = connect("127.0.0.2", LIMIT + 2)

        wait_until("two are refused", lambda: closed(greedy), is_it=lambda count: count >= 2)
        assert (closed(greedy), closed(others)) == (2, 0)


@pytest.mark.parametrize(
    "values",
    [
        {"service": {"type": "NodePort"}},
        {"service": {"externalTrafficPolicy": "Cluster"}},
        {"service": {"type": "ClusterIP", "externalTrafficPolicy": "Local"}},
        {"connectionsPerAddress": 0},
    ],
)
def test_there_is_no_limit_where_the_service_hides_addresses_or_none_is_wanted(values: dict[str, object]) -> None:
    config = of_kind(render("hub", values={"ingressProxy": values}), "ConfigMap")["fedward-ingress-proxy"]
    assert "limit_conn" not in config["data"]["nginx.conf"]


def test_the_proxy_listens_on_ipv4_and_where_it_exists_on_ipv6(proxy: tuple[int, DnsServer]) -> None:
    interfaces = Path("/proc/net/if_inet6")
    has_ipv6 = interfaces.exists() and " lo\n" in interfaces.read_text()
    for address in ("127.0.0.1", "::1") if has_ipv6 else ("127.0.0.1",):
        socket.create_connection((address, proxy[0])).close()


@pytest.mark.parametrize(
    ("name", "upstream"),
    [
        (API_SERVER_NAME, "kubernetes.default.svc.cluster.local"),
        ("brain-tumour-2.team-1.fed.example.org", "brain-tumour-2-aggregator.team-1.svc.cluster.local"),
        (name_for_checks("fed.example.org"), "kubernetes.default.svc.cluster.local"),
        (None, None),
        ("fed.example.org", None),
        ("research.fed.example.org", None),
        ("a.brain.research.fed.example.org", None),
        ("brain.research.fedxexample.org", None),
        ("brain.research.fed.example.org.elsewhere.example", None),
        ("kubernetes.default.svc.cluster.local", None),
        ("fedward-gateway.fedward.svc", None),
    ],
)
def test_only_server_names_of_the_federation_have_an_upstream(
    proxy: tuple[int, DnsServer], name: str | None, upstream: str | None
) -> None:
    port, dns = proxy
    dns.queried.clear()
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    raw = socket.create_connection(("127.0.0.1", port))
    with raw, pytest.raises((ssl.SSLError, ConnectionError)):
        context.wrap_socket(raw, server_hostname=name)
    assert dns.queried == ({upstream} if upstream else set())
