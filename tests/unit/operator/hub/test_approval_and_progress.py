"""What researcher, aggregator and hospitals learn while a job waits for approvals, trains and ends."""

from dataclasses import replace
from datetime import timedelta

import pytest
from tests.unit.operator.hub.factories import (
    NOON,
    SITES,
    SimulatedJob,
    aggregator,
    observed,
    pod,
    progress,
    site_job,
    site_jobs,
    spec,
)

from fedward_operator.api.statuses import training_start
from fedward_operator.api.turn import Turn, read_turn
from fedward_operator.conditions import find
from fedward_operator.diagnosis import diagnose
from fedward_operator.hub.job_progress import standing_with_progress
from fedward_operator.hub.observed import PlanNotes, Stage

UNSIGNED = {site: replace(site_job(site, state="Waiting", reason="ApprovalPending"), turn=Turn()) for site in SITES}
SERVING = {"aggregator": aggregator(), "pods": [replace(pod(), ready=True)]}


def test_the_wait_for_approvals_is_no_training_time():
    job = SimulatedJob().after(site_jobs=UNSIGNED, **SERVING)
    assert "releaseTime" not in job.status
    job.after(86_400, site_jobs=site_jobs(), **SERVING)
    job.after(60, site_jobs=site_jobs(), aggregator=aggregator(complete=True))
    assert job.status["startTime"] == "2026-03-01T12:00:00Z"
    assert training_start(job.status) == "2026-03-02T12:00:00Z"


def test_a_job_that_nobody_approves_fails_at_its_active_deadline_without_training_time():
    facts = {"spec": spec(activeDeadlineSeconds=5), "site_jobs": UNSIGNED, **SERVING}
    job = SimulatedJob().after(**facts).after(10, **facts)
    assert job.condition("Failed") == ("True", "DeadlineExceeded")
    assert training_start(job.status) == "2026-03-01T12:00:10Z"


def test_the_first_message_names_every_awaited_hospital():
    job = SimulatedJob().after(site_jobs={"east": UNSIGNED["east"]}, **SERVING)
    message = find(job.status["conditions"], "Running")["message"]
    assert [site for site in SITES if site not in message] == []


@pytest.mark.parametrize(
    ("state", "reason", "levels"),
    [
        ("Waiting", "ApprovalPending", {"warning"}),
        ("Waiting", "WaitingForRelease", {"warning"}),
        ("Waiting", "OutsideWindow", {"warning"}),
        ("Refused", "Declined", {"warning", "error"}),
        ("Pending", "", {"warning", "error"}),
    ],
)
def test_doctor_finds_no_error_in_a_job_that_only_waits_for_approvals(state, reason, levels):
    answer = site_job("east", state=state, reason=reason)
    job = SimulatedJob().after(site_jobs=UNSIGNED | {"east": answer}, **SERVING)
    found = diagnose([{"kind": "FederatedJob", "metadata": {"name": "brain"}, "status": job.status}])
    assert {each.level for each in found} == levels
    assert "ApprovalPending" in [each.reason for each in found]


@pytest.mark.parametrize(("east", "expected"), [("Training", ["Declined"]), ("Lost", ["SiteLost", "Declined"])])
def test_doctor_names_a_lost_site_beside_one_that_has_its_own_warning(east, expected):
    parts = site_jobs(site_job("south", state="Refused", reason="Declined", message="see the site"))
    facts = {"spec": spec(rounds={"count": 5, "quorum": 1}), "site_jobs": parts, **SERVING}
    job = SimulatedJob().started().after(10, progress=progress(east=east), **facts)

    found = diagnose([{"kind": "FederatedJob", "metadata": {"name": "brain"}, "status": job.status}])

    assert [each.reason for each in found] == expected


@pytest.mark.parametrize("event", [("SettingsChecked", "SettingsDoubtful"), ("DatasetsValid", "WarningsFound")])
def test_a_warning_is_one_event_before_anybody_approves(event):
    job = SimulatedJob().after(new_notes=PlanNotes(5, (), "north: LabelMapEmpty 9", "too few test patients"))
    assert job.after(10, site_jobs=UNSIGNED).events.count(event) == 1


