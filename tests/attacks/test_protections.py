"""A hub attacks one patient through a real gateway. Each test states what it gains against one protection."""

import math

import numpy as np
import pytest
from tests.unit.node.factories import refusal_of
from tests.unit.node.scoring import classified, new_job, noisy_of, released, trainers_evaluation

import fedward
from fedward_protocol.job_token import Budget, EvaluationLimits, PatientBudget
from fedward_protocol.plan import GaussianNoise
from fedward_protocol.reasons import Reason
from fedward_protocol.wire import federation_pb2 as pb

OTHERS = [0, 1] * 15
"""The diagnoses of the other patients."""
MU = 0.7191
"""Of ε = 3 at δ = 10⁻⁵."""


def chosen_model(*, is_present, images=1):
    """Return the scores of a model that answers "malignant" only for the pictures of one known, ill patient."""
    own = images * is_present
    patients = [f"other-{number}" for number in range(len(OTHERS))] + ["known"] * own
    return classified([0.001] * len(OTHERS) + [0.999] * own, OTHERS + [1] * own, patients)


async def in_a_new_job(site, scores, epsilon=None, **token):
    new_job(site, epsilon)
    return await released(site, trainers_evaluation(site, scores), **token)


async def test_min_cases_hides_the_mean_of_a_few_patients(site):
    new_job(site, classifies=False)
    alone = trainers_evaluation(site, fedward.per_case({"dice": [0.25]}, cases=["a"], patients=["a"]))

    assert (await released(site, alone)).metrics["dice"].sum == 0.25
    assert not (await released(site, alone, min_cases=10)).metrics


async def test_min_cases_does_not_stop_a_chosen_model_from_revealing_presence_and_diagnosis(site):
    for is_present in (False, True):
        left = await in_a_new_job(site, chosen_model(is_present=is_present), min_cases=10)
        assert left.summaries.histograms["malignant"].positive.correct == is_present


async def test_min_cases_does_not_hide_the_diagnosis_of_a_patient_who_opts_out_between_two_jobs(site):
    ill = []
    for labels in ([*OTHERS, 1], OTHERS):
        left = await in_a_new_job(site, classified(np.linspace(0.1, 0.9, len(labels)), labels), min_cases=10)
        ill.append(sum(cell.patients for cell in left.summaries.histograms["malignant"].positive.cells))

    assert ill[0] - ill[1] == 1


async def test_a_policy_that_requires_noise_leaves_a_chosen_model_nothing(site):
    limits = EvaluationLimits(max_epsilon=3)
    for epsilon in (None, 8):
        left = await in_a_new_job(site, chosen_model(is_present=True), epsilon, evaluation=limits)
        assert (dict(left.metrics), left.HasField("summaries")) == ({}, False)


async def test_noise_limits_a_chosen_model_to_its_epsilon_however_many_images_the_patient_has(site):
    """The difference is also that of an opt-out. All limits are six standard errors wide."""
    jobs = 30
    draws = {}
    for is_present in (False, True):
        scores = chosen_model(is_present=is_present, images=50)
        draws[is_present] = [await in_a_new_job(site, scores, epsilon=3) for _ in range(jobs)]
    absent, present = (np.array([noisy_of(each).classes["malignant"].values for each in own]) for own in draws.values())

    deviation = math.sqrt((absent.var(axis=0, ddof=1) + present.var(axis=0, ddof=1)).mean() / 2)
    assert deviation == pytest.approx(1 / MU, rel=0.1)
    # The patient is in the entries of the ill patients, above each threshold.
    direction = np.array([math.sqrt(1 / 4)] + [math.sqrt(3 / 4 / 17)] * 17 + [0] * 18)
    shift = (present.mean(axis=0) - absent.mean(axis=0)) @ direction
    assert shift < 1 + 6 * math.sqrt(2 / jobs) / MU


async def test_repeats_give_no_second_draw_to_average_and_no_difference_after_an_opt_out(site):
    new_job(site, 3)
    first = await released(site, trainers_evaluation(site, chosen_model(is_present=True)))
    await site.restart()

    without = trainers_evaluation(site, chosen_model(is_present=False))
    assert noisy_of(first)
    assert await released(site, without, attempt=2) == first
    without.model_digest = bytes(range(32))  # the same model with another irrelevant weight
    assert not noisy_of(await released(site, without, attempt=2))


async def test_a_second_model_learns_nothing_of_the_test_patients(site):
    new_job(site, 3)
    tests = [pb.ModelRef(round=1, digest=bytes([number]) * 32) for number in range(2)]
    scores = chosen_model(is_present=True)

    left = [await released(site, trainers_evaluation(site, scores, model, test=True)) for model in tests]

    assert [bool(noisy_of(each)) for each in left] == [True, False]


async def test_the_patient_budget_ends_averaging_over_jobs(site):
    budget = PatientBudget(epsilon=4)
    scores = chosen_model(is_present=True)

    left = [await in_a_new_job(site, scores, epsilon=3, patient_budget=budget) for _ in range(2)]

    assert [bool(noisy_of(each) or each.metrics) for each in left] == [True, True]
    assert await refusal_of(in_a_new_job(site, scores, epsilon=3, patient_budget=budget)) is Reason.BUDGET_SPENT


async def test_the_budget_ends_averaging_of_noisy_updates(make_site, make_update):
    noise = GaussianNoise(name="gaussianNoise", max_norm=1, multiplier=4)
    site = await make_site(required_filters=(noise,), budget=Budget(epsilon=3, delta=1e-5))
    site.plan = site.plan.model_copy(update={"rounds": site.plan.rounds.model_copy(update={"count": 2})})
    (await site.connect()).cancel()

    updates = [make_update(seed=seed, round_number=number) for seed, number in ((1, 1), (1, 2), (2, 2))]
    replies = [await site.submit(update) for update in updates]

    assert [reply.refusal.reason for reply in replies] == ["", "", Reason.BUDGET_SPENT]
