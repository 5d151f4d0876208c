"""A hospital's HTTP proxy for tests: tinyproxy with a password."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from pathlib import Path

from hack.kube.control_plane import free_ports, listens
from hack.kube.waiting import wait_until

PROGRAM = shutil.which("tinyproxy", path=f"{os.environ.get('PATH', '')}{os.pathsep}/usr/sbin")
MISSING = "no tinyproxy: install the package of that name"

USER, PASSWORD = "north", "7tunnels"
REFUSED = {"": 407, f"{USER}:guessed": 401}
"""Status codes for a missing and a wrong password; other proxies return 407 for both."""


class Tinyproxy:
    """A proxy that can be killed and restarted at the same address."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir()
        (self._port,) = free_ports(1)
        self.address = f"127.0.0.1:{self._port}"
        self._settings, self._log = folder / "tinyproxy.conf", folder / "tinyproxy.log"
        self._settings.write_text(
            f"Port {self._port}\nListen 127.0.0.1\nTimeout 600\nMaxClients 100\nLogLevel Info\n"
            f'LogFile "{self._log}"\nBasicAuth {USER} {PASSWORD}\n'
        )
        self._process: subprocess.Popen[bytes] | None = None

    def environment(self, login: str = f"{USER}:{PASSWORD}", no_proxy: str = "") -> dict[str, str]:
        """Return the environment variables that configure this proxy."""
        address = f"http://{login}{'@' if login else ''}{self.address}"
        return {"https_proxy": address, "no_proxy": no_proxy, "no_grpc_proxy": no_proxy}

    def start(self) -> None:
        """Start it, and wait until it accepts connections."""
        assert PROGRAM is not None
        self._process = subprocess.Popen([PROGRAM, "-d", "-c", str(self._settings)])
        wait_until("the proxy listens", self._listens)

    def kill(self) -> None:
        """Kill it, which closes all tunnels."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None

    def requests(self) -> list[str]:
        """Return the received requests, in order."""
        log = self._log.read_text() if self._log.exists() else ""
        return re.findall(r"Request \(file descriptor \d+\): (\S+ \S+)", log)

    def _listens(self) -> bool:
        return listens(self._port)
