"""Subtracting a sample's scores from those of all validation patients isolates no small group."""

import numpy as np
import pytest
from bench.scoring import histograms
from tests.unit.node.gateway.scores.evaluation_calls import as_sent
from tests.unit.node.scoring import segmented, trainers_evaluation

from fedward_protocol.datasets.cohort import Changes, Cohort, Member
from fedward_protocol.plan import Evaluation
from fedward_protocol.scores.estimates.means import summarise
from fedward_protocol.scores.overall import WITHHELD
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb

ALL = {"dice", "dice_liver"}


@pytest.fixture
async def study(site):
    site.plan = site.plan.model_copy(update={"evaluation": Evaluation(metric="dice", sample_fraction=0.5)})
    await keep_cohort(site)
    return site


def keep_cohort(site, left=None, missing=0):
    members = tuple(
        Member(f"{number:016}", f"{number:016}", "validation" if number < 40 else "training", has_left=number == left)
        for number in range(90)
    )
    text = Cohort("0" * 16, members, Changes(missing=missing)).to_json()
    return site.stub().KeepCohort(iter([pb.Chunk(data=text)]), metadata=site.metadata())


def scores(patients, ill=0):
    classes = histograms(np.linspace(0.1, 0.9, patients), (np.arange(patients) < ill).astype(int)) if ill else {}
    summaries = Summaries(dict.fromkeys(ALL, summarise([0.5] * patients)), classes)
    means = dict.fromkeys(ALL, pb.MeanMetric(sum=patients / 2, count=patients))
    return {"metrics": means, "summaries": as_sent(summaries)}


async def leaving(site, given, *, sample, model=b"a", claimed=None):
    """Return the names of the metrics that the hub receives, or None if it receives no evaluation."""
    call = await site.connect(site.hello(training_cases=50, validation_cases=40), min_cases=5)
    await site.hub.receive("hello")
    site.hub.send(pb.HubMessage(evaluate=pb.Evaluate(model=pb.ModelRef(digest=model * 32), sample=sample)))
    await call.read()
    evaluation = pb.Evaluation(model_digest=model * 32, sample=sample if claimed is None else claimed, **given)
    await call.write(pb.SiteMessage(evaluation=evaluation))
    await call.write(pb.SiteMessage(heartbeat=pb.Heartbeat()))
    message = await site.hub.received.get()
    call.cancel()
    assert message.evaluation.HasField("summaries") == (set(message.evaluation.metrics) == ALL)
    return set(message.evaluation.metrics) if message.HasField("evaluation") else None


async def test_an_update_has_one_mean_of_the_sample_with_the_weight_of_the_whole_site(study, hub, make_update):
    await study.connect(study.hello(training_cases=50, validation_cases=40))
    update = make_update()
    update.header.samples = 50
    update.header.report.CopyFrom(pb.UpdateReport(**scores(20, ill=8)))
    await study.submit(update, min_cases=5)
    assert not hub.headers[0].report.HasField("summaries")
    assert dict(hub.headers[0].report.metrics) == {"dice": pb.MeanMetric(sum=20, count=40)}
    assert study.audit.of("update")[0]["metrics"] == {"dice": [20, 40]}


@pytest.mark.parametrize(
    ("ill", "min_cases", "weight"), [(2, 0, 4), (19, 0, 38), (10, 5, 20), (9, 5, 20), (16, 5, 40), (20, 5, 40)]
)
async def test_a_sample_weighs_as_much_as_the_sites_cases_with_a_score(study, hub, make_update, ill, min_cases, weight):
    await study.connect(study.hello(training_cases=50, validation_cases=40))
    sample = trainers_evaluation(study, segmented([0.5] * ill + [np.nan] * (20 - ill)))
    update = make_update()
    update.header.samples = 50
    update.header.report.CopyFrom(pb.UpdateReport(metrics=sample.metrics, summaries=sample.summaries))
    await study.submit(update, min_cases=min_cases)
    assert dict(hub.headers[0].report.metrics) == {"dice": pb.MeanMetric(sum=weight / 2, count=weight)}


@pytest.mark.parametrize("digest", [b"a", b"b"])
@pytest.mark.parametrize(
    ("sampled", "ill", "released"), [(20, 10, ALL), (40, 15, ALL), (39, 15, set()), (20, 14, set()), (30, 6, set())]
)
async def test_the_rest_needs_enough_patients_of_each_class(study, sampled, ill, released, digest):
    assert await leaving(study, scores(sampled, ill), sample=True) == {"dice"}
    await study.restart()
    assert await leaving(study, scores(40, ill=15), sample=False, model=digest) == released


async def test_the_order_of_the_requests_does_not_matter(study):
    assert await leaving(study, scores(40), sample=False) == ALL
    assert await leaving(study, scores(39), sample=True) == set()


async def test_a_small_sample_stays_and_costs_the_site_no_other_score(study):
    assert await leaving(study, scores(4), sample=True) == set()
    assert await leaving(study, scores(7), sample=False) == ALL


async def test_a_trainer_cannot_pass_off_a_sample_as_all_patients(study):
    assert await leaving(study, scores(20), sample=True, claimed=False) is None


async def test_a_sample_is_checked_against_each_model_that_was_validated_on_all(study):
    await leaving(study, scores(22), sample=False, model=b"b")
    await leaving(study, scores(40), sample=False)
    assert await leaving(study, scores(20), sample=True) == set()


@pytest.mark.parametrize(("earlier", "sampled"), [(40, 38), (35, 20)])
async def test_false_alarms_of_earlier_models_do_not_silence_a_site(study, earlier, sampled):
    await leaving(study, scores(earlier), sample=True, model=b"b")
    await leaving(study, scores(sampled), sample=True)
    assert await leaving(study, scores(38), sample=False) == ALL


@pytest.mark.parametrize(
    ("change", "of_sample", "of_all"),
    [({"left": 0}, {WITHHELD}, {WITHHELD}), ({"left": 50}, {"dice"}, ALL), ({"missing": 1}, {WITHHELD}, ALL)],
)
async def test_no_patient_takes_the_place_of_one_who_is_gone(study, change, of_sample, of_all):
    await leaving(study, scores(20), sample=True)
    await keep_cohort(study, **change)
    assert await leaving(study, scores(20), sample=True) == of_sample
    assert await leaving(study, scores(39), sample=False) == of_all
