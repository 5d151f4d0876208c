"""Revocation of a hospital and removal of the charts; runs last, as files run in alphabetical order."""

from __future__ import annotations

import time
from functools import partial

import pytest
from hack.federation.installation import RESEARCH, ended, wait_for_no_objects
from hack.kube.waiting import wait_until

pytestmark = pytest.mark.e2e

KINDS = "all,secrets,configmaps,serviceaccounts,roles,rolebindings,networkpolicies,pvc,sitepolicies,leases"
CHECKS = {"pod/fedward-hub-check", "pod/fedward-site-check"}
"""Pods that `helm test` keeps for their logs."""

KUBERNETES_OWN = {"configmap/kube-root-ca.crt", "serviceaccount/default"}


def test_a_revoked_hospital_is_removed_from_a_running_job(federation, pausing):
    pauses = [federation.folder / "data" / site / "pause-2" for site in federation.sites]
    for pause in pauses:
        pause.touch()
    rounds = {"count": 3, "quorum": 2, "minSites": 2, "deadline": "10m", "grace": "1s"}
    federation.apply("leaving", model=pausing, rounds=rounds)
    federation.wait_for_round("leaving", 2)
    west = partial(federation.site_of, "leaving", "west")
    wait_until("west trains", lambda: west().get("state") in ("Training", "Submitted"))
    began = time.monotonic()
    federation.fedward(federation.hub, "revoke", "site", "west", "--yes")
    wait_until("west is revoked", lambda: west().get("reason") == "SiteRevoked")
    federation.seconds["revoked until it is out of a running job"] = time.monotonic() - began
    wait_until("west is disconnected", lambda: federation.connected()["west"] == ("False", "Revoked"))
    for pause in pauses:
        pause.unlink()
    assert ended(federation.wait_for_end("leaving")) == "Completed"
    assert west()["state"] == "Failed"
    federation.hub.kubectl("delete", "fjob", "leaving", "-n", RESEARCH)
    wait_for_no_objects(federation.hospital, "south")


def test_an_uninstalled_hospital_keeps_its_records_policy_and_data(federation):
    hospital = federation.hospital
    hospital.command("helm", "uninstall", "fedward-site", "-n", "south", "--wait")
    kept = wait_until(
        "nothing runs",
        lambda: left(hospital, "south"),
        is_it=lambda seen: not [each for each in {*seen} - CHECKS if each.startswith(("pod/", "job.batch/"))],
    )
    claims = {each for each in kept if each.startswith("persistentvolumeclaim/")}
    names = {"fedward-gateway-audit", "fedward-gateway-state", "brats-scans"}
    assert claims == {f"persistentvolumeclaim/{name}" for name in names}
    assert "sitepolicy.fedward.io/south" in kept
    secrets = {each for each in kept if each.startswith("secret/")}
    # Kept so that a reinstalled site has the same identity, and can read its cohorts.
    secrets.discard("secret/fedward-audit-backlog")  # exists once an event has had to wait for the gateway
    secrets.discard("secret/fedward-statistics")  # exists once the site has shared statistics
    assert secrets == {"secret/fedward-cohort-key"} | {
        f"secret/{name}"
        for name in ("fedward-gateway-tls", "fedward-hub-access", "fedward-site-request", "fedward-site-signing")
    }
    assert not [each for each in kept if each.startswith(("role", "deployment", "service/"))]


def test_an_uninstalled_hub_keeps_its_authority_and_definitions(federation):
    hub = federation.hub
    hub.command("helm", "uninstall", "fedward", "-n", "fedward", "--wait")
    kept = wait_until(
        "nothing runs",
        lambda: left(hub, "fedward"),
        is_it=lambda seen: not [each for each in {*seen} - CHECKS if each.startswith("pod/")],
    )
    assert "secret/fedward-authority" in kept
    assert not [each for each in kept if each.startswith(("deployment", "service/", "role"))]
    assert "federatedjobs.fedward.io" in hub.kubectl("get", "crd", "-o", "name")
    assert "north" in hub.kubectl("get", "fsite", "-o", "name")


def left(cluster, namespace):
    """List the objects in a namespace, except those that Kubernetes creates."""
    found = cluster.kubectl("get", KINDS, "-n", namespace, "-o", "name").split()
    return [each for each in found if each not in KUBERNETES_OWN]
