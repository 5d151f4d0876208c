"""Run Fedward and other Python programs, and measure their CPU time and memory."""

from __future__ import annotations

import os
import resource
import subprocess
import sys

FEDWARD = ("-m", "fedward_cli.main")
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
