"""A hub looks for one patient in the clinical scores, and in the differences between their groups."""

from dataclasses import replace

import numpy as np
import pytest
from tests.unit.node.scoring import new_job, released, trainers_evaluation

import fedward
from fedward_imaging.segmentation.clinical_scores import scores_of_case, scores_of_region
from fedward_imaging.segmentation.mask_pair import MaskPair
from fedward_imaging.segmentation.scores import score_regions
from fedward_protocol.job_token import EvaluationLimits
from fedward_protocol.scores.clinical import (
    CLINICAL,
    FALSE_LESIONS,
    LESION_SENSITIVITY,
    OF_LESIONS,
    OF_VOXELS,
    PRECISION,
    SENSITIVITY,
    VOLUME_ERROR,
    clinical_measure,
)

pytestmark = pytest.mark.extended

# Each patient is a label and a prediction.
FOUND = ("####........", ".#####......")
MISSED = ("####........", "............")
FALSE_ALARM = ("............", "##..........")
HEALTHY = ("............", "............")
ONE_OF_THREE = ("####...#.#..", ".####.......")
TWO_FALSE = ("####........", ".####..#.#..")
TOO_SMALL = ("####........", "###.........")
COVERED = ("####........", "######......")


def evaluation(site, *, patients=None, is_clinical=True, **regions):
    rows = []
    for case in zip(*regions.values(), strict=True):
        masks = np.array([[list(line) for line in pair] for pair in case])[..., None, None] == "#"
        named = dict(zip(regions, masks, strict=True))
        row = score_regions(list(regions), [(name, *pair) for name, pair in named.items()], (1, 1, 1))
        if is_clinical:
            row |= scores_of_case({name: scores_of_region(MaskPair(*pair)) for name, pair in named.items()})
        rows.append(row)
    values = {name: [row.get(name, np.nan) for row in rows] for name in sorted(set().union(*rows))}
    scores = fedward.per_case(values, cases=range(len(rows)), patients=patients or range(len(rows)))
    drawn = {name: ["#" in label for label, _ in cases] for name, cases in regions.items()}
    return trainers_evaluation(site, fedward.Scores(replace(scores.single, drawn=drawn)), test=True)


async def leaves(site, min_cases=5, limits=None, **cohort):
    """Return what the hub receives, and check that the other scores are those of a test without clinical ones."""
    new_job(site, classifies=False)
    policy = {"min_cases": min_cases, "evaluation": limits}
    left = await released(site, evaluation(site, **cohort), **policy)
    without = await released(site, evaluation(site, is_clinical=False, **cohort), **policy)
    for given, expected in ((left.metrics, without.metrics), (left.summaries.moments, without.summaries.moments)):
        assert {name: given[name] for name in given if not clinical_measure(name)} == dict(expected)
    return left


def in_any_form(left):
    return {*left.metrics, *left.summaries.rounded}


def measures(names):
    return set(filter(None, map(clinical_measure, names)))


@pytest.mark.parametrize(
    ("group", "others", "withheld", "padded"),
    [
        (FOUND, [FALSE_ALARM, HEALTHY], CLINICAL, []),
        (FOUND, [MISSED], OF_VOXELS, []),
        (HEALTHY, [FOUND], [FALSE_LESIONS], []),
        (FALSE_ALARM, [FOUND], [LESION_SENSITIVITY], [SENSITIVITY, VOLUME_ERROR]),
        (FALSE_ALARM, [FOUND, MISSED, HEALTHY], [LESION_SENSITIVITY], [SENSITIVITY, VOLUME_ERROR]),
        (FALSE_ALARM, [COVERED], [LESION_SENSITIVITY, SENSITIVITY], [VOLUME_ERROR]),
        (MISSED, [FOUND, FALSE_ALARM, HEALTHY], [], [PRECISION]),
        (ONE_OF_THREE, [FOUND], [LESION_SENSITIVITY], []),
        (TWO_FALSE, [FOUND], [FALSE_LESIONS], []),
        (FOUND, [COVERED], [SENSITIVITY], []),
        (FOUND, [TOO_SMALL], [PRECISION, VOLUME_ERROR], []),
    ],
)
async def test_removing_one_of_min_cases_patients_keeps_what_would_show_the_rest(site, group, others, withheld, padded):
    cohort = [group] * 5 + others * 10
    assert measures((await leaves(site, tumour=cohort)).summaries.moments) == set(CLINICAL)

    left = await leaves(site, tumour=cohort[1:])

    assert measures(left.metrics) == set(CLINICAL) - set(withheld)
    assert measures(left.metrics) - measures(left.summaries.moments) == set(padded)
    assert all(left.metrics[name].count == left.metrics["dice"].count for name in padded)
    assert all(each.patients == len(cohort[1:]) for each in left.summaries.rounded.values())
    assert not left.summaries.group_sizes


