"""The sheet that a data-protection officer signs promises no more than the technical one."""

import math
import re

import pytest
from tests.unit.cli.privacy.private_plans import head, private
from tests.unit.cli.privacy.review_subjects import NOISE, script, subject
from tests.unit.operator.site.conftest import plan_for, policy
from tests.unit.operator.site.policies import offering

from fedward_cli.cluster.gateway import Spent
from fedward_cli.study.pages import as_html
from fedward_cli.study.review import review
from fedward_operator.site.admission import violates_privacy
from fedward_protocol.plan import Data, Rounds, Study


@pytest.mark.parametrize(
    ("plan", "dangers"),
    [
        (head(), ["parts of a scan", "from the scores"]),
        (head({"targetEpsilon": 1, "delta": 0.9}), ["parts of a scan", "from the scores"]),
        (head({"targetEpsilon": 1}), ["from the scores", "better guess"]),
        (private(1), ["better guess"]),
        (private(3), ["nearly certain"]),
        (plan_for(model=script()), ["hide scans"]),
    ],
)
def test_the_worst_case_follows_from_what_protects_the_job(plan, dangers):
    found = review(subject(plan))
    receives, worst, undo = (text for _, text in found.opening)
    assert re.findall("parts of a scan|from the scores|better guess|nearly certain|hide scans", worst) == dangers
    assert ("No scans" in receives) == ("sends no scans" in found.guarantee)
    assert "does not change a model" in undo
    assert ("One command erases" in undo) == plan.model.is_built_in


@pytest.mark.parametrize("share", ["counts", "statistics"])
def test_the_worst_case_of_a_private_job_admits_exact_statistics(share):
    _, (_, worst), _ = review(subject(private(1), offering(share=share))).opening
    assert ("statistics are exact" in worst) == (share == "statistics")


@pytest.mark.parametrize(("plan", "is_exact"), [(head({"targetEpsilon": 1}), True), (private(1), False)])
def test_the_sheet_admits_exact_counts_of_classes_for_the_jobs_that_the_strictest_policy_rejects(plan, is_exact):
    strictest = policy(privacy={"evaluation": {"maxEpsilon": 1}, "patientBudget": {"epsilon": 1, "delta": 1e-4}})
    _, (_, worst), _ = review(subject(plan)).opening
    refusals = [each.reason for each in violates_privacy(plan, strictest.privacy)]
    assert ("Comparing two jobs" in worst) == ("ScoreNoiseRequired" in refusals) == is_exact


@pytest.mark.parametrize("has_profiles", [False, True])
def test_both_sheets_name_the_profiles_that_a_job_sends(has_profiles):
    plan = plan_for()
    training = plan.training.model_copy(update={"prediction_checks": has_profiles})
    sheets = as_html([review(subject(plan.model_copy(update={"training": training}), digest="a" * 64))])
    assert ["stay in the model" in each for each in sheets.split("Signature")] == [has_profiles] * 2


@pytest.mark.parametrize(("plan", "is_exact"), [(head(), True), (private(1), False)])
def test_both_sheets_name_the_exact_statistics_of_a_linear_head_without_profiles(plan, is_exact):
    sheets = as_html([review(subject(plan, digest="a" * 64))])
    assert ["can show who took part" in each for each in sheets.split("Signature")] == [is_exact] * 2


def test_epsilon_is_explained_by_what_an_attacker_can_become_sure_of():
    # The number of patients is known, so the attacker compares two patients. The odds then grow by about e^2.15.
    noise = dict(review(subject(private(1))).for_patients)["Noise"]
    assert [float(each) for each in re.findall(r"at most ([\d.]+) %", noise)] == pytest.approx([89.6], abs=0.15)


@pytest.mark.parametrize(
    ("budget", "most"),
    [
        (None, ["13.2"]),
        ({"epsilon": 9, "delta": 1e-5}, ["9"]),
        ({"epsilon": 8, "delta": 1e-5}, []),
        ({"epsilon": 8}, ["9.03"]),
    ],
)
def test_the_signed_sheet_says_how_far_repeated_rounds_can_raise_epsilon(budget, most):
    noise = dict(review(subject(private(8), policy(privacy={"patientBudget": budget}))).for_patients)["Noise"]
    assert re.findall(r"can rise to ([\d.]*\d)", noise) == most


