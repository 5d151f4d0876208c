"""A job that names an MLflow server: logged by one Job after its end, which never affects the job itself."""

from __future__ import annotations

import json

import pytest
from hack.federation.operators import POLICY, end_pod, names, the_pod
from hack.kube.waiting import wait_until

pytestmark = pytest.mark.cluster

TRACKING = {"mlflow": {"uri": "https://mlflow.example.org", "secretName": "mlflow"}}
EGRESS = [{"to": [{"ipBlock": {"cidr": "192.0.2.7/32"}}], "ports": [{"protocol": "TCP", "port": 443}]}]
IMAGE = ["--tracker-image=example.org/tracker:1", f"--tracking-egress={json.dumps(EGRESS)}"]


def ended(federation, code=0, message="", more=IMAGE):
    """Run a job with `spec.tracking` to its end."""
    north = federation.invite("north", POLICY)
    federation.start_hub(more=more)
    federation.start_site(north)
    federation.submit("brain", [north], tracking=TRACKING)
    federation.wait_for("brain", "Running", "True")
    assert not trackers(federation)
    end_pod(federation.hub, the_pod(federation.hub, federation.namespace, "aggregator"), code, message=message)


def trackers(federation):
    path = f"/apis/batch/v1/namespaces/{federation.namespace}/jobs?labelSelector=fedward.io/component=tracker"
    return names(federation.hub, path)


def test_a_completed_job_is_logged_from_its_volume_behind_a_network_policy(federation):
    ended(federation)
    wait_until("a tracker", lambda: trackers(federation), is_it=lambda seen: seen == ["brain-tracker"])

    path = f"/apis/networking.k8s.io/v1/namespaces/{federation.namespace}/networkpolicies/brain-tracker"
    assert federation.hub.request("GET", path)["spec"]["egress"] == EGRESS
    end_pod(federation.hub, the_pod(federation.hub, federation.namespace, "tracker"), 0)
    federation.wait_for("brain", "Tracked", "True", "Logged")
    federation.wait_for("brain", "Completed", "True")


@pytest.mark.thorough
def test_a_failed_job_is_logged_with_its_reason(federation):
    ended(federation, 3, "QuorumLost: too few sites are left to reach the quorum")
    wait_until("a tracker", lambda: trackers(federation))

    path = f"/apis/batch/v1/namespaces/{federation.namespace}/jobs/brain-tracker"
    (collect,) = federation.hub.request("GET", path)["spec"]["template"]["spec"]["initContainers"]
    status = json.loads(collect["args"][collect["args"].index("--status") + 1])
    assert status["state"] == "Failed"
    assert "too few sites are left" in status["message"]


@pytest.mark.thorough
def test_a_hub_without_trackers_is_reported(federation):
    ended(federation, more=())

    condition = federation.wait_for("brain", "Tracked", "False", "HubDoesNotTrack")
    assert "tracking.enabled" in condition["message"]
    federation.wait_for("brain", "Completed", "True")
