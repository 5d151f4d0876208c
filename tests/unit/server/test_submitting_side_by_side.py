"""Updates whose streams overlap with each other, with a round's end or with a newer attempt."""

from __future__ import annotations

import asyncio
import hashlib

import pytest
from tests.unit.server.aggregator_bench import Bench, ManualClock, SiteClient, attending, update

from fedward_protocol.plan import Krum
from fedward_protocol.reasons import Reason
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import transfers
from fedward_server.state import Phase

MIB = 1 << 20


def chunks(data, start=0):
    for offset in range(start, len(data), MIB):
        yield pb.UpdatePart(chunk=pb.Chunk(offset=offset, data=data[offset : offset + MIB]))


async def announce(site, header):
    call = site.stub.SubmitUpdate()
    await call.write(pb.UpdatePart(header=header))
    return call


@pytest.fixture
def submit_beside(sites, tmp_path):
    """Submit an update while another one waits for a free transfer; return the call of the latter."""
    stalled = []

    async def submit(train, data, queued):
        for number in range(transfers.TRANSFERS - 1):
            stalled.append(await announce(sites[2], sites[2].header(train, update(tmp_path, number))))
            assert (await stalled[-1].read()).WhichOneof("body") == "resume_from"
        taken = await announce(sites[1], sites[1].header(train, data))
        assert (await taken.read()).WhichOneof("body") == "resume_from"
        waiting = await announce(sites[1], sites[1].header(train, queued))
        for part in chunks(data):
            await taken.write(part)
        assert (await taken.read()).WhichOneof("body") == "receipt"
        return waiting

    yield submit
    for call in stalled:
        call.cancel()


async def test_an_acknowledged_update_is_not_replaced_by_a_queued_one(bench, sites, tmp_path, submit_beside):
    train, data = await sites[1].receive("train"), update(tmp_path)
    waiting = await submit_beside(train, data, update(tmp_path, 0.25))
    assert (await waiting.read()).refusal.reason == Reason.ALREADY_SUBMITTED
    assert bench.job.uploads.path(1, 1, "north", hashlib.sha256(data).digest()).exists()


async def test_a_repeated_update_in_the_queue_gets_its_receipt_and_counts_once(bench, sites, tmp_path, submit_beside):
    train, data = await sites[1].receive("train"), update(tmp_path)
    waiting = await submit_beside(train, data, data)
    assert (await waiting.read()).resume_from == len(data)
    assert (await waiting.read()).WhichOneof("body") == "receipt"
    assert bench.sample("updates_total", site=sites[1].name) == 1


async def test_the_same_update_on_parallel_streams_counts_once_and_is_never_refused_permanently(bench, sites, tmp_path):
    train, data = await sites[1].receive("train"), update(tmp_path)
    header = sites[1].header(train, data)
    replies = await asyncio.gather(*(sites[1].submit(header, data) for _ in range(4)), return_exceptions=True)
    refusals = {reply.refusal.reason for reply in replies if isinstance(reply, pb.UpdateReply) and reply.refusal.reason}
    assert refusals <= {Reason.WRONG_OFFSET}, "a site retries after this reason only"
    assert (await sites[1].submit(header, data)).WhichOneof("body") == "receipt"
    _, recorded = await bench.job.journal.read()
    assert [event.site for event in recorded if event.kind == "UpdateArrived"] == ["north"]


async def test_an_acknowledged_update_of_an_old_attempt_gets_no_receipt(tmp_path, initial):
    bench, data = Bench(tmp_path, ManualClock()), update(tmp_path)
    async with bench.running(), attending(bench) as clients:
        header = clients[0].header(await clients[0].receive("train"), data)
        assert (await clients[0].submit(header, data)).WhichOneof("body") == "receipt"
    async with bench.running(attempt=2), SiteClient(bench, "east") as east:
        assert (await east.submit(header, data)).refusal.reason == Reason.OLD_ATTEMPT
        assert bench.job.state.arrivals == {}


async def test_an_upload_is_refused_when_its_round_closes(bench, sites, tmp_path):
    trains, data = [await site.receive("train") for site in sites], update(tmp_path)
    call = await announce(sites[2], sites[2].header(trains[2], data))
    await call.read()
    await call.write(next(chunks(data)))
    for site, train in list(zip(sites, trains, strict=True))[:2]:
        await site.submit(site.header(train, data), data)
    sites[2].stream.cancel()
    await bench.until(lambda _: bench.job.connections.of("south").away_since is not None)
    for seconds in (4, 6.5):
        await bench.clock.advance(seconds)
        for site in sites[:2]:
            await site.heartbeat()
    await bench.until(lambda state: state.round == 2)
    await call.write(next(chunks(data, MIB)))
    assert (await call.read()).refusal.reason == Reason.ROUND_CLOSED


async def test_an_empty_chunk_ends_the_stream(bench, sites, tmp_path):
    call = await announce(sites[1], sites[1].header(await sites[1].receive("train"), update(tmp_path)))
    await call.read()
    await call.write(pb.UpdatePart(chunk=pb.Chunk(offset=0)))
    assert (await call.read()).refusal.reason == Reason.MALFORMED


async def test_an_aggregation_rule_that_needs_more_updates_than_the_quorum_fails_the_job(tmp_path, initial):
    bench = Bench(tmp_path, ManualClock(), aggregation=Krum(algorithm="Krum", byzantine=1))
    async with bench.running():
        await bench.until(lambda state: state.phase is Phase.FAILED)
        assert bench.job.state.failure.reason is Reason.QUORUM_LOST
