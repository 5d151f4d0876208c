"""A hospital's node dies and does not return: its pods stay Terminating."""

from __future__ import annotations

import shlex
import sys
from contextlib import contextmanager

import pytest
from hack.federation.commands import kubectl_of
from hack.federation.operators import POLICY, make, make_volume, read_secret, set_status
from hack.kube.component import Component
from hack.kube.control_plane import free_ports
from hack.kube.nodes import node
from hack.kube.waiting import wait_until
from hack.link import Link

from fedward_operator import naming

pytestmark = [pytest.mark.cluster, pytest.mark.thorough]

DEAD, RACK = "dead", {"rack": "of-the-dead-node"}
JOBS = ("plain", "stateful")


@pytest.fixture
def service():
    """Stands in for the Service of an aggregator that runs beside the cluster."""
    with Link(f"127.0.0.1:{free_ports(1)[0]}") as link:
        yield link


@contextmanager
def aggregator(federation, name, address):
    """Run a job's aggregator with the plan and the certificate of its simulated pod."""
    folder, hub = federation.folder, federation.hub
    plan = hub.request("GET", f"/api/v1/namespaces/{federation.namespace}/configmaps/{naming.plan(name)}")
    (folder / "plan.json").write_text(plan["data"]["plan.json"])
    for file, content in read_secret(hub, federation.namespace, naming.aggregator_tls(name)).items():
        (folder / file).write_bytes(content)
    command = [sys.executable, "-m", "fedward_server", "--attempt=1", f"--plan={folder}/plan.json", f"--tls={folder}"]
    command += [f"--state={folder}/state", f"--listen={address}", f"--metrics=127.0.0.1:{free_ports(1)[0]}"]
    process = Component(command, folder / "aggregator.log")
    try:
        yield
    finally:
        process.kill()


@contextmanager
def node_without_kubelet(plane):
    """A node that is ready, and of which only the test reports anything."""
    manifest = node(DEAD, {})
    manifest["metadata"] = {"name": DEAD, "labels": RACK}
    manifest["status"]["conditions"] = [{"type": "Ready", "status": "True"}]
    make(plane, "/api/v1/nodes", manifest)
    try:
        yield
    finally:
        plane.request("DELETE", f"/api/v1/nodes/{DEAD}")


def test_a_trainer_is_replaced_once_it_is_disconnected_and_one_with_a_volume_by_the_named_command(federation, service):
    north, hospital = federation.invite("north", POLICY | {"gpus": {"count": 1}}), federation.hospital
    federation.variables = service.environment
    federation.start_hub()
    federation.start_site(north)
    make_volume(hospital, north, naming.state(naming.site_job("stateful", federation.namespace)))
    for name, local in zip(JOBS, ([], ["head.*"]), strict=True):
        model = {"network": {"name": "UNet"}, "local": local}
        federation.submit(name, [north], model=model, resources={}, podTemplate={"nodeSelector": RACK})
        federation.wait_for_site(name, state="Unschedulable")
    pods = f"/api/v1/namespaces/{north}/pods"

    def trainers(where):
        return hospital.request("GET", f"{pods}?labelSelector=fedward.io/component=trainer&fieldSelector={where}")[
            "items"
        ]

    with node_without_kubelet(hospital):
        lost = wait_until("both are placed", lambda: trainers(f"spec.nodeName={DEAD}"), is_it=lambda it: len(it) == 2)
        # What the node controller does within six minutes.
        hospital.patch(
            f"/api/v1/nodes/{DEAD}/status", {"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}
        )
        for pod in lost:
            set_status(hospital, pod, phase="Running", conditions=[{"type": "DisruptionTarget", "status": "True"}])
            hospital.request("DELETE", f"{pods}/{pod['metadata']['name']}?gracePeriodSeconds=1")
        hospital.patch("/api/v1/nodes/hospital-1", {"metadata": {"labels": RACK}})

        for name in JOBS:
            assert DEAD not in federation.wait_for_site(name, state="NodeUnreachable")["message"]
        assert trainers(f"spec.nodeName!={DEAD}") == [], "the old trainer may still have a session"

        with aggregator(federation, "plain", service.target):
            wait_until("a replacement", lambda: federation.site_job("plain", north)["status"]["state"] == "Training")
        assert [len(trainers(f"spec.nodeName{sign}{DEAD}")) for sign in ("=", "!=")] == [2, 1]

        _, _, command = federation.site_job("stateful", north)["status"]["message"].partition("run: kubectl ")
        kubectl_of(hospital)(shlex.split(command))
        federation.wait_for_site("stateful", state="Training")
