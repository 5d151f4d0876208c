"""Fork servers that all runs of a test worker share, so that each module is imported once."""

from __future__ import annotations

import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager

import pytest
from hack.kube.waiting import wait_until

from fedward import forkserver
from fedward_cli.local import reaper
from fedward_cli.local.processes import SHARED_FORKSERVERS, environment, forkserver_argv, shared_socket
from fedward_imaging.training.openmp import limit_spinning

Share = Callable[[Sequence[str]], None]
"""Starts a server of these modules, which runs use from then on, also those of a `fedward` command."""


@contextmanager
def shared_servers() -> Iterator[Share]:
    """The servers end with this context, or with a worker that is killed."""
    limit_spinning()
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="fedward-"))  # a socket needs a short path
        stack.enter_context(pytest.MonkeyPatch.context()).setenv(SHARED_FORKSERVERS, folder)
        command = [sys.executable, "-I", "-S", reaper.__file__]
        reaping = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0))
        stack.callback(reaping.kill)

        def share(modules: Sequence[str]) -> None:
            if not forkserver.is_available():
                return
            socket = shared_socket(modules)
            server = subprocess.Popen(
                forkserver_argv(socket, modules),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                env=environment(1),
                cwd=folder,
                start_new_session=True,
            )
            stack.enter_context(server)
            stack.callback(server.kill)
            reaping.stdin.write(f"+{server.pid}\n".encode())
            wait_until("the fork server listens", socket.exists)

        yield share
