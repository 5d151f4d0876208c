"""Masked rounds give the plain mean however far a weight moves, and still leave out an exploded update."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager

import numpy as np
import pytest
from tests.unit.server.aggregator_bench import Bench, ManualClock
from tests.unit.server.masking_sites import Site

from fedward_protocol.plan import FedAvg, Rounds, Training
from fedward_protocol.plan.document import NO_WEIGHT_CAP
from fedward_protocol.reasons import Reason
from fedward_protocol.tensors import read_tensors, write_tensors
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events
from fedward_server.journal import read_events
from fedward_server.screening import Code
from fedward_server.transitions import replay

SITES = ("central", "east", "north", "south")
FINE = np.float32([1e-3, -2e-4, 3e-5])
"""The change of a second tensor, which must not lose digits when the first one needs a wider range."""


def bench_of(folder, nsites=3, *, exponent=None, cap=NO_WEIGHT_CAP):
    write_tensors(folder / "initial.safetensors", {"far": np.zeros(2, "f4"), "fine": np.zeros(3, "f4")})
    return Bench(
        folder,
        ManualClock(),
        sites=SITES[:nsites],
        rounds=Rounds(count=3, quorum=3, deadline_s=5, grace_s=1),
        aggregation=FedAvg(secure=True, weight_exponent=exponent),
        training=Training(weight_cap=cap),
    )


@asynccontextmanager
async def connected(bench):
    async with bench.running(), AsyncExitStack() as stack:
        yield [await stack.enter_async_context(Site(bench, name)) for name in bench.plan.sites]


async def submit(site, change, samples=100):
    train = await site.instruction("train")
    await site.submit_filtered(train, {"far": np.full(2, change, "f4"), "fine": FINE}, samples=samples)


async def take_round(bench, sites, changes, samples=(100,) * 4):
    """Submit the same updates as often as the hub asks for them, and return the model at the round's end."""
    number = max(1, bench.job.state.round)

    async def follow(site, change, cases):
        while True:
            await bench.until(lambda state: state.round == number and site.name not in state.arrivals)
            train = await site.instruction("train")
            if train.round > number:
                site.instructions.put_nowait(pb.HubMessage(train=train))
                return
            await site.submit_filtered(train, {"far": np.full(2, change, "f4"), "fine": FINE}, samples=cases)

    async with asyncio.TaskGroup() as group:
        following = [group.create_task(follow(*each)) for each in zip(sites, changes, samples, strict=False)]
        await bench.until(lambda state: state.round > number or state.is_over)
        for task in following:
            task.cancel()
    return read_tensors(bench.job.models.path(bench.job.state.latest.round))


def recorded(bench, kind):
    return [event for event in read_events(bench.folder / "journal.db") if isinstance(event, kind)]


@pytest.mark.parametrize(
    ("changes", "samples", "exponent"),
    [
        ((2, 0.1, -0.1), (10_000, 500, 500), None),
        ((1000, 900, -1100), (10_000, 500, 500), None),
        ((1e20, 2e20, 3e20), (30, 20, 10), None),
        ((0.5, 0.1, -0.3), (50_000_000, 20, 3), None),
        ((0.5, 0.1, -0.3), (10_000, 9_000, 500), 2),
        ((100, 200, 300), (7, 5, 6), 1.5),
        ((100, 200, 300), (10_000, 500, 5), 0.5),
    ],
)
async def test_one_repeat_gives_the_plain_mean(tmp_path, changes, samples, exponent):
    bench = bench_of(tmp_path, exponent=exponent)
    async with connected(bench) as sites:
        model = await take_round(bench, sites, changes, samples)
        state = bench.job.state

    weights = np.float64(samples) ** (exponent or 1)
    np.testing.assert_allclose(model["far"], np.average(changes, weights=weights), rtol=1e-6)
    np.testing.assert_allclose(model["fine"], FINE, rtol=0, atol=1e-7)
    assert len(recorded(bench, events.MaskingRepeated)) == 1
    assert len(recorded(bench, events.RoundClosed)) == 1
    assert replay(bench.plan, read_events(tmp_path / "journal.db")).latest == state.latest


