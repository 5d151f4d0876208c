"""What the hub decides about a FederatedJob."""

from datetime import timedelta

import pytest
from tests.unit.operator.hub.factories import (
    NOON,
    SITES,
    SimulatedJob,
    aggregator,
    connected,
    observed,
    pod,
    progress,
    site_jobs,
    spec,
)

from fedward_operator.hub.decide import decide
from fedward_operator.hub.observed import Stage
from fedward_operator.pods import Problem

HOUR = timedelta(hours=1)


def condition(kind, reason):
    at = "2026-03-01T12:00:00Z"
    return {"type": kind, "status": "True", "reason": reason, "message": "text", "lastTransitionTime": at}


def ended(kind, reason):
    return {"attempt": 3, "completionTime": "2026-03-01T12:00:00Z", "conditions": [condition(kind, reason)]}


RUNNING = {"attempt": 1, "startTime": "2026-03-01T12:00:00Z", "conditions": [condition("Running", "Training")]}
SUSPENDED = {"attempt": 1, "conditions": [condition("Suspended", "Suspended")]}
COMPLETED, FAILED = ended("Completed", "Completed"), ended("Failed", "QuorumLost")
SUSPEND, ONE_HOUR = spec(suspend=True), spec(activeDeadlineSeconds=3600)
INVALID = Problem("SpecInvalid", "no such site")
NO_NAMESPACE = Problem("SiteNamespaceMissing", "invite the site")
EVICTED = pod("Failed", reason="Evicted", message="low on memory")
QUORUM_LOST = {
    "aggregator": aggregator(failed=("PodFailurePolicy", "exit code 3")),
    "progress": progress("Failed", failure=("QuorumLost", "east has failed")),
}
OFTEN = ("BackoffLimitExceeded", "reached the limit")

UNPLANNED = {
    "no plan can be made": (observed(sites=None, unplanned=INVALID), 0, "SpecInvalid"),
    "invalid and suspended": (observed(sites=None, spec=SUSPEND, unplanned=INVALID), 0, "SpecInvalid"),
}
WAITING = {
    "too few sites connected": (observed(connected=connected("east", "north")), 0, "WaitingForSites"),
    "no site has ever connected": (observed(connected={}), 0, "WaitingForSites"),
}
RUNS = {
    "every site connected": (observed(), 1, None),
    "a quorum connected": (observed(connected=connected("east")), 1, None),
    "no site connected after the start": (observed(RUNNING, connected={}), 1, None),
    "the operator crashed before the status update": (observed(aggregator=aggregator(), connected={}), 1, None),
    "the aggregator was evicted": (observed(RUNNING, aggregator=aggregator(), pods=[EVICTED]), 1, "Evicted"),
    "no pod because of a quota": (observed(RUNNING, not_created="exceeded quota: compute"), 1, "QuotaExceeded"),
    "a child was refused": (observed(RUNNING, refused=NO_NAMESPACE), 1, "SiteNamespaceMissing"),
    "resumed": (observed(SUSPENDED), 2, None),
    "resumed before its first attempt": (observed({**SUSPENDED, "attempt": 0}), 1, None),
    "resumed with a new deadline": (observed(SUSPENDED, NOON + 9 * HOUR, spec=ONE_HOUR), 2, None),
}
SUSPENDS = {
    "created suspended": (observed(spec=SUSPEND), 0, "Suspended"),
    "suspended while running": (observed(RUNNING, spec=SUSPEND, aggregator=aggregator()), 1, "Suspended"),
}
COMPLETES = {
    "completed": (observed(RUNNING, aggregator=aggregator(complete=True)), 1, "Completed"),
    "in an attempt newer than the status": (observed(RUNNING, aggregator=aggregator(4, True)), 4, "Completed"),
    "before the deadline": (
        observed(RUNNING, NOON + HOUR, spec=ONE_HOUR, aggregator=aggregator(1, True)),
        1,
        "Completed",
    ),
    "completed, then suspended": (observed(RUNNING, spec=SUSPEND, aggregator=aggregator(1, True)), 1, "Completed"),
    "stays completed": (observed(COMPLETED), 3, "Completed"),
    "stays completed without its plan": (observed(COMPLETED, sites=None), 3, "Completed"),
}
FAILS = {
    "with the aggregator's reason": (observed(RUNNING, **QUORUM_LOST), 1, "QuorumLost"),
    "too often": (observed(RUNNING, aggregator=aggregator(failed=OFTEN)), 1, "BackoffLimitExceeded"),
    "without a reason": (observed(RUNNING, aggregator=aggregator(failed=("", ""))), 1, "BackoffLimitExceeded"),
    "failed, then suspended": (observed(RUNNING, spec=SUSPEND, aggregator=aggregator(failed=OFTEN)), 1, OFTEN[0]),
    "deadline exceeded": (
        observed(RUNNING, NOON + HOUR, spec=ONE_HOUR, aggregator=aggregator()),
        1,
        "DeadlineExceeded",
    ),
    "stays failed": (observed(FAILED, aggregator=aggregator(3, True)), 3, "QuorumLost"),
    "stays failed when it is suspended": (observed(FAILED, spec=SUSPEND), 3, "QuorumLost"),
}
STAGES = {
    Stage.UNPLANNED: UNPLANNED,
    Stage.WAITING: WAITING,
    Stage.RUNNING: RUNS,
    Stage.SUSPENDED: SUSPENDS,
    Stage.COMPLETED: COMPLETES,
    Stage.FAILED: FAILS,
}


