"""Access to the gateway, and the messages of a trainer's session that it forwards."""

import asyncio
import math
from datetime import UTC, datetime, timedelta

import grpc
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from tests.unit.node.factories import DAY, refusal_of

from fedward_node.gateway.calls.relay import KEPT_AFTER_EXPIRY
from fedward_protocol import job_token
from fedward_protocol.job_token import sign
from fedward_protocol.plan import JobIdentity, NormClip
from fedward_protocol.reasons import Reason
from fedward_protocol.wire import federation_pb2 as pb

NOW = datetime.now(UTC)
DIGEST = bytes(range(32))
MODEL = pb.ModelRef(round=3, digest=DIGEST, nbytes=10)
SMUGGLED = b"\xfa\x7f\x0cpatient data"
"""An unknown protobuf field."""


async def refusal(site, metadata, hello=None):
    """Open a stream, with or without a hello, and return why it is refused."""
    over = asyncio.Event()

    async def messages():
        if hello is not None:
            yield hello
        await over.wait()

    reason = await refusal_of(site.stub().Attend(messages(), metadata=metadata).read())
    over.set()
    return reason


# ---------------------------------------------------------------- authorization


def sent(envelope):
    return ((job_token.METADATA_KEY, envelope),)


TOKENS = {
    "missing": (lambda site: (), Reason.JOB_TOKEN_MISSING),
    "two": (lambda site: site.metadata() * 2, Reason.JOB_TOKEN_MISSING),
    "malformed": (lambda site: sent(b"{}"), Reason.JOB_TOKEN_MALFORMED),
    "altered": (lambda site: sent(site.envelope().replace(b"brats", b"other")), Reason.JOB_TOKEN_FORGED),
    "other key": (lambda site: sent(sign(site.token(), Ed25519PrivateKey.generate())), Reason.JOB_TOKEN_FORGED),
    "expired": (lambda site: site.metadata(not_before=NOW - 2 * DAY, expires=NOW - DAY), Reason.JOB_TOKEN_EXPIRED),
    "other site": (lambda site: site.metadata(site="other"), Reason.JOB_TOKEN_MISMATCH),
    "other federation": (lambda site: site.metadata(federation="south.example"), Reason.JOB_TOKEN_MISMATCH),
}


@pytest.mark.parametrize(("metadata", "reason"), TOKENS.values(), ids=TOKENS)
async def test_an_invalid_token_is_refused(site, hub, metadata, reason):
    assert await refusal(site, metadata(site)) is reason
    assert hub.received.empty()
    assert site.value("gateway_refusals_total", job_namespace="", job_name="", reason=reason.value) == 1


@pytest.mark.parametrize(
    ("token", "hello", "reason"),
    [
        ({"attempt": 2}, {}, Reason.JOB_TOKEN_MISMATCH),
        ({"plan_digest": "0" * 64}, {}, Reason.PLAN_MISMATCH),
        ({}, {"job": pb.JobRef(uid="uid-00000002", attempt=1)}, Reason.JOB_TOKEN_MISMATCH),
        ({}, {"job": pb.JobRef(uid="uid-00000001", attempt=9)}, Reason.JOB_TOKEN_MISMATCH),
        ({}, {"site": "other"}, Reason.JOB_TOKEN_MISMATCH),
    ],
)
async def test_a_trainer_can_only_act_for_its_token(site, hub, token, hello, reason):
    assert await refusal(site, site.metadata(**token), site.hello(**hello)) is reason
    assert hub.received.empty()


async def test_a_trainer_cannot_change_the_plans_filters(make_site, hub):
    site = await make_site(filters=(NormClip(name="normClip", max_norm=1.0),))
    privacy = site.plan.privacy.model_copy(update={"filters": ()})
    plan = site.plan.model_copy(update={"privacy": privacy}).canonical()
    assert await refusal(site, site.metadata(), site.hello(plan=plan)) is Reason.PLAN_MISMATCH
    assert hub.received.empty()