@pytest.mark.parametrize(
    ("state", "reason", "is_external", "is_excused"),
    [
        ("Refused", "Declined", False, True),
        ("Refused", "GpuNotAllocated", True, True),
        ("Waiting", "ApprovalPending", False, True),
        ("Waiting", "ApprovalPending", True, False),
        ("Waiting", "OutsideWindow", False, False),
        ("Pending", "", False, False),
    ],
)
def test_which_sites_are_excused(state, reason, is_external, is_excused):
    wanted = spec(evaluation={"externalSites": ["east"]}) if is_external else spec()
    seen = observed(spec=wanted, site_jobs=site_jobs(site_job("east", state=state, reason=reason)))
    assert seen.excused == ({"east"} if is_excused else set())


def test_only_admitting_sites_get_the_progress_and_at_most_twice_a_minute():
    status = {"duration": {"seconds": 3600, "slowestSite": "north", "measured": False, "message": ""}}
    parts = site_jobs(UNSIGNED["east"])

    def standing(seconds, current):
        seen = observed(status, NOON + timedelta(seconds=seconds), site_jobs=parts, progress=current, **SERVING)
        return standing_with_progress(seen, Stage.RUNNING)

    turns = standing(0, progress("Waiting", 0)).turns
    assert turns["east"].progress is None
    assert turns["north"].progress.expected_end == "2026-03-01T13:00:00Z"
    parts = {site: replace(part, turn=read_turn(turns[site].annotations)) for site, part in parts.items()}
    early = standing(10, progress(round_=2))
    assert (early.turns, early.again_s) == (turns, 20)
    assert standing(30, progress(round_=2)).turns["north"].progress.round == 2


def test_a_hospital_that_has_not_decided_learns_at_once_that_the_job_has_completed():
    turns = standing_with_progress(observed(site_jobs=site_jobs(UNSIGNED["east"])), Stage.COMPLETED).turns
    assert turns == {"east": Turn(ended=True)}


def test_a_job_with_a_quorum_holds_no_trainer_for_an_external_sites_signature():
    wanted = spec(evaluation={"externalSites": ["east"]}, rounds={"count": 3, "quorum": 1})
    assert observed(spec=wanted, site_jobs=site_jobs(UNSIGNED["east"])).excused == {"east"}


def test_only_a_site_outside_its_hours_counts_as_scheduled():
    closed = site_job("north", state="Waiting", reason="OutsideWindow")
    assert observed(site_jobs=site_jobs(closed, UNSIGNED["east"])).scheduled == {"north"}


@pytest.mark.parametrize(("state", "shown"), [("Training", "Training"), ("Absent", "Training"), ("Lost", "Waiting")])
def test_a_busy_gpu_is_named_at_the_hub_and_to_its_own_hospital_only(state, shown):
    current = progress(north=state)
    next(site for site in current.sites if site.name == "north").waits_for_gpu = True
    facts = {"site_jobs": site_jobs(), "progress": current, **SERVING}

    job = SimulatedJob().started().after(10, **facts)
    turns = standing_with_progress(observed(**facts), Stage.RUNNING).turns

    named = [(site["name"], site["state"]) for site in job.status["sites"] if site.get("reason") == "GpuBusy"]
    assert named == [("north", shown)]
    assert job.condition("Degraded") == ("True", "GpuBusy")
    assert [site for site, turn in turns.items() if turn.progress.waits_for_gpu] == ["north"]


def test_a_hospitals_late_copy_of_a_wait_for_its_gpu_does_not_count():
    parts = site_jobs(site_job("north", state="Training", reason="GpuBusy"))
    job = (
        SimulatedJob().started().after(10, site_jobs=parts, progress=progress("Waiting", 0, north="Absent"), **SERVING)
    )
    assert job.condition("Degraded")[0] == "False"
