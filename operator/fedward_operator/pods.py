"""Pod manifests, and what a pod's status says about a failure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import Any

from fedward_operator import reasons
from fedward_operator.manifests import Manifest
from fedward_operator.naming import (
    LABEL_ATTEMPT,
    LABEL_BASIS,
    LABEL_COMPONENT,
    LABEL_JOB,
    LABEL_NAMESPACE,
    LABEL_RESTARTS,
    LABEL_SITE_JOB,
    LABEL_UID,
    TRAINER_DIGEST,
)
from fedward_operator.waiting import (
    NOT_ATTACHED,
    Cause,
    PodEvent,
    cause_of,
    explain,
    has_failed_probe,
    scheduling_causes,
    volume_cause,
)
from fedward_protocol.reasons import Reason, describe

_OVERDUE = timedelta(seconds=30)
_REPLACE_AFTER = timedelta(minutes=1)
_STOPPED = 143
"""The exit code after SIGTERM."""


@dataclass(frozen=True, slots=True)
class Problem:
    """A problem as a status condition reports it: a CamelCase reason and a message for people."""

    reason: str
    message: str


@dataclass(frozen=True, slots=True)
class PodView:
    """The fields of a pod that the reconcilers read.

    Attributes:
        owner: uid of the FederatedJob at the hub; name of the SiteJob at a site.
        job: namespace and name of the FederatedJob.
        problem: why it does not run.
        report: termination message of an inspection, or of an aggregator that has succeeded.
        controller: uid of its Job.
        exhausted_node: whether the kubelet evicted the pod for lack of memory or disk.
        lost_with_node: whether its Job counts the pod as failed only because its node restarted or did not admit it.
        gone_by: when the grace period of its deletion ends.
        has_mounted: whether its status shows that its volumes were mounted.
        running_since: when the first running container of an inspection started.
    """

    name: str
    owner: str
    job: tuple[str, str]
    attempt: int
    created: str
    phase: str
    ready: bool
    deleting: bool
    problem: Problem | None
    report: str = ""
    controller: str = ""
    exhausted_node: bool = False
    lost_with_node: bool = False
    gone_by: str | None = None
    node: str = ""
    labels: Mapping[str, str] = field(default_factory=dict, compare=False)
    has_mounted: bool = False
    running_since: str | None = None

    @property
    def ended(self) -> bool:
        return self.phase in ("Succeeded", "Failed")

    def stranded_in_s(self, now: datetime) -> float | None:
        """Return the seconds until a terminating pod counts as stuck, as on a dead node; None for any other pod."""
        if self.gone_by is None or self.ended:
            return None
        return (datetime.fromisoformat(self.gone_by) + _OVERDUE - now).total_seconds()

    def is_stranded(self, now: datetime) -> bool:
        left_s = self.stranded_in_s(now)
        return left_s is not None and left_s <= 0


@dataclass(frozen=True, slots=True)
class JobView:
    """The fields of a Kubernetes Job (batch/v1) that the reconcilers read.

    Attributes:
        owner: uid of the FederatedJob at the hub; name of the SiteJob at a site.
        controller: uid of the object that it is deleted with.
        failed: reason and message once it has failed.
        basis: the digest of the settings with which a trainer or an inspection was started; an aggregator's release.
        ended_at: when it completed or failed.
        gpus: GPUs of its pod.
        failures: failed pods, without disrupted ones.
        restarts: the number of Jobs in this attempt that ended by asking to be restarted in a new pod.
        suspended: whether Kueue or an administrator has suspended the Job.
        claims: the names of the volume claims of its pod.
        has_init_containers: whether its pod has any.
    """

    namespace: str
    name: str
    uid: str
    owner: str
    job: tuple[str, str]
    attempt: int
    complete: bool
    failed: tuple[str, str] | None
    deleting: bool
    basis: str
    controller: str = ""
    created: str = ""
    ended_at: str | None = None
    gpus: int = 0
    failures: int = 0
    restarts: int = 0
    suspended: bool = False
    claims: tuple[str, ...] = ()
    has_init_containers: bool = False

    @property
    def ended(self) -> bool:
        return self.complete or self.failed is not None


def controller_of(metadata: Mapping[str, Any]) -> str:
    """Return the uid of an object's controlling owner; empty if there is none."""
    return next((each["uid"] for each in metadata.get("ownerReferences") or () if each.get("controller")), "")


