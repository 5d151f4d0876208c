"""Trainers and inspections behind a real Kueue. Run it with `make kueue`; see hack/kube/README.md."""

from __future__ import annotations

import pytest
from hack.federation.operators import POLICY, end_pod, make, the_pod
from hack.kube.kueue import GROUP, MISSING, kueue, supplied
from hack.kube.nodes import GPU
from hack.kube.waiting import wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.skipif(supplied() is None, reason=MISSING)]


def make_queue(plane, namespace):
    """Create the queue `gpus` with one GPU, which work of the class `urgent` takes from other work."""
    quotas = [{"name": name, "nominalQuota": quota} for name, quota in (("cpu", 8), ("memory", "32Gi"), (GPU, 1))]
    group = {"coveredResources": ["cpu", "memory", GPU], "flavors": [{"name": "any", "resources": quotas}]}
    shared = {"namespaceSelector": {}, "resourceGroups": [group], "preemption": {"withinClusterQueue": "LowerPriority"}}
    for path, kind, name, content in (
        ("resourceflavors", "ResourceFlavor", "any", {}),
        ("workloadpriorityclasses", "WorkloadPriorityClass", "urgent", {"value": 100}),
        ("clusterqueues", "ClusterQueue", "hospital", {"spec": shared}),
        (f"namespaces/{namespace}/localqueues", "LocalQueue", "gpus", {"spec": {"clusterQueue": "hospital"}}),
    ):
        head = {"apiVersion": GROUP.removeprefix("/apis/"), "kind": kind, "metadata": {"name": name}}
        make(plane, f"{GROUP}/{path}", head | content)


def start_urgent_work(plane, namespace, name):
    """Run a Job of the hospital's own on the GPU, and return its pod."""
    container = {"name": "work", "image": "example.org/work:1", "resources": {"limits": {GPU: 1}}}
    pod = {
        "metadata": {"labels": {"fedward.io/component": name}},
        "spec": {"restartPolicy": "Never", "containers": [container]},
    }
    labels = {"kueue.x-k8s.io/queue-name": "gpus", "kueue.x-k8s.io/priority-class": "urgent"}
    job = {"metadata": {"name": name, "labels": labels}, "spec": {"template": pod}}
    make(plane, f"/apis/batch/v1/namespaces/{namespace}/jobs", job)
    return the_pod(plane, namespace, name)


def start_work_that_is_never_ready(plane, namespace):
    container = {"name": "work", "image": "example.org/work:1"}
    pod = {"spec": {"restartPolicy": "Never", "containers": [container], "nodeSelector": {"node": "absent"}}}
    job = {"metadata": {"name": "unready", "labels": {"kueue.x-k8s.io/queue-name": "gpus"}}, "spec": {"template": pod}}
    make(plane, f"/apis/batch/v1/namespaces/{namespace}/jobs", job)


def timed_out(plane, namespace):
    """Return the Jobs that Kueue has evicted because their pods were not ready."""
    workloads = plane.request("GET", f"{GROUP}/namespaces/{namespace}/workloads")["items"]
    evicted = (each for each in workloads if "PodsReadyTimeout" in str(each.get("status")))
    return [each["metadata"]["ownerReferences"][0]["name"] for each in evicted]


def test_a_trainer_waits_for_quota_and_resumes_after_preemption_and_an_inspection_is_not_evicted(federation, tmp_path):
    datasets = [POLICY["datasets"][0] | {"share": "statistics"}]
    north, hospital = federation.invite("north", {**POLICY, "datasets": datasets, "queue": "gpus"}), federation.hospital
    with kueue(supplied(), hospital, tmp_path / "kueue"):
        make_queue(hospital, north)
        earlier = start_urgent_work(hospital, north, "earlier")
        federation.start_hub()
        federation.start_site(north)
        inspection = the_pod(hospital, north, "inspection")  # needs no GPU
        assert not inspection["spec"].get("initContainers"), "only a simulated node reports such a pod as ready"
        start_work_that_is_never_ready(hospital, north)
        assert wait_until("Kueue's timeout has passed", lambda: timed_out(hospital, north)) == ["unready"]
        assert the_pod(hospital, north, "inspection")["metadata"]["uid"] == inspection["metadata"]["uid"]

        federation.submit("brain", [north], backoffLimit=0)
        federation.wait_for_site(state="Queued")
        workloads = f"{GROUP}/namespaces/{north}/workloads"
        wait_until(
            "Kueue has no GPU for it", lambda: "insufficient unused quota" in str(hospital.request("GET", workloads))
        )

        end_pod(hospital, earlier, 0)
        federation.wait_for_site(state="Training")
        later = start_urgent_work(hospital, north, "later")
        federation.wait_for_site(state="Queued")
        end_pod(hospital, later, 0)
        federation.wait_for_site(state="Training")
        end_pod(hospital, the_pod(hospital, north, "trainer"), 0)
        federation.wait_for_site(state="Completed")
        assert federation.get("brain")["status"]["attempt"] == 1
