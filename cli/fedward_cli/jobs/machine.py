"""The cores, GPUs and disk space that a local run can use."""

from __future__ import annotations

import functools
import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

VISIBLE_GPUS = "CUDA_VISIBLE_DEVICES"
_DRIVERS = ("/dev/nvidiactl", "/dev/dxg", "/dev/kfd")
"""NVIDIA, WSL and AMD. Without any of them, the seconds that torch takes to load are saved."""
_PRINT_MEMORY = """
from torch import cuda
print(*(cuda.get_device_properties(index).total_memory for index in range(cuda.device_count())))
"""
_MODELS_A_ROUND = 4
"""The most that the aggregator needs free to accept an update: the update, the next model and two moments."""
_RECORDS_NBYTES = 2**20


@dataclass(frozen=True, slots=True)
class Gpu:
    """A card: its entry in CUDA_VISIBLE_DEVICES, and its memory."""

    name: str
    nbytes: int


def cores() -> int:
    """Return the number of cores that this process may use; Slurm and taskset allow fewer than there are."""
    if hasattr(os, "sched_getaffinity"):
        return len(os.sched_getaffinity(0))
    return os.cpu_count() or 1


@functools.cache
def gpus() -> tuple[Gpu, ...]:
    """Return the GPUs that torch can use. Another process counts them, so that this one holds no GPU memory."""
    if not any(Path(driver).exists() for driver in _DRIVERS):
        return ()
    done = subprocess.run([sys.executable, "-c", _PRINT_MEMORY], capture_output=True, text=True, check=False)  # noqa: S603
    sizes = [] if done.returncode else done.stdout.splitlines()[-1].split()
    visible = os.environ.get(VISIBLE_GPUS)
    names = visible.split(",") if visible else map(str, range(len(sizes)))
    return tuple(Gpu(name.strip(), int(size)) for name, size in zip(names, sizes, strict=False))


def share_gpus(cards: Sequence[Gpu], sites: Sequence[str], processes: int = 1) -> dict[str, str]:
    """Return CUDA_VISIBLE_DEVICES by site; empty without GPUs.

    Each site's list starts at another card. All cards stay visible, for programs that name a second one.
    """
    names = [card.name for card in cards]
    shared = {}
    for index, site in enumerate(sites if names else ()):
        first = index * processes % len(names)
        shared[site] = ",".join(names[first:] + names[:first])
    return shared


def disk_shortage(folder: Path, model_nbytes: int) -> str | None:
    """Return a warning if the disk of a folder lacks the space for a round."""
    free = shutil.disk_usage(folder).free
    needed = _MODELS_A_ROUND * model_nbytes + _RECORDS_NBYTES
    if free >= needed:
        return None
    return (
        f"the disk of {folder} is full: {free / 1e6:,.1f} MB are free, and each update needs up to "
        f"{needed / 1e6:,.1f} MB; free some space, and if the run has ended, run the same command again"
    )
