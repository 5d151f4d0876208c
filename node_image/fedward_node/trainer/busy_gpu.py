"""Wait for a GPU whose memory other programs hold, and refuse one that is too small. Only sizes decide which it is."""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import math
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass

from fedward.gpu_memory import FULL_NBYTES, Shortage
from fedward_autoconfig.segmentation.step_memory import step_memory_gib
from fedward_protocol.backoff import Backoff
from fedward_protocol.plan import Plan
from fedward_protocol.quantities import GPU_MEMORY_BYTES, GPU_SITES, read_variable
from fedward_protocol.reasons import Reason, RefusedError

_GIB = 2**30
_MIN_FREE_NBYTES = _GIB
"""With less free memory, starting a program or the check of the GPU is not worth a try."""
_LIBRARIES_NBYTES = _GIB
"""The most that cuDNN and cuBLAS take in a program, and therefore not in the process that measures the free memory."""
_ESTIMATE_MARGIN = 1.25
"""A step's estimate alone refuses a GPU only if it is so many times larger. One of "8 GB" has less than 8 GiB."""
_PATIENCE_S = 86_400.0
"""How long a script or a bundle waits, whose need may exceed any GPU, and any site beside other local sites."""
_SIBLING_PATIENCE_S = 600.0
"""How long a site waits before its first result, if other sites of its local run use its GPU.

They may be the ones that hold the memory, and they keep it until the run ends.
"""
_MEASURING_S = 300.0
_PAUSES = Backoff(2.0, 30.0)
_REMEDY = "lower model.auto.memory to the memory of the smallest GPU, or reduce the batch size or the patch"

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Memory:
    """A GPU's free and total bytes."""

    free: int
    total: int

    def lacks(self, nbytes: int) -> bool:
        """Return whether other programs keep this site from having `nbytes`, or all that it could ever have."""
        return self.free < min(nbytes, _capacity(self.total))

    @property
    def is_shared(self) -> bool:
        return self.lacks(self.total)


