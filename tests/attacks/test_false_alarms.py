"""A hub looks for one patient's score in sums that healthy patients have filled up with fixed scores."""

from dataclasses import replace

import numpy as np
import pytest
from tests.unit.node.factories import refusal_of
from tests.unit.node.scoring import answered, divided_job, grouped, new_job, released, subgroups_of, trainers_evaluation

import fedward
from fedward_imaging.segmentation.label_check.comparison import MaskAgreement
from fedward_imaging.segmentation.label_check.whole_site import site_evidence
from fedward_node.gateway.scores.samples import Coverage
from fedward_protocol.job_token import EvaluationLimits
from fedward_protocol.reasons import Reason

FALSE_ALARM = None
TRAINERS = ["built-in", "program"]


def patients(count, *drawn, marked=()):
    """Return each patient's Dice by region. The model has `marked` regions that their labels lack."""
    dice = np.random.default_rng(count).uniform(0.7, 0.9, (count, len(drawn)))
    return [dict(zip(drawn, own, strict=True)) | dict.fromkeys(marked, FALSE_ALARM) for own in dice]


def per_case(values):
    cases = [f"case-{number}" for number in range(len(next(iter(values.values()))))]
    return fedward.per_case(values, cases=cases, patients=cases)


def evaluation(site, rows, trainer="built-in", **columns):
    regions = sorted({region for row in rows for region in row})
    dice = np.array([[row.get(region, np.nan) or 0.0 for row in rows] for region in regions])
    values = {}
    for measure, scores in (("dice", dice), ("hd95", np.where(dice == 0, 373.13, 20 * (1 - dice)))):
        values[measure] = np.nanmean(scores, axis=0)
        values |= {f"{measure}_{region}": own for region, own in zip(regions, scores, strict=True)}
    drawn = {region: [row.get(region) is not FALSE_ALARM for row in rows] for region in regions}
    scores = fedward.Scores(replace(per_case(values).single, drawn=None if trainer == "program" else drawn))
    return trainers_evaluation(site, grouped(scores, **columns), test=True)


async def leaves(site, rows, trainer="built-in", min_cases=5):
    new_job(site, classifies=False)
    return await released(site, evaluation(site, rows, trainer), min_cases=min_cases)


@pytest.mark.parametrize("trainer", TRAINERS)
async def test_removing_one_of_min_cases_ill_patients_keeps_every_score_at_the_site(site, trainer):
    rows = patients(5, "tumour") + patients(11, marked=["tumour"])

    enough = await leaves(site, rows, trainer)
    assert set(enough.metrics) == set(enough.summaries.moments) == {"dice", "dice_tumour", "hd95", "hd95_tumour"}
    assert not enough.summaries.group_sizes

    for fewer in (rows[1:], rows[4:]):
        left = await leaves(site, fewer, trainer)
        assert (dict(left.metrics), left.HasField("summaries")) == ({}, False)


@pytest.mark.parametrize("trainer", TRAINERS)
async def test_a_region_of_false_alarms_does_not_hide_a_rare_one_in_the_mean_of_all(site, trainer):
    rows = patients(1, "liver", "tumour", marked=["cyst"]) + patients(11, "liver", marked=["cyst", "tumour"])
    exposed = (await leaves(site, rows, trainer, min_cases=0)).metrics
    assert 3 * exposed["dice"].sum - exposed["dice_liver"].sum == pytest.approx(rows[0]["tumour"])

    left = await leaves(site, rows, trainer)
    assert set(left.metrics) - {"dice_cyst", "hd95_cyst"} == {"dice", "hd95"}


