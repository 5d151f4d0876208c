"""What leaves of a job with `evaluation.noise`, and what the ledger is charged for it."""

import math

import numpy as np
import pytest
from dp_accounting import GaussianDpEvent
from dp_accounting.pld import PLDAccountant
from tests.unit.node.scoring import classified, new_job, noisy_of, released, trainers_evaluation

import fedward
from fedward_node.gateway.budgets.ledger import Ledger
from fedward_node.gateway.integrity.continuity import count_uncharged, find_uncharged
from fedward_protocol.job_token import EvaluationLimits, PatientBudget
from fedward_protocol.plan import DifferentialPrivacy, Training
from fedward_protocol.wire import federation_pb2 as pb

SCORES = classified(np.linspace(0.1, 0.9, 200), [0] * 100 + [1] * 100)
UNDER_BUDGET = {"patient_budget": PatientBudget(epsilon=8), "noisy_scores": True}
REGIONS = {"liver": ("liver",), "tumour": ("tumour",)}


def dice_scores(**more):
    cases = [str(number) for number in range(200)]
    values = {"dice": [0.8] * 200, "hd95": [3.0] * 200, "dice_liver": [0.9] * 200} | more
    return fedward.per_case(values, cases=cases, patients=cases)


def model_of(round_number):
    return pb.ModelRef(round=round_number, digest=bytes([round_number]) * 32)


def spent(site):
    return Ledger(site.folder / "gateway/ledger.db").reported("brats")


async def submit_with_scores(site, update, epsilon=0.0, **token):
    evaluation = trainers_evaluation(site, SCORES)
    update.header.report.CopyFrom(
        pb.UpdateReport(metrics=evaluation.metrics, summaries=evaluation.summaries, train_loss=0.4, train_seconds=7)
    )
    update.header.epsilon, update.header.delta = epsilon, 1e-5 if epsilon else 0
    (await site.connect(site.hello(), **token)).cancel()
    await site.hub.receive("hello")  # a later session would take it for its own
    assert (await site.submit(update, **token)).HasField("receipt")
    return site.hub.headers[-1].report


async def test_only_noisy_sums_and_what_follows_from_them_leave_and_are_recorded(site):
    new_job(site, 8)
    left = await released(site, trainers_evaluation(site, SCORES))

    assert [field.name for field, _ in left.summaries.ListFields()] == ["noisy_classes"]
    assert (list(left.metrics), left.evaluate_seconds) == (["auc"], 0)
    assert left.metrics["auc"].sum / left.metrics["auc"].count == pytest.approx(noisy_of(left).scores()["auc"][0])
    (record,) = site.audit.of("evaluation")
    assert record["noisy"]["classes"]["malignant"]["values"] == list(left.summaries.noisy_classes["malignant"].values)
    assert (record["scores_epsilon"], record["scores_delta"], spent(site)) == (8, 1e-5, 8)
    assert site.audit.of("attend")[0]["validation_cases"] == 0


@pytest.mark.parametrize("test", [False, True])
async def test_a_group_that_trains_instead_releases_no_noise_and_spends_nothing(site, test):
    new_job(site, 8)
    site.plan = site.plan.model_copy(update={"data": site.plan.data.model_copy(update={"fit_split": True})})
    evaluation = trainers_evaluation(site, SCORES, test=test)
    evaluation.summaries.cases.CopyFrom(pb.SingleCases())
    assert not noisy_of(await released(site, evaluation, min_cases=5))
    assert not spent(site)


@pytest.mark.parametrize("test", [False, True])
async def test_all_releases_of_a_part_have_the_plans_epsilon_by_another_accountant(site, test):
    new_job(site, 3, classifies=False, rounds=6, every=2, regions=REGIONS)
    accountant = PLDAccountant(value_discretization_interval=1e-3)
    for number in range(1, 7):
        left = await released(site, trainers_evaluation(site, dice_scores(), model_of(number), test=test), attempt=2)
        for sums in noisy_of(left).means.values():
            accountant.compose(GaussianDpEvent(sums.deviation))

    assert accountant.get_epsilon(1e-5) == pytest.approx(3, abs=0.01)


async def test_the_plan_and_not_the_patients_decides_which_sums_leave(site):
    new_job(site, 8, classifies=False, regions=REGIONS)
    evaluation = trainers_evaluation(site, dice_scores(), test=True)
    evaluation.metrics["hd95"].sum = math.inf  # refused where scores are exact
    evaluation.summaries.cases.metrics["dice"].values[0] = math.inf

    left = await released(site, evaluation)

    assert set(noisy_of(left).means) == {"dice", "dice_liver", "dice_tumour"}
    assert noisy_of(left).scores()["dice"][0] == pytest.approx(0.8, abs=0.05)


