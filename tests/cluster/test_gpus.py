"""GPU allocation by the hospital's policy, on nodes with GPUs of each vendor."""

from __future__ import annotations

import itertools

import pytest
from hack.federation.operators import GROUP, POLICY, end_pod, make, the_pod
from hack.kube.nodes import GPU, node
from hack.kube.waiting import wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.thorough]


OFFERS = {
    "nvidia.com/gpu": {},
    "nvidia.com/mig-1g.10gb": {"migProfile": "1g.10gb"},
    "amd.com/gpu": {"resource": "amd.com/gpu"},
}
"""Allocations by the name of the extended resource."""

_numbers = itertools.count()


@pytest.fixture
def workstation(federation):
    """Add a node with one GPU of each kind to the hospital; return its name."""
    name = f"workstation-{next(_numbers)}"
    make(federation.hospital, "/api/v1/nodes", node(name, dict.fromkeys(OFFERS, 1)))
    yield name
    federation.hospital.request("DELETE", f"/api/v1/nodes/{name}")


def on(workstation, **offer):
    return {"nodeSelector": {"kubernetes.io/hostname": workstation}, **offer}


def test_a_trainer_gets_the_allocated_gpu_of_each_vendor(federation, workstation):
    north = federation.start({**POLICY, "gpus": on(workstation)})
    for name, offer in OFFERS.items():
        federation.change_policy(north, gpus=on(workstation, **offer))
        assert wait_for_trainer_with(federation, north, name)["spec"]["nodeName"] == workstation


def wait_for_trainer_with(federation, north, gpu):
    """Wait until a trainer has this GPU, and return its pod."""
    limits = {gpu: "1", "memory": "4Gi"}
    return wait_until(
        f"a trainer with {limits}",
        lambda: the_pod(federation.hospital, north, "trainer"),
        is_it=lambda pod: pod["spec"]["containers"][0]["resources"]["limits"] == limits,
    )


def test_a_missing_gpu_is_reported_in_both_clusters_until_the_policy_is_corrected(federation):
    missing = "nvidia.com/mig-1g.10gb.shared"
    north = federation.start({**POLICY, "gpus": {"resource": missing}})
    federation.wait_for_site(state="GpuUnschedulable")
    assert missing not in federation.wait_for("brain", "Degraded", "True", "GpuUnschedulable")["message"]
    for plane, namespace in ((federation.hospital, north), (federation.hub, f"fedward-site-{north}")):
        (part,) = plane.request("GET", f"{GROUP}/namespaces/{namespace}/sitejobs")["items"]
        assert part["status"]["state"] == "GpuUnschedulable"
        assert (f"Insufficient {missing}" in str(part["status"])) == (plane is federation.hospital)
        (running,) = (each for each in part["status"]["conditions"] if each["type"] == "Running")
        assert (running["status"], running["reason"]) == ("False", "GpuUnschedulable")
    federation.change_policy(north, gpus={"resource": GPU})
    federation.wait_for_site(state="Training")
    federation.wait_for("brain", "Degraded", "False")


def test_a_trainer_waits_for_a_gpu_in_use(federation, workstation):
    north = federation.start({**POLICY, "gpus": on(workstation)})
    first = the_pod(federation.hospital, north, "trainer")
    federation.submit("second", [north])
    federation.wait_for_site("second", state="GpuUnschedulable")
    end_pod(federation.hospital, first, 0)
    federation.wait_for_site("second", state="Training")


def test_pods_with_a_gpu_have_the_runtime_class_and_a_missing_one_is_named(federation, workstation):
    name = f"nvidia-{workstation}"
    north = federation.start({**POLICY, "gpus": on(workstation, runtimeClassName=name)})
    federation.wait_for_site(state="NotCreated")
    (part,) = federation.hospital.request("GET", f"{GROUP}/namespaces/{north}/sitejobs")["items"]
    assert name in part["status"]["message"]
    runtime = {"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "metadata": {"name": name}, "handler": "nvidia"}
    make(federation.hospital, "/apis/node.k8s.io/v1/runtimeclasses", runtime)
    assert the_pod(federation.hospital, north, "trainer")["spec"]["runtimeClassName"] == name