def view_pod(item: Manifest, *, is_private: bool = False) -> PodView:
    """Extract the fields that the reconcilers read from a pod's manifest.

    With `is_private`, only the reason code of a termination message is kept, because its text may name patients.
    """
    metadata, status = item["metadata"], item.get("status") or {}
    labels = metadata.get("labels") or {}
    return PodView(
        name=metadata["name"],
        owner=labels.get(LABEL_SITE_JOB) or labels.get(LABEL_UID, ""),
        job=_job(labels),
        attempt=_number(labels.get(LABEL_ATTEMPT)),
        created=metadata.get("creationTimestamp", ""),
        phase=status.get("phase", "Pending"),
        ready=any(each["type"] == "Ready" and each["status"] == "True" for each in status.get("conditions") or ()),
        deleting="deletionTimestamp" in metadata,
        problem=_pod_problem(metadata["name"], labels.get(LABEL_COMPONENT, ""), status, is_private=is_private),
        report="" if is_private else _final_message(status),
        controller=controller_of(metadata),
        exhausted_node=status.get("reason") == reasons.EVICTED and not _was_rejected(status),
        lost_with_node=_is_lost_with_node(status, is_deleted="deletionTimestamp" in metadata),
        node=(item.get("spec") or {}).get("nodeName", ""),
        gone_by=metadata.get("deletionTimestamp"),
        labels=labels,
        has_mounted=_has_mounted(status),
    )


def _container_states(status: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    containers = (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ()))
    return [each.get("state") or {} for each in containers]


def _final_message(status: Mapping[str, Any]) -> str:
    states = _container_states(status)
    return states[-1].get("terminated", {}).get("message", "") if states and status.get("phase") == "Succeeded" else ""


def _has_mounted(status: Mapping[str, Any]) -> bool:
    true = {each["type"] for each in status.get("conditions") or () if each["status"] == "True"}
    has_started = any("running" in state or "terminated" in state for state in _container_states(status))
    return has_started or "PodReadyToStartContainers" in true


def with_events(pod: PodView, events: Sequence[PodEvent], reported: str = "") -> PodView:
    """Add a problem with a pod's volumes or its liveness probe, which Kubernetes reports only in Events.

    `reported` is the message in the status of the pod's owner. It stands in for the Event about a volume that is
    attached elsewhere, which is written only once and expires after an hour.
    """
    if pod.lost_with_node and has_failed_probe(events):
        # Its exit code is the same as after a shutdown of its node, but the next pod is likely to fail too.
        text = f"{pod.name} did not answer its liveness probe; check that its node can reach its metrics port"
        return replace(pod, lost_with_node=False, problem=Problem(reasons.POD_FAILED, text))
    if pod.problem is not None or pod.phase != "Pending" or pod.has_mounted or pod.deleting:
        return pod
    _, _, earlier = reported.partition(f" {pod.name}: ")
    if earlier and cause_of(reported) is Cause.ATTACHED_ELSEWHERE:
        events = [PodEvent(("", pod.name), NOT_ATTACHED, earlier), *events]
    found = volume_cause(events)
    if found is None:
        return pod
    cause, details = found
    message = explain([cause], pod.labels.get(LABEL_COMPONENT, ""), f"{pod.name}: {details}")
    return replace(pod, problem=Problem(cause.reason, message))


def _was_rejected(status: Mapping[str, Any]) -> bool:
    """Return whether the kubelet did not admit a pod, as after a reboot while the GPUs' device plugin is starting."""
    return status.get("reason") == "UnexpectedAdmissionError" or status.get("message", "").startswith(
        "Pod was rejected"
    )


def _is_lost_with_node(status: Mapping[str, Any], *, is_deleted: bool) -> bool:
    true = {each["type"] for each in status.get("conditions") or () if each["status"] == "True"}
    if status.get("phase") != "Failed" or "DisruptionTarget" in true:
        return False
    ends = [state.get("terminated") or {} for state in _container_states(status)]
    has_vanished = any(end.get("reason") in ("Unknown", "ContainerStatusUnknown") for end in ends)
    # Unless the kubelet is set up for a graceful shutdown, the operating system stops the containers without it.
    was_shut_down = not is_deleted and bool(ends) and ends[-1].get("exitCode") == _STOPPED
    return _was_rejected(status) or ((has_vanished or was_shut_down) and status.get("reason") != reasons.EVICTED)


