"""Pods with patient data do not run beside a network policy that opens them."""

from __future__ import annotations

import re

import pytest
from hack.federation.commands import fedward
from hack.federation.operators import GROUP, POLICY, names, the_pod
from hack.kube.waiting import wait_until
from tests.cluster.network_policies import allow_dns, policies

from fedward_operator import conditions

pytestmark = pytest.mark.cluster

OTHER_PODS = {
    "matchExpressions": [{"key": "fedward.io/component", "operator": "NotIn", "values": ["trainer", "inspection"]}]
}


def all_jobs(federation, site):
    with_scans = "fedward.io/component!=device-check"
    return names(federation.hospital, f"/apis/batch/v1/namespaces/{site}/jobs?labelSelector={with_scans}")


def wait_for_isolated(federation, site, reason):
    """Wait until the policy's condition Isolated has a reason, and return its message."""

    def read():
        status = federation.hospital.request("GET", f"{GROUP}/namespaces/{site}/sitepolicies/{site}").get("status", {})
        return conditions.find(status.get("conditions", ()), "Isolated") or {}

    return wait_until(reason, read, is_it=lambda seen: seen.get("reason") == reason)["message"]


def test_nothing_starts_until_the_hospital_accepts_the_policy_and_a_change_ends_the_acceptance(federation):
    north, hospital = federation.invite("north", POLICY), federation.hospital
    allow_dns(federation, north)
    federation.start_hub()
    site = federation.start_site(north)
    federation.submit("brain", [north])

    federation.wait_for_site(state="Waiting", reason="NetworkPolicyOpen")
    (reference,) = re.findall(r"allow-dns@\w+", wait_for_isolated(federation, north, "NetworkPolicyOpen"))
    assert not all_jobs(federation, north)
    assert reference in federation.site_job("brain", north)["status"]["message"]
    assert "allow-dns" not in str(federation.hub.request("GET", f"{GROUP}/sitejobs"))
    doctor = fedward(hospital, "doctor", "-n", north)
    assert (doctor.returncode, reference in doctor.stdout) == (1, True), doctor.stdout + doctor.stderr

    site.stop()
    federation.restart(site, more=[f"--accept-network-policy={reference}"])
    federation.wait_for_site(state="Training")
    wait_for_isolated(federation, north, "NetworkPolicyAccepted")
    doctor = fedward(hospital, "doctor", "-n", north)
    assert (doctor.returncode, "NetworkPolicyAccepted" in doctor.stdout) == (0, True), doctor.stdout + doctor.stderr

    hospital.patch(f"{policies(north)}/allow-dns", {"spec": {"egress": [{}]}})
    federation.wait_for_site(state="Waiting", reason="NetworkPolicyOpen")
    wait_until("no Job is left", lambda: not all_jobs(federation, north))

    hospital.patch(f"{policies(north)}/allow-dns", {"spec": {"podSelector": OTHER_PODS}})
    federation.wait_for_site(state="Training")
    wait_for_isolated(federation, north, "NoOpenPolicy")


def test_a_running_inspection_stops_and_resumes(federation):
    north = federation.invite("north", POLICY)
    federation.start_site(north)
    the_pod(federation.hospital, north, "inspection")
    allow_dns(federation, north)
    wait_for_isolated(federation, north, "NetworkPolicyOpen")
    assert not all_jobs(federation, north)
    federation.hospital.request("DELETE", f"{policies(north)}/allow-dns")
    wait_until("a new inspection", lambda: all_jobs(federation, north))


def test_a_trainer_that_gets_a_selected_label_is_stopped_and_not_replaced(running):
    federation, north, _, _ = running
    hospital, pods = federation.hospital, f"/api/v1/namespaces/{north}/pods"
    allow_dns(federation, north, podSelector={"matchLabels": {"dns": "yes"}})
    name = the_pod(hospital, north, "trainer")["metadata"]["name"]
    hospital.patch(f"{pods}/{name}", {"metadata": {"labels": {"dns": "yes"}}})
    wait_until("the pod is gone", lambda: name not in names(hospital, pods))
    federation.submit("second", [north])
    for job in ("brain", "second"):
        federation.wait_for_site(job, state="Waiting", reason="NetworkPolicyOpen")
    assert "cannot stop" not in federation.logs()


def test_a_trainer_whose_own_policy_is_deleted_is_replaced_behind_a_new_one(running):
    federation, north, _, _ = running
    hospital = federation.hospital
    before = the_pod(hospital, north, "trainer")["metadata"]["uid"]
    hospital.request("DELETE", f"{policies(north)}/fedward-trainers")
    wait_until("a new trainer", lambda: the_pod(hospital, north, "trainer")["metadata"]["uid"] != before)
    assert "fedward-trainers" in names(hospital, policies(north))
