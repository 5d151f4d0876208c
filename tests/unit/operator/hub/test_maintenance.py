"""A job while its nodes are drained, restarted or still being added."""

from dataclasses import replace

import pytest
from tests.unit.operator.hub.factories import SITES, SimulatedJob, aggregator, pod, progress, site_job, site_jobs, spec
from tests.unit.operator.pod_statuses import EVICTION, terminated

from fedward_operator.api.turn import Demand
from fedward_operator.hub.queue import standing_of
from fedward_operator.pods import with_events
from fedward_operator.waiting import POD_EVENTS, view_pod_event

JOB = replace(aggregator(), created="2026-03-01T12:00:00Z", claims=("own",), has_init_containers=True)
CONTINUED = replace(JOB, claims=("own", "earlier"))
READY = replace(pod(), ready=True, controller=JOB.uid)
EVICTED = replace(pod(conditions=[EVICTION]), deleting=True, controller=JOB.uid)


def failed(**status):
    return replace(pod("Failed", **status), controller=JOB.uid)


@pytest.mark.parametrize(
    ("status", "state"),
    [
        ({"containerStatuses": [terminated(255, "Unknown")]}, "NodeRestarted"),
        ({"initContainerStatuses": [terminated(255, "Unknown")]}, "NodeRestarted"),
        ({"containerStatuses": [terminated(143)]}, "NodeRestarted"),
        ({"containerStatuses": [terminated(1)]}, "Failed"),
        ({"containerStatuses": [terminated(137, "OOMKilled")]}, "Failed"),
    ],
)
def test_only_the_aggregators_own_failure_uses_up_a_retry(status, state):
    exhausted = replace(JOB, failed=("BackoffLimitExceeded", ""), failures=1)
    job = SimulatedJob().started().after(10, spec=spec(backoffLimit=0), aggregator=exhausted, pods=[failed(**status)])
    assert (job.status["state"], job.status["attempt"], job.status["round"]) == (state, 1, 2)
    assert (job.decision.replaces is exhausted) == (state == "NodeRestarted")


@pytest.mark.parametrize(
    ("current", "its_pod", "state", "digest", "is_replaced"),
    [
        (CONTINUED, READY, "Waiting", b"", False),
        (CONTINUED, READY, "Waiting", bytes(32), True),
        (CONTINUED, READY, "Completed", bytes(32), False),
        (JOB, READY, "Training", bytes(32), False),
        (JOB, EVICTED, "Training", bytes(32), True),
        (replace(JOB, has_init_containers=False), EVICTED, "Training", bytes(32), False),
    ],
)
def test_an_aggregator_with_a_model_stops_depending_on_the_first_one(current, its_pod, state, digest, is_replaced):
    reported = progress(state)
    reported.latest.digest = digest
    job = SimulatedJob().started()
    for _ in range(2):
        job.after(1, aggregator=current, pods=[its_pod], progress=reported)
    assert (job.decision.replaces is current, job.decision.attempt) == (is_replaced, 1)


@pytest.mark.parametrize(
    ("message", "state"),
    [("Container aggregator failed liveness probe", "Failed"), ("Stopping container aggregator", "NodeRestarted")],
)
def test_an_aggregator_that_fails_its_liveness_probe_is_not_restarted_for_ever(message, state):
    assert "Killing" not in POD_EVENTS["fieldSelector"]
    event = view_pod_event({"metadata": {"resourceVersion": "1"}, "reason": "Killing", "message": message})
    stopped = with_events(failed(containerStatuses=[terminated(143)]), [event])
    exhausted = replace(JOB, failed=("BackoffLimitExceeded", ""), failures=1)
    job = SimulatedJob().started().after(10, spec=spec(backoffLimit=0), aggregator=exhausted, pods=[stopped])
    assert job.status["state"] == state
    assert ("liveness probe" in job.decision.why.message) == (state == "Failed")


