"""Starts training programs as forks of one process that has imported torch and MONAI: for `fedward run`, on Linux.

    python -m fedward.forkserver SOCKET MODULE...      the server
    python forkserver.py PROGRAM [ARGUMENTS]           in place of: python -m fedward PROGRAM [ARGUMENTS]

The second is a small process that stands for the program: it hands over its surroundings, passes signals on and ends as
the program ends; if it is killed, so is the program. multiprocessing's fork server serves only the process that started
it and its children, and runs functions, not programs.
"""

from __future__ import annotations

import contextlib
import gc
import importlib
import json
import os
import select
import signal
import socket
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

VARIABLE = "FEDWARD_FORKSERVER"
"""Environment variable that names the server's socket."""
CLIENT = (sys.executable, "-I", "-S", __file__)
"""The command that takes the place of `python -m fedward`."""


def serve(address: Path, modules: list[str]) -> list[str]:
    """Fork a process for each request; returns only in those, with the arguments of the program to run.

    The programs stay in this process group, so killing the group ends them all.
    """
    address.unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(str(address))
    listener.listen(256)
    gc.disable()  # collections would take a third of the time, and find almost nothing
    for name in modules:
        with contextlib.suppress(Exception):  # the program will fail in the same way, with a message
            importlib.import_module(name)
    gc.freeze()  # keeps the pages of what was imported shared
    gc.enable()
    programs: dict[int, _Program] = {}
    while True:
        clients = {each.client: each for each in programs.values() if each.has_client}
        files: list[int | socket.socket] = [listener, *programs, *clients]
        ready = select.select(files, [], [])[0]
        for client in clients.keys() & ready:
            clients[client].take_signal()
        for handle in programs.keys() & ready:
            programs.pop(handle).end(handle)
        if listener in ready:
            client, _ = listener.accept()
            try:
                _, streams, _, _ = socket.recv_fds(client, 1, 3)
                request = json.loads(client.makefile("rb", buffering=0).readline())
            except (OSError, ValueError):  # the client was killed meanwhile
                continue
            process = os.fork()
            if process == 0:
                _close(listener, client, *clients, *programs)
                return _take_over(request, streams)
            _close(*streams)
            programs[_open_process(process)] = _Program(process, client)


@dataclass(slots=True)
class _Program:
    """A program that runs, and the client that stands for it."""

    process: int
    client: socket.socket
    has_client: bool = True

    def take_signal(self) -> None:
        """Pass a signal on; a client that has gone takes its program with it."""
        received = self.client.recv(1)
        self.has_client = bool(received)
        with contextlib.suppress(ProcessLookupError):
            os.kill(self.process, received[0] if received else signal.SIGKILL)

    def end(self, handle: int) -> None:
        """Send the program's exit code to the client."""
        code = os.waitstatus_to_exitcode(os.waitpid(self.process, 0)[1])
        with contextlib.suppress(OSError):
            self.client.sendall(str(code if code >= 0 else 128 - code).encode())
        _close(handle, self.client)


def _open_process(process: int) -> int:
    if sys.platform == "linux":
        return os.pidfd_open(process)
    raise OSError("the fork server needs Linux")


def _close(*files: int | socket.socket) -> None:
    for each in files:
        os.close(each) if isinstance(each, int) else each.close()


def _take_over(request: dict[str, Any], files: list[int]) -> list[str]:
    """Make this fork what a new interpreter in the client's place would be; return the arguments."""
    for number, file in enumerate(files):
        os.dup2(file, number)
        os.close(file)
    os.chdir(request["folder"])
    os.environ.clear()
    os.environ.update(request["environment"])
    sys.dont_write_bytecode = bool(os.environ.get("PYTHONDONTWRITEBYTECODE"))
    # Python's own random numbers are seeded anew after a fork; those of NumPy, torch and MONAI are not.
    if numpy := sys.modules.get("numpy"):
        numpy.random.seed()
    if torch := sys.modules.get("torch"):
        torch.seed()
    if transforms := sys.modules.get("monai.transforms"):
        transforms.Randomizable.R.seed()
    arguments: list[str] = request["arguments"]
    if not hasattr(sys.modules.get(arguments[0]), "__path__"):  # of a package, only its __main__ runs
        sys.modules.pop(arguments[0], None)  # runpy warns of a module that is there already
    return arguments


def start(address: str, arguments: list[str]) -> int:
    """Let the server run a program; return its exit code."""
    client = socket.socket(socket.AF_UNIX)
    try:
        client.connect(address)
    except OSError:  # no server any more, or not yet
        os.execv(sys.executable, [sys.executable, "-m", "fedward", *arguments])  # noqa: S606
    request = {"arguments": arguments, "environment": dict(os.environ), "folder": str(Path.cwd())}
    socket.send_fds(client, [b"\0"], [0, 1, 2])
    client.sendall(json.dumps(request).encode() + b"\n")
    signal.signal(signal.SIGTERM, lambda number, _: client.sendall(bytes([number])))
    return int(client.recv(16) or 1)


if __name__ == "__main__":
    if __package__:
        from fedward.__main__ import main

        main(serve(Path(sys.argv[1]), sys.argv[2:]))
    else:
        sys.exit(start(os.environ[VARIABLE], sys.argv[1:]))