@pytest.mark.parametrize(
    ("cap", "counted"), [(NO_WEIGHT_CAP, 10_000), (10**9, 10_000), (2000, 2000), (None, 1024)], ids=str
)
async def test_a_large_site_counts_up_to_the_cap_of_its_stored_plan(tmp_path, cap, counted):
    bench = bench_of(tmp_path, cap=cap)
    async with connected(bench) as sites:
        model = await take_round(bench, sites, (0.05, 0.01, 0.01), (10_000, 500, 500))

    np.testing.assert_allclose(model["far"], (0.05 * counted + 10) / (counted + 1000), rtol=1e-6)


async def test_later_rounds_have_room_for_the_largest_site(tmp_path):
    bench = bench_of(tmp_path)
    async with connected(bench) as sites:
        for _ in range(2):
            model = await take_round(bench, sites, (0.5, 0.5, 0.5), (1_000_000, 500, 500))

    np.testing.assert_allclose(model["far"], 1, rtol=1e-6)
    assert [event.round for event in recorded(bench, events.MaskingRepeated)] == [1]


async def test_a_repeat_goes_on_after_a_crash_of_the_aggregator(tmp_path):
    bench = bench_of(tmp_path)
    async with connected(bench) as sites:
        for site in sites:
            await submit(site, 1000)
        await submit(sites[0], 1000)
        assert list(bench.job.state.arrivals) == ["central"]
    async with connected(bench) as sites:
        model = await take_round(bench, sites, (1000, 1000, 1000))

    np.testing.assert_allclose(model["far"], 1000, rtol=1e-6)
    assert len(recorded(bench, events.MaskingRepeated)) == 1


async def test_a_repeat_needs_only_a_quorum_of_its_sites(tmp_path):
    bench = bench_of(tmp_path, 4)
    async with bench.running(), AsyncExitStack() as stack:
        sites = [await stack.enter_async_context(Site(bench, name)) for name in SITES[:3]]
        async with Site(bench, "south") as south:
            for site in (*sites, south):
                await submit(site, 1000)
            await south.instruction("train")
        for site, change in zip(sites, (900, 1000, 1400), strict=True):
            await submit(site, change)
        await bench.until(lambda _: bench.job.connections.away())
        await bench.clock.advance(1)
        await bench.until(lambda state: state.round == 2)

    np.testing.assert_allclose(read_tensors(bench.job.models.path(1))["far"], 1100, rtol=1e-6)


@pytest.mark.parametrize("exploded", [5, 1e30], ids=["within the range", "beyond it"])
async def test_an_exploded_update_is_left_out_of_the_sum(tmp_path, exploded):
    bench = bench_of(tmp_path, 4)
    async with connected(bench) as sites:
        model = await take_round(bench, sites, (0.01, 0.02, 0.03, exploded))
        state = bench.job.state

    np.testing.assert_allclose(model["far"], 0.02, rtol=1e-5)
    assert {site: [each.code for each in found.verdicts] for site, found in state.conducts.items()} == {
        "central": [],
        "east": [],
        "north": [],
        "south": [Code.REFUSED],
    }
    assert state.round_sites == SITES


async def test_an_exploded_update_stops_a_job_whose_other_sites_are_too_few_to_hide_each_other(tmp_path):
    bench = bench_of(tmp_path)
    async with connected(bench) as sites:
        await take_round(bench, sites, (0.01, 0.02, 0.03))
        model = await take_round(bench, sites, (0.01, 1000, 0.03))
        failure = bench.job.state.failure

    np.testing.assert_allclose(model["far"], 0.02, rtol=1e-5)
    assert failure.reason is Reason.QUORUM_LOST
    assert "east in round 2" in failure.message


@pytest.mark.parametrize(
    "fault",
    [{"norm": float("nan")}, {"weight": b"short"}, {"missing_bits": {"other": 4}}, {"missing_bits": {"far": 10**6}}],
)
async def test_a_malformed_report_is_refused(tmp_path, fault):
    bench = bench_of(tmp_path)
    async with connected(bench) as (site, *_):
        train = await site.instruction("train")
        await site.masking.wait(site.token, 1)
        report = pb.MaskingReport(**{"weight": bytes(32)} | fault)
        reply = await site.submit(site.header(train, b"data", samples=0, masking=report), b"data")

    assert reply.refusal.reason == Reason.MALFORMED