async def test_many_healthy_scans_of_one_patient_are_no_group(site):
    cohort = {"tumour": [FOUND] * 10 + [HEALTHY] * 6, "patients": [*range(10), *[0] * 6]}
    assert FALSE_LESIONS in (await leaves(site, min_cases=0, **cohort)).metrics
    assert FALSE_LESIONS not in measures(in_any_form(await leaves(site, **cohort)))


async def test_many_ill_scans_of_one_patient_are_no_group(site):
    cohort = [FALSE_ALARM] * 10 + [FOUND] * 5
    assert "dice" in (await leaves(site, tumour=cohort)).metrics
    assert not in_any_form(await leaves(site, tumour=cohort, patients=[*range(10), *[10] * 5]))


async def test_healthy_visits_of_ill_patients_do_not_hide_the_only_healthy_patient(site):
    cohort = [FOUND] * 10 + [HEALTHY] * 6
    assert FALSE_LESIONS in (await leaves(site, tumour=cohort, patients=[*range(10), *range(6)])).metrics
    left = await leaves(site, tumour=cohort, patients=[*range(10), *range(5), 10])
    assert FALSE_LESIONS not in measures(in_any_form(left))


async def test_no_count_shows_that_one_patient_lacks_a_region(site):
    left = await leaves(site, liver=[FOUND] * 12, cyst=[FOUND, HEALTHY] * 6, tumour=[FOUND] * 11 + [HEALTHY])
    assert "sensitivity_tumour" in left.metrics
    assert {mean.count for name, mean in left.metrics.items() if name.endswith("_tumour")} == {12}


async def test_one_patients_false_lesions_do_not_follow_from_the_sum_over_regions(site):
    left = await leaves(site, liver=[TWO_FALSE] * 12, tumour=[TWO_FALSE] + [FOUND] * 11)
    assert [name for name in left.metrics if name.startswith(FALSE_LESIONS)] == ["false_lesions_liver"]


async def test_two_roundings_do_not_give_one_patients_false_lesions(site):
    # The tumour's 3 means 2 to 4. A total of 21 means 20 to 22, and the liver has exactly 20, which would leave 2.
    left = await leaves(site, liver=[TWO_FALSE] * 10, tumour=[TWO_FALSE] + [FOUND] * 9)
    assert left.metrics["false_lesions_liver"].sum == 20
    assert {name: each.sum for name, each in left.summaries.rounded.items()} == {"false_lesions_tumour": 3}


async def test_a_rare_region_does_not_follow_from_the_scores_of_all_regions(site):
    cohort = {"liver": [FOUND] * 12, "spleen": [FOUND] * 12, "tumour": [TWO_FALSE] + [HEALTHY] * 11}
    left = await leaves(site, **cohort)
    assert set(filter(clinical_measure, in_any_form(left))) == {f"{measure}_spleen" for measure in CLINICAL}


async def test_the_only_patient_with_two_drawn_regions_does_not_follow_from_their_mean(site):
    cohort = {"cyst": [FOUND] * 9 + [FALSE_ALARM] * 8, "tumour": [FALSE_ALARM] * 8 + [FOUND] * 9}
    exposed = (await leaves(site, min_cases=0, **cohort)).metrics
    assert exposed["sensitivity_cyst"].sum + exposed["sensitivity_tumour"].sum - exposed["sensitivity"].sum == 0.75

    left = await leaves(site, **cohort)
    assert in_any_form(left) & set(CLINICAL) == {PRECISION, FALSE_LESIONS}


@pytest.mark.parametrize(("most", "expected"), [(3, []), (7, OF_VOXELS), (9, OF_VOXELS + OF_LESIONS)])
async def test_clinical_scores_take_only_the_room_that_a_policy_leaves(site, most, expected):
    left = await leaves(site, limits=EvaluationLimits(max_metrics=most), tumour=[FOUND] * 6)
    assert (len(left.metrics), measures(left.metrics)) == (most, set(expected))


async def test_clinical_scores_leave_neither_with_noise_nor_as_gains(site):
    new_job(site, epsilon=50, classifies=False)
    left = await released(site, evaluation(site, tumour=[FOUND] * 30))
    assert "dice" in left.summaries.noisy_means
    assert not measures([*in_any_form(left), *left.summaries.noisy_means])

    new_job(site, classifies=False)
    alone = site.plan.evaluation.model_copy(update={"train_alone": True})
    site.plan = site.plan.model_copy(update={"evaluation": alone})
    sent = evaluation(site, tumour=[FOUND] * 6)
    for name in ("dice", PRECISION):
        sent.summaries.gains[name].CopyFrom(sent.summaries.moments[name])
    assert set((await released(site, sent)).summaries.gains) == {"dice"}
