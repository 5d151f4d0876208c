"""Measure how fast the training program works through its cases."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

from fedward_protocol.wire import federation_pb2 as pb

WINDOW_S = 60.0
"""The throughput is an average over this time."""
WAITS_FOR_DATA = "waits-for-data"
"""An empty file in the state folder of a trainer whose GPU mostly waits for data; `fedward run` reports it."""
WAITS_FOR_DATA_WARNING = (
    "the GPU waits for data more than half of the time; if the trainer's log warns of the cache or of /dev/shm, "
    "enlarge that; otherwise give the trainer more cores, or put its data on a faster disk"
)


@dataclass(frozen=True, slots=True)
class _Step:
    ended: float
    cases: int
    data_wait: float | None
    amp_scale: float | None


class Throughput:
    """Counts training cases, and measures cases per second and the wait for data over the last minute."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._total = 0
        self._recent: deque[_Step] = deque()

    def add(self, cases: int, data_wait: float | None = None, amp_scale: float | None = None) -> None:
        """Count cases that were just processed."""
        self._total += cases
        self._recent.append(_Step(self._clock(), cases, data_wait, amp_scale))

    def read(self, stage: str) -> pb.Throughput:
        """Return the total number of processed cases, and while `stage` is "train" also the recent speed.

        The speed consists of the cases per second and the share of time spent waiting for data.
        """
        now = self._clock()
        while self._recent and (stage != "train" or now - self._recent[0].ended > WINDOW_S):
            self._recent.popleft()
        throughput = pb.Throughput(cases=self._total)
        if not self._recent:
            return throughput
        first, *later = self._recent
        last = self._recent[-1]
        if later and now > first.ended:
            throughput.cases_per_second = sum(step.cases for step in later) / (now - first.ended)
        waits = [step.data_wait for step in later if step.data_wait is not None]
        if waits and last.ended > first.ended:
            throughput.data_wait_ratio = min(sum(waits) / (last.ended - first.ended), 1.0)
        if last.amp_scale is not None:
            throughput.amp_scale = last.amp_scale
        return throughput

    def mostly_waits(self, measured: pb.Throughput) -> bool:
        """Return whether the training program spends more than half of its time waiting for data.

        The result is False until the recent measurements span half a minute.
        """
        is_settled = bool(self._recent) and self._recent[-1].ended - self._recent[0].ended >= WINDOW_S / 2
        return is_settled and measured.data_wait_ratio > 0.5
