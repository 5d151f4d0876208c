"""If the classes belong to patients, a site releases what it would for a single scan of each patient."""

import numpy as np
import pytest
from scipy.special import expit
from sklearn.metrics import log_loss, roc_auc_score
from tests.unit.node.scoring import new_job, noisy_of, released, trainers_evaluation

from fedward.scores import CaseScores
from fedward_imaging.classification.scores import score_cases
from fedward_imaging.datasets import Case
from fedward_imaging.datasets.views import Example
from fedward_protocol.datasets.cohort import Changes, Cohort, Member
from fedward_protocol.scores.estimates.histograms import Histogram
from fedward_protocol.scores.overall import WITHHELD
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb

pytestmark = pytest.mark.torch


def tiles(patients, ill):
    """Return each patient's logits. The first `ill` patients are ill, and have more tiles."""
    random = np.random.default_rng(0)
    return [random.normal(number < ill, 2, 30 if number < ill else 2 + number % 3) for number in range(patients)]


def of_patients(site, epsilon=None):
    new_job(site, epsilon)
    site.plan = site.plan.model_copy(update={"data": site.plan.data.model_copy(update={"class_level": "patient"})})


def scored(site, logits, ill):
    examples = [
        Example(Case(f"{patient}-{tile}", {}, None), f"p{patient}", (int(patient < ill),), None)
        for patient, own in enumerate(logits)
        for tile in range(len(own))
    ]
    return score_cases(list(np.concatenate(logits)[:, None]), examples, site.plan)


def keep_cohort(site, logits, part, missing=()):
    members = [
        Member(f"{patient:08}{tile:08}", f"{patient:016}", part)
        for patient, own in enumerate(logits)
        for tile in range(len(own))
    ]
    members += [Member(f"f{number:015}", f"f{number:015}", "training") for number in range(20)]
    cohort = Cohort("0" * 16, tuple(members), Changes(missing=len(missing)), altered=missing)
    return site.stub().KeepCohort(iter([pb.Chunk(data=cohort.to_json())]), metadata=site.metadata())


async def test_the_scores_are_scikit_learns_for_the_mean_logits(site):
    of_patients(site)
    logits = tiles(40, ill=12)

    left = await released(site, trainers_evaluation(site, scored(site, logits, 12), test=True))

    labels = np.arange(40) < 12
    probabilities = expit([own.mean() for own in logits])
    assert {mean.count for mean in left.metrics.values()} == {40}
    assert left.metrics["auc"].sum / 40 == pytest.approx(roc_auc_score(labels, probabilities))
    assert left.metrics["log_loss"].sum / 40 == pytest.approx(log_loss(labels, probabilities))


@pytest.mark.parametrize("min_cases", [1, 5])
async def test_the_release_shows_neither_single_tiles_nor_their_number(site, min_cases):
    logits = tiles(40, ill=12)
    of_patients(site)
    await keep_cohort(site, logits, "test")
    with_tiles = await released(
        site, trainers_evaluation(site, scored(site, logits, 12), test=True), min_cases=min_cases
    )
    new_job(site)
    means = scored(site, [own.mean(keepdims=True) for own in logits], 12)
    with_means = await released(site, trainers_evaluation(site, means, test=True), min_cases=min_cases)

    assert with_tiles.summaries.histograms["malignant"].positive.cells
    assert with_tiles == with_means


async def test_the_many_tiles_of_few_ill_patients_stay_at_the_site(site):
    of_patients(site)

    left = await released(site, trainers_evaluation(site, scored(site, tiles(40, ill=4), 4), test=True), min_cases=5)

    assert not left.metrics
    assert Summaries.read(left.summaries).histograms == {"malignant": Histogram()}


async def test_no_second_validation_shows_the_patient_who_has_lost_a_tile(site):
    of_patients(site)
    logits = tiles(40, ill=12)
    await keep_cohort(site, logits, "validation")
    first = await released(site, trainers_evaluation(site, scored(site, logits, 12)), min_cases=5)
    await keep_cohort(site, logits, "validation", missing=("0" * 16,))
    fewer = [logits[0][1:], *logits[1:]]
    second = await released(site, trainers_evaluation(site, scored(site, fewer, 12)), min_cases=5)

    assert "auc" in first.metrics
    assert set(second.metrics) == {WITHHELD}


async def test_with_noise_the_gateway_gets_one_value_of_each_patient_and_sends_nothing_exact(site):
    of_patients(site, epsilon=8)
    logits = tiles(40, ill=12)
    evaluation = trainers_evaluation(site, scored(site, logits, 12), test=True)
    given = list(evaluation.summaries.cases.probabilities["malignant"].values)

    left = await released(site, evaluation)

    assert given == pytest.approx(expit([own.mean() for own in logits]))
    assert [field.name for field, _ in left.summaries.ListFields()] == ["noisy_classes"]
    assert noisy_of(left).classes["malignant"].deviation > 0


async def test_a_sample_weighs_as_much_as_the_sites_patients(site, hub, make_update):
    of_patients(site)
    evaluation = site.plan.evaluation.model_copy(update={"metric": "log_loss", "sample_fraction": 0.5})
    site.plan = site.plan.model_copy(update={"evaluation": evaluation})
    logits = tiles(40, ill=12)
    await keep_cohort(site, logits, "validation")
    job = pb.JobRef(uid=site.plan.job.uid, attempt=1)
    await site.connect(site.hello(job=job, training_cases=50, validation_cases=sum(map(len, logits))))
    sample = trainers_evaluation(site, scored(site, logits[::2], 6))
    update = make_update()
    update.header.job.CopyFrom(job)
    update.header.samples = 50
    update.header.report.CopyFrom(pb.UpdateReport(metrics=sample.metrics, summaries=sample.summaries))

    await site.submit(update, min_cases=5)

    assert hub.headers[0].report.metrics["log_loss"].count == 40


def test_a_patient_who_leaves_takes_the_stored_scores_of_their_tiles_along(site):
    of_patients(site)
    stored = CaseScores.from_json(scored(site, tiles(3, ill=1), 1).single.to_json())

    assert set(stored.only([False, True, True]).of_scans.patients) == {"p1", "p2"}


def test_a_patient_has_the_notes_of_any_tile_and_the_subgroup_of_all(site):
    of_patients(site)
    single = scored(site, [np.zeros(3), np.zeros(2)], 1).single
    note = ("ScanUnlikeTraining", "it is unusual")

    assert single.with_notes([[], [note], [], [], []]).notes == [[note], []]
    assert single.with_subgroups({"stain": ["a", "b", "a", "b", "b"]}).subgroups == {"stain": [None, "b"]}
