"""A gateway behind a slow or broken link, and the hospital's limit on its bandwidth."""

import asyncio
import selectors
from types import SimpleNamespace

import pytest
from hack.link import Link
from tests.unit.node.factories import MIB, refusal_of

from fedward_node.gateway.limits.bandwidth import Limiter
from fedward_node.sending import file_chunks, send_update, submitter
from fedward_protocol.job_token import Bandwidth
from fedward_protocol.reasons import Reason
from fedward_protocol.wire import federation_pb2 as pb


def fetch(site, model, **token):
    request = pb.FetchModelRequest(job=pb.JobRef(uid=site.plan.job.uid, attempt=1), digest=model[1])
    return site.stub().FetchModel(request, metadata=site.metadata(**token))


async def test_heartbeats_pass_a_model_that_is_stuck_in_the_link(site, hub, model):
    with Link(f"127.0.0.1:{hub.port}") as link:
        link.stall_after = MIB // 2
        session = await site.connect(aggregator=link.address)
        fetching = fetch(site, model, aggregator=link.address)
        await asyncio.to_thread(link.stalled.wait)
        hub.send(pb.HubMessage(heartbeat=pb.Heartbeat()))
        assert (await session.read()).HasField("heartbeat")
        fetching.cancel()


async def test_the_transfers_of_a_session_share_one_connection(site, hub, make_update):
    with Link(f"127.0.0.1:{hub.port}") as link:
        session = await site.connect(aggregator=link.address)
        for seed in (1, 2):
            assert (await site.submit(make_update(seed), aggregator=link.address)).HasField("receipt")
        assert link.connections == 2
        session.cancel()


@pytest.fixture
async def interrupted(connected_site, hub, make_update):
    """An update of which the hub has two chunks."""
    hub.fails_after = 2
    update = make_update()
    await refusal_of(connected_site.submit(update))
    return update


async def test_a_trainer_sends_only_what_the_hub_lacks_of_an_interrupted_update(site, hub, interrupted):
    offsets = []

    def chunks(offset):
        offsets.append(offset)
        return file_chunks(interrupted.path, "none", offset)

    await send_update(submitter(site.channel())(metadata=site.metadata()), interrupted.header, chunks)
    assert offsets == [2 * MIB]
    assert bytes(hub.stored[interrupted.header.digest]) == interrupted.path.read_bytes()


async def test_a_resumed_update_is_still_checked_against_its_digest(site, hub, interrupted):
    interrupted.path.write_bytes(interrupted.path.read_bytes()[:-4] + bytes(4))
    assert (await site.submit(interrupted)).refusal.reason == Reason.WRONG_DIGEST
    assert hub.complete == {}


async def test_an_update_starts_again_where_the_hub_has_lost_its_part(site, hub, interrupted):
    hub.stored.clear()
    assert (await site.submit(interrupted)).HasField("receipt")


async def test_no_transfer_is_faster_than_the_tokens_bandwidth(connected_site, model, make_update):
    """Lower bounds only, which no load can break: the fourth chunk follows three of 0.21 s each."""
    clock = asyncio.get_running_loop().time
    update = make_update()
    started = clock()
    chunks = [chunk.data async for chunk in fetch(connected_site, model, bandwidth=Bandwidth(download_mbps=40))]
    fetched = clock()
    assert b"".join(chunks) == model[0].read_bytes()
    assert (await connected_site.submit(update, bandwidth=Bandwidth(upload_mbps=40))).HasField("receipt")
    assert min(fetched - started, clock() - fetched) > 0.55


@pytest.mark.parametrize(("direction", "seconds"), [("upload", 19), ("download", 0)])
def test_two_jobs_share_the_bandwidth(direction, seconds):
    class Skipping(selectors.DefaultSelector):
        now = 0.0

        def select(self, timeout=None):
            self.now += timeout or 0
            return super().select(0)

    limiter = Limiter(direction)
    token = SimpleNamespace(bandwidth=Bandwidth(upload_mbps=8))

    async def send_ten_megabytes():
        for _ in range(10):
            await limiter.pace(token, 1_000_000)

    selector = Skipping()
    loop = asyncio.SelectorEventLoop(selector)
    loop.time = lambda: selector.now
    loop.run_until_complete(asyncio.gather(*(loop.create_task(send_ten_megabytes()) for _ in range(2))))
    loop.close()
    assert selector.now == pytest.approx(seconds, abs=0.1)
