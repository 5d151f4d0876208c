"""A hub gets no more updates and validations than the plan shows."""

from tests.unit.node.factories import make_plan

from fedward_protocol.plan import Evaluation
from fedward_protocol.reasons import Reason
from fedward_protocol.wire import federation_pb2 as pb


async def test_updates_end_with_the_plans_rounds_but_can_be_repeated(site, hub, make_update):
    await site.connect()
    for number in (1, 2, 3, 3):
        assert (await site.submit(make_update(round_number=number))).HasField("receipt")
    await site.restart()
    assert (await site.submit(make_update(round_number=4))).refusal.reason == Reason.PLAN_MISMATCH
    assert {header.round for header in hub.headers} == {1, 2, 3}

    restored = make_update(round_number=4)
    restored.header.job.attempt = 2
    assert (await site.submit(restored, attempt=2)).HasField("receipt")


async def test_a_round_cannot_be_trained_again_without_end(site, hub, make_update):
    await site.connect()
    replies = [await site.submit(make_update(seed)) for seed in (*range(17), 0)]
    # Twice the plan's three rounds and ten more; sending one of them again costs nothing.
    assert [reply.WhichOneof("body") for reply in replies] == ["receipt"] * 16 + ["refusal", "receipt"]


async def test_scores_of_more_models_than_the_plan_validates_stay(site, hub, make_update):
    site.plan = make_plan().model_copy(update={"evaluation": Evaluation(every=3)})  # the first model and the last
    call = await site.connect()
    await hub.receive("hello")
    for name in (b"a", b"b", b"c", b"a"):
        hub.send(pb.HubMessage(evaluate=pb.Evaluate(model=pb.ModelRef(digest=name * 32))))
        await call.read()
        scores = {"dice": pb.MeanMetric(sum=4.0, count=5)}
        await call.write(pb.SiteMessage(evaluation=pb.Evaluation(model_digest=name * 32, metrics=scores)))
        await call.write(pb.SiteMessage(heartbeat=pb.Heartbeat()))
        await hub.receive("heartbeat")
    await site.submit(make_update())

    assert [bytes.fromhex(record["model"])[:1] for record in site.audit.of("evaluation")] == [b"a", b"b", b"a"]
    assert not hub.headers[0].report.metrics
