"""The sheet on which a hospital approves a whole study."""

from dataclasses import replace

import pytest
from tests.unit.cli.privacy.private_plans import head, private
from tests.unit.cli.privacy.review_subjects import JOB, NOISE, script, subject
from tests.unit.operator.site.conftest import plan_for, policy

from fedward_cli.errors import InputError
from fedward_cli.study.audit_summary import Summary
from fedward_cli.study.pages import as_html, as_text, first_sheet_as_text
from fedward_cli.study.review import review
from fedward_cli.study.subject import as_study
from fedward_operator.api.policy_status import InspectedDataset
from fedward_protocol.datasets.held_out import CohortCounts
from fedward_protocol.plan import Data, JobIdentity

INSPECTED_AT = 86400
CONTENT = {"digest": "c" * 64, "since": "1970-01-02T00:00:00Z"}


def job(plan=None, last_day="2999-12-31", approval="manual", **privacy):
    rules = policy(approval=approval, privacy=privacy)
    return subject(plan, rules, last_day=last_day, digest="a" * 64, study_digest="b" * 64)


@pytest.mark.parametrize("is_study", [False, True])
def test_only_a_studys_sheet_names_later_jobs_above_the_signature(is_study):
    found = review(as_study(job()) if is_study else job())
    signed, below = as_html([found]).split("Signature")
    assert ["Until 2999-12-31" in each for each in (signed, first_sheet_as_text(found))] == [is_study] * 2
    assert ("b" * 64 in below) == is_study


@pytest.mark.parametrize("filters", [[], [NOISE]])
def test_the_sheet_lets_the_rounds_differ_only_if_the_rule_does(filters):
    covered = dict(review(as_study(job(requiredFilters=filters))).coverage)["Covered"]
    assert ("rounds" in covered) == (not filters)


@pytest.mark.parametrize("has_noise", [False, True])
def test_the_sheet_says_what_several_jobs_reveal_beyond_the_reviewed_one(has_noise):
    reviewed = job(private(1), patientBudget={"epsilon": 8}) if has_noise else job()
    risk = dict(review(as_study(reviewed)).coverage)["Added risk"]
    assert ("minCases" in risk, "whole privacy budget" in risk) == (not has_noise, has_noise)


@pytest.mark.parametrize("external", [None, ["north"]])
def test_each_sheet_admits_that_two_jobs_can_show_a_score_despite_min_cases(external):
    plan = head(evaluation={"externalSites": external})
    found = review(as_study(job(plan, minCases=5)))
    texts = [dict(found.opening)["The worst that could happen"], dict(found.coverage)["Added risk"], found.warnings[0]]
    assert [("minimum group size" in text, "patientBudget" in text) for text in texts] == [(True, True)] * 3


def test_the_sheet_says_what_ending_the_study_deletes():
    assert "deletes" in dict(review(as_study(job())).coverage)["To end it"]


def test_no_heading_runs_into_its_text():
    found = review(as_study(job()))
    text = as_text(found)
    assert [heading for heading, _ in (*found.facts, *found.coverage) if f"  {heading} " not in text] == []


@pytest.mark.parametrize("budget", [None, {"epsilon": 8}])
def test_the_signer_reads_if_the_studys_epsilon_has_no_limit(budget):
    points = review(as_study(job(private(1), patientBudget=budget))).open_points
    assert any("patientBudget" in each for each in points) == (budget is None)


@pytest.mark.parametrize(
    ("changes", "named"),
    [
        ({"plan": plan_for(model=script())}, "own code"),
        ({"last_day": None}, "until"),
        ({"last_day": "2020-01-01"}, "until"),
        ({"approval": "automatic"}, "approval: manual"),
    ],
)
def test_a_study_needs_a_built_in_task_a_last_day_and_manual_approval(changes, named):
    with pytest.raises(InputError, match=named):
        as_study(job(**changes))


