"""Supply the device with batches of crops."""

from __future__ import annotations

import itertools
import math
import time
from collections.abc import Iterable, Iterator, Sequence

import torch
from torch.utils.data import DataLoader

from fedward_imaging.memory import memory_budget
from fedward_imaging.segmentation.augmentation import Crop, augment
from fedward_imaging.segmentation.cases import Item, loading_bytes
from fedward_imaging.segmentation.sampling import Index, Sampler, Samples
from fedward_imaging.segmentation.specification import volume_patch
from fedward_imaging.segmentation.transforms import mirrored_axes
from fedward_imaging.training.transfer import copy_ahead
from fedward_protocol.plan import Plan

_PREFETCHED_BYTES = 2**30
"""The most that a DataLoader's workers hold in /dev/shm, which has 2 GiB in a trainer's pod by default."""
_GROUP_BYTES = 2**24
"""Small crops are loaded and augmented together up to this size; a large batch in one piece would fill /dev/shm."""
_MOST_WORKERS = 32
"""A pod without a CPU limit sees all cores of its node."""


def sampler_of(cases: Sequence[Item], plan: Plan) -> Sampler:
    """Return what draws the plan's crops."""
    training = plan.training
    return Sampler(cases, volume_patch(plan), mirrored_axes(plan), training.augmentation, training.foreground_fraction)


def worker_count(device: torch.device) -> int:
    """Return the processes that load for a GPU: all cores but one. On a CPU, they would only slow the training."""
    return min(max(1, torch.get_num_threads() - 1), _MOST_WORKERS) if device.type == "cuda" else 0


def load_batches(
    cases: Sequence[Item],
    batches: Sequence[Sequence[Index]],
    plan: Plan,
    device: torch.device,
    workers: int,
    waits: list[float],
) -> Iterator[Iterable[Crop]]:
    """Yield the crops of each batch, on the device. They must be used up before the next batch is taken.

    Args:
        cases: to draw from.
        batches: the indices of each.
        plan: the job.
        device: augments the crops.
        workers: most processes that read them; with 0, this one does.
        waits: gets the seconds of each wait for them.
    """
    sampler = sampler_of(cases, plan)
    crop_bytes = 4 * (len(plan.data.modalities) + 1) * sampler.expected_voxels()
    size = max(1, min(plan.training.batch_size, _GROUP_BYTES // crop_bytes))
    groups = [batch[start : start + size] for batch in batches for start in range(0, len(batch), size)]
    room = _PREFETCHED_BYTES // (size * crop_bytes)
    workers = min(workers, room)
    if workers and (nbytes := loading_bytes(cases)):  # each prepares the cases that are not in the cache
        workers = min(workers, max(1, memory_budget() // nbytes))
    ahead = min(room // workers, max(2, plan.training.batch_size // size)) if workers else None
    loader = DataLoader(
        sampler,
        batch_size=None,
        sampler=groups,
        num_workers=workers,
        collate_fn=_unchanged,
        prefetch_factor=ahead,
        pin_memory=device.type == "cuda",
    )
    loaded = iter(loader)  # draws from torch's generator, so it must come before an epoch is seeded
    # DP-SGD takes one patient at a time, so its batch may be far larger than the GPU's memory.
    groups_at_once = 1 if plan.training.differential_privacy else math.ceil(plan.training.batch_size / size)
    copied = copy_ahead(((each, each.tensors()) for each in _timed(loaded, waits)), device, groups_at_once)
    crops = (crop for each, tensors in copied for crop in augment(each.with_tensors(tensors), sampler.patch, device))
    for batch in batches:
        yield itertools.islice(crops, len(batch))


def _unchanged(samples: object) -> object:
    return samples


def _timed(loader: Iterable[Samples], waits: list[float]) -> Iterator[Samples]:
    """Yield the loader's items, and append the seconds that each took to `waits`."""
    asked_at = time.monotonic()
    for item in loader:
        waits.append(time.monotonic() - asked_at)
        yield item
        asked_at = time.monotonic()
