"""Send an evaluation through a gateway, and read what the hub receives."""

from fedward_protocol.wire import federation_pb2 as pb

MEANS = {name: pb.MeanMetric(sum=3, count=6) for name in ("auc", "dice", "hd95")}


def as_sent(summaries):
    """Return summaries as a trainer sends them, if each score describes all of its patients."""
    message = summaries.message()
    for name, moments in summaries.moments.items():
        message.group_sizes[name].patients = moments.patients
    return message


async def answer(site, summaries, *, asked=True, test=True, digest=bytes(32), means=MEANS, **token):
    call = await site.connect(site.hello(training_cases=50), **token)
    await site.hub.receive("hello")
    site.hub.send(pb.HubMessage(evaluate=pb.Evaluate(model=pb.ModelRef(digest=digest), test=asked)))
    await call.read()
    evaluation = pb.Evaluation(model_digest=digest, metrics=means, summaries=as_sent(summaries), test=test)
    await call.write(pb.SiteMessage(evaluation=evaluation))
    return call


async def leaving(site, summaries, **options):
    """Return the evaluation that the hub receives, or None."""
    call = await answer(site, summaries, **options)
    await call.write(pb.SiteMessage(heartbeat=pb.Heartbeat()))
    message = await site.hub.received.get()
    call.cancel()
    return message.evaluation if message.HasField("evaluation") else None
