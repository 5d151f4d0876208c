"""The cores, GPUs and disk space that a local run can use."""

from __future__ import annotations

import functools
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path
from typing import Any

VISIBLE_GPUS = "CUDA_VISIBLE_DEVICES"
_DRIVERS = ("/dev/nvidiactl", "/dev/dxg", "/dev/kfd")
"""NVIDIA, WSL and AMD. Without any of them, the seconds that torch takes to load are saved."""
_EXAMINE = """
import json
from torch import cuda
from fedward_imaging.gpu_check import examine
report = examine()
cards = range(cuda.device_count() if cuda.is_initialized() else 0)
print(json.dumps(report | {"sizes": [cuda.get_device_properties(index).total_memory for index in cards]}))
"""
_CUDA_12 = (
    "pip install --force-reinstall 'torch>=2.10,<2.14' torchvision --index-url https://download.pytorch.org/whl/cu126"
)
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
def _examine() -> dict[str, Any]:
    """Return the GPU check's report and the cards' sizes. Another process runs it, so this one holds no GPU memory."""
    has_driver = any(Path(driver).exists() for driver in _DRIVERS)
    if not has_driver or os.environ.get(VISIBLE_GPUS) in ("", "-1") or find_spec("torch") is None:
        return {"problem": None, "sizes": []}
    done = subprocess.run([sys.executable, "-c", _EXAMINE], capture_output=True, text=True, check=False)  # noqa: S603
    if done.returncode:
        last_line = done.stderr.strip().rpartition("\n")[2]
        return {"problem": last_line or f"the check ended with exit code {done.returncode}", "sizes": []}
    report: dict[str, Any] = json.loads(done.stdout.splitlines()[-1])
    return report


def gpu_warning() -> str | None:
    """Return why torch cannot train on this machine's NVIDIA card, and the remedy; None if it can, or there is none."""
    report = _examine()
    # WSL and AMD's integrated graphics have a driver's file also without a card to train on.
    if not report["problem"] or shutil.which("nvidia-smi") is None:
        return None
    effect = "training on it will probably fail" if report["sizes"] else "training runs on the CPU"
    return (
        f"PyTorch cannot use the GPU, so {effect}: {report['problem']}. With a driver before 580, or a V100 or older, "
        f"run: {_CUDA_12}. To train on the CPU, set {VISIBLE_GPUS}=-1"
    )


@functools.cache
def gpus() -> tuple[Gpu, ...]:
    """Return the GPUs that torch finds."""
    sizes = _examine()["sizes"]
    visible = os.environ.get(VISIBLE_GPUS)
    names = visible.split(",") if visible else map(str, range(len(sizes)))
    return tuple(Gpu(name.strip(), size) for name, size in zip(names, sizes, strict=False))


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
