"""End the process groups that this process has started once it has ended itself, even if it was killed."""

import atexit
import contextlib
import functools
import subprocess
import sys
import threading

from fedward_cli.local import reaper

_LOCK = threading.Lock()
"""Clusters start in threads, and only one of them may start the reaper."""


@functools.cache
def _reaper() -> subprocess.Popen[bytes]:
    # In a session of its own, it survives a signal to this process's group.
    process = subprocess.Popen(
        [sys.executable, "-I", "-S", reaper.__file__],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        bufsize=0,
        start_new_session=True,
    )
    atexit.register(_finish, process)
    return process


def _finish(process: subprocess.Popen[bytes]) -> None:
    process.stdin.close()
    # A forked child may still hold the pipe. The reaper then acts once that has ended too.
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait(1)


def _send(line: str) -> None:
    with _LOCK:
        _reaper().stdin.write(f"{line}\n".encode())


def register(group: int) -> None:
    """End a process group with this process."""
    _send(f"+{group}")


def unregister(group: int) -> None:
    """Leave a process group alone, because it has ended or is meant to keep running."""
    _send(f"-{group}")
