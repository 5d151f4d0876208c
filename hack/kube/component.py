"""A process of a test cluster; errors contain the end of its log."""

from __future__ import annotations

import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from hack import reaping
from hack.kube.waiting import PATIENCE_S

_STOP_S = 10.0
_POLL_S = 0.05
_TAIL = 2000


class ComponentError(Exception):
    """A component ended unexpectedly, or was not ready in time."""


class Component:
    """A running process, which ends with this one at the latest."""

    def __init__(self, command: Sequence[str | Path], log: Path, name: str | None = None) -> None:
        self.name, self._log = name or Path(command[0]).name, log
        self._command = [str(part) for part in command]
        self._start()

    def _start(self) -> None:
        # Linux divides the processors among sessions first, and each trainer and forked operator has its own.
        with self._log.open("ab") as output:
            self._process = subprocess.Popen(self._command, stdout=output, stderr=output, start_new_session=True)
        reaping.register(self.pid)

    def ensure_running(self) -> None:
        """Start it again if it was stopped or has died."""
        if self._process.poll() is not None:
            reaping.unregister(self.pid)
            self._start()

    @property
    def pid(self) -> int:
        """The process's id."""
        return self._process.pid

    def wait_until(self, is_ready: Callable[[], bool]) -> None:
        """Wait until it is ready.

        Raises:
            ComponentError: it died, or took longer.
        """
        ends_at = time.monotonic() + PATIENCE_S
        while not is_ready():
            if self._process.poll() is not None:
                raise ComponentError(f"{self.name} ended with {self._process.returncode}:\n{self._tail()}")
            if time.monotonic() > ends_at:
                raise ComponentError(f"{self.name} was not ready within {PATIENCE_S} s:\n{self._tail()}")
            time.sleep(_POLL_S)

    def stop(self) -> None:
        """End it, and wait until it has ended."""
        self._process.terminate()
        try:
            self._process.wait(_STOP_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        reaping.unregister(self.pid)

    def kill(self) -> None:
        """End it as the kernel does."""
        self._process.kill()
        self._process.wait()
        reaping.unregister(self.pid)

    def _tail(self) -> str:
        return self._log.read_text(errors="replace")[-_TAIL:]


def leave_running(pids: Iterable[int]) -> None:
    """Let these components run on after this process has ended."""
    for pid in pids:
        reaping.unregister(pid)


def command_of(pid: int) -> str:
    """Return a process's command line, empty if it has ended."""
    try:
        return Path(f"/proc/{pid}/cmdline").read_text()
    except OSError:
        return ""


def kill_all(pids: Iterable[int], folder: Path) -> None:
    """Kill those of these processes that use `folder`; the other ids belong to new processes."""
    for pid in pids:
        if str(folder) in command_of(pid):
            os.kill(pid, signal.SIGKILL)
