"""Measure whether a program has failed for lack of GPU memory. Importing this module does not import torch.

`python -m fedward.gpu_memory DEVICE` prints a GPU's free and total bytes as JSON.
"""

from __future__ import annotations

import contextlib
import json
import sys
from dataclasses import dataclass
from typing import Any

from fedward_protocol.reasons import Reason, RefusedError

FULL_NBYTES = 2**28
"""With less free memory, a GPU is full. The driver, cuBLAS and cuDNN then fail in allocations of their own."""
_CUDA_ERROR_MEMORY_ALLOCATION = 2


@dataclass(frozen=True, slots=True)
class Shortage:
    """A GPU's memory in bytes at the moment when a program failed on it.

    Attributes:
        device: the GPU's index.
        total: its size; 0 if it could not be measured, as on a GPU without room for the program's CUDA context.
        available: what the program held, and what was still free.
        needed: what the program held, and the allocation that has failed; 0 if that allocation is unknown.
    """

    device: int
    total: int = 0
    available: int = 0
    needed: int = 0

    @property
    def has_passed(self) -> bool:
        """Whether another program has made room between the failure and its measurement."""
        return 0 < self.needed <= self.available - FULL_NBYTES


class _Allocations:
    """What PyTorch's allocator has failed to allocate in this process."""

    def __init__(self) -> None:
        self.is_observed = False
        self.earlier_retries = 0
        self.refused: tuple[int, int] | None = None
        """The device and the bytes of the last allocation that has failed."""

    def observe(self, device: int, nbytes: int, *_: int) -> None:
        self.refused = (device, nbytes)


_allocations = _Allocations()


def watch_allocations() -> None:
    """Record the allocations that fail from now on. Call it whenever the program has advanced."""
    torch = _torch_with_cuda()
    if torch is None:
        return
    with contextlib.suppress(AttributeError, RuntimeError):  # an old torch, or a failing driver
        _allocations.earlier_retries = _retries(torch)
        if not _allocations.is_observed:
            _allocations.is_observed = True
            torch._C._cuda_attach_out_of_memory_observer(_allocations.observe)


def find_shortage(error: BaseException) -> Shortage | None:
    """Measure the GPU after an error of this process; None if a lack of its memory cannot be the cause.

    Each library words that error differently. So any RuntimeError counts if the GPU is full, or if an allocation has
    failed since the program last advanced.
    """
    torch = _torch_with_cuda()
    if isinstance(error, RefusedError) and error.reason is not Reason.BUNDLE_INVALID:
        return None  # its cause is known, whereas a bundle's refusal wraps any error
    causes = _causes(error)
    if torch is None:
        return Shortage(0) if any(map(_lacks_context, causes)) else None
    is_certain = any(isinstance(cause, torch.cuda.OutOfMemoryError) for cause in causes)
    if not (is_certain or isinstance(causes[-1], RuntimeError)):
        return None  # MONAI wraps every error in a RuntimeError, also that of an unreadable scan

    device, requested = 0, 0
    try:
        device = torch.cuda.current_device()
        if is_certain and _allocations.refused:
            device, requested = _allocations.refused
        free, total = torch.cuda.mem_get_info(device)
    except RuntimeError:
        return Shortage(device)
    if not (is_certain or free < FULL_NBYTES or _retries(torch) > _allocations.earlier_retries):
        return None
    held = torch.cuda.memory_reserved(device)
    return Shortage(device, total, available=held + free, needed=held + requested if requested else 0)


def _torch_with_cuda() -> Any:
    """Return torch if this process has started CUDA, and otherwise None."""
    torch = sys.modules.get("torch")
    cuda = getattr(torch, "cuda", None)
    return torch if cuda and cuda.is_initialized() else None


def _lacks_context(error: BaseException) -> bool:
    """Return whether an error has the code with which CUDA finds no room for a process's context."""
    return isinstance(error, RuntimeError) and getattr(error, "error_code", None) == _CUDA_ERROR_MEMORY_ALLOCATION


def _retries(torch: Any) -> int:
    # Unlike `num_ooms`, this also counts on a MIG slice in a container, where torch fails while it writes its error.
    return int(torch.cuda.memory_stats_as_nested_dict().get("num_alloc_retries", 0))


def _causes(error: BaseException | None) -> list[BaseException]:
    """Return an error and those that it was raised from."""
    causes: list[BaseException] = []
    while error is not None and error not in causes:
        causes.append(error)
        error = error.__cause__
    return causes


def _measure(device: int) -> tuple[int, int]:
    import torch

    total = torch.cuda.get_device_properties(device).total_memory
    try:
        return torch.cuda.mem_get_info(device)
    except RuntimeError as error:
        if not _lacks_context(error):  # even reading the free memory takes one
            raise
    return 0, total


if __name__ == "__main__":
    sys.stdout.write(json.dumps(_measure(int(sys.argv[1]))) + "\n")
