"""Run Fedward and other Python programs, and measure their CPU time."""

from __future__ import annotations

import os
import resource
import subprocess
import sys

FEDWARD = ("-m", "fedward_cli.main")


def cpu_seconds(*arguments: object, **variables: str) -> float:
    """Run Python; return the CPU time of the process and its descendants."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    command = [sys.executable, *map(str, arguments)]
    subprocess.run(command, check=True, stdout=sys.stderr, env=os.environ | variables)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
