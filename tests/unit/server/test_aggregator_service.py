"""The aggregator's gRPC calls over mutual TLS: rounds, refusals and restarts."""

from __future__ import annotations

import hashlib

import grpc
import numpy as np
import pytest
from tests.unit.server.aggregator_bench import (
    FEDERATION,
    REF,
    SITES,
    UID,
    Bench,
    ManualClock,
    SiteClient,
    attending,
    update,
)

from fedward_protocol.pki import Identity
from fedward_protocol.reasons import Reason
from fedward_protocol.tensors import read_tensors
from fedward_protocol.wire import federation_pb2 as pb
from fedward_protocol.wire.federation_pb2_grpc import FederationStub
from fedward_server import transfers
from fedward_server.state import Phase


async def test_a_round_goes_from_fetch_to_the_next_model(bench, sites, tmp_path):
    trains = [await site.receive("train") for site in sites]
    data = update(tmp_path)
    assert hashlib.sha256(await sites[0].fetch(trains[0].model)).digest() == trains[0].model.digest
    for site, train in zip(sites, trains, strict=True):
        reply = await site.submit(site.header(train, data), data)
        assert reply.receipt.digest == hashlib.sha256(data).digest()
    following = await sites[0].receive("train")
    assert following.round == 2
    (tmp_path / "next").write_bytes(await sites[0].fetch(following.model))
    assert np.allclose(read_tensors(tmp_path / "next")["b"], 1.5)


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"job": pb.JobRef(uid=UID, attempt=0)}, Reason.OLD_ATTEMPT),
        ({"job": pb.JobRef(uid="another-job", attempt=1)}, Reason.JOB_UNKNOWN),
        ({"round": 2}, Reason.WRONG_ROUND),
        ({"round": 0}, Reason.WRONG_ROUND),
        ({"model_digest": bytes(32)}, Reason.WRONG_MODEL),
        ({"nbytes": 1 << 40}, Reason.TOO_LARGE),
        ({"samples": 5}, Reason.BAD_SAMPLE_COUNT),
        ({"samples": 0}, Reason.BAD_SAMPLE_COUNT),
        ({"digest": b"short"}, Reason.MALFORMED),
        ({"digest": bytes(32)}, Reason.WRONG_DIGEST),
    ],
)
async def test_an_invalid_header_is_refused_and_the_round_continues(bench, sites, tmp_path, changes, reason):
    train, data = await sites[1].receive("train"), update(tmp_path)
    reply = await sites[1].submit(sites[1].header(train, data, **changes), data)
    assert reply.refusal.reason == reason
    assert bench.sample("refusals_total", site=sites[1].name, reason=reason.value) == 1
    assert (await sites[1].submit(sites[1].header(train, data), data)).WhichOneof("body") == "receipt"


async def test_a_site_without_a_case_count_may_report_any_sample_count(bench, tmp_path):
    async with attending(bench, cases=0) as sites:
        train, data = await sites[0].receive("train"), update(tmp_path)
        reply = await sites[0].submit(sites[0].header(train, data, samples=500), data)
        assert reply.WhichOneof("body") == "receipt"


@pytest.mark.parametrize(
    ("tensors", "reason"),
    [
        ({"w": np.full((700, 700), np.nan, "f4"), "b": np.zeros(3, "f4")}, Reason.NOT_FINITE),
        ({"w": np.full((700, 700), np.inf, "f4"), "b": np.zeros(3, "f4")}, Reason.NOT_FINITE),
        ({"w": np.zeros((700, 699), "f4"), "b": np.zeros(3, "f4")}, Reason.WRONG_SHAPE),
        ({"w": np.zeros((700, 700), "f4")}, Reason.WRONG_SHAPE),
    ],
)
async def test_an_invalid_update_is_refused_and_a_valid_one_accepted(bench, sites, tmp_path, tensors, reason):
    train = await sites[1].receive("train")
    bad, good = update(tmp_path, **tensors), update(tmp_path)
    assert (await sites[1].submit(sites[1].header(train, bad), bad)).refusal.reason == reason
    assert (await sites[1].submit(sites[1].header(train, good), good)).WhichOneof("body") == "receipt"


async def test_bad_metrics_are_refused(bench, sites, tmp_path):
    train, data = await sites[1].receive("train"), update(tmp_path)
    header = sites[1].header(train, data)
    header.report.metrics["dice"].sum = float("nan")
    header.report.metrics["dice"].count = 1
    assert (await sites[1].submit(header, data)).refusal.reason == Reason.BAD_METRICS


