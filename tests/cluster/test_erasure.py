"""`fedward audit patient --erase` deletes the claims, Jobs and pods that a real operator has made."""

import json
import os
import shlex
import sys

import numpy as np
import pytest
from hack.federation.operators import POLICY, end_pod, make, make_volume, the_pod
from hack.kube.build import binaries
from hack.kube.waiting import wait_until
from PIL import Image
from tests import tutorials
from tests.cluster.hospital import write_cohort
from tests.process.in_process import fedward

from fedward_cli.cluster.kubectl import kubectl
from fedward_node.gateway.storage.erasure import PendingRecords
from fedward_operator import conditions, naming

pytestmark = pytest.mark.cluster

PAGE = "how-to/approving.md"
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
    hospital = federation.hospital
    write_cohort(hospital, north, tmp_path / "state", "brats", "P0017")
    show, erase = (
        shlex.split(command.replace("-n fedward", f"-n {north}"))[1:]
        for (command,) in (
            tutorials.commands(PAGE, "2. See which jobs and models used the patient"),
            tutorials.commands(PAGE, "3. Delete the patient's data (right to erasure)"),
        )
    )
    job = f"{federation.namespace}/brain"

    held = fedward(*show)
    assert ("research/earlier" in held, job in held) == (True, True), held
    assert f"fedward decline {job}" in fedward(*erase, code=1)
    end_pod(hospital, the_pod(hospital, north, "trainer"), 0)
    wait_until("its end", lambda: conditions.find_outcome(federation.site_job("brain", north)["status"]["conditions"]))
    assert "--only" in fedward(*(each.replace("P0017", "misspelt") for each in erase), code=1)
    assert kinds_of_trainers(north) == {"PersistentVolumeClaim", "Job", "Pod"}

    fedward(*erase)

    assert kinds_of_trainers(north) == set()
    scans = hospital.request("GET", f"/api/v1/namespaces/{north}/persistentvolumeclaims/scans")
    assert "deletionTimestamp" not in scans["metadata"]
    recorded = []
    PendingRecords(tmp_path / "state").flush(lambda event, facts: recorded.append((event, facts["job"])))
    assert recorded == [("erased", job)]


@pytest.mark.parametrize(("line", "is_known"), [("P0017", True), ("P9999", False)])
def test_the_manuals_check_warns_of_an_opt_out_that_fits_nobody(tmp_path, line, is_known):
    mask = np.pad(np.ones((12, 12), np.uint8), 10)
    for number in range(14, 20):
        picture = np.random.default_rng(number).integers(100, size=mask.shape, dtype=np.uint8) + 100 * mask
        for folder, values in (("images", picture), ("masks", np.roll(mask, number - 17, 0))):
            (tmp_path / folder).mkdir(exist_ok=True)
            Image.fromarray(values).save(tmp_path / f"{folder}/P00{number}.png")
    (tmp_path / "opt-out.txt").write_text(f"{line}\n")
    (command,) = tutorials.commands(PAGE, "1. Exclude the patient (opt-out)")

    printed = fedward(*(each.replace("/data/liver", str(tmp_path)) for each in shlex.split(command)[1:]))

    assert ("OptOutUnknown" not in printed) == is_known, printed