async def test_the_hub_cannot_change_the_plan_of_a_job(site):
    (await site.connect()).cancel()
    await site.restart()
    site.gateway.sweep(site.token().expires + KEPT_AFTER_EXPIRY)
    site.plan = site.plan.model_copy(update={"training": site.plan.training.model_copy(update={"weight_cap": 7})})
    assert await refusal_of(site.connect()) is Reason.PLAN_MISMATCH


async def test_models_and_updates_need_a_token_of_their_job(connected_site, hub, model, make_update):
    async def header():
        yield pb.UpdatePart(header=make_update().header)

    for uid, metadata in (("uid-00000001", ()), ("uid-00000002", connected_site.metadata())):
        request = pb.FetchModelRequest(job=pb.JobRef(uid=uid, attempt=1), digest=model[1])
        with pytest.raises(grpc.aio.AioRpcError):
            await anext(aiter(connected_site.stub().FetchModel(request, metadata=metadata)))
    with pytest.raises(grpc.aio.AioRpcError):
        await connected_site.stub().SubmitUpdate(header(), metadata=()).read()
    assert (hub.fetches, hub.headers) == ([], [])


async def test_a_plan_is_required_and_kept_across_restarts(site, make_update):
    assert await refusal_of(site.submit(make_update())) is Reason.PLAN_UNKNOWN
    (await site.connect()).cancel()
    await site.restart()
    assert (await site.submit(make_update())).WhichOneof("body") == "receipt"


async def test_a_session_ends_when_its_token_expires(site):
    call = await site.connect(expires=datetime.now(UTC) + timedelta(seconds=3))
    assert await refusal_of(call.read()) is Reason.JOB_TOKEN_EXPIRED


# ---------------------------------------------------------------- what passes


async def test_messages_are_rebuilt_without_the_plan_and_without_unknown_fields(site, hub, model):
    hello = pb.Hello.FromString(site.hello().hello.SerializeToString() + SMUGGLED)
    await site.connect(pb.SiteMessage(hello=hello))
    received = await hub.receive("hello")
    assert (received.site, received.training_cases, received.plan) == ("mercy", 20, b"")
    assert b"patient" not in received.SerializeToString()
    fetch = pb.FetchModelRequest(job=hello.job, digest=model[1], accept_compression=["zstd", "patient data"])
    fetch = pb.FetchModelRequest.FromString(fetch.SerializeToString() + SMUGGLED)
    await anext(aiter(site.stub().FetchModel(fetch, metadata=site.metadata())))
    assert b"patient" not in hub.requests[0].SerializeToString()


async def test_instructions_and_progress_are_forwarded(site, hub):
    call = await site.connect()
    hub.send(pb.HubMessage(train=pb.Train(round=1, model=MODEL)))
    assert (await call.read()).train.round == 1
    await call.write(pb.SiteMessage(progress=pb.Progress(round=1, stage="train", fraction=0.5, loss=0.25)))
    progress = await hub.receive("progress")
    assert (progress.stage, progress.fraction) == ("train", 0.5)
    assert math.isnan(progress.loss), "of a single case"


async def test_a_model_is_downloaded_from_any_offset_and_recorded(connected_site, model):
    request = pb.FetchModelRequest(job=pb.JobRef(uid="uid-00000001", attempt=1), digest=model[1], offset=1 << 20)
    data = b"".join(
        [chunk.data async for chunk in connected_site.stub().FetchModel(request, metadata=connected_site.metadata())]
    )
    assert data == model[0].read_bytes()[1 << 20 :]
    assert [record["digest"] for record in connected_site.audit.of("model")] == [model[1].hex()]
    request.digest = bytes(32)
    unknown = connected_site.stub().FetchModel(request, metadata=connected_site.metadata())
    assert await refusal_of(unknown.read()) is Reason.MODEL_UNKNOWN, "the hub's refusal, unchanged"