def test_the_end_of_a_replaced_aggregator_is_no_problem():
    stopped = failed(containerStatuses=[terminated(143)])
    job = SimulatedJob().started().after(1, pods=[stopped], site_jobs=site_jobs(), progress=progress())
    assert (job.status["state"], job.status.get("problem")) == ("Training", None)


def test_a_problem_of_a_drained_trainer_is_not_hidden_by_its_lost_connection():
    parts = site_jobs(site_job("east", state="VolumeNotAttached", reason="VolumeNotAttached"))
    job = SimulatedJob().started().after(1, aggregator=JOB, site_jobs=parts, progress=progress(east="Lost"))
    assert job.status["problem"] == "VolumeNotAttached"


def test_sites_count_while_their_trainers_exit():
    job = SimulatedJob().started()
    ended = progress("Completed", **dict.fromkeys(SITES, "Lost"))
    for state, is_complete in (("Training", False), ("Starting", False), ("Starting", True), ("Completed", True)):
        job.after(1, aggregator=aggregator(complete=is_complete), site_jobs=site_jobs(state=state), progress=ended)
        assert (job.status["participation"], job.status.get("problem")) == ("3/3", None)


def test_a_secure_job_keeps_its_slots_while_a_pool_adds_a_node():
    masked = {"spec": spec(rounds={"count": 5, "quorum": 3}), "is_masked": True}
    job = SimulatedJob().started()
    for minutes, state, demand in (
        (0, "GpuUnschedulable", Demand.NEEDED),
        (7, "GpuUnschedulable", Demand.NEEDED),
        (6, "Starting", Demand.NEEDED),
        (3, "Starting", Demand.STANDBY),
    ):
        parts = site_jobs(site_job("east", state=state))
        waiting = progress("Waiting", east="Absent")
        job.after(60 * minutes, **masked, aggregator=JOB, pods=[READY], site_jobs=parts, progress=waiting)
        assert {turn.demand for turn in standing_of(job.seen).turns.values()} == {demand}


@pytest.mark.parametrize(("life_s", "replaced", "reason"), [(5, 20, "RestartedTooOften"), (7200, 40, "NotFailed")])
def test_an_aggregator_is_replaced_at_most_twenty_times_a_day(life_s, replaced, reason):
    job = SimulatedJob().started()
    began, count = job.now, 0
    for _ in range(40):
        exhausted = replace(JOB, failed=("BackoffLimitExceeded", ""), failures=4, created=f"{job.now:%FT%TZ}")
        facts = {"aggregator": exhausted, "pods": [failed(containerStatuses=[terminated(143)])] * 4}
        job.after(life_s, **facts)
        count += job.after(job.decision.again_s or 0, **facts).decision.replaces is exhausted
        job.after(1)
    assert (count, job.condition("Failed")[1]) == (replaced, reason)
    assert (job.now - began).total_seconds() > 3 * 3600, "a node has hours to recover"


def test_a_job_that_spent_budgets_have_ended_waits_for_no_repair():
    spent = (site_job(site, state="Failed", reason="BudgetSpent") for site in ("east", "north"))
    facts = {"aggregator": JOB, "pods": [READY], "site_jobs": site_jobs(*spent)}
    job = SimulatedJob().started()
    assert job.after(1, progress=progress(), **facts).status["state"] == "WaitingForRepair"
    assert job.after(1, progress=progress("Evaluating"), **facts).status["state"] == "Evaluating"


@pytest.mark.parametrize(("message", "shown"), [('{"round": 3, "endedEarly": "spent"}', "3/5"), ("no JSON", "5/5")])
def test_an_early_end_is_shown_although_the_operator_missed_the_last_report(message, shown):
    ended = pod("Succeeded", containerStatuses=[{"state": {"terminated": {"exitCode": 0, "message": message}}}])
    job = SimulatedJob().started().after(600, aggregator=aggregator(complete=True), pods=[ended]).after(1)
    assert (job.status["progress"], job.decision.why.message == "spent") == (shown, shown == "3/5")