async def test_a_site_without_heartbeats_is_lost_within_ten_seconds_and_the_round_closes_without_it(
    bench, sites, tmp_path
):
    trains, data = [await site.receive("train") for site in sites], update(tmp_path)
    for site, train in list(zip(sites, trains, strict=True))[:2]:
        await site.submit(site.header(train, data), data)
    await bench.clock.advance(7.9)
    for site in sites[:2]:
        await site.heartbeat()
    await bench.clock.advance(0.2)
    await bench.until(lambda _: bench.job.connections.of("south").away_since is not None)
    assert bench.job.state.round == 1
    await bench.clock.advance(7)
    for site in sites[:2]:
        await site.heartbeat()
    await bench.clock.advance(3.1)
    await bench.until(lambda state: state.round == 2)
    late = await sites[2].submit(sites[2].header(trains[2], data), data)
    assert late.refusal.reason == Reason.ROUND_CLOSED
    back = SiteClient(bench, "south")
    assert (await back.attend()).WhichOneof("body") == "welcome"
    assert (await back.receive("train")).round == 2
    await back.channel.close()


async def test_a_restarted_aggregator_resumes_its_round_with_the_received_updates(tmp_path, initial):
    bench, data = Bench(tmp_path, ManualClock()), update(tmp_path)
    async with bench.running(), attending(bench) as clients:
        train = await clients[0].receive("train")
        header = clients[0].header(train, data)
        receipt = await clients[0].submit(header, data)
        await clients[1].submit(clients[1].header(train, data), data, stop_after=1 << 20)
    async with bench.running():
        assert list(bench.job.state.arrivals) == ["east"]
        async with SiteClient(bench, "east") as east, SiteClient(bench, "north") as north:
            assert await east.submit(header, data) == receipt
            call = north.stub.SubmitUpdate()
            await call.write(pb.UpdatePart(header=north.header(train, data)))
            assert (await call.read()).resume_from == 1 << 20
            call.cancel()


async def test_a_resumed_upload_may_pause_while_its_gateway_receives_the_earlier_part_again(
    bench, sites, tmp_path, monkeypatch
):
    train, data = await sites[1].receive("train"), update(tmp_path)
    header = sites[1].header(train, data)
    assert await sites[1].submit(header, data, stop_after=1 << 20) == 0
    monkeypatch.setattr(transfers, "CHUNK_WAIT_S", 0)
    monkeypatch.setattr(transfers, "RESUME_BYTES_PER_S", 1000)
    assert (await sites[1].submit(header, data)).WhichOneof("body") == "receipt"


async def test_sites_of_the_previous_attempt_are_refused(tmp_path, initial):
    bench = Bench(tmp_path, ManualClock())
    async with bench.running():
        await bench.until(lambda state: state.latest is not None)
    async with bench.running(attempt=2), SiteClient(bench) as north:
        message = await north.attend(attempt=1)
        assert message.abort.reason == Reason.OLD_ATTEMPT


async def test_a_job_that_loses_its_quorum_fails_with_the_reasons_of_its_sites(bench, sites):
    for site in sites[:2]:
        await site.receive("train")
        failure = pb.Refusal(reason=Reason.DATASET_EMPTY, message="no case")
        await site.stream.write(pb.SiteMessage(failure=failure))
    abort = await sites[2].receive("abort")
    assert abort.reason == Reason.QUORUM_LOST
    assert "DatasetEmpty" in abort.message
    assert bench.job.state.phase is Phase.FAILED


async def test_a_site_cannot_observe_and_the_hub_reads_history_and_status(bench, sites, tmp_path):
    with pytest.raises(grpc.aio.AioRpcError) as ended:
        await sites[0].stub.Observe(pb.ObserveRequest(job=REF)).read()
    assert ended.value.code() is grpc.StatusCode.PERMISSION_DENIED
    data = update(tmp_path)
    for site in sites:
        train = await site.receive("train")
        await site.submit(site.header(train, data), data)
    await bench.until(lambda state: state.round == 2)
    async with bench.channel(Identity(FEDERATION, "hub", "")) as channel:
        observing = FederationStub(channel).Observe(pb.ObserveRequest(job=REF))
        responses = [await observing.read() for _ in range(5)]
        observing.cancel()
    assert [entry.WhichOneof("body") for entry in responses] == ["site_round"] * 3 + ["round_closed", "status"]
    assert [entry.site_round.site for entry in responses[:3]] == list(SITES)
    assert sum(entry.site_round.weight for entry in responses[:3]) == pytest.approx(1)
    assert responses[4].status.state == "Training"
    assert responses[4].status.round == 2


async def test_a_jobs_observer_may_watch_that_job_and_not_dismiss_sites(bench):
    async with bench.channel(Identity(FEDERATION, "observer", UID)) as channel:
        stub = FederationStub(channel)
        assert (await stub.Observe(pb.ObserveRequest(job=REF)).read()).WhichOneof("body") == "status"
        with pytest.raises(grpc.aio.AioRpcError) as ended:
            await stub.Dismiss(pb.DismissRequest(job=REF))
    assert ended.value.code() is grpc.StatusCode.PERMISSION_DENIED


async def test_incompatible_protocol_versions_are_refused(bench):
    async with SiteClient(bench) as north:
        assert (await north.attend(versions=(7, 9))).abort.reason == Reason.VERSION_UNSUPPORTED
