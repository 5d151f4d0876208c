"""Fork servers that all tests of a worker share, so that each slow module is imported once."""

from __future__ import annotations

import shlex
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from fedward import forkserver
from fedward.sockets import socket_root
from fedward_cli.local.processes import (
    SHARED_FORKSERVERS,
    environment,
    forkserver_argv,
    running_shared_server,
    shared_socket,
)
from fedward_imaging.training.openmp import limit_spinning
from hack import reaping
from hack.kube.waiting import wait_until

PLAIN = (sys.executable, "-m")
Share = Callable[[Sequence[str]], Path | None]
"""Starts a server of these modules unless it runs, and returns its socket; None on a system without fork servers.

Local runs use the server from then on, also those of a `fedward` command.
"""


@contextmanager
def shared_servers() -> Iterator[Share]:
    """The servers end with this context, or with a worker that is killed."""
    limit_spinning()
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="fedward-", dir=socket_root()))
        stack.enter_context(pytest.MonkeyPatch.context()).setenv(SHARED_FORKSERVERS, folder)

        def share(modules: Sequence[str]) -> Path | None:
            if not forkserver.is_available():
                return None
            socket = shared_socket(modules)
            if socket.exists():
                return socket
            server = subprocess.Popen(
                forkserver_argv(socket, modules),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                env=environment(1),
                cwd=folder,
                start_new_session=True,
            )
            stack.enter_context(server)
            reaping.register(server.pid)
            stack.callback(reaping.unregister, server.pid)
            stack.callback(server.kill)
            wait_until("the fork server listens", socket.exists)
            return socket

        yield share


@contextmanager
def standing_in(server: Path | None, modules: Sequence[str]) -> Iterator[None]:
    """Let a server start the programs of the local runs that look for a shared server of `modules`."""
    socket = shared_socket(modules)
    if server is None or socket is None:
        yield
        return
    aside = socket.with_suffix(".aside")
    has_own_server = socket.exists()
    if has_own_server:
        socket.rename(aside)
    socket.symlink_to(server)
    try:
        yield
    finally:
        socket.unlink()
        if has_own_server:
            aside.rename(socket)


@contextmanager
def forked_programs(server: Path | None) -> Iterator[None]:
    """Let a server start the training programs of this process, as in a local run."""
    with pytest.MonkeyPatch.context() as patch:
        if server is not None:
            patch.setenv(forkserver.VARIABLE, str(server))
        yield


@contextmanager
def forked_ranks(folder: Path) -> Iterator[None]:
    """Let the server of `forked_programs` also start the processes of torchrun, through a script in `folder`."""
    with pytest.MonkeyPatch.context() as patch:
        if forkserver.is_available():
            launcher = folder / "forking-python"
            # The first three arguments are `-u -m fedward`.
            launcher.write_text(f'#!/bin/sh\nshift 3\nexec {shlex.join(forkserver.CLIENT)} "$@"\n')
            launcher.chmod(0o700)
            patch.setenv("PYTHON_EXEC", str(launcher))
        yield


def python(modules: Sequence[str]) -> tuple[str, ...]:
    """Return `python -m`, or what takes its place while a shared server of these modules runs."""
    socket = running_shared_server(modules)
    return (*forkserver.CLIENT, "--socket", str(socket)) if socket else PLAIN
