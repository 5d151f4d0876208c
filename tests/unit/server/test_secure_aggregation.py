"""The aggregator's calls in a job whose updates it cannot read."""

from __future__ import annotations

import hashlib
from contextlib import AsyncExitStack, asynccontextmanager

import numpy as np
import pytest
from tests.unit.server.aggregator_bench import Bench, ManualClock, SiteClient
from tests.unit.server.masking_sites import Site, Step
from tests.unit.server.simulated_federation import Federation, masked_plan

from fedward_protocol.plan import FedAvg, Rounds
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import read_tensors, write_tensors
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server.journal import read_events
from fedward_server.messages import History, job_status
from fedward_server.sum_steps import read_post

UPDATES = {"central": (0.5, 30), "east": (0.1, 9), "north": (-0.2, 1), "south": (0.3, 10)}
WITH_ALL = 1 + (0.5 * 30 + 0.1 * 9 - 0.2 * 1 + 0.3 * 10) / 50
WITHOUT_SOUTH = 1 + (0.5 * 30 + 0.1 * 9 - 0.2 * 1) / 40
ROUNDS = Rounds(count=2, quorum=3, deadline_s=5, grace_s=1)


@pytest.fixture
def bench(tmp_path):
    write_tensors(tmp_path / "initial.safetensors", {"w": np.ones(100, "f4")})
    return Bench(tmp_path, ManualClock(), sites=tuple(UPDATES), rounds=ROUNDS, aggregation=FedAvg(secure=True))


@asynccontextmanager
async def connected(bench, gateways=(None,) * 4):
    async with bench.running(), AsyncExitStack() as stack:
        yield [await stack.enter_async_context(Site(bench, *each)) for each in zip(UPDATES, gateways, strict=True)]


async def train(sites):
    for site in sites:
        await site.train(*UPDATES[site.name])


async def upload(sites):
    for site in sites:
        assert (await site.upload()).HasField("receipt")


async def assert_model(bench, expected):
    await bench.until(lambda state: state.latest.round == 1)
    np.testing.assert_allclose(read_tensors(bench.job.models.path(1))["w"], expected, rtol=1e-6)


async def test_the_updates_of_a_void_sum_are_deleted_and_a_late_one_is_refused(bench):
    async with connected(bench) as sites:
        *others, south = sites
        await train(sites)
        await upload(others)
        header, data = await south.masked()
        await bench.clock.advance(ROUNDS.deadline_s + ROUNDS.grace_s)
        await bench.until(lambda state: state.masking.voided and state.sum_step == Step.MASK)

        assert bench.job.uploads.nbytes() == 0
        assert (await south.submit(header, data)).refusal.reason == Reason.ROUND_CLOSED
        await upload(others)
        await assert_model(bench, WITHOUT_SOUTH)


async def test_a_masked_upload_resumes_after_a_restart_of_the_aggregator(bench):
    async with connected(bench) as sites:
        await train(sites)
        await upload(sites[:3])
        await sites[3].submit(*await sites[3].masked(), stop_after=101)

    async with connected(bench, [site.gateway for site in sites]) as (*_, south):
        header, data = await south.masked()
        assert await south.submit(header, data) == 101  # without its digest, it is not complete
        assert (await south.submit(header, data, digest=hashlib.sha256(data).digest())).HasField("receipt")
        await assert_model(bench, WITH_ALL)
        assert bench.job.connections.of("south").bytes_up == len(data) - 101


async def test_a_damaged_upload_or_one_of_another_length_is_refused_and_can_be_sent_again(bench):
    async with connected(bench) as sites:
        *others, south = sites
        await train(sites)
        await upload(others)
        header, data = await south.masked()
        digest = hashlib.sha256(data).digest()
        shorter = pb.UpdateHeader.FromString(header.SerializeToString())
        shorter.nbytes -= 4

        assert (await south.submit(shorter, data[:-4])).refusal.reason == Reason.MALFORMED
        assert (await south.submit(header, data[::-1], digest=digest)).refusal.reason == Reason.WRONG_DIGEST
        assert (await south.submit(header, data, digest=digest)).HasField("receipt")
        await assert_model(bench, WITH_ALL)


async def test_the_slowest_site_is_the_one_that_trained_longest_even_if_another_uploads_last(bench):
    async with connected(bench) as sites:
        *others, south = sites
        await train(others)
        await bench.until(lambda state: len(state.delivered) == 3)
        status = job_status(bench.job.state, bench.job.connections, 0)
        assert [site.state for site in status.sites] == ["Submitted"] * 3 + ["Training"]
        await bench.clock.advance(4)
        await train([south])
        await upload([south])
        await bench.clock.advance(1)
        await upload(others)
        await assert_model(bench, WITH_ALL)
        status = job_status(bench.job.state, bench.job.connections, 0)
        assert bench.sample("stage_duration_seconds_sum", stage="wait") == 3

    assert (status.slowest_site, status.round_seconds) == ("south", 5)
    history = History()
    *_, last = (each for event in read_events(bench.folder / "journal.db") for each in history.add(event))
    assert last.round_closed.wait_seconds == 3


async def test_a_job_that_waits_for_an_upgrade_exports_no_deadline(bench):
    async with connected(bench) as (*_, south):
        await bench.until(lambda state: state.round == 1)
        assert bench.sample("round_deadline_timestamp_seconds") is not None
        async with SiteClient(bench, south.name) as outdated:
            await outdated.attend(software="fedward 0.13.0")
            await bench.until(lambda state: state.awaits_upgrade_since is not None)
            assert bench.sample("round_deadline_timestamp_seconds") is None


@pytest.mark.parametrize(
    "fault",
    [
        {"length": float("nan")},
        {"missing_bits": {"other": 4}},
        {"missing_bits": {"w": 10**6}},
        {"earlier": {"members": ["central", "east"]}},
        {"earlier": {"members": ["central", "east", "stranger"]}},
        {"earlier": {"members": ["central", "east", "north"], "abstaining": ["south"]}},
    ],
)
def test_a_malformed_report_is_refused(tmp_path, fault):
    job = Federation(tmp_path, masked_plan(UPDATES))
    assert job.run(lambda state: state.round == 1)
    post = pb.SumPost(id=job.state.sum_id, step=Step.READY, ready=fault)

    with pytest.raises(RefusedError) as refused:
        read_post("east", post, job.layout, job.state, job.now)
    assert refused.value.reason is Reason.MALFORMED
