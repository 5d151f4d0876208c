"""A hospital's cluster of two real nodes, of which the trainer's is drained during a round."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import nibabel
import numpy as np
import pytest
import yaml
from hack.federation.installation import RESEARCH, ROOT, ended, pods
from hack.kube.waiting import wait_until
from tests.e2e import liver_scans
from tests.e2e.hospitals import audit_records, bound_volume, kubectl, offering, short_training

from fedward_operator import naming

pytestmark = [pytest.mark.e2e, pytest.mark.thorough]

JOB = "two-nodes"
ROUNDS = 4
CLAIM = "volumes"
DATASET = {"name": "volumes", "volume": {"persistentVolumeClaim": {"claimName": CLAIM}}, "share": "statistics"}
DNS_READINESS_PORT = 8181


def write_scans(folder, institution, first=0):
    """Write eight real patients of an institution, or made-up ones where there are no real data."""
    if "FEDWARD_TEST_DATA" not in os.environ:
        liver_scans.write_nifti(folder)
        return
    source = Path(os.environ["FEDWARD_TEST_DATA"], "brain-tumour", institution)
    masks = sorted(source.glob("labelsTr/*.nii.gz"))[first : first + 8]
    for mask in masks:
        for path in (mask, *source.glob(f"imagesTr/{mask.name.removesuffix('.nii.gz')}_*")):
            copy = folder / path.relative_to(source)
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(path, copy)
    description = json.loads((source / "dataset.json").read_text()) | {"numTraining": len(masks)}
    (folder / "dataset.json").write_text(json.dumps(description))


@pytest.fixture
def hospitals(federation):
    """South and west, with scans on a disk that any of their nodes can mount."""
    sites = [federation.sites[name] for name in ("south", "west")]
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "100Mi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": CLAIM}, "spec": spec}
    for site, institution in zip(sites, ("du", "ht"), strict=True):
        kubectl(site, "apply", "-f", "-", manifest=claim)
        write_scans(bound_volume(site, CLAIM), institution)
        federation.upgrade_site(site.name, *offering(site, DATASET), "--force-conflicts")
    yield sites
    federation.hub.kubectl("delete", "fjob", JOB, "-n", RESEARCH, "--ignore-not-found")
    for site in sites:
        federation.upgrade_site(site.name, *offering(site), "--force-conflicts")
        kubectl(site, "delete", "pvc", CLAIM, "--wait=false")


@pytest.fixture
def worker(federation, hospitals):
    """The second node of south's cluster. It gets all new pods, because the first is cordoned."""
    cluster = federation.hospital
    with federation.second_hospital_node() as machine:
        cluster.kubectl("cordon", cluster.machine.name)
        yield machine
        cluster.kubectl("uncordon", cluster.machine.name)


def test_a_trainer_on_another_node_than_its_gateway_survives_a_drain(federation, hospitals, worker, tmp_path):
    south, cluster = hospitals[0], federation.hospital
    job = yaml.safe_load((ROOT / "examples/automatic.yaml").read_text())
    job["metadata"]["name"] = JOB
    job["spec"] |= short_training(hospitals, DATASET["name"]) | {"rounds": {"count": ROUNDS}}
    federation.hub.kubectl("apply", "-f", "-", manifest=job)

    federation.wait_for_round(JOB, 1)
    (trainer,) = pods(cluster, south.namespace, "trainer")
    (gateway,) = pods(cluster, south.namespace, "gateway")
    assert (trainer["spec"]["nodeName"], gateway["spec"]["nodeName"]) == (worker.name, cluster.machine.name)
    check_isolation(cluster, worker, trainer)
    cluster.kubectl("uncordon", cluster.machine.name)

    federation.wait_for_round(JOB, 2)
    wait_until("south trains", lambda: federation.site_of(JOB, "south").get("state") == "Training")
    cluster.kubectl("drain", worker.name, "--delete-emptydir-data", "--timeout=5m")

    assert 1 <= len(rounds_sent(south)) < ROUNDS
    status = federation.wait_for_end(JOB)
    assert (ended(status), status["round"], status["attempt"]) == ("Completed", ROUNDS, 1), status
    assert rounds_sent(south) == list(range(1, ROUNDS + 1))
    site_job = json.loads(kubectl(south, "get", "sjob", naming.site_job(JOB, RESEARCH), "-o", "json"))
    assert not site_job["status"].get("restarts")
    check_prediction(federation, south, tmp_path)


def rounds_sent(site):
    updates = [each["facts"] for each in audit_records(site) if each["event"] == "update"]
    return [each["round"] for each in updates if JOB in each["job"]]


def check_isolation(cluster, worker, trainer):
    """A pod on the first node answers the second node, but not the trainer that runs there."""
    selection = ("-n", "kube-system", "-l", "k8s-app=kube-dns", "--field-selector=status.phase=Running")
    address = cluster.kubectl("get", "pods", *selection, "-o", "jsonpath={.items[0].status.podIP}")
    connect = f"import socket; socket.create_connection(({address!r}, {DNS_READINESS_PORT}), timeout=5)"

    def errors_in(network):
        command = ["nsenter", f"--net={network}", sys.executable, "-c", connect]
        return subprocess.run(command, capture_output=True, text=True).stderr

    assert errors_in(f"/var/run/netns/{worker.name}") == ""
    assert "TimeoutError" in errors_in(f"/proc/{worker.runtime.pid_of(trainer)}/ns/net")


def check_prediction(federation, site, folder):
    """Apply the hospital's copy of the model to more scans, and compare with their masks."""
    write_scans(folder / "new", "du", first=8)
    model, results = str(folder / "model"), folder / "results"
    federation.fedward(site.cluster, "models", "get", JOB, "-n", site.namespace, "--out", model)
    federation.fedward(site.cluster, "predict", model, str(folder / "new/imagesTr"), "--out", str(results))

    scores = []
    for mask in (folder / "new/labelsTr").iterdir():
        drawn, found = (nibabel.load(path).get_fdata() > 0 for path in (mask, results / mask.name))
        scores.append(2 * (drawn & found).sum() / (drawn.sum() + found.sum()))
    sys.stderr.write(f"Dice after the drain: {np.mean(scores):.2f}\n")
    assert np.mean(scores) > 0.4
