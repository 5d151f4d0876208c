"""A site that is more than one release from the hub gets no job."""

import json

import pytest
from tests.unit.autoconfig.factories import site as statistics
from tests.unit.operator.hub.factories import NOON, RUNNING, SITES, SimulatedJob, spec
from tests.unit.operator.hub.simulated_hub import Hub, join, settle, sharing

from fedward_operator.conditions import find
from fedward_operator.hub.cache import view_heartbeat
from fedward_operator.hub.queue import standing_of
from fedward_operator.hub.version_skew import skew_of
from fedward_protocol.releases import VERSION

EAST = {"east": "upgrade east"}
ALL_NEEDED = spec(rounds={"count": 5, "quorum": 3})


def test_a_job_whose_quorum_needs_the_site_does_not_start():
    job = SimulatedJob().after(spec=ALL_NEEDED, skewed=EAST)

    assert job.status["state"] == "WaitingForSites"
    assert job.condition("Degraded") == ("True", "VersionSkew")
    assert find(job.status["conditions"], "Running")["message"] == "upgrade east"


def test_a_running_job_stops_the_sites_trainer_and_goes_on_with_a_quorum_of_others():
    job = SimulatedJob().started().after(**RUNNING, skewed=EAST)

    demands = {site: turn.demand for site, turn in standing_of(job.seen).turns.items()}
    assert demands == {"east": "none", "north": "needed", "south": "needed"}
    assert job.seen.excused == {"east"}
    assert (job.status["state"], job.status["problem"]) == ("Training", "VersionSkew")
    assert [site.get("reason") for site in job.status["sites"]] == ["VersionSkew", None, None]


def test_a_running_job_whose_quorum_needs_the_site_waits_for_its_upgrade():
    job = SimulatedJob().started()

    assert job.after(**RUNNING, spec=ALL_NEEDED, skewed=EAST).status["state"] == "VersionSkew"
    assert job.after(**RUNNING, spec=ALL_NEEDED).status["state"] == "Training"


@pytest.mark.parametrize(("external", "reason"), [("north", "VersionSkew"), ("east", "Planned")])
async def test_an_automatic_job_is_not_planned_from_the_statistics_of_such_a_site(external, reason):
    hub = Hub()
    for site in SITES:
        join(hub, site, sharing(statistics()), version="0.10.0" if site == "east" else VERSION)

    await settle(hub, spec(model={"auto": {}}, rounds={}, evaluation={"externalSites": [external]}))

    assert find(hub.api.status["conditions"], "Admitted")["reason"] == reason


@pytest.mark.parametrize(("offer", "is_skewed"), [({"version": "99.0.0", "newField": 1}, True), ({}, False)])
def test_a_site_is_judged_whenever_it_reports_a_version(offer, is_skewed):
    lease = {"metadata": {"annotations": {"fedward.io/offer": json.dumps(offer)}}}

    assert (skew_of("east", view_heartbeat(lease, NOON)) is not None) == is_skewed
