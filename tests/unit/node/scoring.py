"""Have a gateway release the scores of held-out patients, as a trainer agent and a hub do."""

import secrets
from dataclasses import replace
from types import SimpleNamespace

import fedward
from fedward_node.trainer.evaluations import Evaluations
from fedward_protocol.plan import Data, Evaluation, Model, Network, Rounds, ScoreNoise, Target
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb

DIAGNOSIS = Target(name="diagnosis", classes=("benign", "malignant"))
MODEL = pb.ModelRef(round=1, digest=bytes(32))


def new_job(site, epsilon=None, *, classifies=True, rounds=1, every=1, regions=None):
    """Give a site another job, whose scores have noise if there is an `epsilon`."""
    noise = ScoreNoise(epsilon=epsilon) if epsilon else None
    targets = (DIAGNOSIS,) if classifies else None
    changes = {
        "job": site.plan.job.model_copy(update={"uid": secrets.token_hex(8)}),
        "model": Model(task="classification" if classifies else None, network=Network()),
        "data": Data(dataset="brats", test_fraction=0.2, targets=targets, regions=regions),
        "rounds": Rounds(count=rounds, quorum=1, deadline_s=60, grace_s=0),
        "evaluation": Evaluation(metric="auc" if classifies else "dice", every=every, noise=noise),
        "sends_counts_and_sizes": True,
    }
    site.plan = site.plan.model_copy(update=changes)


def divided_job(site, subgroups, epsilon=None, *, classifies=False):
    """Give a site another job that asks for subgroups."""
    new_job(site, epsilon, classifies=classifies)
    evaluation = site.plan.evaluation.model_copy(update={"subgroups": subgroups})
    site.plan = site.plan.model_copy(update={"evaluation": evaluation})


def segmented(dice, patients=None):
    cases = [f"case-{number}" for number in range(len(dice))]
    return fedward.per_case({"dice": dice}, cases=cases, patients=patients or cases)


def clinically_scored(**values):
    """Return a built-in segmentation's scores of patients who all have a tumour."""
    cases = range(len(next(iter(values.values()))))
    values = {"dice": [0.7 + case / 97 for case in cases], "hd95": [2.5 + case for case in cases]} | values
    values |= {f"{name}_tumour": each for name, each in values.items()}
    single = fedward.per_case(values, cases=cases, patients=cases).single
    return fedward.Scores(replace(single, drawn={"tumour": [True] * len(cases)}))


def grouped(scores, **columns):
    return fedward.Scores(replace(scores.single, subgroups={name: list(each) for name, each in columns.items()}))


def classified(probabilities, labels, patients=None):
    cases = [f"case-{number}" for number in range(len(labels))]
    return fedward.classification(probabilities, labels, cases=cases, patients=patients or cases, classes=["malignant"])


def trainers_evaluation(site, scores, model=MODEL, *, test=False, thresholds=None):
    result = SimpleNamespace(metrics=dict(scores), evaluate_s=1.5, scores=scores.single)
    evaluations = Evaluations(site.folder / "trainer", site.plan)
    return evaluations.summarise(model, result, is_test=test, thresholds=thresholds)


async def answered(site, evaluation, /, **token):
    """Send an evaluation that the hub has requested, and return the trainer's call."""
    job = pb.JobRef(uid=site.plan.job.uid, attempt=token.get("attempt", 1))
    call = await site.connect(site.hello(job=job, training_cases=500), **token)
    await site.hub.receive("hello")
    model = pb.ModelRef(round=evaluation.round, digest=evaluation.model_digest)
    site.hub.send(pb.HubMessage(evaluate=pb.Evaluate(model=model, test=evaluation.test)))
    await call.read()
    await call.write(pb.SiteMessage(evaluation=evaluation))
    return call


async def released(site, evaluation, /, **token):
    """Return what the hub receives of an evaluation that it has requested; an empty one if that is nothing."""
    call = await answered(site, evaluation, **token)
    await call.write(pb.SiteMessage(heartbeat=pb.Heartbeat()))
    message = await site.hub.received.get()
    call.cancel()
    return message.evaluation


def noisy_of(report):
    return Summaries.read(report.summaries).noisy


def subgroups_of(report):
    return {each.value: each for each in Summaries.read(report.summaries).subgroups}


def as_external(site):
    """Make all sites of the job external."""
    evaluation = site.plan.evaluation.model_copy(update={"external_sites": site.plan.sites})
    rounds = site.plan.rounds.model_copy(update={"count": 0})
    site.plan = site.plan.model_copy(update={"evaluation": evaluation, "rounds": rounds})
