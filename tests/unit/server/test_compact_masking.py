"""Masked updates omit what has not changed and have narrow words, and a wrong expectation costs only an upload."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager

import numpy as np
import pytest
from tests.unit.server.aggregator_bench import Bench, ManualClock
from tests.unit.server.masking_sites import Site

from fedward_protocol.plan import FedAvg, Model, Rounds, Script, Training, Transport
from fedward_protocol.plan.document import NO_WEIGHT_CAP
from fedward_protocol.profiles import VALIDATION_PROFILE
from fedward_protocol.tensors import read_tensors, write_tensors
from fedward_protocol.tied_tensors import header_with_aliases
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events
from fedward_server.journal import read_events
from fedward_server.transitions import replay

SAMPLES = {"central": 300, "east": 40, "north": 7}
SIZE = 10_000
NAMES = ("alias", "frozen", "layer")


def bench_of(folder, encoding="fp32"):
    folder.mkdir(exist_ok=True)
    model = dict.fromkeys(NAMES, np.ones(SIZE, "f4")) | {VALIDATION_PROFILE: np.zeros(4, "f4")}
    write_tensors(folder / "initial.safetensors", model, header_with_aliases({"alias": "layer"}))
    return Bench(
        folder,
        ManualClock(),
        sites=tuple(SAMPLES),
        model=Model(script=Script()),
        rounds=Rounds(count=20, quorum=3, deadline_s=5, grace_s=1),
        aggregation=FedAvg(secure=True),
        training=Training(weight_cap=NO_WEIGHT_CAP),
        transport=Transport(encoding=encoding),
    )


@asynccontextmanager
async def connected(bench):
    async with bench.running(), AsyncExitStack() as stack:
        yield [await stack.enter_async_context(Site(bench, name)) for name in SAMPLES]


def usual(site, scale=1e-3):
    change = np.random.default_rng(SAMPLES[site]).normal(0, scale, SIZE).astype("f4")
    return {"alias": change, "frozen": np.zeros(SIZE, "f4"), "layer": change, VALIDATION_PROFILE: np.zeros(4, "f4")}


def with_east(name, value):
    """Return the sites' updates, if east alone changes one value of a tensor in another way."""

    def update_of(site):
        update = usual(site)
        if site == "east":
            update[name] = update[name].copy()
            update[name][-1] = value
            if name == "layer":
                update["alias"] = update["layer"]
        return update

    return update_of


async def take_round(bench, sites, update_of=usual, samples=SAMPLES):
    """Submit the updates as often as the hub asks, and check the model's step.

    Return the bytes of the upload that has counted for a site, over `SIZE`.
    """
    number = max(1, bench.job.state.round)
    await bench.until(lambda state: state.latest is not None)
    before = read_tensors(bench.job.models.path(number - 1))

    async def follow(site):
        while True:
            await bench.until(lambda state: state.round == number and site.name not in state.arrivals)
            train = await site.instruction("train")
            if train.round > number:
                site.instructions.put_nowait(pb.HubMessage(train=train))
                return
            await site.submit_filtered(train, update_of(site.name), samples=samples[site.name])

    async with asyncio.TaskGroup() as group:
        following = [group.create_task(follow(site)) for site in sites]
        await bench.until(lambda state: state.round > number or state.is_over)
        for task in following:
            task.cancel()

    for name, after in read_tensors(bench.job.models.path(number)).items():
        mean = np.average([update_of(site)[name] for site in samples], axis=0, weights=list(samples.values()))
        # The download rounds by up to 0.4 % of a tensor's largest change, and each site's word by 0.17 %.
        rounding = 0.0091 * np.abs(mean).max() if bench.plan.transport.encoding == "int8" else 0
        np.testing.assert_allclose(after - before[name], mean, rtol=0, atol=rounding + 3e-7, err_msg=name)
    return round(bench.job.state.sites["east"].part.update.nbytes / SIZE)


def recorded(bench, kind):
    return [event for event in read_events(bench.folder / "journal.db") if isinstance(event, kind)]


@pytest.mark.parametrize(("encoding", "later"), [("fp32", 4), ("int8", 2)])
async def test_later_rounds_send_only_the_changed_tensor_once(tmp_path, encoding, later):
    bench = bench_of(tmp_path, encoding)
    async with connected(bench) as sites:
        assert [await take_round(bench, sites) for _ in range(3)] == [8, later, later]
        state = bench.job.state

    assert replay(bench.plan, read_events(tmp_path / "journal.db")).changes == state.changes


@pytest.mark.parametrize(
    ("name", "value", "afterwards"),
    [("alias", 0.001, 4), ("frozen", 0.001, 4), ("layer", 1, 2)],
    ids=["untied", "unfrozen", "beyond the narrow range"],
)
async def test_an_update_that_does_not_fit_is_masked_once_more_in_full(tmp_path, name, value, afterwards):
    bench = bench_of(tmp_path, "int8")
    async with connected(bench) as sites:
        await take_round(bench, sites)
        assert await take_round(bench, sites, with_east(name, value)) == 12
        assert await take_round(bench, sites, with_east(name, value)) == afterwards

    assert [event.round for event in recorded(bench, events.MaskingRepeated)] == [2]
    # The site that did not fit has sent no value, and the hub has unmasked only one sum of the round.
    misfit = next(each for each in recorded(bench, events.UpdateArrived) if each.masking.needs_full_encoding)
    assert misfit.site == "east"
    assert misfit.nbytes < 100
    assert [event.round for event in recorded(bench, events.RoundClosed)] == [1, 2, 3]


async def test_a_site_that_has_grown_cannot_overflow_the_narrow_sum(tmp_path):
    bench = bench_of(tmp_path, "int8")
    async with connected(bench) as sites:
        await take_round(bench, sites)
        assert await take_round(bench, sites, samples=SAMPLES | {"east": 40_000}) == 12


@pytest.mark.parametrize(("name", "value"), [("frozen", 1e-12), (VALIDATION_PROFILE, 0.5)])
async def test_neither_a_change_that_rounds_to_zero_nor_a_late_profile_causes_a_repeat(tmp_path, name, value):
    bench = bench_of(tmp_path)
    async with connected(bench) as sites:
        await take_round(bench, sites)
        assert await take_round(bench, sites, with_east(name, value)) == 4


async def test_a_job_whose_updates_seldom_fit_stops_trying(tmp_path):
    def cancelling(site):
        update = usual(site)
        update["frozen"] = np.full(SIZE, {"central": 0.25, "east": -0.25, "north": 0}[site], "f4")
        return update

    bench = bench_of(tmp_path)
    async with connected(bench) as sites:
        for _ in range(9):
            await take_round(bench, sites, cancelling, dict.fromkeys(SAMPLES, 256))

    assert [event.round for event in recorded(bench, events.MaskingRepeated)] == [2, 3, 4, 8]


async def test_a_restarted_aggregator_makes_the_same_narrow_model(tmp_path):
    whole = bench_of(tmp_path / "whole", "int8")
    async with connected(whole) as sites:
        for _ in range(2):
            await take_round(whole, sites)

    restarted = bench_of(tmp_path / "restarted", "int8")
    async with connected(restarted) as sites:
        await take_round(restarted, sites)
        await sites[0].submit_filtered(await sites[0].instruction("train"), usual("central"), samples=300)
    async with connected(restarted) as sites:
        assert await take_round(restarted, sites) == 2

    assert recorded(restarted, events.ModelMade)[-1].model == recorded(whole, events.ModelMade)[-1].model
