"""Run Fedward and other Python programs, and measure their CPU time and memory."""

from __future__ import annotations

import ctypes
import os
import resource
import subprocess
import sys
from contextlib import suppress

FEDWARD = ("-m", "fedward_cli.main")
_PR_SET_CHILD_SUBREAPER = 36
_PRINT_PEAK = """
import resource, subprocess, sys
subprocess.run(sys.argv[1:], check=True, stdout=sys.stderr)
print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)
"""


def peak_megabytes(*arguments: object) -> float:
    """Run Python on Linux; return the resident memory of the largest among the process and its descendants."""
    # A process's peak starts at its parent's, so a small process stands in between.
    command = [sys.executable, "-c", _PRINT_PEAK, sys.executable, *map(str, arguments)]
    return int(subprocess.check_output(command)) * 1024 / 1e6


def cpu_seconds(*arguments: object, **variables: str) -> float:
    """Run Python; return the CPU time of the process and its descendants."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    command = [sys.executable, *map(str, arguments)]
    subprocess.run(command, check=True, stdout=sys.stderr, env=os.environ | variables)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def adopt_orphans() -> None:
    """Become the parent of descendants that outlive their own, so that their usage can be counted. Needs Linux."""
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def cpu_seconds_with_workers(*arguments: object) -> float:
    """Like `cpu_seconds`, without a GPU, and with the workers of a fork server that outlives the process."""
    adopt_orphans()
    seconds = cpu_seconds(*arguments, CUDA_VISIBLE_DEVICES="-1")
    with suppress(ChildProcessError):
        while True:
            *_, usage = os.wait3(0)
            seconds += usage.ru_utime + usage.ru_stime
    return seconds
