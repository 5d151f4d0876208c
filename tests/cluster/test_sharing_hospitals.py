"""Jobs give way to each other, and hospitals of the previous release take part."""

from __future__ import annotations

import pytest
from hack.federation.operators import GROUP, POLICY, Federation, end_pod, install_crds, jobs, the_pod
from hack.kube.simulated import simulated_cluster
from hack.kube.waiting import wait_until
from tests import releases

from fedward_operator import naming

pytestmark = pytest.mark.cluster

ONE_SLOT = {**POLICY, "concurrency": 1}


def wait_for_trainers(federation, site, *wanted):
    def trainers():
        return [name.partition("-")[0] for name in jobs(federation.hospital, site)]

    wait_until(f"{site} has trainers of {wanted}", trainers, is_it=lambda found: found == list(wanted))


@pytest.mark.thorough
def test_a_stalled_job_yields_its_slot_and_takes_it_back_when_it_can_advance(federation):
    north, south = federation.invite("north", ONE_SLOT), federation.invite("south", {**ONE_SLOT, "queue": "full"})
    federation.start_hub()
    for site in (north, south):
        federation.start_site(site)
    federation.submit("large", [north, south])
    federation.wait_for_site("large", state="Training")
    federation.submit("small", [north])
    federation.wait_for_site("small", reason="WaitingForTurn")
    wait_until("south is queued", lambda: federation.get("large")["status"]["sites"][1]["state"] == "Queued")

    def after_the_patience():
        path = f"{GROUP}/namespaces/{federation.namespace}/federatedjobs/large/status"
        federation.hub.patch(path, {"status": {"stalledSince": "2020-01-01T00:00:00Z"}})
        return federation.site_of("large").get("reason")

    wait_until("it yields", after_the_patience, is_it=lambda reason: reason == "Yielded")
    federation.wait_for_site("small", state="Training")
    wait_for_trainers(federation, north, "small")

    (queued,) = jobs(federation.hospital, south)
    federation.hospital.patch(f"/apis/batch/v1/namespaces/{south}/jobs/{queued}", {"spec": {"suspend": False}})
    federation.wait_for_site("large", state="Training")
    federation.wait_for_site("small", reason="WaitingForTurn")
    wait_for_trainers(federation, north, "large")
    assert federation.get("large")["status"]["attempt"] == 1


@pytest.fixture
def with_old_hospital(federation: Federation, tmp_path):
    """The federation, with a hospital's cluster that has the definitions of the last release."""
    before = federation.hospital
    with simulated_cluster(tmp_path / "old", "old") as federation.hospital:
        install_crds(federation.hospital, releases.unpacked(releases.RELEASES[-1]) / "charts/common/files/crds")
        yield federation
    federation.hospital = before


def test_a_site_of_the_previous_release_approves_queues_suspends_and_completes_jobs(with_old_hospital):
    federation = with_old_hospital
    north = federation.invite("north", {**ONE_SLOT, "approval": "manual", "gpus": {**POLICY["gpus"], "count": 2}})
    federation.start_hub()
    federation.variables = releases.environment(releases.RELEASES[-1])
    federation.start_site(north)
    federation.wait_for_connection(north)
    assert (
        federation.hub.request("GET", f"{GROUP}/federatedsites/{north}")["status"]["version"]
        == list(releases.VERSIONS)[-1]
    )
    for name in ("first", "second"):
        federation.submit(name, [north], resources={"gpu": {"upTo": 4}})
    federation.wait_for("first", "Running", "True", "WaitingForAdmission")

    federation.approve("first", north)
    federation.wait_for_site("first", state="Training")
    (trainer,) = the_pod(federation.hospital, north, "trainer")["spec"]["containers"]
    assert trainer["resources"]["limits"]["nvidia.com/gpu"] == "1"
    federation.approve("second", north)
    federation.wait_for_site("second", reason="WaitingForTurn")
    federation.wait_for("second", "Running", "True", "WaitingForTurn")

    federation.patch("first", {"suspend": True})
    federation.wait_for_site("second", state="Training")
    federation.patch("first", {"suspend": False})
    federation.wait_for_site("first", reason="WaitingForTurn")
    end_pod(federation.hospital, the_pod(federation.hospital, north, "trainer"), 0)
    federation.wait_for_site("second", state="Completed")
    federation.wait_for_site("first", state="Training")
    assert f"{naming.site_job('first', federation.namespace)}-2" in jobs(federation.hospital, north)