def evaluation(**changes):
    facts = {"round": 3, "model_digest": DIGEST, "metrics": {"dice": pb.MeanMetric(sum=4.0, count=5)}}
    return pb.SiteMessage(evaluation=pb.Evaluation(**{**facts, **changes}))


@pytest.fixture
async def evaluating(site, hub):
    """Return a session whose trainer is to evaluate a model."""
    call = await site.connect()
    await hub.receive("hello")
    hub.send(pb.HubMessage(evaluate=pb.Evaluate(model=MODEL)))
    assert (await call.read()).evaluate.model == MODEL
    return call


async def test_an_evaluation_is_sent_once_for_each_request(site, hub, evaluating):
    await evaluating.write(evaluation())
    await evaluating.write(evaluation(metrics={"dice": pb.MeanMetric(sum=1.0, count=5)}))
    await evaluating.write(pb.SiteMessage(heartbeat=pb.Heartbeat()))
    first, second = await hub.received.get(), await hub.received.get()
    assert first.evaluation.metrics["dice"].sum == 4.0
    assert second.WhichOneof("body") == "heartbeat"
    assert [record["metrics"] for record in site.audit.of("evaluation")] == [{"dice": [4.0, 5]}]
    assert site.sample("gateway_evaluations_total") == 1
    assert site.sample("trainer_score", metric="dice") == 0.8


@pytest.mark.parametrize(
    "metrics",
    [
        {f"m{number}": pb.MeanMetric(sum=1, count=1) for number in range(65)},
        {"Patient Smith": pb.MeanMetric(sum=1, count=1)},
        {"x" * 65: pb.MeanMetric(sum=1, count=1)},
        {"dice": pb.MeanMetric(sum=math.nan, count=1)},
    ],
    ids=["too many", "unusual name", "long name", "NaN"],
)
async def test_invalid_metrics_are_not_sent(hub, evaluating, metrics):
    await evaluating.write(evaluation(metrics=metrics))
    assert await refusal_of(evaluating.read()) is Reason.BAD_METRICS
    assert hub.received.empty()


async def test_an_evaluation_that_cannot_be_recorded_is_not_sent(site, hub, evaluating):
    site.audit.is_broken = True
    await evaluating.write(evaluation())
    assert await refusal_of(evaluating.read()) is Reason.AUDIT_FAILED
    assert hub.received.empty()


async def test_each_record_names_who_approved_the_job(site):
    approval = job_token.Approval(user="ann", time=NOW)
    await site.stub().Attend(iter([site.hello()]), metadata=site.metadata(approval=approval)).read()
    (record,) = site.audit.of("attend")
    assert (record["approved_by"], record["approved_at"]) == ("ann", NOW.isoformat())


async def test_numbers_of_few_cases_are_withheld(site, hub):
    few = site.hello(training_cases=0, validation_cases=6, skipped_cases=5)
    call = await site.connect(few, min_cases=6)
    hello = await hub.receive("hello")
    assert (hello.validation_cases, hello.skipped_cases) == (6, 0)
    await call.write(pb.SiteMessage(progress=pb.Progress(round=1, stage="evaluate", fraction=1 / 3)))
    assert (await hub.receive("progress")).fraction == 0
    hub.send(pb.HubMessage(evaluate=pb.Evaluate(model=MODEL)))
    await call.read()
    means = {"dice": pb.MeanMetric(sum=4.0, count=5), "hd95": pb.MeanMetric(sum=9.0, count=6)}
    await call.write(evaluation(metrics=means))
    assert dict((await hub.receive("evaluation")).metrics) == {"hd95": means["hd95"]}


async def test_a_site_with_too_few_training_cases_leaves_the_job_at_once(site, hub):
    assert await refusal(site, site.metadata(min_cases=21), site.hello()) is Reason.TOO_FEW_CASES
    assert (await hub.receive("hello")).training_cases == 0
    assert (await hub.receive("failure")).reason == "TooFewCases"
    assert site.audit.of("failure")[0]["reason"] == "TooFewCases"


