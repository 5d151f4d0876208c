"""The cores, GPUs and disk space that a local run can use."""

from __future__ import annotations

import functools
import json
import math
import os
import shutil
import subprocess
import sys
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from fedward_autoconfig.segmentation.step_memory import step_memory_gib
from fedward_imaging.cpu import cores
from fedward_protocol.findings import Finding
from fedward_protocol.plan import Plan
from fedward_protocol.quantities import GPU_LOCK, GPU_MEMORY_BYTES, GPU_SITES, read_variable

VISIBLE_GPUS = "CUDA_VISIBLE_DEVICES"
_DRIVERS = ("/dev/nvidiactl", "/dev/dxg", "/dev/kfd")
"""The device files of the NVIDIA, WSL and AMD drivers. If none exists, the slow import of torch is skipped."""
_EXAMINE = """
import json
from fedward_imaging.gpu_check import describe_cards, examine, usable_memory
print(json.dumps(examine() | {"sizes": usable_memory(), "cards": describe_cards()}))
"""
_CUDA_12 = (
    "pip install --force-reinstall 'torch>=2.10,<2.16' torchvision --index-url https://download.pytorch.org/whl/cu126"
)
_CONTEXT_NBYTES = 2**29
"""The GPU memory that is reserved for the CUDA context of each process."""
_WAITING_NBYTES = 2**29
"""The GPU memory that is reserved for the weights of a site while it waits for its turn."""
_SHARE_UNIT_NBYTES = 2**28
"""A site's share of a GPU is a multiple of this, so that small changes of the free memory rarely change a plan."""
_MIN_SHARE_NBYTES = 2**29
"""The least GPU memory for a site. With less, even the effort `quick` gets smaller batches than on a CPU."""
_MODELS_A_ROUND = 4
"""The disk space that the aggregator needs to accept an update, as a multiple of the model's size.

It stores the update, the next model and the two moments of the server's optimiser.
"""
_RECORDS_NBYTES = 2**20


@dataclass(frozen=True, slots=True)
class Gpu:
    """A GPU: its entry in CUDA_VISIBLE_DEVICES, its free memory, its model, and its type for mixed precision."""

    name: str
    nbytes: int
    card: str = "GPU"
    precision: str = "float16"


@functools.cache
def _examine() -> dict[str, Any]:
    """Test this machine's GPUs, and return a dictionary with any "problem" and each GPU's free bytes under "sizes".

    The test runs in a subprocess, so that this process allocates no GPU memory.
    """
    has_driver = any(Path(driver).exists() for driver in _DRIVERS)
    if not has_driver or os.environ.get(VISIBLE_GPUS) in ("", "-1") or find_spec("torch") is None:
        return {"problem": None, "sizes": []}
    done = subprocess.run([sys.executable, "-c", _EXAMINE], capture_output=True, text=True, check=False)  # noqa: S603
    if done.returncode:
        last_line = done.stderr.strip().rpartition("\n")[2]
        return {"problem": last_line or f"the check ended with exit code {done.returncode}", "sizes": []}
    report: dict[str, Any] = json.loads(done.stdout.splitlines()[-1])
    return report


def gpu_warning(*, has_script: bool = False) -> Finding | None:
    """Return a warning with cause and remedy if this machine has a GPU that PyTorch cannot use, or else None."""
    report = _examine()
    # WSL and AMD's integrated graphics have a driver's file also without a GPU to train on.
    if not report["problem"] or not (report["sizes"] or shutil.which("nvidia-smi")):
        return None
    effect = "training runs on the other GPUs" if gpus() else "training runs on the CPU"
    if has_script and report["sizes"] and not gpus():
        effect = "a script that trains on it will probably fail"
    return Finding(
        code="GpuUnusable",
        message=f"PyTorch cannot use the GPU, so {effect}: {report['problem']}.",
        remedy="With a driver before 580, or a V100 or older, "
        f"run `make setup TORCH_BUILD=cuda12` in a clone, or else: {_CUDA_12}. "
        f"To train on the CPU, set {VISIBLE_GPUS}=-1",
    )


@functools.cache
def gpus() -> tuple[Gpu, ...]:
    """Return this machine's GPUs that PyTorch can use, each with its free memory."""
    sizes = _examine()["sizes"]
    visible = os.environ.get(VISIBLE_GPUS)
    names = visible.split(",") if visible else map(str, range(len(sizes)))
    found = []
    for name, size, card in zip(names, sizes, _examine().get("cards") or [{}] * len(sizes), strict=False):
        details = (card["card"], card["precision"]) if card else ()
        if size:
            found.append(Gpu(name.strip(), size, *details))
    return tuple(found)


def memory_share(cards: Sequence[Gpu], nsites: int, *, in_turns: bool = False) -> int:
    """Return the bytes of a GPU that each site can use for tensors, if the sites train at once or take turns."""
    smallest = min(cards, key=lambda card: card.nbytes)
    share = _share_of(smallest, math.ceil(nsites / len(cards)), in_turns=in_turns)
    return max(0, share - share % _SHARE_UNIT_NBYTES)