def replacement_in_s(job: JobView, pods: Sequence[PodView], backoff_limit: int, now: datetime) -> float | None:
    """Return the seconds until a Job is replaced whose retries were used up by restarts of its node.

    That happens at most once a minute. The result is None if the Job has not failed, or would have failed anyway.
    """
    lost = sum(pod.lost_with_node for pod in pods if pod.controller == job.uid)
    is_exhausted = job.failed is not None and job.failed[0] == reasons.BACKOFF_LIMIT_EXCEEDED
    if not (is_exhausted and lost) or job.restarts + job.failures - lost > backoff_limit:
        return None
    created = datetime.fromisoformat(job.created) if job.created else now
    return (created + _REPLACE_AFTER - now).total_seconds()


def view_job(item: Manifest) -> JobView:
    metadata, status = item["metadata"], item.get("status") or {}
    labels = metadata.get("labels") or {}
    true = {each["type"]: each for each in status.get("conditions") or () if each["status"] == "True"}
    failed, end = true.get("Failed") or true.get("FailureTarget"), true.get("Complete") or true.get("Failed")
    pod = ((item.get("spec") or {}).get("template") or {}).get("spec") or {}
    claims = (volume.get("persistentVolumeClaim") for volume in pod.get("volumes") or ())
    return JobView(
        namespace=metadata["namespace"],
        name=metadata["name"],
        uid=metadata["uid"],
        owner=labels.get(LABEL_SITE_JOB) or labels.get(LABEL_UID, ""),
        job=_job(labels),
        attempt=_number(labels.get(LABEL_ATTEMPT)),
        complete="Complete" in true or "SuccessCriteriaMet" in true,
        failed=(failed.get("reason", ""), failed.get("message", "")) if failed else None,
        deleting="deletionTimestamp" in metadata,
        basis=labels.get(TRAINER_DIGEST) or labels.get(LABEL_BASIS, ""),
        controller=controller_of(metadata),
        created=metadata.get("creationTimestamp", ""),
        ended_at=end.get("lastTransitionTime") if end else None,
        gpus=_gpus(pod),
        failures=status.get("failed", 0),
        restarts=_number(labels.get(LABEL_RESTARTS)),
        suspended=(item.get("spec") or {}).get("suspend", False),
        claims=tuple(claim["claimName"] for claim in claims if claim),
        has_init_containers=bool(pod.get("initContainers")),
    )


def _gpus(pod: Mapping[str, Any]) -> int:
    limits = [(each.get("resources") or {}).get("limits") or {} for each in pod.get("containers") or ()]
    # Only extended resources have a slash in their name.
    return sum(int(count) for limit in limits for name, count in limit.items() if "/" in name)


def _job(labels: Mapping[str, str]) -> tuple[str, str]:
    return labels.get(LABEL_NAMESPACE, ""), labels.get(LABEL_JOB, "")


@dataclass(frozen=True, slots=True)
class Refusal:
    """A Kubernetes Event that says why a pod of a Job could not be created."""

    job: tuple[str, str]
    message: str


def view_refusal(item: Manifest) -> Refusal:
    about = item.get("involvedObject") or {}
    return Refusal((about.get("namespace", ""), about.get("name", "")), item.get("message", ""))


def _number(text: str | None) -> int:
    return int(text) if text and text.isdigit() else 0


