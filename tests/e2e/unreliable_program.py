"""The toy program. At north it fails in round 2 for as long as its pod lives, and hangs once in round 3."""

import time
from pathlib import Path

import toy_program

import fedward


def is_first_time(name: str) -> bool:
    marker = fedward.job().state / name
    is_first = not marker.exists()
    marker.touch()
    return is_first


def work(model: toy_program.Model, site: str, task: fedward.Task) -> int:
    fault = Path("/tmp/fault")
    if (site, task.round) == ("north", 2) and is_first_time("failed"):
        fault.touch()
    if fault.exists():
        raise RuntimeError("CUDA error: unknown error")
    if (site, task.round) == ("north", 3) and is_first_time("hung"):
        time.sleep(1e6)
    return toy_program.work(model, site, task)


if __name__ == "__main__":
    toy_program.main(work)