@pytest.mark.parametrize(
    ("event", "facts"),
    [
        ("study_approved", {"by": "ann", "until": "2999-12-31"}),
        ("approved", {"by": "ann", "covered_by": "research/first"}),
        ("study_ended", {"by": "bob", "reason": "the vote has expired"}),
    ],
)
def test_the_exported_audit_log_states_each_decision_on_a_study(event, facts):
    (found,) = Summary([{"time": "2026-03-04T12:00:00Z", "event": event, "facts": JOB | facts}]).jobs
    ((_, sentence),) = found.history
    assert all(each in sentence for each in facts.values())


@pytest.mark.parametrize(
    "denial", ["no minimum group size", "has not been counted", "without limit", "nothing else has"]
)
def test_a_rule_of_an_unknown_policy_is_not_shown_as_absent(denial):
    def sheet(reviewed):
        return " ".join(as_text(review(as_study(reviewed))).lower().split())

    known = job(private(1), minCases=0)
    assert denial in sheet(known)
    assert denial not in sheet(replace(known, policy=None))


def test_the_signer_reads_which_right_is_missing():
    assert "sitepolicies" in first_sheet_as_text(review(replace(job(), policy=None)))


@pytest.mark.parametrize(
    ("then", "patients", "data", "is_warned"),
    [
        ((30, 10, 10), 50, {}, False),
        ((30, 10, 10), 51, {}, True),
        ((30, 10, 10), 49, {}, True),
        ((30, 10, 10), 50, {"test_fraction": 0.22}, True),
        ((30, 10, 10), 50, {"test_fraction": 0.3}, False),
        ((30, 10, 10), 50, {"test_fraction": 0.22, "split_seed": 1}, False),
        ((9, 3, 3), 15, {}, False),
        ((9, 3, 3), 15, {"fit_split": True}, True),
    ],
)
def test_the_signer_reads_if_a_held_out_group_can_differ_by_a_few_patients(then, patients, data, is_warned):
    earlier = JobIdentity(namespace="research", name="earlier", uid="uid-of-earlier")
    reviewed = replace(
        job(plan_for(data=Data(dataset="brats", **{"test_fraction": 0.2} | data)), minCases=5),
        inspected=InspectedDataset(name="brats", basis="0" * 32, patients=patients, content=CONTENT),
        earlier_cohorts=(CohortCounts("research/earlier", earlier.uid, sum(then), *then, fixed_at=INSPECTED_AT + 60),),
        other_plans=(plan_for(job=earlier),),
    )
    assert any("research/earlier" in each for each in review(reviewed).open_points) == is_warned
    assert any("last daily" in each for each in review(reviewed).open_points) != is_warned


@pytest.mark.parametrize("content", [CONTENT, None])
def test_the_signer_reads_if_a_patient_may_have_been_replaced(content):
    reviewed = replace(
        job(plan_for(data=Data(dataset="brats", test_fraction=0.2)), minCases=5),
        inspected=InspectedDataset(name="brats", basis="0" * 32, patients=50, content=content),
        earlier_cohorts=(CohortCounts("research/earlier", "earlier", 50, 30, 10, 10, fixed_at=INSPECTED_AT - 60),),
    )
    assert any("research/earlier" in each for each in review(reviewed).open_points)


def test_a_job_that_has_begun_shows_the_split_that_it_inherited():
    reviewed = job(minCases=5)
    own = CohortCounts("research/job", reviewed.plan.job.uid, 50, 45, 0, 5)
    inspected = InspectedDataset(name="brats", basis="0" * 32, patients=50)
    page = review(replace(reviewed, inspected=inspected, earlier_cohorts=(own,)))
    assert "45 for training, 0 for validation and 5" in dict(page.facts)["Your split"]


@pytest.mark.parametrize(("cohorts", "is_unknown"), [(None, True), ((), False)])
def test_earlier_groups_are_unknown_without_the_gateway(cohorts, is_unknown):
    points = review(replace(job(minCases=5), earlier_cohorts=cohorts)).open_points
    assert any("pods/exec" in each for each in points) == is_unknown


@pytest.mark.parametrize("has_changed", [False, True])
def test_the_signer_reads_why_the_hospital_is_asked_again(has_changed):
    points = review(replace(job(), has_held_out_changed=has_changed)).open_points
    assert any("withdrawn" in each for each in points) == has_changed
