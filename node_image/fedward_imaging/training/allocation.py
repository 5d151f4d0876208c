"""Make the allocation of tensors cheap on a CPU."""

from __future__ import annotations

import ctypes

import torch

_TRIM_THRESHOLD = -1
_MMAP_THRESHOLD = -3


def reuse_freed_memory() -> None:
    """Make glibc keep freed memory for the next training step, and stop PyTorch from filling new tensors.

    Mapping and filling new pages would otherwise take a quarter of the time of a small step.
    """
    torch.utils.deterministic.fill_uninitialized_memory = False  # type: ignore[attr-defined]
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is not None:  # glibc
        mallopt(_MMAP_THRESHOLD, 32 << 20)
        mallopt(_TRIM_THRESHOLD, 256 << 20)