@pytest.mark.parametrize(
    ("stage", "seen", "attempt", "reason"),
    [pytest.param(stage, *row, id=name) for stage, rows in STAGES.items() for name, row in rows.items()],
)
def test_the_stage_of_a_job(stage, seen, attempt, reason):
    decision = decide(seen)

    assert (decision.stage, decision.attempt) == (stage, attempt)
    assert (decision.why and decision.why.reason) == reason
    assert not decision.expired


def test_the_message_for_the_backoff_limit_contains_the_last_pods_problem():
    status = {"name": "aggregator", "state": {"terminated": {"exitCode": 137, "reason": "OOMKilled"}}}
    seen = observed(
        RUNNING,
        aggregator=aggregator(failed=("BackoffLimitExceeded", "Job has reached the specified backoff limit")),
        pods=[pod("Failed", containerStatuses=[status])],
    )

    why = decide(seen).why
    assert why.reason == "BackoffLimitExceeded"
    assert why.message == (
        "Job has reached the specified backoff limit; "
        "OutOfMemory: glioma-aggregator-1-x7k2p used more memory than its limit"
    )


@pytest.mark.parametrize(("waited_s", "again_s"), [(0, 1), (5, 5), (3600, 30)])
def test_planning_is_repeated_soon_at_first(waited_s, again_s):
    status = {"conditions": [condition("Admitted", "InitialModelMissing") | {"status": "False"}]}
    seen = observed(status, NOON + timedelta(seconds=waited_s), sites=None, unplanned=INVALID)

    assert decide(seen).again_s == again_s


def test_the_deadline_does_not_fail_a_job_whose_sites_fetch_the_model():
    late = {"spec": spec(activeDeadlineSeconds=60), "now": NOON + HOUR}

    assert decide(observed(RUNNING, progress=progress(state="Completed"), **late)).stage is Stage.RUNNING


def test_a_job_is_reconciled_again_at_its_deadline():
    seen = observed(RUNNING, spec=spec(activeDeadlineSeconds=3600), now=NOON + HOUR - timedelta(seconds=90))

    assert decide(seen).again_s == 90


@pytest.mark.parametrize(
    ("ttl_s", "seconds_later", "expired", "again_s"),
    [
        pytest.param(None, 10**6, False, None, id="never deleted"),
        pytest.param(600, 60, False, 540, id="a minute later"),
        pytest.param(600, 599, False, 1, id="a second before"),
        pytest.param(600, 600, True, 0, id="now"),
        pytest.param(0, 0, True, 0, id="at once"),
    ],
)
@pytest.mark.parametrize("kind", ["Completed", "Failed"])
def test_a_finished_job_is_kept_for_its_time_to_live(kind, ttl_s, seconds_later, expired, again_s):
    seen = observed(
        ended(kind, "Why"), spec=spec(ttlSecondsAfterFinished=ttl_s), now=NOON + timedelta(seconds=seconds_later)
    )

    decision = decide(seen)
    assert (decision.expired, decision.again_s) == (expired, again_s)


def test_a_suspension_costs_one_attempt():
    job = SimulatedJob().started()
    suspended = spec(suspend=True)
    for _ in range(3):
        job.after(10, spec=suspended, site_jobs=site_jobs(), progress=progress())
        assert job.decision.attempt == 1
    for _ in range(3):
        job.after(10, site_jobs=site_jobs(attempt=2))
        assert job.decision.attempt == 2
    job.after(10, spec=suspended, aggregator=aggregator(2))
    job.after(10)

    assert job.decision.attempt == 3


def test_a_job_resumed_without_sites_waits_and_starts_a_new_attempt():
    job = SimulatedJob().started()
    job.after(10, spec=spec(suspend=True))
    job.after(10, connected=connected(*SITES))
    assert job.decision.stage is Stage.WAITING
    job.after(10, connected=connected())

    assert (job.decision.stage, job.decision.attempt) == (Stage.RUNNING, 2)
