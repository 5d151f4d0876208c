"""Limit the transfers that run at a time, without letting slow links keep the others waiting."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager

_JUDGED_AFTER_S = 0.5
_SLOW_CHUNK_S = 0.07
"""The seconds that one chunk takes at 120 Mbit/s; slower links count as slow."""
_WAITING_SHARE = 0.9


class Slots:
    """Limits the number of concurrent transfers in one direction, and with it their memory.

    A transfer over a fast link fills gRPC's buffers, so only `fast` of them may run. One that mostly waits for its link
    holds only a chunk or two. Up to `slow` of those run in addition, each freeing a fast slot for the next transfer.
    """

    def __init__(self, fast: int, slow: int, clock: Callable[[], float] = time.monotonic) -> None:
        self.fast = asyncio.Semaphore(fast)
        self.slow_left = slow
        self.clock = clock

    @asynccontextmanager
    async def take(self) -> AsyncIterator[Slot]:
        """Wait for a free transfer slot, and hold it until the `with` block ends."""
        await self.fast.acquire()
        slot = Slot(self)
        try:
            yield slot
        finally:
            if slot.is_slow:
                self.slow_left += 1
            else:
                self.fast.release()


class Slot:
    """The slot that one running transfer holds."""

    def __init__(self, slots: Slots) -> None:
        self.is_slow = False
        self._slots = slots
        self._started = slots.clock()
        self._waited_s = 0.0
        self._chunks = 0

    @contextmanager
    def waiting_for_link(self) -> Iterator[None]:
        """Time the sending or receiving of one chunk, and move the transfer to a slow slot if its link is slow."""
        began = self._slots.clock()
        yield
        now = self._slots.clock()
        self._waited_s += now - began
        self._chunks += 1
        slow_from_s = max(_JUDGED_AFTER_S, _SLOW_CHUNK_S * self._chunks, _WAITING_SHARE * (now - self._started))
        if self._waited_s >= slow_from_s and not self.is_slow and self._slots.slow_left:
            self.is_slow = True
            self._slots.slow_left -= 1
            self._slots.fast.release()