@pytest.mark.parametrize(("delta", "most"), [(1e-5, "7"), (1e-2, "9.37")])
def test_a_budget_at_a_larger_delta_is_not_shown_as_the_limit_of_epsilon(delta, most):
    # SciPy gives 9.37 at δ = 1e-5 for 90 updates with μ = 0.2 each.
    terms = policy(privacy={"budget": {"epsilon": 7, "delta": delta}})
    noise = dict(review(subject(head(privacy={"filters": [NOISE]}), terms)).for_patients)["Noise"]
    assert re.findall(r"can rise to ([\d.]*\d)", noise) == [most]


@pytest.mark.parametrize("budget", [None, {"epsilon": 8, "delta": 1e-4}])
def test_a_limit_for_single_jobs_and_each_large_epsilon_get_a_warning(budget):
    found = review(subject(private(8), policy(privacy={"evaluation": {"maxEpsilon": 8}, "patientBudget": budget})))
    warnings = " ".join(found.warnings)
    assert "19.1 for a changed diagnosis" in warnings
    assert ("13.2 if the hub" in warnings) == ("not their sum" in " ".join(found.open_points)) == (budget is None)


@pytest.mark.parametrize(
    ("spent", "text"), [(Spent(None, 16), "ε = 16"), (Spent(None, math.inf), "no limit"), (None, "not known")]
)
def test_the_total_is_shown_without_a_budget(spent, text):
    assert text in dict(review(subject(private(8), spent=spent)).for_patients)["Other jobs"]


def test_what_the_study_does_not_state_is_marked_above_the_signature():
    study = Study(
        title="Lesions", purpose="Research", contact="Office", ethics="EK 1", controller="North", retention=" "
    )
    found = review(subject(plan_for(study=study), policy(retentionDays=90), digest="a" * 64))
    first, _ = as_html([found]).split("Signature")
    assert (first.count("NOT STATED"), "90 days" in first, found.guarantee in first) == (4, True, False)


def test_a_missing_statement_is_reported_once():
    page = as_html([review(subject(plan_for(study=None)))])
    assert (page.count("statement lacks"), page.count("NOT STATED")) == (1, 0)


def test_the_sheet_says_what_the_model_does_only_for_a_built_in_task():
    assert head().data.targets[0].name in review(subject(head())).purpose
    assert "cannot check" in review(subject(head(), image="example.org/own:1")).purpose


@pytest.mark.parametrize("has_claims", [True, False])
def test_the_sheet_says_who_keeps_thumbnails(has_claims):
    kept = dict(review(subject(plan_for(), policy(stateVolume={"enabled": has_claims}))).for_patients)["Kept here"]
    assert ("unnamed thumbnails" in kept, "daily check" in kept) == (True, has_claims)


@pytest.mark.parametrize(
    ("sums_tests", "limits", "external", "is_stated"),
    [
        (True, {}, None, True),
        (False, {}, None, False),
        (True, {"intervals": False}, None, False),
        (True, {"maxMetrics": 3}, None, False),
        (True, {}, ["north"], False),
    ],
)
def test_both_sheets_state_a_sum_of_the_tests_if_the_hospital_takes_part(sums_tests, limits, external, is_stated):
    plan = plan_for(
        sites=("east", "north", "south", "west"),
        data=Data(dataset="brats", test_fraction=0.2),
        rounds=Rounds(count=3, quorum=3, deadline_s=60, grace_s=1),
        aggregation={"algorithm": "FedAvg", "secure": True},
        evaluation={"externalSites": external},
        sums_tests=sums_tests,
    )
    found = review(subject(plan, policy(privacy={"minCases": 7, "evaluation": limits})))
    facts = {fact for each in found.leaving for fact in each.facts}

    assert ("The total can describe fewer than 7 patients" in found.opening[0][1]) == is_stated
    assert facts & {"cells", "main_scores", "marks"} == ({"cells", "main_scores", "marks"} if is_stated else set())
