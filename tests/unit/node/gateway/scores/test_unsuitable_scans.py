"""What an external test reveals about the patients whose scans may not suit the model."""

import math
from dataclasses import replace

import pytest
from tests.unit.node.scoring import as_external, new_job, released, segmented, trainers_evaluation

import fedward
from fedward_protocol.job_token import EvaluationLimits


async def counts(site, affected, cause="GeometryMissing", patients=None, healthy=0, **policy):
    new_job(site, classifies=False)
    as_external(site)
    single = segmented([math.nan] * healthy + ([0.2, 0.9] * 6)[healthy:]).single
    notes = [[(cause, "a sentence")] if case < affected else [] for case in range(12)]
    scores = fedward.Scores(replace(single, notes=notes, patients=patients or single.patients))
    left = await released(site, trainers_evaluation(site, scores, test=True), **policy)
    assert "dice" in left.metrics
    return dict(left.summaries.unsuitable_scans)


@pytest.mark.parametrize(
    ("min_cases", "affected", "expected"), [(1, 1, 1), (5, 1, None), (5, 4, None), (5, 6, 5), (5, 11, 10), (5, 12, 10)]
)
async def test_neither_a_count_nor_its_complement_singles_out_a_patient(site, min_cases, affected, expected):
    left = await counts(site, affected, min_cases=min_cases)
    assert left.get("GeometryMissing") == expected
    assert site.audit.of("evaluation")[0].get("unsuitable_scans", {}) == left


async def test_many_scans_of_one_patient_count_once(site):
    assert await counts(site, 6, patients=list("aaaaaabcdefg"), min_cases=5) == {}


@pytest.mark.parametrize("cause", ["SeveralLesions", "Ada Lovelace"])
async def test_only_the_known_causes_leave(site, cause):
    assert await counts(site, 12, cause) == {}


async def test_no_count_leaves_a_site_that_allows_only_means(site):
    assert await counts(site, 12, evaluation=EvaluationLimits(intervals=False)) == {}


async def test_a_count_does_not_show_the_few_healthy_patients_who_have_no_dice(site):
    assert await counts(site, 12, healthy=3, min_cases=5) == {"GeometryMissing": 5}


async def test_one_patients_scan_can_still_tip_a_count_over_a_multiple_of_min_cases(site):
    assert await counts(site, 9, min_cases=5) == {"GeometryMissing": 5}
    assert await counts(site, 10, min_cases=5) == {"GeometryMissing": 10}
