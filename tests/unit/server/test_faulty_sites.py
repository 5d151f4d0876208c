"""Sites that never answer, answer late, send too much or use another identity, over mutual TLS."""

from __future__ import annotations

from functools import partial

import grpc
import pytest
from tests.unit.server.aggregator_bench import (
    FEDERATION,
    REF,
    Bench,
    FullDisk,
    ManualClock,
    SiteClient,
    attending,
    update,
)

from fedward_protocol import rpc
from fedward_protocol.pki import Identity
from fedward_protocol.reasons import Reason
from fedward_protocol.wire import federation_pb2 as pb
from fedward_protocol.wire.federation_pb2_grpc import FederationStub
from fedward_server import events
from fedward_server.state import Phase

MIB = 1 << 20
NORTH = Identity(FEDERATION, "site", "north")


async def pass_time(bench, sites, seconds):
    """Let time pass, with heartbeats of these sites."""
    while seconds > 0:
        await bench.clock.advance(min(5, seconds))
        seconds -= 5
        for site in sites:
            await site.heartbeat()


async def deliver(site, train, data):
    return await site.submit(site.header(train, data), data)


# ---------------------------------------------------------------- late answers


async def test_a_connected_site_that_never_answers_delays_a_round_until_deadline_and_grace(bench, sites, tmp_path):
    trains, data = [await site.receive("train") for site in sites], update(tmp_path)
    for site, train in list(zip(sites, trains, strict=True))[:2]:
        await deliver(site, train, data)
    await pass_time(bench, sites, 100 + 9)
    assert bench.job.state.round == 1
    assert bench.job.connections.of("south").away_since is None
    await pass_time(bench, sites, 2)
    await bench.until(lambda state: state.round == 2)
    assert (await deliver(sites[2], trains[2], data)).refusal.reason == Reason.ROUND_CLOSED
    assert (await sites[2].receive("train")).round == 2


async def test_a_job_starts_without_a_site_that_never_connects(bench, tmp_path):
    async with SiteClient(bench, "east") as east, SiteClient(bench, "north") as north:
        for site in (east, north):
            await site.attend()
        await pass_time(bench, (east, north), 99)
        assert bench.job.state.phase is Phase.WAITING
        await pass_time(bench, (east, north), 1)
        data = update(tmp_path)
        for site in (east, north):
            assert (await deliver(site, await site.receive("train"), data)).WhichOneof("body") == "receipt"


# ---------------------------------------------------------------- too many bytes


async def test_bytes_beyond_the_announced_length_are_refused(bench, sites, tmp_path):
    train, data = await sites[1].receive("train"), update(tmp_path)
    call = sites[1].stub.SubmitUpdate()
    await call.write(pb.UpdatePart(header=sites[1].header(train, data, nbytes=len(data) - 1)))
    assert (await call.read()).resume_from == 0
    for start in range(0, len(data), MIB):
        await call.write(pb.UpdatePart(chunk=pb.Chunk(offset=start, data=data[start : start + MIB])))
    assert (await call.read()).refusal.reason == Reason.MALFORMED
    assert (await deliver(sites[1], train, data)).WhichOneof("body") == "receipt"


async def test_a_message_too_large_ends_only_its_call(bench, sites, tmp_path):
    train, data = await sites[1].receive("train"), update(tmp_path)
    async with bench.channel(NORTH, options=(("grpc.max_send_message_length", -1),)) as channel:
        call = FederationStub(channel).SubmitUpdate()
        await call.write(pb.UpdatePart(header=sites[1].header(train, data)))
        assert (await call.read()).resume_from == 0
        await call.write(pb.UpdatePart(chunk=pb.Chunk(offset=0, data=bytes(64 * MIB))))
        with pytest.raises(grpc.aio.AioRpcError) as ended:
            await call.read()
    assert ended.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
    assert (await deliver(sites[1], train, data)).WhichOneof("body") == "receipt"


