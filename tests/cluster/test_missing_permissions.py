"""An operator without its permissions reports this in its metrics until it has them again."""

from __future__ import annotations

import pytest
from hack.federation.commands import run_kubectl
from hack.kube.waiting import wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.thorough]

RBAC = "/apis/rbac.authorization.k8s.io/v1"


@pytest.fixture
def started(federation):
    """Return a connected site's name, and the hub's operator once its watches are open."""
    north, hub = federation.invite("north"), federation.start_hub()
    federation.heartbeat(north)
    federation.submit("earlier", [north])
    federation.wait_for("earlier", "Admitted", "True")
    return north, hub


def wait_for_denial(federation, verb, resource):
    can_i = ("auth", "can-i", verb, resource, "-n", federation.namespace, f"--as={federation.hub_user}")
    wait_until("it is denied", lambda: run_kubectl(federation.hub, *can_i).stdout == "no\n")


def test_a_hub_without_permissions_exports_the_age_of_its_queue(federation, started):
    north, hub = started
    path = f"{RBAC}/clusterrolebindings/fedward-hub-{federation.number}"
    binding = federation.hub.request("GET", path)
    federation.hub.request("DELETE", path)
    wait_for_denial(federation, "patch", "federatedjobs/status")
    federation.submit("brain", [north])
    wait_until("the queue ages", lambda: hub.metric("fedward_operator_queue_age_seconds", kind="FederatedJob") > 6)

    del binding["metadata"]["resourceVersion"], binding["metadata"]["uid"]
    federation.hub.request("POST", f"{RBAC}/clusterrolebindings", binding)
    federation.heartbeat(north)
    federation.wait_for("brain", "Running", "True")
    wait_until("it is empty", lambda: hub.metric("fedward_operator_queue_age_seconds", kind="FederatedJob") == 0)


def test_a_hub_that_cannot_create_jobs_reports_it(federation, started):
    north, hub = started
    path = f"{RBAC}/namespaces/{federation.namespace}/roles/fedward-hub-jobs"
    rules = federation.hub.request("GET", path)["rules"]
    federation.hub.patch(path, {"rules": [rule for rule in rules if rule["resources"] != ["jobs"]]})
    wait_for_denial(federation, "patch", "jobs.batch")
    federation.submit("brain", [north])
    wait_until("it is exported", lambda: hub.metric("fedward_operator_job_condition", reason="OperatorForbidden") == 1)
    federation.wait_for("brain", "Running", "False", "OperatorForbidden")

    federation.hub.patch(path, {"rules": rules})
    federation.heartbeat(north)
    federation.wait_for("brain", "Running", "True")
    wait_until("it is over", lambda: hub.metric("fedward_operator_job_condition", reason="OperatorForbidden") == 0)