def _share(total: int) -> int:
    """Return how much of a GPU belongs to this site. Only the sites of a local run share one."""
    return min(total, read_variable(GPU_MEMORY_BYTES) or total // (read_variable(GPU_SITES) or 1))


def _capacity(total: int) -> int:
    """Return the bytes that this site can count on while no other program uses its GPU."""
    # CUDA's context and libraries take some, and more on a larger GPU.
    return min(_share(total), total - max(_GIB, total // 50))


def _too_small(shortage: Shortage, plan: Plan) -> RefusedError | None:
    """Return the refusal of a GPU that would not suffice even without other programs; None if it may."""
    size = _share(shortage.total)
    estimated = (step_memory_gib(plan) or 0) * _GIB
    was_alone = shortage.available >= _capacity(shortage.total) and not shortage.has_passed
    if not (was_alone or shortage.needed > size or estimated > _ESTIMATE_MARGIN * shortage.total):
        return None
    least = max(shortage.needed, size)
    needs = f"about {_gib(estimated)}" if estimated > least else f"more than {_gib(least)}"
    if size < shortage.total:
        cause = f"the job needs {needs}, and this site's share of the GPU is {_gib(size)}"
        remedy = "run fewer sites, lower model.auto.memory to that share, or reduce the batch size or the patch"
        return RefusedError(Reason.GPU_OUT_OF_MEMORY, cause, remedy)
    return RefusedError(Reason.GPU_OUT_OF_MEMORY, f"the job needs {needs}, and the GPU has {_gib(size)}", _REMEDY)


class GpuWait:
    """Waits while other programs hold the memory of a trainer's GPU. Cancelling a call ends its wait at once.

    Args:
        clock: returns the time in seconds.

    Attributes:
        report: receives True when a wait begins, and False when it ends.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self.report: Callable[[bool], None] = lambda _: None
        self._clock = clock
        self._failed_at: float | None = None
        self._failures = 0
        self._has_result = False

    def note_result(self) -> None:
        """Record that the program has completed a task."""
        self._failed_at = None
        self._failures = 0
        self._has_result = True

    async def after_check(self, devices: int) -> bool | None:
        """Wait until the GPUs have room for their check, which has failed.

        Returns:
            Whether one of them was full; None if they cannot be measured.
        """
        was_full = False
        for device in range(devices):
            memory = await measure(device)
            if memory is None:
                return None
            if memory.lacks(_MIN_FREE_NBYTES):
                was_full = True
                await self._wait(device, memory, _MIN_FREE_NBYTES, math.inf)
        return was_full

    async def after_failure(self, shortage: Shortage, plan: Plan, *, is_fresh: bool) -> bool:
        """Wait until a program that has ended with `shortage` can be started again.

        Args:
            shortage: what the program has measured.
            plan: the job.
            is_fresh: whether that process has completed no task. Otherwise it may have leaked memory.

        Returns:
            Whether other programs hold the GPU. If not, the failure counts as a crash.

        Raises:
            RefusedError: the GPU is too small, or the wait has taken too long.
        """
        is_measured = shortage.total > 0
        if is_measured and is_fresh and (refused := _too_small(shortage, plan)):
            raise refused
        memory = await measure(shortage.device)
        if memory is None or not memory.is_shared:
            return False
        if not is_measured and not memory.lacks(_MIN_FREE_NBYTES):
            return False  # a bug, such as an index out of bounds, also leaves CUDA unable to measure

        needed = _MIN_FREE_NBYTES
        if is_fresh and shortage.has_passed:
            needed = max(needed, shortage.needed)
        elif is_fresh:
            too_little = shortage.available
            if self._failures:
                # What is free now has not sufficed. Each further start would only take it from the other programs.
                too_little = max(too_little, min(memory.free, shortage.available + _LIBRARIES_NBYTES))
            needed = max(needed, shortage.needed, too_little + FULL_NBYTES)
        if self._failed_at is None:
            self._failed_at = self._clock()
        self._failures += 1
        await self._wait(shortage.device, memory, needed, self._failed_at + self._patience_s(plan))
        return True

    def _patience_s(self, plan: Plan) -> float:
        has_siblings = (read_variable(GPU_SITES) or 1) > 1
        if has_siblings:
            return _PATIENCE_S if self._has_result else _SIBLING_PATIENCE_S
        return math.inf if plan.model.is_built_in else _PATIENCE_S

    async def _wait(self, device: int, memory: Memory, needed: int, until: float) -> None:
        """Pause until `needed` bytes are free or the GPU can no longer be measured; refuse at the time `until`."""
        _log.warning(
            "waiting for the GPU, whose memory other programs hold: %s of %s are free, and the job needs at least %s",
            *map(_gib, (memory.free, memory.total, needed)),
            extra={"reason": Reason.GPU_BUSY.value},
        )
        self.report(True)
        try:
            pauses = max(1, self._failures)
            while self._clock() < until:
                await asyncio.sleep(_PAUSES.after(pauses))
                latest = await measure(device)
                if latest is None or not latest.lacks(needed):
                    _log.info("the wait for the GPU is over")
                    return
                memory = latest
                pauses += 1
        finally:
            self.report(False)
        cause = f"the job needs at least {_gib(needed)}, and other programs leave {_gib(memory.free)} of the GPU free"
        remedy = "end those programs, run fewer sites on the GPU, or reduce the batch size or the patch"
        raise RefusedError(Reason.GPU_OUT_OF_MEMORY, cause, remedy)


async def measure(device: int) -> Memory | None:
    """Return a GPU's memory, or None if PyTorch cannot read it.

    A child process measures, so that a trainer that waits holds no memory of the GPU.
    """
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "fedward.gpu_memory", str(device)),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.DEVNULL,
    )
    try:
        output, _ = await asyncio.wait_for(process.communicate(), _MEASURING_S)
    except TimeoutError:
        return None
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
    return Memory(*json.loads(output.splitlines()[-1])) if process.returncode == 0 else None


def _gib(nbytes: float) -> str:
    return f"{nbytes / _GIB:.1f} GiB"