def _share_of(card: Gpu, nsites: int, *, in_turns: bool) -> int:
    if in_turns:
        return card.nbytes - nsites * _CONTEXT_NBYTES - (nsites - 1) * _WAITING_NBYTES
    return card.nbytes // nsites - _CONTEXT_NBYTES


def takes_turns(plan: Plan) -> bool:
    """Return whether the sites of a local run take turns on their GPUs, because their steps do not fit at once."""
    cards = with_room(gpus(), len(plan.sites))
    if not 0 < len(cards) < len(plan.sites):
        return False
    return (step_memory_gib(plan) or 0) * 2**30 > memory_share(cards, len(plan.sites))


def with_room(cards: Sequence[Gpu], nsites: int) -> list[Gpu]:
    """Return the GPUs to use, leaving out the fullest until each site has enough memory.

    The result is empty if the sites do not fit.
    """
    left = list(cards)
    while left and memory_share(left, nsites) < _MIN_SHARE_NBYTES:
        left.remove(min(left, key=lambda card: card.nbytes))
    return left


def gpu_shortage(plan: Plan) -> Finding | None:
    """Return a warning if a plan trains on the CPU because its sites do not fit on the GPUs."""
    if not gpus() or any(visible_gpus(plan).values()):
        return None
    free = max(card.nbytes for card in gpus())
    return Finding(
        code="GpuMemoryShort",
        message=f"training runs on the CPU, because the GPU has only {free / 2**30:.1f} GiB free, which is not "
        "enough for all sites",
        remedy="close other programs that use it, or run fewer sites",
    )


def visible_gpus(plan: Plan) -> dict[str, str]:
    """Return the value of CUDA_VISIBLE_DEVICES for each site of a local run; empty if the variable needs no change."""
    if not (gpus() or _examine()["problem"]):
        return {}
    if script := plan.model.script:  # it may use a GPU without PyTorch, and its need for memory is unknown
        return share_gpus(gpus(), plan.sites, script.processes)
    return share_gpus(with_room(gpus(), len(plan.sites)), plan.sites) or dict.fromkeys(plan.sites, "")


def site_cards(plan: Plan) -> dict[str, Gpu]:
    """Return the GPU on which each site of a local run computes. Sites without a GPU are left out."""
    by_name = {card.name: card for card in gpus()}
    return {site: by_name[names.partition(",")[0]] for site, names in visible_gpus(plan).items() if names}


def memory_limits(plan: Plan) -> dict[str, int]:
    """Return the most bytes that each site may allocate on its GPU.

    A site that has a GPU to itself needs no limit. A script has none, because it sets up its own device.
    """
    cards = {} if plan.model.script else site_cards(plan)
    if given := read_variable(GPU_MEMORY_BYTES):
        return dict.fromkeys(cards, given)
    nsites = Counter(cards.values())
    in_turns = takes_turns(plan)
    return {site: _share_of(card, nsites[card], in_turns=in_turns) for site, card in cards.items() if nsites[card] > 1}


def gpu_variables(plan: Plan, locks: Path | None = None) -> dict[str, dict[str, str]]:
    """Return, by site, the environment variables that select its GPU and hold it to its share.

    Sites that take turns on a GPU lock a file in the folder `locks`.
    """
    variables: dict[str, dict[str, str]] = {site: {} for site in plan.sites}
    for site, names in visible_gpus(plan).items():
        variables[site][VISIBLE_GPUS] = names
    for site, limit in memory_limits(plan).items():
        variables[site][GPU_MEMORY_BYTES] = str(limit)
    # The other sites can fill a GPU despite their limits, which do not count the memory of CUDA's libraries.
    cards = site_cards(plan)
    nsites = Counter(cards.values())
    for site, card in cards.items():
        if nsites[card] > 1:
            variables[site][GPU_SITES] = str(nsites[card])
    if locks and takes_turns(plan):
        for site, card in cards.items():
            variables[site][GPU_LOCK] = str(locks.absolute() / f".gpu-{gpus().index(card)}.lock")
    return variables


def site_threads(plan: Plan) -> int:
    """Return the number of threads of each site. Local sites train at the same time."""
    return max(1, cores() // len(plan.quorum_sites))


def share_gpus(cards: Sequence[Gpu], sites: Sequence[str], processes: int = 1) -> dict[str, str]:
    """Return CUDA_VISIBLE_DEVICES by site; empty without GPUs.

    Each site's list starts at another GPU. All GPUs stay visible, for programs that name a second one.
    """
    names = [card.name for card in cards]
    shared = {}
    for index, site in enumerate(sites if names else ()):
        first = index * processes % len(names)
        shared[site] = ",".join(names[first:] + names[:first])
    return shared


def disk_shortage(folder: Path, model_nbytes: int) -> Finding | None:
    """Return a warning if the disk of a folder lacks the space for a round."""
    free = shutil.disk_usage(folder).free
    needed = _MODELS_A_ROUND * model_nbytes + _RECORDS_NBYTES
    if free >= needed:
        return None
    return Finding(
        code="DiskFull",
        message=f"the disk of {folder} is full: {free / 1e6:,.1f} MB are free, and each update needs up to "
        f"{needed / 1e6:,.1f} MB",
        remedy="free some space, and if the run has ended, run the same command again",
    )
