"""Work queue, controller and status debouncer."""

from __future__ import annotations

import asyncio
import logging
from contextlib import asynccontextmanager
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.operator.kube.simulated_time import simulated_time

from fedward_operator.conditions import StatusWriter
from fedward_operator.kube.client import ApiError, UnavailableError
from fedward_operator.kube.controller import Controller, WorkQueue
from fedward_operator.kube.informer import Cache
from fedward_operator.kube.kinds import FEDERATED_JOB


class Reconciler:
    """Return or raise the configured result for each key, and record the times."""

    def __init__(self):
        self.results, self.times, self.running, self.most_running = {}, {}, 0, 0
        self.hangs = set()

    async def __call__(self, key):
        loop = asyncio.get_running_loop()
        self.times.setdefault(key, []).append(loop.time())
        self.running += 1
        self.most_running = max(self.most_running, self.running)
        try:
            await asyncio.sleep(7200 if key in self.hangs else 0.01)
        finally:
            self.running -= 1
        result = self.results.get(key)
        if isinstance(result, Exception):
            raise result
        return result

    def gaps(self, key):
        times = self.times[key]
        return [later - earlier - 0.01 for earlier, later in pairwise(times)]


@asynccontextmanager
async def working(workers=4):
    reconcile, results = Reconciler(), []
    clock = asyncio.get_running_loop().time
    controller = Controller("Thing", lambda *result: results.append(result), workers=workers, clock=clock)
    task = asyncio.create_task(controller.run(reconcile))
    try:
        yield controller, reconcile, results
        assert not task.done(), "a controller never ends"
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


@pytest.mark.parametrize(
    ("error", "result"),
    [
        (ApiError(403, "Forbidden", "no"), "refused"),
        (UnavailableError("connection refused"), "unavailable"),
        (KeyError("spec"), "error"),
        (TimeoutError(), "error"),
    ],
)
@simulated_time
async def test_a_failing_key_backs_off_up_to_a_minute_and_recovers(error, result):
    async with working() as (controller, reconcile, results):
        reconcile.results["bad"] = error
        controller.queue.add("bad")
        await asyncio.sleep(3600)

        gaps = reconcile.gaps("bad")
        assert 0.05 <= gaps[0] <= 0.1
        assert all(later >= earlier for earlier, later in pairwise(gaps[:12:2]))
        assert all(29 <= gap <= 60.1 for gap in gaps[11:])
        assert set(results) == {("Thing", result)}

        controller.queue.add("bad")
        assert controller.queue.age_s == pytest.approx(3600), "its age is that of the first failure"
        reconcile.results["bad"] = None
        await asyncio.sleep(61)
        tries = len(reconcile.times["bad"])
        assert (results[-1], controller.queue.age_s) == (("Thing", "done"), 0)
        await asyncio.sleep(3600)
        assert len(reconcile.times["bad"]) == tries

        reconcile.results["bad"] = error
        controller.queue.add("bad")
        await asyncio.sleep(0.2)
        assert len(reconcile.times["bad"]) >= tries + 2, "a key that recovered starts from the shortest wait"


@simulated_time
async def test_an_unexpected_error_is_logged_with_its_traceback_and_stops_no_worker(caplog):
    async with working(workers=1) as (controller, reconcile, _):
        reconcile.results["bad"] = ZeroDivisionError("division by zero")
        controller.queue.add("bad")
        await asyncio.sleep(0.02)
        controller.queue.add("good")
        await asyncio.sleep(1)

        assert len(reconcile.times["good"]) == 1
    record = next(record for record in caplog.records if record.levelno == logging.ERROR)
    assert (record.kind, record.key) == ("Thing", "bad")
    assert record.exc_info[0] is ZeroDivisionError


@pytest.mark.parametrize("seconds", [0.5, 5, 600])
@simulated_time
async def test_a_key_is_reconciled_again_at_the_requested_time(seconds):
    async with working() as (controller, reconcile, _):
        reconcile.results["later"] = seconds
        controller.queue.add("later")
        await asyncio.sleep(3 * (seconds + 0.01) + 0.001)

        assert reconcile.gaps("later") == [pytest.approx(seconds)] * 3


@simulated_time
async def test_workers_limit_the_keys_reconciled_in_parallel():
    async with working(workers=3) as (controller, reconcile, _):
        for _ in range(3):
            for n in range(20):
                controller.queue.add(n)
            await asyncio.sleep(0.005)
        await asyncio.sleep(1)

        assert reconcile.most_running == 3
        assert len(controller.queue) == 0


