"""`fedward audit patient --erase` deletes the claims, Jobs and pods that a real operator has made."""

import json
import os
import sys
from datetime import UTC, datetime

import pytest
from hack.federation.operators import POLICY, end_pod, make, make_volume, read_secret, the_pod
from hack.kube.build import binaries
from hack.kube.waiting import wait_until
from tests.process.in_process import fedward

from fedward_cli.cluster.kubectl import kubectl
from fedward_node.gateway.cohorts import CohortStore
from fedward_node.gateway.erasure import PendingRecords
from fedward_operator import conditions, naming
from fedward_protocol.datasets.cohort import KEY_FILE, Cohort, CohortRecord, Member, key_id, pseudonym
from fedward_protocol.plan import JobIdentity

pytestmark = pytest.mark.cluster

KUBECTL = """#!/bin/sh
[ "$1" = exec ] || exec {kubectl} "$@"
while [ "$1" != /state ]; do shift; done
shift
exec {python} -m fedward_node.gateway.records {state} "$@"
"""
"""Simulated nodes run no containers, so `exec` runs the gateway's program here. All else reaches the API server."""


@pytest.fixture
def north(federation, tmp_path, monkeypatch):
    """A hospital whose trainer of the job "brain" has a claim. Its gateway's state is `tmp_path / "state"`."""
    site = federation.start(POLICY | {"stateVolume": {"size": "1Gi"}})
    hospital = federation.hospital
    make_volume(hospital, site, naming.state(naming.site_job("brain", federation.namespace)))
    trainer = the_pod(hospital, site, "trainer")
    metadata = {"name": "gateway", "labels": {naming.LABEL_COMPONENT: "gateway"}}
    spec = {"nodeName": trainer["spec"]["nodeName"], "containers": [{"name": "gateway", "image": "gateway"}]}
    make(hospital, f"/api/v1/namespaces/{site}/pods", {"metadata": metadata, "spec": spec})
    the_pod(hospital, site, "gateway")
    script = tmp_path / "kubectl"
    script.write_text(KUBECTL.format(kubectl=binaries() / "kubectl", python=sys.executable, state=tmp_path / "state"))
    script.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setenv("KUBECONFIG", str(hospital.admin_kubeconfig))
    return site


def kinds_of_trainers(site):
    found = json.loads(kubectl(["get", "pvc,jobs,pods", "-n", site, "-l", naming.LABEL_SITE_JOB, "-o", "json"]))
    return {each["kind"] for each in found["items"]}


def test_the_volume_of_a_job_without_a_cohort_is_deleted_once_the_job_has_ended(federation, north, tmp_path):
    hospital, store = federation.hospital, CohortStore(tmp_path / "state")
    key = read_secret(hospital, north, naming.COHORT_KEY)[KEY_FILE]
    earlier = JobIdentity(name="earlier", namespace="research", uid="uid-00001")
    store.write_record(CohortRecord(job=earlier, dataset="brats", fixed_at=datetime.now(UTC)))
    member = Member(pseudonym(key, "P1_a"), pseudonym(key, "P1"), "training")
    store.write_cohort(earlier.uid, Cohort(key_id(key), (member,)))
    erase = ("audit", "patient", "-n", north, "--erase")
    job = f"{federation.namespace}/brain"

    assert f"fedward decline {job}" in fedward(*erase, "P1", code=1)
    end_pod(hospital, the_pod(hospital, north, "trainer"), 0)
    wait_until("its end", lambda: conditions.find_outcome(federation.site_job("brain", north)["status"]["conditions"]))
    assert "--only" in fedward(*erase, "misspelt", code=1)
    assert kinds_of_trainers(north) == {"PersistentVolumeClaim", "Job", "Pod"}

    fedward(*erase, "P1")

    assert kinds_of_trainers(north) == set()
    scans = hospital.request("GET", f"/api/v1/namespaces/{north}/persistentvolumeclaims/scans")
    assert "deletionTimestamp" not in scans["metadata"]
    recorded = []
    PendingRecords(tmp_path / "state").flush(lambda event, facts: recorded.append((event, facts["job"])))
    assert recorded == [("erased", job)]
