"""A hub subtracts two evaluations of one model, between which the hospital has corrected one case."""

import pytest
from tests.unit.node.scoring import new_job, released, segmented, trainers_evaluation

from fedward_protocol.datasets.cohort import Changes, Cohort, Member
from fedward_protocol.label_check.evidence import Estimate, Evidence
from fedward_protocol.scores.overall import WITHHELD
from fedward_protocol.wire import federation_pb2 as pb

PARTS = ["validation"] * 7 + ["test"] * 7 + ["training"] * 7
MEMBERS = tuple(Member(f"{case:016}", f"{case:016}", part, "a" * 16, "b" * 16) for case, part in enumerate(PARTS))
VALIDATED, TESTED, TRAINED = 0, 7, 14


@pytest.fixture(autouse=True)
def job(site):
    new_job(site, classifies=False)


async def evaluate(site, dice, altered=(), *, test=False, min_cases=5, **changes):
    """Return what leaves if the first patient has this Dice, and the cases `altered` differ from the job's start."""
    cohort = Cohort("c" * 16, MEMBERS, Changes(**changes), altered=tuple(MEMBERS[case].case for case in altered))
    await site.stub().KeepCohort(iter([pb.Chunk(data=cohort.to_json())]), metadata=site.metadata())
    sent = trainers_evaluation(site, segmented([dice, 0.5, 0.6, 0.7, 0.8, 0.9]), test=test)
    sent.summaries.label_check.CopyFrom(Evidence(is_complete=True, agreement=Estimate(0.8, 0.1, 14)).message())
    return await released(site, sent, min_cases=min_cases)


async def test_without_min_cases_the_sums_give_both_scores_of_the_corrected_patient(site):
    before = (await evaluate(site, 0.31, min_cases=0)).summaries.moments["dice"]
    after = (await evaluate(site, 0.87, [VALIDATED], min_cases=0, changed_labels=1)).summaries.moments["dice"]

    difference = after.sum - before.sum
    total = (after.squares - before.squares) / difference
    assert [(total - difference) / 2, (total + difference) / 2] == pytest.approx([0.31, 0.87])


@pytest.mark.parametrize(
    ("altered", "change"),
    [
        ([VALIDATED], {"changed_labels": 1}),
        ([VALIDATED], {"changed_scans": 1}),
        ([TESTED], {"changed_labels": 1, "test": True}),
        pytest.param([], {"changed_labels": 1}, id="a trainer of 0.9 names no case"),
    ],
)
async def test_exact_scores_end_with_a_correction_until_it_is_undone(site, altered, change):
    first = await evaluate(site, 0.31, test="test" in change)
    await site.restart()

    left = await evaluate(site, 0.87, altered, **change)

    assert (list(left.metrics), left.HasField("summaries")) == ([WITHHELD], False)
    if altered == [VALIDATED]:
        # The hub learns only that the validation cases have changed twice.
        first.summaries.validation_revision = 2
    assert await evaluate(site, 0.31, test="test" in change) == first


async def test_a_case_that_was_corrected_before_the_test_is_scored_in_only_one_version(site):
    first = await evaluate(site, 0.31, [TESTED], test=True, changed_labels=1)
    assert "dice" in first.metrics
    assert await evaluate(site, 0.31, [TESTED], test=True, changed_labels=1) == first
    assert list((await evaluate(site, 0.87, [TESTED], test=True, changed_labels=1)).metrics) == [WITHHELD]
    assert list((await evaluate(site, 0.55, test=True)).metrics) == [WITHHELD]


async def test_no_case_comes_back_in_the_place_of_another_missing_one(site):
    await evaluate(site, 0.31, [VALIDATED], missing=1)
    assert "dice" in (await evaluate(site, 0.35, [VALIDATED], missing=1)).metrics
    assert list((await evaluate(site, 0.87, [VALIDATED + 1], missing=1)).metrics) == [WITHHELD]


async def test_a_corrected_training_label_ends_only_the_label_check(site):
    assert (await evaluate(site, 0.31)).summaries.HasField("label_check")
    left = await evaluate(site, 0.35, [TRAINED], changed_labels=1)
    assert "dice" in left.metrics
    assert not left.summaries.HasField("label_check")
