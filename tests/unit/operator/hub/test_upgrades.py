"""A job with secure aggregation waits for outdated sites, and shows what blocks its sum."""

from dataclasses import replace

import pytest
from tests.unit.operator.hub.factories import (
    REFUSED,
    RUNNING,
    SimulatedJob,
    aggregator,
    connected,
    pod,
    progress,
    site_job,
    site_jobs,
    spec,
)

from fedward_operator import reasons
from fedward_operator.conditions import find
from fedward_operator.hub.observed import Stage
from fedward_operator.hub.queue import standing_of
from fedward_protocol.releases import RELEASE, VERSION
from fedward_protocol.wire import federation_pb2 as pb

DAY_S = 86_400
CURRENT = replace(aggregator(), basis=str(RELEASE))
READY = pod(conditions=[{"type": "Ready", "status": "True"}])
MASKED = RUNNING | {"is_masked": True, "aggregator": CURRENT, "pods": [READY]}
OLD_EAST = {"versions": {"east": "0.13.2", "north": VERSION, "south": VERSION}}


def obstructed(reason):
    status = progress()
    status.obstacle.CopyFrom(pb.Refusal(reason=reason, message="see east"))
    return {"progress": status}


def demands(job):
    return {turn.demand for turn in standing_of(job.seen).turns.values()}


def message(job):
    return find(job.status["conditions"], "Running")["message"]


def test_a_new_job_names_its_outdated_sites_before_any_trainer_starts():
    job = SimulatedJob().after(is_masked=True, versions={"east": "0.13.2", "north": VERSION, "south": "0.13.0"})

    assert job.status["state"] == "UpgradeNeeded"
    assert message(job).endswith("upgrade east, south")
    assert demands(job) == {"none"}


@pytest.mark.parametrize(
    ("facts", "waits"),
    [
        ({}, True),
        ({"progress": None}, True),
        ({"connected": connected("east"), "spec": spec(rounds={"count": 5, "quorum": 3})}, True),
        ({"connected": connected("east")}, False),
        ({"is_masked": False}, False),
        ({"versions": {}}, False),
        ({"revoked": frozenset({"east"})}, False),
        ({"site_jobs": site_jobs(REFUSED)}, False),
        ({"spec": spec(evaluation={"externalSites": ["east"]})}, False),
        ({"progress": progress("Evaluating", 5)}, False),
    ],
)
def test_a_job_waits_without_trainers_only_for_a_site_that_must_still_mask(facts, waits):
    job = SimulatedJob().started().after(**MASKED | OLD_EAST | facts)

    assert (job.status["state"] == "UpgradeNeeded") == waits
    assert (demands(job) == {"none"}) == waits


@pytest.mark.parametrize("waiting", [OLD_EAST, obstructed("UpgradeNeeded")], ids=["heartbeat", "aggregator"])
def test_the_deadline_counts_anew_after_an_upgrade(waiting):
    limited = MASKED | {"spec": spec(activeDeadlineSeconds=3600)}
    job = SimulatedJob().started().after(**limited | waiting)

    assert job.after(9 * DAY_S, **limited | waiting).status["state"] == "UpgradeNeeded"
    assert job.after(DAY_S, **limited).after(3599, **limited).status["state"] == "Training"
    assert job.after(1, **limited).condition("Failed") == ("True", "DeadlineExceeded")


def test_upgraded_sites_get_trainers_although_the_aggregator_has_not_seen_them_yet():
    job = SimulatedJob().started().after(**MASKED | obstructed("UpgradeNeeded"))

    assert demands(job.after(DAY_S, **MASKED | obstructed("UpgradeNeeded"))) == {"needed"}


def test_a_blocked_sum_is_shown_and_lets_other_jobs_have_the_slots():
    job = SimulatedJob().started().after(**MASKED | obstructed("SumBlocked"))

    assert (job.status["state"], message(job)) == ("SumBlocked", "see east")
    assert demands(job.after(DAY_S, **MASKED | obstructed("SumBlocked"))) == {"standby"}
    assert demands(job.after(**MASKED)) == {"needed"}


def test_a_blocked_sum_gets_its_slots_back_once_it_lacks_only_trainers_that_have_yielded():
    blocked = MASKED | obstructed("SumBlocked")
    job = SimulatedJob().started().after(**blocked).after(DAY_S, **blocked)
    yielded = site_jobs(site_job("east", state="Queued", reason=reasons.YIELDED))

    assert demands(job.after(**blocked | {"site_jobs": yielded})) == {"needed"}


@pytest.mark.parametrize(
    ("facts", "is_replaced"),
    [
        ({}, True),
        ({"aggregator": CURRENT}, False),
        ({"is_masked": False}, False),
        ({"progress": progress("Evaluating", 5)}, False),
    ],
)
def test_a_job_with_sums_to_make_gets_the_aggregator_of_the_hubs_release(facts, is_replaced):
    job = SimulatedJob().started().after(**MASKED | {"aggregator": aggregator()} | facts)

    assert (job.decision.stage, job.decision.attempt) == (Stage.RUNNING, 1)
    assert (job.decision.replaces is not None) == is_replaced
