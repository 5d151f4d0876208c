"""A revoked site is removed from a running job at once: streams, updates and new calls."""

from __future__ import annotations

import grpc
import pytest
from tests.unit.server.aggregator_bench import FEDERATION, REF, UID, SiteClient, update

from fedward_protocol import rpc
from fedward_protocol.pki import Identity
from fedward_protocol.reasons import Reason
from fedward_protocol.wire import federation_pb2 as pb
from fedward_protocol.wire.federation_pb2_grpc import FederationStub
from fedward_server import events, transfers


async def dismiss(bench, *sites, identity=None, uid=UID, since=None):
    async with bench.channel(identity or Identity(FEDERATION, "hub")) as channel:
        request = pb.DismissRequest(job=pb.JobRef(uid=uid, attempt=1), sites=sites)
        if since is not None:
            request.members.CopyFrom(pb.Members(since=since))
        return await FederationStub(channel).Dismiss(request)


async def refusal_of(call, *messages):
    """Return the reason with which a call ends, at the latest after these messages."""
    try:
        for message in messages:
            await call.write(message)
        while await call.read() is not grpc.aio.EOF:
            pass
    except grpc.aio.AioRpcError as ended:
        return rpc.from_rpc_error(ended).reason
    raise AssertionError("the call ended well")


async def begin_upload(site, train, data):
    call = site.stub.SubmitUpdate()
    await call.write(pb.UpdatePart(header=site.header(train, data)))
    assert (await call.read()).WhichOneof("body") == "resume_from"
    return call


async def test_a_dismissed_sites_open_streams_end_with_the_reason(bench, sites, tmp_path):
    train, data = await sites[1].receive("train"), update(tmp_path)
    uploading = await begin_upload(sites[1], train, data)
    await dismiss(bench, "north")
    assert await refusal_of(uploading) is Reason.SITE_REVOKED
    assert (await sites[1].receive("abort")).reason == Reason.SITE_REVOKED
    assert await sites[1].stream.read() is grpc.aio.EOF
    assert (await sites[0].receive("train")).round == 1


async def test_stalled_downloads_of_a_dismissed_site_end_and_free_their_slots(bench, sites):
    train = await sites[1].receive("train")
    request = pb.FetchModelRequest(job=REF, digest=train.model.digest)
    # Windows so small that the first chunk cannot be sent to its end.
    options = (*rpc.CHANNEL_OPTIONS, ("grpc.http2.lookahead_bytes", 1 << 10), ("grpc.http2.bdp_probe", 0))
    async with bench.channel(Identity(FEDERATION, "site", "north"), options=options) as channel:
        stub = FederationStub(channel)
        unread = [stub.FetchModel(request) for _ in range(transfers.TRANSFERS)]
        for call in unread:
            await call.initial_metadata()
        await dismiss(bench, "north")
        assert await sites[0].fetch(train.model)


async def test_every_later_call_of_a_dismissed_site_is_refused(bench, sites, tmp_path):
    train, data = await sites[1].receive("train"), update(tmp_path)
    await dismiss(bench, "north")
    async with SiteClient(bench, "north") as again:
        with pytest.raises(grpc.aio.AioRpcError) as attending:
            await again.attend()
        assert attending.value.code() is grpc.StatusCode.PERMISSION_DENIED
        assert rpc.from_rpc_error(attending.value).reason is Reason.SITE_REVOKED
        header = pb.UpdatePart(header=again.header(train, data))
        assert await refusal_of(again.stub.SubmitUpdate(), header) is Reason.SITE_REVOKED
        fetching = again.stub.FetchModel(pb.FetchModelRequest(job=REF, digest=train.model.digest))
        assert await refusal_of(fetching) is Reason.SITE_REVOKED
    assert bench.job.connections.of("north").refusals == 3


@pytest.mark.parametrize("has_joined_again", [False, True])
async def test_a_certificate_ends_with_its_membership_but_the_site_may_retry(bench, sites, tmp_path, has_joined_again):
    train, data, issued = await sites[1].receive("train"), update(tmp_path), int(bench.now.timestamp())
    uploading = await begin_upload(sites[1], train, data)
    await dismiss(bench, since={"east": issued} | ({"north": issued + 1} if has_joined_again else {}))
    assert await refusal_of(uploading) is Reason.HUB_UNREACHABLE
    while (message := await sites[1].stream.read()) is not grpc.aio.EOF:
        assert not message.HasField("abort")
    async with SiteClient(bench, "north") as again:
        with pytest.raises(grpc.aio.AioRpcError) as attending:
            await again.attend()
        assert attending.value.code() is grpc.StatusCode.UNAVAILABLE
        fetching = again.stub.FetchModel(pb.FetchModelRequest(job=REF, digest=train.model.digest))
        assert await refusal_of(fetching) is Reason.HUB_UNREACHABLE
    assert await sites[0].fetch(train.model)
    assert bench.job.state.dismissed_sites == frozenset()


async def test_a_repeated_dismissal_is_recorded_once(bench):
    await dismiss(bench, "north")
    await dismiss(bench, "north", "east")
    _, history = await bench.job.journal.read()
    assert [event.site for event in history if isinstance(event, events.SiteDismissed)] == ["north", "east"]


@pytest.mark.parametrize(
    ("sites", "changes", "reason"),
    [
        (("north",), {"identity": Identity(FEDERATION, "site", "east")}, Reason.IDENTITY_MISMATCH),
        (("north",), {"identity": Identity(FEDERATION, "job", UID)}, Reason.IDENTITY_MISMATCH),
        (("north",), {"uid": "another-job"}, Reason.JOB_UNKNOWN),
        (("north", "west"), {}, Reason.SITE_NOT_IN_PLAN),
    ],
    ids=["a site", "a job", "another job's hub", "a site that is not the job's"],
)
async def test_only_the_hub_can_dismiss_and_only_sites_of_the_job(bench, sites, changes, reason):
    with pytest.raises(grpc.aio.AioRpcError) as ended:
        await dismiss(bench, *sites, **changes)
    assert rpc.from_rpc_error(ended.value).reason is reason
    assert bench.job.state.dismissed_sites == frozenset()


async def test_a_site_cannot_report_itself_as_revoked(bench, sites):
    failure = pb.Refusal(reason=Reason.SITE_REVOKED, message="leave me alone")
    await sites[1].stream.write(pb.SiteMessage(failure=failure))
    await bench.until(lambda state: state.sites["north"].reason_gone is not None)
    assert bench.job.state.sites["north"].reason_gone is Reason.TRAINING_FAILED
