"""Follow the soak test's job at its aggregator."""

import asyncio
import time

STALL_S = 180
"""A job that opens no round for so long has stalled."""


class Watch:
    """Observes the job, and checks that its round never falls, whatever was killed.

    Attributes:
        dropped: The rounds in which the aggregator has reported fewer updates than before.
    """

    def __init__(self, run):
        self._run = run
        self.dropped = set()
        self.begin()

    def begin(self):
        """Observe an aggregator that may be in any round."""
        self.round = 0
        self._status = None
        self._observing = asyncio.create_task(self._run.observe(self._take))

    def end(self):
        self._observing.cancel()

    async def reach(self, number):
        """Wait until a round is open; return False if the job has ended."""
        last_round = self.round
        stalled_at = time.monotonic() + STALL_S
        while self.round < number and not self._observing.done():
            self._run.check_alive()
            if self.round > last_round:
                last_round = self.round
                stalled_at = time.monotonic() + STALL_S
            assert time.monotonic() < stalled_at, f"round {self.round} has stalled:\n{self._status}"
            await asyncio.sleep(0.02)
        if self._observing.done():
            self._observing.result()
        return not self._observing.done()

    def _take(self, observation):
        status = observation.status
        assert status.state != "Failed", status.failure
        if status.state not in ("Training", "Aggregating"):
            return
        assert status.round >= self.round, "a closed round was lost"
        if status.round == self.round and status.arrived < self._status.arrived:
            self.dropped.add(status.round)
        self.round = status.round
        self._status = status
