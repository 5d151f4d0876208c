"""Find out why a pod waits for a node or a volume, from the scheduler's message and the pod's Events."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta
from enum import Enum

from fedward_operator import reasons
from fedward_operator.manifests import Manifest

PATIENCE = timedelta(minutes=15)
"""How long a pod may take to start. That is enough for a pool to add a node, and for the node to pull a large image."""


class Cause(Enum):
    """Why a pod waits. The `sentence` contains nothing of the cluster, so a hospital sends it to the hub."""

    CLAIM = (
        reasons.VOLUME_PENDING,
        "a volume claim is missing, unbound or in use",
        "check its name, and see kubectl describe pvc",
    )
    ZONE = (
        reasons.VOLUME_PENDING,
        "a volume is in another zone, or on another machine, than the nodes that could take the pod",
        "provide a node where the volume is, or move the volume",
    )
    ATTACHED_ELSEWHERE = (
        reasons.VOLUME_NOT_ATTACHED,
        "a volume is attached to another node",
        "wait for the pod that uses it there, or use storage that several nodes can read",
    )
    ATTACH = (reasons.VOLUME_NOT_ATTACHED, "a volume cannot be attached", "check the disk and its CSI driver")
    MOUNT = (reasons.VOLUME_NOT_MOUNTED, "a volume cannot be mounted", "check its path, its server and its permissions")
    MEMORY = (
        reasons.INSUFFICIENT_MEMORY,
        "no suitable node has enough unreserved memory",
        "add a larger node, or lower the memory in {resources}",
    )
    CPU = (
        reasons.INSUFFICIENT_CPU,
        "no suitable node has enough unreserved cores",
        "add a larger node, or lower the cpu in {resources}",
    )
    GPU = (
        reasons.GPU_UNSCHEDULABLE,
        "no suitable node has enough free GPUs",
        "wait for one, or check the device plugin and policy.gpus.resource",
    )
    GPU_OR_TAINT = (
        reasons.GPU_UNSCHEDULABLE,
        "each node either has too few free GPUs, or is closed to the pod by a taint or its labels",
        "wait for a GPU, or check the device plugin; fedward doctor --gpu names any taint that is in the way",
    )
    TAINT = (
        reasons.TAINT_NOT_TOLERATED,
        "a node has a taint that the pod does not tolerate",
        "if the pod should run there, see kubectl describe nodes, and add a lasting taint to {values}tolerations",
    )
    MAINTENANCE = (
        reasons.NODE_UNAVAILABLE,
        "a node is cordoned or not ready",
        "see kubectl get nodes, and uncordon it after its maintenance",
    )
    SELECTOR = (
        reasons.UNSCHEDULABLE,
        "no node whose taints the pod tolerates has the required labels",
        "wait for the pool to add one, or compare the pod's nodeSelector with kubectl get nodes --show-labels",
    )
    OTHER = (reasons.UNSCHEDULABLE, "no node can take the pod", "see kubectl describe nodes")

    def __init__(self, reason: str, sentence: str, remedy: str) -> None:
        self.reason = reason
        self.sentence = sentence
        self.remedy = remedy


REASONS = frozenset(cause.reason for cause in Cause)
"""The states of a pod that waits for a node or a volume."""
ON_ITS_WAY = REASONS | {reasons.STARTING}
"""The states to which `PATIENCE` applies."""

_OF_THE_HUB = {"resources": "aggregator.resources", "values": "the chart's "}
_SETTINGS = {
    "trainer": {"resources": "policy.limits or the job's resources", "values": "policy."},
    "inspection": {"resources": "inspection.resources", "values": "policy."},
    "device-check": {"resources": "inspection.resources", "values": "policy."},
    "gpu-check": {"resources": "policy.limits", "values": "policy."},
}
"""The settings that the remedies name, by the pod's component."""


def explain(causes: Sequence[Cause], component: str, details: str) -> str:
    """Return a message with each cause and its remedy, followed by the cluster's own words."""
    settings = _SETTINGS.get(component, _OF_THE_HUB)
    advice = ". Also, ".join(f"{cause.sentence}; {cause.remedy.format_map(settings)}" for cause in causes)
    return f"{advice}. {details}"


def cause_of(message: str) -> Cause | None:
    """Return the first cause of a message that `explain` wrote; None for any other message."""
    return next((cause for cause in Cause if message.startswith(cause.sentence)), None)


_TOTAL = re.compile(r"0/(\d+) nodes")
_COUNTED = re.compile(r"(?:^|[:,] )(\d+) ([^,]+)")
_SHORTAGE = re.compile(r"insufficient (\S*\w)|too many (pods)")
_ZONES = ("volume node affinity", "persistentvolume's node affinity", "volume zone", "[volumebinding]")
_CLAIMS = ("persistentvolume", "persistent volume", "enough free storage")
_MAINTENANCE = ("were unschedulable", "{node.kubernetes.io/", "{node.cloudprovider.", "{tobedeleted", "{karpenter.sh/")
_RESERVED = ("{node-role.kubernetes.io/control-plane", "{node-role.kubernetes.io/master", "{criticaladdonsonly")
_UNNAMED_TAINT = "untolerated taint(s)"
"""What recent schedulers write instead of the name of a taint."""
_RANKED = (Cause.CLAIM, Cause.ATTACH, Cause.MEMORY, Cause.CPU, Cause.MAINTENANCE, Cause.ZONE, Cause.OTHER, Cause.TAINT)