@pytest.mark.parametrize("software", ["fedward 0.11.0", "fedward 99.0.0", "fedward", ""])
async def test_a_trainer_that_is_more_than_one_release_away_leaves_the_job_and_gets_no_model(site, hub, software):
    assert await refusal(site, site.metadata(), site.hello(software=software)) is Reason.VERSION_UNSUPPORTED
    hello = await hub.receive("hello")
    assert (hello.training_cases, hello.validation_cases) == (0, 0)
    assert (await hub.receive("failure")).reason == "VersionUnsupported"
    assert site.audit.of("failure")[0]["reason"] == "VersionUnsupported"

    request = pb.FetchModelRequest(job=hello.job, digest=DIGEST)
    assert await refusal_of(site.stub().FetchModel(request, metadata=site.metadata()).read()) is Reason.PLAN_UNKNOWN


async def test_only_the_code_of_a_failure_is_sent_and_logged(site, hub, caplog):
    call = await site.connect()
    refused = pb.Refusal(reason="DatasetEmpty", message="/data/patient-smith is empty")
    await call.write(pb.SiteMessage(failure=refused))
    failure = await hub.receive("failure")
    assert (failure.reason, "smith" in failure.message) == ("DatasetEmpty", False)
    assert "smith" not in caplog.text


# ---------------------------------------------------------------- outages and expired jobs


async def test_outages_of_the_hub_are_retried_and_logged_with_a_throttle(site, hub, caplog):
    await hub.stop()
    for _ in range(9):
        assert await refusal(site, site.metadata(), site.hello()) is Reason.HUB_UNREACHABLE
    assert len([record for record in caplog.records if "refused" in record.message]) == 4
    assert site.audit.records == []
    assert (site.sample("gateway_attending"), site.sample("gateway_hub_connected")) == (1, 0)
    assert site.value("gateway_calls_failed_total", call="Attend") == 9


async def test_a_jobs_data_are_deleted_an_hour_after_its_last_token_expired(filtering_site, hub, make_update, tmp_path):
    site, expires = filtering_site, NOW + timedelta(hours=5)

    def kept():
        return [len(list((tmp_path / "gateway" / name).iterdir())) for name in ("plans", "releases")]

    async def attend(expires, **token):
        call = await site.connect(expires=expires, **token)
        hub.send(None)
        assert await call.read() is grpc.aio.EOF

    await attend(expires + timedelta(days=1))
    await attend(expires)  # an older token changes nothing
    await site.submit(make_update())
    site.plan = site.plan.model_copy(update={"job": JobIdentity(name="lung", namespace="imaging", uid="uid-00000002")})
    aggregator = site.token().aggregator_name.replace("lung", "brain").replace("imaging", "research")
    await attend(expires, aggregator_name=aggregator)
    assert (kept(), site.sample("gateway_attending")) == ([2, 1], 1)
    site.gateway.sweep(expires + KEPT_AFTER_EXPIRY)
    assert (kept(), site.sample("gateway_attending")) == ([1, 1], None)
    await site.restart()
    site.gateway.sweep(expires + KEPT_AFTER_EXPIRY + timedelta(days=1))
    assert kept() == [0, 0]


async def test_a_token_can_withhold_the_number_of_training_cases(site, hub):
    call = await site.connect(hides_training_cases=True)
    assert (await hub.receive("hello")).training_cases == 0
    call.cancel()


@pytest.mark.parametrize(("cases", "sent"), [(4, 0), (5, 5)])
async def test_the_number_of_cases_set_aside_leaves_only_from_min_cases_on(site, hub, cases, sent):
    call = await site.connect(site.hello(set_aside_cases=cases), min_cases=5)
    assert (await hub.receive("hello")).set_aside_cases == sent
    call.cancel()
