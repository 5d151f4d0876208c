"""Read the plan that the hub has made for a FederatedJob."""

from __future__ import annotations

from pydantic import ValidationError

from fedward_cli.cluster.kubectl import ClusterError, Kubectl, find
from fedward_operator import conditions, naming, reasons
from fedward_operator.api.statuses import conditions_of
from fedward_operator.hub.masking import Unmasked
from fedward_operator.manifests import Manifest
from fedward_protocol.plan import Plan, explain_unreadable


def read_plan(job: Manifest, run: Kubectl) -> tuple[Plan, Unmasked | None]:
    """Read a job's plan from its ConfigMap, and why its updates are not masked.

    Raises:
        ClusterError: The job is not planned yet, or its plan is gone or from a newer release.
    """
    name, namespace = job["metadata"]["name"], job["metadata"]["namespace"]
    admitted = conditions.find(conditions_of(job), "Admitted") or {}
    is_planned = admitted.get("status") == "True"
    stored = find(run, "configmap", naming.plan(name), namespace)
    if stored is None and is_planned:
        raise ClusterError(f"the ConfigMap {naming.plan(name)} with the job's plan is gone; restore it")
    if stored is None or admitted.get("reason") == reasons.NAME_TAKEN:
        cause = admitted.get("message") or "the hub has not processed it"
        raise ClusterError(f"{name} has no plan yet: {cause}; follow it with `fedward watch {name} -n {namespace}`")
    try:
        return Plan.parse(stored["data"]["plan.json"].encode()), Unmasked.read(stored["data"].get("unmasked"))
    except ValidationError as error:
        raise ClusterError(explain_unreadable(error)) from error
