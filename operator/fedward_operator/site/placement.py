"""Choose the nodes of a hospital's trainers, inspections and GPU checks.

All of them go through `place`, so a node that suits one kind of pod also suits the others. The CLI imports this module
too, so it must not depend on an API client.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence

from fedward_operator import naming
from fedward_operator.api.job import Toleration
from fedward_operator.api.policy import GpuAllocation, SitePolicySpec, Volume
from fedward_operator.manifests import Manifest


def place(
    pod: Manifest,
    policy: SitePolicySpec,
    volume: Volume | None = None,
    node_selector: Mapping[str, str] | None = None,
    tolerations: Sequence[Toleration] = (),
) -> None:
    """Set the fields of a pod template that decide on its node, whether or not the pod uses a GPU.

    The chart's own selector and tolerations are replaced, because they are meant for the operator and the gateway.

    Args:
        volume: the scans that the pod reads.
        node_selector, tolerations: what a job has requested, and the policy has admitted.
    """
    tolerated = list(tolerations_of(policy, tolerations))
    if policy.gpus is not None:
        # Only some clusters add these tolerations, and only to pods that request the resource.
        taints = sorted({policy.gpus.resource, gpu_resource(policy.gpus)})
        tolerated += [Toleration(key=key, operator="Exists", effect="NoSchedule") for key in taints]
    pod["spec"]["nodeSelector"] = node_selector_of(policy, node_selector or {})
    pod["spec"]["tolerations"] = [each.model_dump(by_alias=True, exclude_none=True) for each in tolerated]
    if policy.priority_class_name:
        pod["spec"]["priorityClassName"] = policy.priority_class_name
    if volume is not None and volume.persistent_volume_claim is not None:
        _prefer_node_of_claim(pod, volume.persistent_volume_claim.claim_name)


def node_selector_of(policy: SitePolicySpec, requested: Mapping[str, str]) -> dict[str, str]:
    """Return the labels that a pod's node must have. The policy's values replace those that a job has requested."""
    of_gpus = policy.gpus.node_selector if policy.gpus else {}
    return {**requested, **(policy.node_selector or {}), **of_gpus}


def tolerations_of(policy: SitePolicySpec, requested: Sequence[Toleration] = ()) -> tuple[Toleration, ...]:
    """Return the tolerations that the policy names, followed by the further ones that a job has requested."""
    of_gpus = policy.gpus.tolerations if policy.gpus else ()
    named = (*(policy.tolerations or ()), *of_gpus)
    return (*named, *(each for each in requested if each not in named))


def priority_class_of(policy: SitePolicySpec, requested: str | None) -> str | None:
    """Return a trainer's PriorityClass: the policy's own, or else the requested one if the policy allows it.

    Kubernetes reserves the prefix `system-` for classes that outrank all of a hospital's own pods.
    """
    if policy.priority_class_name or requested is None or requested.startswith("system-"):
        return policy.priority_class_name
    return requested if requested in (policy.allowed_priority_classes or ()) else None


def covers(allowed: Toleration, requested: Toleration) -> bool:
    """Return whether `allowed` tolerates every taint that `requested` does."""
    covers_value = allowed.operator == "Exists" or (requested.operator == "Equal" and requested.value == allowed.value)
    return covers_value and allowed.key in (None, requested.key) and allowed.effect in (None, requested.effect)


def gpu_resource(gpus: GpuAllocation) -> str:
    """Return the name of the Kubernetes extended resource by which a pod requests these GPUs.

    For a MIG profile, it is the name that NVIDIA's device plugin uses, such as nvidia.com/mig-1g.5gb.
    """
    if gpus.mig_profile is None:
        return gpus.resource
    return gpus.resource.replace("/gpu", f"/mig-{gpus.mig_profile.replace('+', '.')}")


def _prefer_node_of_claim(pod: Manifest, claim: str) -> None:
    """Place a pod beside others that read the same claim: a ReadWriteOnce volume attaches to one node at a time."""
    # A claim's name can be too long for a label.
    label = {naming.LABEL_CLAIM: hashlib.sha256(claim.encode()).hexdigest()[:32]}
    term = {"labelSelector": {"matchLabels": label}, "topologyKey": "kubernetes.io/hostname"}
    preference = {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "podAffinityTerm": term}]}
    pod["metadata"]["labels"] |= label
    pod["spec"]["affinity"] = {**(pod["spec"].get("affinity") or {}), "podAffinity": preference}