@pytest.mark.parametrize("trainer", ["built-in", "program"])
async def test_the_only_patient_with_two_regions_does_not_follow_from_the_regions_and_their_mean(site, trainer):
    rows = patients(1, "cyst", marked=["tumour"]) + patients(8, "cyst") + patients(9, "tumour")
    exposed = (await leaves(site, rows, trainer, min_cases=0)).metrics
    remainder = exposed["dice_cyst"].sum + exposed["dice_tumour"].sum - exposed["dice"].sum
    assert 2 * remainder == pytest.approx(rows[0]["cyst"])

    assert set((await leaves(site, rows, trainer)).metrics) == {"dice", "dice_tumour", "hd95", "hd95_tumour"}
    assert len((await leaves(site, rows[1:], trainer)).metrics) == 6


@pytest.mark.parametrize("left_out", ["group_sizes", "described"])
async def test_a_trainer_that_does_not_say_whom_its_scores_describe_is_refused(site, left_out):
    divided_job(site, {"sex": ("female", "male")})
    rows = patients(11, "tumour") + patients(9, marked=["tumour"])
    test = evaluation(site, rows, sex=["female"] * 10 + ["male"] * 10)
    (test.summaries if left_out == "group_sizes" else test.summaries.cases).ClearField(left_out)

    call = await answered(site, test, evaluation=EvaluationLimits(subgroups=("sex",)), min_cases=5)

    assert await refusal_of(call.read()) is Reason.BAD_METRICS
    assert site.hub.received.empty()


async def test_missed_patients_count_so_that_a_failing_model_is_reported(site):
    left = await leaves(site, patients(4, "tumour") + [{"tumour": 0.0}] * 8)
    assert left.metrics["dice"].count == 12


@pytest.mark.parametrize("fixed", [0, 1e-8, 1, 100])
async def test_a_programs_fixed_scores_fill_no_group_whatever_the_metric_is_called(site, fixed):
    new_job(site, classifies=False)
    scores = per_case({"lesion": [0.6] + [fixed] * 11, "is_right": [0, 1] * 6})
    assert set((await released(site, trainers_evaluation(site, scores), min_cases=5)).metrics) == {"is_right"}


async def test_a_subgroup_needs_enough_ill_patients(site):
    for ill_men, expected in ((5, ["female", "male"]), (4, []), (1, [])):
        divided_job(site, {"sex": ("female", "male")})
        rows = patients(10 + ill_men, "tumour") + patients(9, marked=["tumour"])
        test = evaluation(site, rows, sex=["female"] * 10 + ["male"] * (ill_men + 9))
        left = await released(site, test, evaluation=EvaluationLimits(subgroups=("sex",)), min_cases=5)
        assert list(subgroups_of(left)) == expected


@pytest.mark.parametrize(("ill_outside", "is_few"), [(0, False), (1, True), (5, False)])
async def test_false_alarms_do_not_fill_up_the_patients_outside_a_sample(site, ill_outside, is_few):
    new_job(site, classifies=False)
    inside = patients(5, "tumour")
    outside = patients(ill_outside, "tumour") + patients(20, marked=["tumour"])
    sample = Coverage.of(evaluation(site, inside), "dice", bytes(32), is_sample=True)
    everybody = Coverage.of(evaluation(site, inside + outside), "dice", bytes(32), is_sample=False)
    assert everybody.differs_by_few(sample, 5) == is_few


@pytest.mark.parametrize(("liver", "labels"), [(0.9, ["liver"]), (0.0, None)])
async def test_the_label_check_sends_no_dice_of_one_patient(site, liver, labels):
    def patient(tumour):
        dice = np.array([liver, tumour])
        return [MaskAgreement(100 * np.sign(dice), np.full(2, 100.0), dice, np.ones(2), {}, False, {})]

    new_job(site, classifies=False, regions={"liver": ("liver",), "tumour": ("tumour",)})
    sent = evaluation(site, patients(5, "liver"))
    evidence = site_evidence([patient(0.8)] + [patient(0.0)] * 11, ["liver", "tumour"])
    sent.summaries.label_check.CopyFrom(evidence.message())
    left = (await released(site, sent, min_cases=5)).summaries
    assert (list(left.label_check.by_label) if left.HasField("label_check") else None) == labels
