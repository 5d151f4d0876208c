"""What a hub learns about one patient from a rounded sum, even if it knows the scores of all other patients."""

from dataclasses import replace

import numpy as np
import pytest
from tests.unit.node.scoring import clinically_scored, new_job, released, trainers_evaluation

import fedward
from fedward_protocol.job_token import EvaluationLimits
from fedward_protocol.wire import federation_pb2 as pb


async def leaves(site, scores, *, test=True, **policy):
    new_job(site, classifies=False)
    return await released(site, trainers_evaluation(site, scores, test=test), min_cases=5, **policy)


@pytest.mark.parametrize("others", [[1] * 4, [0, 1, 1] * 10])
@pytest.mark.parametrize(
    ("metric", "alike"),
    [
        ("lesion_sensitivity", [4 / 7, 2 / 3, 99 / 100]),
        ("sensitivity", [0.01, 0.3, 0.49]),
        ("abs_relative_volume_error", [0.51, 0.9, 1.49]),
    ],
)
async def test_one_patients_share_shows_only_as_the_nearest_whole_number(site, metric, alike, others):
    first, *further = [await leaves(site, clinically_scored(**{metric: [own, *others]})) for own in alike]
    assert first.summaries.rounded[metric].sum == sum(others) + round(alike[0])
    assert further == [first, first]


async def test_three_counts_of_one_patients_false_positives_look_the_same(site):
    first, *further = [await leaves(site, clinically_scored(false_lesions=[own, 0, 0, 0, 0])) for own in (2, 3, 4)]
    assert further == [first, first]
    assert site.audit.of("evaluation")[-1]["rounded"]["false_lesions"] == [5, 5, 3, 3]


async def test_the_last_digits_of_a_mean_show_no_numbers_of_lesions(site):
    others = [1 / 2, 1 / 2, 1 / 4, 3 / 4, *[1] * 15]
    one, other = [await leaves(site, clinically_scored(lesion_sensitivity=[own, *others])) for own in (7 / 9, 11 / 14)]
    assert one.metrics["lesion_sensitivity"].sum == pytest.approx(20 * 0.889)
    assert one == other


@pytest.mark.parametrize(("in_core", "rounded"), [([2] * 6, "false_lesions"), ([0] * 6, "false_lesions_core")])
async def test_one_patients_nested_false_positives_do_not_follow_from_the_regions(site, in_core, rounded):
    # The first patient's false cores lie outside the false tumours if those of the others lie inside, and the reverse.
    of_scans = [9 if in_core[0] else 7, *[7] * 5]
    values = {"false_lesions": of_scans, "false_lesions_tumour": [7] * 6, "false_lesions_core": [2, *in_core[1:]]}
    values |= dict.fromkeys(["dice", "dice_tumour", "dice_core"], np.linspace(0.6, 0.9, 6))
    single = fedward.per_case(values, cases=range(6), patients=range(6)).single
    left = await leaves(site, fedward.Scores(replace(single, drawn={"tumour": [True] * 6, "core": [True] * 6})))
    assert "false_lesions_tumour" in left.metrics
    assert "false_lesions" not in left.metrics
    assert set(left.summaries.rounded) == {rounded}


@pytest.mark.parametrize(
    "setting",
    [
        {"test": False},
        {"evaluation": EvaluationLimits(intervals=False)},
        {"evaluation": EvaluationLimits(max_metrics=4)},
    ],
)
async def test_a_rounded_sum_leaves_only_in_a_test_and_within_the_policys_limits(site, setting):
    left = await leaves(site, clinically_scored(false_lesions=[2, 0, 0, 0, 0]), **setting)
    assert "dice" in left.metrics
    assert not left.summaries.rounded


async def test_no_rounded_sum_counts_a_few_patients_or_comes_from_the_trainer(site):
    new_job(site, classifies=False)
    sent = trainers_evaluation(site, clinically_scored(precision=[0.4, 1, 1, 1, 1, np.nan]), test=True)
    sent.summaries.rounded["precision"].MergeFrom(pb.RoundedSum(patients=1, cases=1, sum=19610302, step=1))
    left = await released(site, sent, min_cases=5)
    assert "dice" in left.metrics
    assert not left.summaries.rounded


async def test_the_mean_of_all_regions_does_not_round_one_patients_share_again(site):
    async def with_share(own):
        values = {"sensitivity_liver": [0.8, 0.8, 0.9, 0.9, 0.95], "sensitivity_tumour": [own, 1, 1, 1, 1]}
        values["sensitivity"] = np.mean(list(values.values()), axis=0)
        values |= dict.fromkeys(["dice", "dice_liver", "dice_tumour"], np.linspace(0.6, 0.9, 5))
        single = fedward.per_case(values, cases=range(5), patients=range(5)).single
        return await leaves(site, fedward.Scores(replace(single, drawn={"liver": [True] * 5, "tumour": [True] * 5})))

    # The sum of all regions is below 4.5 only up to a share of 0.65, and that of the tumour is above 4.5 from 0.5.
    left = await with_share(0.6)
    assert left.summaries.rounded["sensitivity_tumour"].sum == 5
    assert left == await with_share(0.9)
