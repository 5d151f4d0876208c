"""Failures that Kubernetes reports are shown as reasons of the FederatedJob."""

from __future__ import annotations

import pytest
from hack.federation.operators import GROUP, POLICY, container, end_pod, jobs, make, resource, set_status, the_pod
from hack.kube.waiting import wait_until

from fedward_protocol.reasons import Reason, describe

pytestmark = [pytest.mark.cluster, pytest.mark.thorough]


@pytest.fixture
def aggregator(federation):
    """The pod of a job's aggregator that may not be restarted."""
    submit(federation, backoffLimit=0)
    return the_pod(federation.hub, federation.namespace, "aggregator")


def submit(federation, **spec):
    """Start the hub, and submit a job for one connected site; return its name."""
    north = federation.invite("north")
    federation.start_hub()
    federation.heartbeat(north)
    federation.submit("brain", [north], **spec)
    return north


def not_pulled(pod):
    waiting = {"reason": "ImagePullBackOff", "message": 'Back-off pulling image "x"'}
    return {"containerStatuses": container(pod, waiting=waiting)}


def test_an_aggregators_image_that_cannot_be_pulled_is_reported(federation, aggregator):
    set_status(federation.hub, aggregator, **not_pulled(aggregator))
    federation.wait_for("brain", "Running", "False", "ImagePullFailed")
    federation.wait_for("brain", "Degraded", "True", "ImagePullFailed")


def test_a_job_whose_aggregator_runs_out_of_memory_fails(federation, aggregator):
    end_pod(federation.hub, aggregator, 137, "OOMKilled")
    assert "OutOfMemory" in federation.wait_for("brain", "Failed", "True")["message"]


def test_a_trainers_image_that_cannot_be_pulled_is_reported_for_its_site(running):
    federation, north, _, _ = running
    pod = the_pod(federation.hospital, north, "trainer")
    set_status(federation.hospital, pod, **not_pulled(pod))
    assert federation.wait_for_site(state="ImagePullFailed")["message"]


def test_a_refused_trainer_is_not_restarted(running):
    federation, north, _, _ = running
    message = "ModalityMissing: Jane Doe has no t1c"
    end_pod(federation.hospital, the_pod(federation.hospital, north, "trainer"), 4, message=message)
    # The trainer's message stays at the hospital.
    federation.wait_for_site(state="Failed", reason="ModalityMissing", message=describe(Reason.MODALITY_MISSING))
    federation.wait_for("brain", "Degraded", "True", "ModalityMissing")


@pytest.mark.parametrize(
    ("resource", "message"),
    [
        ("pods", "exceeded quota: q"),
        ("persistentvolumeclaims", "exceeded quota: q"),
        ("limits.cpu", "must specify limits.cpu for: aggregator"),
    ],
)
def test_an_exceeded_quota_is_reported(federation, resource, message):
    quotas = f"/api/v1/namespaces/{federation.namespace}/resourcequotas"
    make(federation.hub, quotas, {"metadata": {"name": "q"}, "spec": {"hard": {resource: "0"}}})
    wait_until("the quota is active", lambda: federation.hub.request("GET", f"{quotas}/q")["status"].get("hard"))
    submit(federation)
    condition = federation.wait_for("brain", "Running", "False", "QuotaExceeded")
    assert message in condition["message"]


def test_a_pod_refused_by_pod_security_is_reported(federation):
    on_a_node = {"name": "brats", "volume": {"hostPath": {"path": "/d"}}}
    north = federation.invite("north", {**POLICY, "datasets": [on_a_node]})
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    federation.hospital.patch(f"/api/v1/namespaces/{north}", {"metadata": {"labels": labels}})
    federation.start_hub()
    federation.start_site(north)
    federation.submit("brain", [north])
    federation.wait_for_site(state="AdmissionRefused")


def test_an_evicted_aggregator_is_replaced(federation, aggregator):
    disrupted = [{"type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI"}]
    set_status(
        federation.hub,
        aggregator,
        phase="Failed",
        conditions=disrupted,
        containerStatuses=container(aggregator, terminated={"exitCode": 143, "reason": "Error"}),
    )
    wait_until(
        "another pod",
        lambda: the_pod(federation.hub, federation.namespace, "aggregator"),
        is_it=lambda now: now["metadata"]["uid"] != aggregator["metadata"]["uid"],
    )
    federation.wait_for("brain", "Running", "True")
    assert jobs(federation.hub, federation.namespace) == ["brain-aggregator-1"]


def test_a_site_without_a_namespace_is_named(federation):
    north = federation.invite("north")
    federation.start_hub()
    federation.heartbeat(north)
    other = f"no-namespace-{north}"
    make(federation.hub, f"{GROUP}/federatedsites", resource("FederatedSite", other, None, {}))
    federation.submit("brain", [north, other], rounds={"count": 1, "quorum": 1})
    condition = federation.wait_for("brain", "Running", "False", "SiteNamespaceMissing")
    assert f"fedward-site-{other}" in condition["message"]


def test_a_trainer_that_keeps_exhausting_its_node_is_stopped(federation):
    north = federation.invite("north", POLICY)
    federation.start_hub()
    federation.start_site(north)
    federation.submit("brain", [north], backoffLimit=1)
    disrupted = {"type": "DisruptionTarget", "status": "True", "reason": "TerminationByKubelet"}
    for _ in range(2):
        pod = the_pod(federation.hospital, north, "trainer")
        set_status(federation.hospital, pod, phase="Failed", reason="Evicted", conditions=[disrupted])
    federation.wait_for_site(state="Failed", reason="EvictedTooOften")
    wait_until("no trainer", lambda: not jobs(federation.hospital, north))