_WAITING = {
    "ErrImagePull": reasons.IMAGE_PULL_FAILED,
    "ImagePullBackOff": reasons.IMAGE_PULL_FAILED,
    "ErrImageNeverPull": reasons.IMAGE_PULL_FAILED,
    "InvalidImageName": reasons.IMAGE_PULL_FAILED,
    "ImageInspectError": reasons.IMAGE_PULL_FAILED,
    "RegistryUnavailable": reasons.IMAGE_PULL_FAILED,
    "SignatureValidationFailed": reasons.IMAGE_PULL_FAILED,
    "CrashLoopBackOff": reasons.CRASH_LOOP,
    "CreateContainerConfigError": reasons.CONTAINER_CANNOT_START,
    "CreateContainerError": reasons.CONTAINER_CANNOT_START,
    "RunContainerError": reasons.CONTAINER_CANNOT_START,
    "CreateContainerNamespaceError": reasons.CONTAINER_CANNOT_START,
    "PreCreateHookError": reasons.CONTAINER_CANNOT_START,
    "PreStartHookError": reasons.CONTAINER_CANNOT_START,
    "PostStartHookError": reasons.CONTAINER_CANNOT_START,
}
_ADMISSION = ("PodSecurity", "admission webhook", "ValidatingAdmissionPolicy", "security context constraint")
_LIMITS = ("exceeded quota", "failed quota", " usage per ", " ratio per ", " limit of ")  # ResourceQuota and LimitRange


def diagnose(pods: Sequence[PodView], not_created: str | None) -> Problem | None:
    """Return why a Kubernetes Job is not running, judged by its newest pod; None if no problem is known.

    If it has no pods, the result explains `not_created`, the error from creating one.
    """
    if not pods:
        return explain_refusal(not_created) if not_created else None
    newest = max(pods, key=lambda pod: (not pod.ended and not pod.deleting, pod.created, pod.name))
    return newest.problem


def find_stranded(pods: Sequence[PodView], now: datetime) -> Problem | None:
    """Return a problem with its remedy if a pod is stuck in termination and no other one is ready; otherwise None.

    The stuck pod's node is unreachable, and may still be running it.
    """
    stranded = next((pod for pod in pods if pod.is_stranded(now)), None)
    if stranded is None or any(pod.ready and not pod.deleting for pod in pods):
        return None
    command = f"kubectl taint node {stranded.node} node.kubernetes.io/out-of-service=nodeshutdown:NoExecute"
    text = f"{stranded.name} does not stop; start {stranded.node}, or make sure it is off and run: {command}"
    return Problem(reasons.NODE_UNREACHABLE, text)


def explain_refusal(message: str) -> Problem:
    """Classify the API server's error message for an object that it refused: by admission, by a quota, or otherwise."""
    if any(each in message for each in _ADMISSION):
        return Problem(reasons.ADMISSION_REFUSED, message)
    if any(each in message for each in _LIMITS):
        return Problem(reasons.QUOTA_EXCEEDED, message)
    return Problem(reasons.NOT_CREATED, message)


def _pod_problem(name: str, component: str, status: Mapping[str, Any], *, is_private: bool) -> Problem | None:
    phase, reason, message = status.get("phase", "Pending"), status.get("reason"), status.get("message")
    conditions = {each["type"]: each for each in status.get("conditions") or ()}
    scheduled, disruption = conditions.get("PodScheduled", {}), conditions.get("DisruptionTarget", {})
    # The node controller marks the pods of a silent node as not ready; only a kubelet reports on their containers.
    readiness = [conditions.get(kind, {}).get("status") for kind in ("Ready", "ContainersReady")]
    if reason == reasons.NODE_LOST or phase == "Unknown" or (phase == "Running" and readiness == ["False", "True"]):
        return Problem(reasons.NODE_LOST, message or f"the node of {name} does not respond")
    if reason == reasons.EVICTED:
        return Problem(reasons.EVICTED, message or f"{name} was evicted")
    if disruption.get("status") == "True":
        return Problem(reasons.EVICTED, f"{name}: {disruption.get('message') or disruption.get('reason')}")
    if phase == "Pending" and scheduled.get("reason") == reasons.UNSCHEDULABLE:
        details = scheduled.get("message", "")
        causes = scheduling_causes(details)
        return Problem(causes[0].reason, explain(causes, component, f"{name}: {details}"))
    states = _container_states(status)
    for ended in (state["terminated"] for state in states if "terminated" in state):
        if ended.get("exitCode"):
            return _termination_problem(name, ended, is_private=is_private)
    for waiting in (state["waiting"] for state in states if "waiting" in state):
        if waiting.get("reason") in _WAITING:
            return Problem(_WAITING[waiting["reason"]], f"{name}: {waiting.get('message') or waiting['reason']}")
    return Problem(reasons.POD_FAILED, message or reason or f"{name} failed") if phase == "Failed" else None


