"""The operator observes real aggregators over mutual TLS."""

from __future__ import annotations

import asyncio

import numpy as np
import pytest
from tests.unit.server.aggregator_bench import DAY, FEDERATION, UID, Bench, ManualClock

from fedward_operator.hub.aggregators import Aggregators
from fedward_protocol.pki import Identity
from fedward_protocol.plan import Krum
from fedward_protocol.tensors import write_tensors
from fedward_server.main import wait_for_readers

KEY = ("research", "job")


@pytest.fixture
def bench(tmp_path):
    write_tensors(tmp_path / "initial.safetensors", {"w": np.zeros(8, "f4")})
    return Bench(tmp_path, ManualClock())


def observer_of(bench, changed):
    """Make the hub's connections to the aggregators of a test."""
    credentials = bench.authority.issue(Identity(FEDERATION, "hub"), [], bench.now, DAY)
    return Aggregators(lambda: credentials, lambda _: f"127.0.0.1:{bench.port}", FEDERATION, lambda _: changed.set())


async def test_the_last_report_is_kept_until_the_job_is_deleted(bench):
    changed = asyncio.Event()
    aggregators = observer_of(bench, changed)
    async with bench.running():
        aggregators.observe(KEY, UID, 1)
        await changed.wait()

    found = aggregators.progress(KEY, UID, 1)
    assert (found.state, found.attempt) == ("Waiting", 1)
    assert aggregators.progress(KEY, UID, 2) is None
    assert aggregators.progress(KEY, "another-uid", 1) is None
    aggregators.disconnect(KEY)
    assert aggregators.progress(KEY, UID, 1) is found
    aggregators.forget(KEY)
    assert aggregators.progress(KEY, UID, 1) is None


async def test_an_aggregator_ends_once_the_hub_has_read_the_end_even_minutes_later(bench):
    bench.plan = bench.plan.model_copy(update={"aggregation": Krum(algorithm="Krum", byzantine=1)})  # for more sites
    aggregators = observer_of(bench, asyncio.Event())
    async with bench.running():
        await bench.until(lambda state: state.is_over)
        ending = asyncio.create_task(wait_for_readers(bench.job, bench.service))
        for minutes in (1, 3):
            await asyncio.sleep(0)
            await bench.clock.advance(60 * minutes)
        assert not ending.done()
        aggregators.observe(KEY, UID, 1)
        await ending
        assert aggregators.progress(KEY, UID, 1).state == "Failed"
        aggregators.forget(KEY)


async def test_an_aggregator_confirms_which_sites_are_excused(bench):
    changed = asyncio.Event()
    aggregators = observer_of(bench, changed)
    async with bench.running():
        aggregators.observe(KEY, UID, 1)
        await changed.wait()
        for sites in (frozenset({"east"}), frozenset()):
            await aggregators.excuse(KEY, UID, sites, scheduled=sites)
            assert bench.job.connections.scheduled == {"east"}  # also once its window has opened
            assert bench.job.connections.excused == sites
            while set(aggregators.progress(KEY, UID, 1).excused.sites) != sites:
                changed.clear()
                await changed.wait()
        aggregators.forget(KEY)