async def test_a_full_disk_is_reported_to_the_site_and_its_upload_resumes_once_there_is_space(tmp_path, initial):
    bench, data = Bench(tmp_path, ManualClock()), update(tmp_path)
    bench.disk = FullDisk(MIB)
    async with bench.running(), attending(bench) as clients:
        train = await clients[0].receive("train")
        assert (await deliver(clients[0], train, data)).refusal.reason == Reason.STORAGE_FULL
        assert bench.sample("storage_full") == 1
        bench.disk.room = 1 << 40
        call = clients[0].stub.SubmitUpdate()
        await call.write(pb.UpdatePart(header=clients[0].header(train, data)))
        assert (await call.read()).resume_from == MIB
        call.cancel()
        for client in clients:
            assert (await deliver(client, train, data)).WhichOneof("body") == "receipt"
            assert bench.sample("storage_full") == 0
        await bench.until(lambda state: state.round == 2)


# ---------------------------------------------------------------- wrong identities


async def attend(stub):
    call = stub.Attend()
    await call.write(pb.SiteMessage(hello=pb.Hello(job=REF, site="north")))
    await call.read()


async def fetch(stub):
    await stub.FetchModel(pb.FetchModelRequest(job=REF, digest=bytes(32))).read()


async def submit(stub):
    call = stub.SubmitUpdate()
    await call.write(pb.UpdatePart(header=pb.UpdateHeader(job=REF, site="north", round=1)))
    await call.read()


async def observe(stub):
    await stub.Observe(pb.ObserveRequest(job=REF)).read()


CALLS = pytest.mark.parametrize("call", [attend, fetch, submit, observe])


@CALLS
@pytest.mark.parametrize(
    ("identity", "reasons"),
    [
        (Identity(FEDERATION, "site", "west"), {Reason.IDENTITY_MISMATCH, Reason.SITE_NOT_IN_PLAN}),
        (Identity(FEDERATION, "job", "0123456789"), {Reason.IDENTITY_MISMATCH}),
        (Identity(FEDERATION, "observer", "another-job"), {Reason.IDENTITY_MISMATCH}),
    ],
    ids=["another site", "a job", "another job's observer"],
)
async def test_a_certificate_of_another_identity_is_refused(bench, call, identity, reasons):
    async with bench.channel(identity) as channel:
        with pytest.raises(grpc.aio.AioRpcError) as ended:
            await call(FederationStub(channel))
    assert ended.value.code() is grpc.StatusCode.PERMISSION_DENIED
    assert rpc.from_rpc_error(ended.value).reason in reasons


async def test_a_job_can_wait_for_the_repair_of_failed_sites_and_keeps_the_update_that_it_has(bench, sites, tmp_path):
    bench.job.waits_for_repair = True
    trains, data = [await site.receive("train") for site in sites], update(tmp_path)
    await deliver(sites[0], trains[0], data)
    for name in ("north", "south"):
        failed = partial(events.SiteFailed, site=name, reason=Reason.TRAINING_FAILED, message="")
        await bench.job.record(lambda _, now, failed=failed: failed(at=now))
    await pass_time(bench, sites, 200)
    assert (bench.job.state.phase, bench.job.state.round) == (Phase.TRAINING, 1)
    assert [bench.job.state.awaits(site.name) for site in sites] == [False, True, True]
    async with SiteClient(bench, "north") as north:
        await north.attend()
        await deliver(north, await north.receive("train"), data)
        await bench.until(lambda state: state.round == 2)
    assert bench.job.state.attempt == 1


async def test_a_job_starts_although_its_sites_are_never_connected_together(bench):
    for name in ("east", "north", "south"):
        assert bench.job.state.awaits(name)
        async with SiteClient(bench, name) as site:
            await site.attend()
            await bench.until(lambda state, name=name: state.sites[name].cases is not None)
    await bench.until(lambda state: state.round == 1)


async def test_a_trainer_that_returns_without_any_case_keeps_its_earlier_count(bench):
    for sent, kept in ((16, 16), (0, 16), (15, 15)):
        async with SiteClient(bench, "south") as site:
            assert (await site.attend(sent)).WhichOneof("body") == "welcome"
            assert bench.job.state.sites["south"].cases.training == kept


@pytest.mark.parametrize(("traits", "may_withhold"), [([], False), (["MayWithholdScores"], True)])
async def test_a_site_may_withhold_scores_if_it_says_so(tmp_path, traits, may_withhold):
    bench = Bench(tmp_path, ManualClock())
    async with bench.running():
        # The second trainer connects only to report a failure.
        for cases in (4, 0):
            async with SiteClient(bench) as north:
                await north.attend(cases, traits=traits)
        stored = bench.job.state.sites["north"].cases
    assert stored.training == 4
    assert ("MayWithholdScores" in stored.traits) == may_withhold