@pytest.mark.parametrize(
    ("token", "entries"),
    [
        ({"evaluation": EvaluationLimits(max_metrics=1, intervals=False)}, {"dice": 2}),
        ({"evaluation": EvaluationLimits(max_metrics=0)}, {}),
        ({"min_cases": 201}, {}),
    ],
)
async def test_the_policys_limits_hold_for_noisy_sums(site, token, entries):
    new_job(site, 8, classifies=False, regions=REGIONS)
    left = await released(site, trainers_evaluation(site, dice_scores(), test=True), **token)
    assert {name: len(sums.values) for name, sums in noisy_of(left).means.items()} == entries


async def test_an_untrained_model_is_not_scored(site, make_update):
    new_job(site, 8, rounds=2)
    report = await submit_with_scores(site, make_update(uid=site.plan.job.uid))
    assert (dict(report.metrics), report.HasField("summaries"), spent(site)) == ({}, False, 0)


async def test_a_private_job_spends_its_epsilon_once_and_its_update_has_no_exact_figure(site, make_update):
    budget = PatientBudget(epsilon=8, delta=1e-5)
    new_job(site, 8, rounds=2)
    private = Training(differential_privacy=DifferentialPrivacy(target_epsilon=8))
    site.plan = site.plan.model_copy(update={"training": private})

    update = make_update(uid=site.plan.job.uid, round_number=2)
    report = await submit_with_scores(site, update, epsilon=7.9, patient_budget=budget)

    assert [field.name for field, _ in report.summaries.ListFields()] == ["noisy_classes"]
    assert (list(report.metrics), report.train_seconds, math.isnan(report.train_loss)) == (["auc"], 0, True)
    assert spent(site) == 8


@pytest.mark.parametrize("test", [False, True])
async def test_under_a_budget_an_evaluation_without_noise_releases_nothing(site, test):
    new_job(site)
    assert (await released(site, trainers_evaluation(site, SCORES, test=test))).metrics

    left = await released(site, trainers_evaluation(site, SCORES, test=test), **UNDER_BUDGET)

    assert {field.name for field, _ in left.ListFields()} - {"test"} == {"round", "model_digest"}
    assert site.audit.of("attend")[-1]["validation_cases"] == 0


async def test_under_a_budget_an_update_without_noisy_scores_has_no_exact_figure(site, make_update):
    new_job(site, rounds=2)
    private = Training(differential_privacy=DifferentialPrivacy(target_epsilon=8))
    site.plan = site.plan.model_copy(update={"training": private})

    update = make_update(uid=site.plan.job.uid, round_number=2)
    report = await submit_with_scores(site, update, epsilon=7.9, **UNDER_BUDGET)

    assert (dict(report.metrics), report.HasField("summaries"), report.train_seconds) == ({}, False, 0)
    assert math.isnan(report.train_loss)


async def test_a_patient_may_train_in_one_job_and_be_held_out_in_the_next(site, make_update):
    new_job(site, 1, rounds=2)
    await submit_with_scores(site, make_update(uid=site.plan.job.uid, round_number=2), epsilon=4)
    new_job(site, 3)
    await released(site, trainers_evaluation(site, SCORES))
    assert spent(site) == site.audit.of("evaluation")[-1]["reported_spent_epsilon"] == 4 + 3


async def test_a_ledger_that_has_lost_noisy_scores_is_noticed(site, tmp_path):
    new_job(site, 8)
    await released(site, trainers_evaluation(site, SCORES))
    records = [{"event": event, "facts": facts} for event, facts in site.audit.records]

    assert count_uncharged(Ledger(site.folder / "gateway/ledger.db"), records) == 0
    assert count_uncharged(Ledger(tmp_path / "restored.db"), records) == 1


async def test_scores_that_are_charged_from_the_log_get_no_second_noise(site):
    new_job(site, 8)
    assert (await released(site, trainers_evaluation(site, SCORES))).metrics
    (site.folder / "gateway/ledger.db").unlink()
    ledger = Ledger(site.folder / "gateway/ledger.db")

    ledger.charge_sent(
        find_uncharged(ledger, ({"event": event, "facts": facts} for event, facts in site.audit.records))
    )

    assert ledger.reported("brats") == 8
    assert not (await released(site, trainers_evaluation(site, SCORES))).metrics
