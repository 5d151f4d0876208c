"""What an external test reveals about the patients whose scans may not suit the model."""

from dataclasses import replace

import pytest
from tests.unit.node.scoring import as_external, new_job, released, segmented, trainers_evaluation

import fedward
from fedward_protocol.job_token import EvaluationLimits


async def counts(site, affected, cause="GeometryMissing", patients=None, **policy):
    new_job(site, classifies=False)
    as_external(site)
    single = segmented([0.2, 0.9] * 6).single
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