def scheduling_causes(message: str) -> list[Cause]:
    """Return what keeps a pod off every node according to the scheduler's message, with the likeliest cause first.

    The message counts the nodes by the first test that each has failed: cordon, taints, labels, resources, volumes. It
    includes nodes that were never meant for the pod, such as the control plane and machines without a GPU.
    """
    text = message.lower().partition("preemption:")[0]
    parts = [(int(count), words) for count, words in _COUNTED.findall(text)] or [(1, text)]
    shortages: Counter[str] = Counter()
    others: Counter[str] = Counter()
    for count, words in parts:
        if shortage := _SHORTAGE.match(words):
            shortages[shortage[1] or shortage[2]] += count
        else:
            others[words] += count
    found = {_cause_in(words) for words in others}
    if shortages:
        total = _TOTAL.search(text)
        found.add(_scarcest(shortages, int(total[1]) - others.total() if total else max(shortages.values())))

    causes = [cause for cause in (*_RANKED, Cause.GPU) if cause in found]
    if Cause.SELECTOR in found and set(causes) <= {Cause.MAINTENANCE, Cause.TAINT}:
        causes.append(Cause.SELECTOR)
    # Such a taint may be the control plane's, so it comes last. The operator has no right to read nodes.
    if _UNNAMED_TAINT in text and causes == [Cause.GPU]:
        return [Cause.GPU_OR_TAINT]
    if _UNNAMED_TAINT in text or not causes:
        causes.append(Cause.TAINT)
    return causes


def _cause_in(words: str) -> Cause | None:
    """Return the cause for one group of nodes; None if their taint may only keep pods off the control plane."""
    for cause, signs in (
        (Cause.ZONE, _ZONES),
        (Cause.CLAIM, _CLAIMS),
        (Cause.ATTACH, ("max volume count",)),
        (Cause.MAINTENANCE, _MAINTENANCE),
        (None, (*_RESERVED, _UNNAMED_TAINT)),
        (Cause.TAINT, ("untolerated taint",)),
        (Cause.SELECTOR, ("node affinity/selector", "[nodeaffinity]")),
    ):
        if any(sign in words for sign in signs):
            return cause
    return Cause.OTHER


def _scarcest(shortages: Mapping[str, int], nodes: int) -> Cause:
    """Return the resource to blame, given how many of the `nodes` with any shortage lack each one."""
    # A resource with a domain comes from a device plugin, and our pods request only GPUs from those.
    without_gpu = sum(count for name, count in shortages.items() if "/" in name)
    others = [name for name in shortages if "/" not in name]
    if without_gpu >= nodes or not others:
        return Cause.GPU
    scarcest = max(others, key=lambda name: (shortages[name], name == "memory"))
    return {"memory": Cause.MEMORY, "cpu": Cause.CPU}.get(scarcest, Cause.OTHER)


NOT_ATTACHED = "FailedAttachVolume"
_ATTACHED = "SuccessfulAttachVolume"
_NOT_MOUNTED = "FailedMount"
_KILLING = "Killing"
_AFTER_MOUNTING = ("Pulling", "Pulled", "FailedCreatePodSandBox")
_FREQUENT = ("Scheduled", "FailedScheduling", "Created", "Started", "BackOff", "Unhealthy")
POD_EVENTS = {"fieldSelector": ",".join(["involvedObject.kind=Pod", *(f"reason!={each}" for each in _FREQUENT)])}
"""The selector of the Events that are read here. A field selector can exclude several reasons, but require only one."""

_VOLUME = re.compile(r'volume "([^"]+)"')
_JUST_CREATED = re.compile(r'failed to sync \w+ cache|(secret|configmap) "[^"]+" not found')
_USUAL_TRIES = 5
"""How often a kubelet may miss a Secret or ConfigMap that was created together with its pod."""


@dataclass(frozen=True, slots=True)
class PodEvent:
    """A Kubernetes Event about a pod, which is given by its namespace and name. Later ones have a higher `version`."""

    pod: tuple[str, str]
    reason: str
    message: str
    version: int = 0
    count: int = 1


def view_pod_event(item: Manifest) -> PodEvent:
    about = item.get("involvedObject") or {}
    reason = item.get("reason", "")
    return PodEvent(
        pod=(about.get("namespace", ""), about.get("name", "")),
        reason=reason,
        message=item.get("message", "")[:1024] if reason in (NOT_ATTACHED, _ATTACHED, _NOT_MOUNTED, _KILLING) else "",
        version=int(item["metadata"]["resourceVersion"]),
        count=item.get("count") or 1,
    )


def has_failed_probe(events: Iterable[PodEvent]) -> bool:
    """Return whether the kubelet has stopped one of a pod's containers because its liveness probe failed."""
    return any(event.reason == _KILLING and "failed liveness probe" in event.message for event in events)


def volume_cause(events: Iterable[PodEvent]) -> tuple[Cause, str] | None:
    """Return why a pod's volumes are not ready, and the message of the Event; None if no failure is left."""
    failures: dict[str, PodEvent] = {}
    for event in sorted(events, key=lambda each: each.version):
        if event.reason in _AFTER_MOUNTING:
            return None
        volume = named[1] if (named := _VOLUME.search(event.message)) else ""
        is_usual = event.count <= _USUAL_TRIES and _JUST_CREATED.search(event.message)
        if event.reason == _ATTACHED:
            failures.pop(volume, None)
        elif event.reason in (NOT_ATTACHED, _NOT_MOUNTED) and not is_usual:
            failures[volume] = event
    if not failures:
        return None
    # A volume that is not attached cannot be mounted either.
    event = max(failures.values(), key=lambda each: (each.reason == NOT_ATTACHED, each.version))
    if event.reason == _NOT_MOUNTED:
        return Cause.MOUNT, event.message
    return Cause.ATTACHED_ELSEWHERE if "Multi-Attach" in event.message else Cause.ATTACH, event.message
