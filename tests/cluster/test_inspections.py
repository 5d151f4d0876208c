"""Inspection of datasets: cases are counted by a pod, stored in the policy and shared with the hub as configured."""

from __future__ import annotations

import json
from datetime import UTC, datetime, timedelta

import pytest
from hack.federation.commands import run_kubectl
from hack.federation.operators import GROUP, POLICY, container, end_pod, jobs, make_volume, names, set_status, the_pod
from hack.kube.waiting import wait_until
from tests.cluster.inspections import policy_of, status_of

pytestmark = pytest.mark.cluster

SCANS = {"persistentVolumeClaim": {"claimName": "scans"}}
COUNTED = {"cases": 120, "labelled": 118, "complete": 115, "problems": {"LabelMissing": 2, "CaseUnreadable": 3}}


@pytest.fixture
def connected(federation):
    """A connected hospital with two datasets: federation and site."""
    datasets = [{"name": "brats", "volume": SCANS, "share": "counts"}, {"name": "kits", "volume": SCANS}]
    north = federation.invite("north", {**POLICY, "datasets": datasets})
    federation.start_hub()
    federation.start_site(north)
    return federation, north


def inspections(federation, north):
    path = f"/apis/batch/v1/namespaces/{north}/jobs?labelSelector=fedward.io/component=inspection"
    return names(federation.hospital, path)


def is_observed(policy):
    return policy["status"]["observedGeneration"] == policy["metadata"]["generation"]


def inspector_of(federation, north, name):
    """Wait for the pod that inspects this dataset."""

    def look():
        pod = the_pod(federation.hospital, north, "inspection")
        return pod if pod["metadata"]["labels"]["fedward.io/dataset"] == name else None

    return wait_until(f"{name} is inspected", look)


def end_inspection(federation, north, name, report=None, code=0):
    """End an inspection with a report, and wait until its Job is deleted."""
    pod = inspector_of(federation, north, name)
    end_pod(federation.hospital, pod, code, message=json.dumps(report or COUNTED))
    job = pod["metadata"]["ownerReferences"][0]["name"]
    wait_until(f"{job} is removed", lambda: job not in inspections(federation, north))
    return status_of(federation, north, name)


def site_status(federation, north):
    return federation.hub.request("GET", f"{GROUP}/federatedsites/{north}").get("status", {})


def test_counts_are_stored_in_the_policy_and_shared_with_the_hub_as_configured(connected):
    federation, north = connected
    found = end_inspection(federation, north, "brats")
    assert {name: found[name] for name in COUNTED} == COUNTED
    assert "reason" not in found
    end_inspection(federation, north, "kits", {"cases": 7, "labelled": 7, "complete": 7, "problems": {}})
    seen = wait_until("the counts", lambda: site_status(federation, north), is_it=lambda status: "cases" in status)
    assert (seen["cases"], seen["datasets"]) == ({"brats": 120}, ["brats", "kits"])
    (condition,) = (
        each for each in policy_of(federation, north)["status"]["conditions"] if each["type"] == "DatasetsValid"
    )
    assert (condition["status"], condition["reason"]) == ("False", "ProblemsFound")
    assert condition["message"].startswith("brats: 120 cases, 118 labelled, 115 complete")
    datasets = policy_of(federation, north)["spec"]["datasets"]
    federation.change_policy(north, datasets=[each | {"share": "none"} for each in datasets])
    wait_until("the hub has no datasets", lambda: not site_status(federation, north)["datasets"])
    assert "cases" not in site_status(federation, north)
    assert inspections(federation, north) == []  # a change of what is shared needs no new inspection


def test_an_inspection_is_repeated_on_request_and_a_failed_one_has_a_reason(connected):
    federation, north = connected
    before = end_inspection(federation, north, "brats")
    end_inspection(federation, north, "kits")
    run_kubectl(federation.hospital, "annotate", "spol", north, "-n", north, "fedward.io/inspect=again")
    after = end_inspection(federation, north, "brats", {"obstacle": "DatasetEmpty"}, code=4)
    assert (after["reason"], after.get("cases")) == ("DatasetEmpty", None)
    assert after["basis"] != before["basis"]


@pytest.mark.thorough
def test_an_inspection_waits_for_a_running_trainer(connected):
    federation, north = connected
    inspector_of(federation, north, "brats")
    federation.submit("brain", [north])
    wait_until("a trainer", lambda: jobs(federation.hospital, north))
    trainer = the_pod(federation.hospital, north, "trainer")
    end_inspection(federation, north, "kits")
    federation.change_policy(north, concurrency=3)  # the operator decides again, without the inspection of kits
    wait_until("the change is reconciled", lambda: is_observed(policy_of(federation, north)))
    assert status_of(federation, north, "brats")["reason"] == "Waiting"
    assert inspections(federation, north) == []
    assert the_pod(federation.hospital, north, "trainer")["metadata"]["uid"] == trainer["metadata"]["uid"]
    end_pod(federation.hospital, trainer, 0)
    assert end_inspection(federation, north, "brats")["cases"] == 120


@pytest.mark.thorough
def test_a_slow_inspection_gets_a_claim_and_its_report_outlasts_a_killed_operator(federation):
    north = federation.invite("north", {**POLICY, "datasets": [{"name": "brats", "volume": SCANS}]})
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    federation.hospital.patch(f"/api/v1/namespaces/{north}", {"metadata": {"labels": labels}})
    operator = federation.start_site(north)
    slow = inspector_of(federation, north, "brats")
    running = {"startedAt": (datetime.now(UTC) - timedelta(minutes=11)).isoformat(timespec="seconds")}
    set_status(federation.hospital, slow, containerStatuses=container(slow, running=running))
    claims = f"/api/v1/namespaces/{north}/persistentvolumeclaims?labelSelector=fedward.io/component=inspection"
    (claim,) = wait_until("a claim for the record", lambda: names(federation.hospital, claims))
    make_volume(federation.hospital, north, claim)
    pod = wait_until(
        "the inspection runs with its claim",
        lambda: inspector_of(federation, north, "brats"),
        is_it=lambda pod: {"name": "record", "persistentVolumeClaim": {"claimName": claim}} in pod["spec"]["volumes"],
    )
    operator.kill()
    end_pod(federation.hospital, pod, 0, message=json.dumps(COUNTED))
    federation.restart(operator)
    wait_until("it is counted", lambda: status_of(federation, north, "brats").get("cases") == 120)
    wait_until("no inspection is left", lambda: not inspections(federation, north))
    assert names(federation.hospital, claims) == [claim]
    federation.change_policy(north, stateVolume={"enabled": False})
    wait_until("the claim is deleted", lambda: not names(federation.hospital, claims))


def test_the_hub_receives_the_classes_of_a_hospitals_devices(connected):
    federation, north = connected
    report = {"cpu": {"cores": 8, "stepSeconds": 263.1}}
    end_pod(federation.hospital, the_pod(federation.hospital, north, "device-check"), 0, message=json.dumps(report))

    offered = wait_until("an offer", lambda: site_status(federation, north).get("devices"))

    assert offered["cpu"]["stepSeconds"] == 250
    checks = f"/apis/batch/v1/namespaces/{north}/jobs?labelSelector=fedward.io/component=device-check"
    wait_until("the check is removed", lambda: not names(federation.hospital, checks))