async def keys_within(queue, seconds):
    """Take and complete all keys that are due in that time."""
    found = []
    try:
        async with asyncio.timeout(seconds):
            while True:
                key = await queue.get()
                found.append(key)
                queue.done(key)
    except TimeoutError:
        return found


@simulated_time
async def test_a_key_added_twice_is_taken_once_in_its_first_position():
    queue = WorkQueue()
    for key in "abab":
        queue.add(key)

    assert len(queue) == 2
    assert await keys_within(queue, 10) == ["a", "b"]


@simulated_time
async def test_a_key_added_while_it_is_processed_is_taken_again_once_after_that():
    queue = WorkQueue()
    queue.add("a")
    key = await queue.get()
    queue.add("a")
    queue.add("a")

    assert len(queue) == 0
    queue.done(key)

    assert await keys_within(queue, 10) == ["a"]


@pytest.mark.parametrize("order", [(5, 60), (60, 5)])
@simulated_time
async def test_the_earlier_of_two_scheduled_times_counts(order):
    queue = WorkQueue()
    for seconds in order:
        queue.add_after("a", seconds)
    began = asyncio.get_running_loop().time()

    assert await queue.get() == "a"
    assert asyncio.get_running_loop().time() - began == pytest.approx(5)
    queue.done("a")
    assert await keys_within(queue, 100) == []


@pytest.fixture
def aged():
    """A queue on the clock of the test's event loop."""
    return WorkQueue(lambda: asyncio.get_running_loop().time())


@simulated_time
async def test_the_queues_age_is_that_of_its_oldest_key(aged):
    assert aged.age_s == 0

    aged.add("a")
    await asyncio.sleep(3)
    aged.add("b")
    aged.add("a")
    await asyncio.sleep(2)
    assert aged.age_s == pytest.approx(5)

    aged.done(await aged.get())
    assert aged.age_s == pytest.approx(2)


KEYS = st.sampled_from("abc")
STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("add"), KEYS),
        st.tuples(st.just("add_after"), KEYS, st.floats(0, 30)),
        st.tuples(st.just("take")),
        st.tuples(st.just("done"), st.integers(0, 5)),
        st.tuples(st.just("retry"), st.integers(0, 5), st.floats(0, 30)),
        st.tuples(st.just("wait"), st.floats(0, 30)),
    ),
    max_size=60,
)


@given(STEPS)
@simulated_time
async def test_an_added_key_is_always_taken_and_never_by_two_workers(steps):
    queue, processing, expected = WorkQueue(), [], set()

    async def take():
        key = await queue.get()
        assert key not in processing
        processing.append(key)
        expected.discard(key)

    for step, *arguments in steps:
        match step:
            case "add" | "add_after":
                getattr(queue, step)(*arguments)
                expected.add(arguments[0])
            case "take" if len(queue):
                await take()
            case "done" if processing:
                queue.done(processing.pop(arguments[0] % len(processing)))
            case "retry" if processing:
                which, seconds = arguments
                key = processing.pop(which % len(processing))
                queue.retry(key, seconds)
                expected.add(key)
            case "wait":
                await asyncio.sleep(arguments[0])

    while processing:
        queue.done(processing.pop())
    await asyncio.sleep(31)
    last = set(await keys_within(queue, 1))
    assert expected <= last
    assert (len(queue), queue.age_s) == (0, 0)


class StatusClient:
    def __init__(self):
        self.written = []

    async def apply_status(self, kind, metadata, status):
        self.written.append(status)


async def test_status_updates_are_delayed_and_longer_while_other_keys_are_reconciled():
    clock, client = {"now": 100.0, "busy": False}, StatusClient()
    cache = Cache(dict, lambda *_: None)
    writer = StatusWriter(client, FEDERATED_JOB, cache, lambda: clock["busy"], lambda: clock["now"])
    metadata = {"namespace": "n", "name": "a", "uid": "a"}
    assert 0 < await writer.update(metadata, {}, {"round": 1, "conditions": []}) < 1
    clock["now"] += 1
    assert await writer.update(metadata, {}, {"round": 2, "conditions": []}) is None
    assert client.written == [{"round": 2, "conditions": []}]

    clock["busy"] = True
    assert await writer.update(metadata, {"round": 2, "conditions": []}, {"round": 3, "conditions": []}) > 0
    clock["now"] += 10
    assert await writer.update(metadata, {"round": 2, "conditions": []}, {"round": 3, "conditions": []}) > 0
    clock["now"] += 10
    assert await writer.update(metadata, {"round": 2, "conditions": []}, {"round": 3, "conditions": []}) is None
    assert client.written == [{"round": 2, "conditions": []}, {"round": 3, "conditions": []}]
