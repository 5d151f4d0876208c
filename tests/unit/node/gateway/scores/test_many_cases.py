"""The scores of single cases reach the gateway even if they exceed one message, and go no further."""

import asyncio
from contextlib import asynccontextmanager

import pytest
from tests.unit.node.factories import refusal_of
from tests.unit.node.scoring import (
    MODEL,
    divided_job,
    grouped,
    new_job,
    noisy_of,
    segmented,
    subgroups_of,
    trainers_evaluation,
)

from fedward_node.gateway.scores.single_cases import MOST_CASES, MOST_NBYTES, CaseChunks, Cases
from fedward_node.trainer.case_chunks import detach_cases
from fedward_node.trainer.session import GatewayClient, Session
from fedward_protocol.job_token import EvaluationLimits
from fedward_protocol.pki import gateway_name
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.wire import federation_pb2 as pb

SEXES = {"sex": ("f", "m")}


def large_evaluation(site, *, test):
    """Return an evaluation of 400 cases, which an unused column makes larger than a message."""
    scores = grouped(segmented([0.5, 0.75] * 200), sex="fm" * 200)
    evaluation = trainers_evaluation(site, scores, test=test)
    evaluation.summaries.cases.metrics["unused"].values.extend([0.0] * 1_100_000)
    return evaluation


@asynccontextmanager
async def connected(site, **token):
    path = site.folder / "job-token"
    path.write_bytes(site.envelope(**token))
    name = gateway_name(site.token().site, site.plan.federation)
    site.hub.instruction = pb.HubMessage(evaluate=pb.Evaluate(model=MODEL, test=True))
    async with GatewayClient(f"127.0.0.1:{site.port}", name, site.folder / "tls/ca.crt", path) as client:
        session = Session(client, site.hello().hello, lambda _: pb.Throughput())
        running = asyncio.create_task(session.run())
        try:
            await session.instructions.get()
            yield client, session
        finally:
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)


async def test_a_large_test_has_its_subgroups_and_no_case_leaves(site, hub):
    divided_job(site, SEXES)
    async with connected(site, evaluation=EvaluationLimits(subgroups=("sex",))) as (_, session):
        session.send(large_evaluation(site, test=True))
        while not (message := await hub.received.get()).HasField("evaluation"):
            assert message.WhichOneof("body") in ("hello", "heartbeat")
    assert {name: each.moments.mean for name, each in subgroups_of(message.evaluation).items()} == {"f": 0.5, "m": 0.75}
    assert not message.evaluation.summaries.HasField("cases")


async def test_a_large_validation_leaves_with_noise_beside_its_update(site, hub, make_update):
    new_job(site, 8, classifies=False, rounds=2)
    update = make_update(uid=site.plan.job.uid)
    update.header.round = 2
    update.header.report.summaries.CopyFrom(large_evaluation(site, test=False).summaries)
    async with connected(site) as (client, _):
        chunks = detach_cases(update.header.report)
        await client.submit(client.read_token(), update.header, update.path, chunks)
    assert noisy_of(hub.headers[-1].report).scores()["dice"][0] == pytest.approx(0.625, abs=0.05)


async def test_chunks_that_are_no_scores_are_refused(site):
    call = await site.connect()
    await call.write(pb.SiteMessage(cases_chunk=b"\xff"))
    await call.write(pb.SiteMessage(evaluation=pb.Evaluation(model_digest=MODEL.digest)))
    assert await refusal_of(call.read()) is Reason.BAD_METRICS


def test_chunks_cannot_fill_the_gateways_memory():
    chunks = CaseChunks()
    chunks.add(b"x")
    with pytest.raises(RefusedError) as caught:
        chunks.add(bytes(MOST_NBYTES))
    assert caught.value.reason is Reason.BAD_METRICS


def test_a_small_message_of_very_many_cases_cannot_fill_it_either():
    with pytest.raises(RefusedError) as caught:
        Cases(pb.SingleCases(patients=[0] * (MOST_CASES + 1)))
    assert caught.value.reason is Reason.BAD_METRICS