def _termination_problem(name: str, ended: Mapping[str, Any], *, is_private: bool) -> Problem:
    if ended.get("reason") == "OOMKilled":
        return Problem(reasons.OUT_OF_MEMORY, f"{name} used more memory than its limit")
    message = ended.get("message", "").strip()
    known, _, detail = message.partition(": ")
    if is_private:
        message = detail = ""
    if known in tuple(Reason):
        return Problem(known, detail[:2048] or describe(Reason(known)))
    last = message.splitlines()[-1][:512] if message else ended.get("reason")
    return Problem(reasons.CONTAINER_FAILED, f"{name} ended with exit code {ended['exitCode']}: {last}")


TMP = "/tmp"  # noqa: S108 a volume of the pod


def mount(name: str, path: str | None = None, *, read: bool = False) -> Manifest:
    """Mount a volume, at /NAME by default; with `read`, read-only."""
    return {"name": name, "mountPath": path or f"/{name}", **({"readOnly": True} if read else {})}


def restricted_container(
    name: str, image: str, arguments: Sequence[str], mounts: Sequence[Mapping[str, Any]]
) -> Manifest:
    """Return a container without privileges, with a read-only root file system."""
    return {
        "name": name,
        "image": image,
        "args": list(arguments),
        "volumeMounts": list(mounts),
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "securityContext": {
            "allowPrivilegeEscalation": False,
            "readOnlyRootFilesystem": True,
            "capabilities": {"drop": ["ALL"]},
        },
    }


def isolation_check(image: str) -> Manifest:
    """Return the init container that ends well only once network policies isolate its pod; `image` is a trainer's.

    Some network plugins apply policies only after a pod has started. A researcher's code must not start before.
    """
    addresses = {"name": "FEDWARD_POD_IPS", "valueFrom": {"fieldRef": {"fieldPath": "status.podIPs"}}}
    return restricted_container("isolate", image, ["isolate"], mounts=[]) | {"env": [addresses]}


def common_labels(base: Mapping[str, Any]) -> dict[str, str]:
    """Return the labels of every pod that is built from `base`, the chart's pod template."""
    # Admission policies often require a name. It is not a chart's name, which Deployments and Services select.
    return {"app.kubernetes.io/name": "fedward", **base.get("metadata", {}).get("labels", {})}


def restricted_pod(
    base: Mapping[str, Any],
    labels: Mapping[str, str],
    containers: Sequence[Mapping[str, Any]],
    volumes: Sequence[Mapping[str, Any]],
    init_containers: Sequence[Mapping[str, Any]] = (),
    supplemental_groups: Sequence[int] = (),
) -> Manifest:
    """Return a pod template that meets the restricted Pod Security Standard, without a service account token.

    Args:
        base: pod template with the chart's settings for all pods; its container has the defaults of every container.
        supplemental_groups: further groups of all processes, to read volumes.
    """
    metadata, spec = base.get("metadata", {}), base.get("spec", {})
    (default,), security = spec.get("containers") or [{}], spec.get("securityContext", {})
    return {
        "metadata": {
            "labels": {**common_labels(base), **labels},
            "annotations": dict(metadata.get("annotations", {})),
        },
        "spec": {
            **spec,
            "restartPolicy": "Never",
            "automountServiceAccountToken": False,
            "enableServiceLinks": False,
            "securityContext": {
                **security,
                "runAsNonRoot": True,
                "seccompProfile": {"type": "RuntimeDefault"},
                "supplementalGroups": [*security.get("supplementalGroups", ()), *supplemental_groups],
            },
            "initContainers": [{**default, **each} for each in init_containers],
            "containers": [{**default, **each} for each in containers],
            "volumes": list(volumes),
        },
    }


def failure_policy(final: Mapping[str, int], *others: int) -> Manifest:
    """Return a podFailurePolicy that ignores disruptions, and fails the Job at once on certain exit codes.

    `final` gives one such code for each container, and `others` apply to all of these containers.
    """
    return {
        "rules": [
            *(
                {
                    "action": "FailJob",
                    "onExitCodes": {"containerName": name, "operator": "In", "values": [code, *others]},
                }
                for name, code in final.items()
            ),
            {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]},
        ]
    }
