"""Settings of the site role, and its caches of objects, reduced to the fields that the reconcilers read."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from fedward_operator import pods, waiting
from fedward_operator.kube import kinds
from fedward_operator.kube.informer import Cache, Key
from fedward_operator.kube.kinds import Kind
from fedward_operator.naming import LABEL_COMPONENT, LABEL_SITE_JOB
from fedward_operator.pods import PodView, view_pod
from fedward_operator.site import devices
from fedward_operator.site.isolation import DataPod, NetworkPolicyView, view_network_policy
from fedward_operator.site.views import (
    OwnedView,
    PolicyView,
    RecordClaimView,
    SiteJobView,
    view_inspection_pod,
    view_owned,
    view_policy,
    view_record_claim,
    view_site_job,
)


@dataclass(frozen=True, slots=True)
class SiteSettings:
    """The settings of a hospital's operator. Its command-line options have the same names, and describe them."""

    site: str
    federation: str
    namespace: str
    trainer_image: str
    gateway: str
    hub: str
    hub_ca: Path
    hub_server_name: str
    invitation: Path
    gateway_ca: str = "fedward-federation-ca"
    pod_template: Mapping[str, Any] = field(default_factory=dict)
    storage_class: str | None = None
    audit_log: str | None = None
    cohort_key: bytes = field(default=b"", repr=False)
    """The key of the site's pseudonyms. It comes from a Secret, not from the command line."""
    accept_network_policy: Sequence[str] = ()


class SiteCaches:
    """One cache for each kind; a change queues what has to be reconciled."""

    def __init__(
        self,
        queue_site_job: Callable[[str], None],
        queue_mirror: Callable[[str], None],
        queue_policy: Callable[[str], None],
        record_policies: Callable[[Sequence[PolicyView]], None] = lambda _: None,
    ) -> None:
        self.queue_site_job, self._queue_mirror, self._queue_policy = queue_site_job, queue_mirror, queue_policy
        self._record_policies = record_policies

        def site_job_changed(key: Key, _: object) -> None:
            queue_site_job(key[1])
            hub_job_changed(key, _)

        def hub_job_changed(key: Key, _: object) -> None:
            queue_mirror(key[1])
            self.queue_policies()  # they count jobs

        def owner_changed(_: Key, view: PodView | OwnedView) -> None:
            if view.owner:
                queue_site_job(view.owner)

        def trainer_changed(_: Key, job: pods.JobView) -> None:
            queue_site_job(job.owner)
            self.queue_policies()  # the check of the devices gives way to a trainer

        def pod_refused(_: Key, refusal: pods.Refusal) -> None:
            if (job := self.trainers.get(refusal.job)) is not None:
                queue_site_job(job.owner)
            elif self.inspections.get(refusal.job) is not None:
                self.queue_policies()

        def network_policy_changed(*_: object) -> None:
            self.network_policies_changed.set()
            self.queue_all()

        self.hub_jobs: Cache[SiteJobView] = Cache(view_site_job, hub_job_changed)
        self.site_jobs: Cache[SiteJobView] = Cache(view_site_job, site_job_changed)
        self.policies: Cache[PolicyView] = Cache(view_policy, self._policy_changed)
        self.trainers: Cache[pods.JobView] = Cache(pods.view_job, trainer_changed, lambda job: job.owner)
        self.pods: Cache[PodView] = Cache(
            # The SiteJob's status is sent to the hub.
            lambda item: view_pod(item, is_private=True),
            owner_changed,
            lambda pod: pod.owner,
        )
        self.tokens: Cache[OwnedView] = Cache(view_owned, owner_changed)
        self.claims: Cache[OwnedView] = Cache(view_owned, owner_changed)
        self.inspections: Cache[pods.JobView] = Cache(pods.view_job, lambda *_: self.queue_policies())
        self.record_claims: Cache[RecordClaimView] = Cache(view_record_claim, lambda *_: self.queue_policies())
        self.inspection_pods: Cache[PodView] = Cache(
            view_inspection_pod, lambda *_: self.queue_policies(), lambda pod: pod.owner
        )
        self.device_checks: Cache[pods.JobView] = Cache(pods.view_job, lambda *_: self.queue_policies())
        self.device_check_pods: Cache[PodView] = Cache(view_pod, lambda *_: self.queue_policies())
        self.refusals: Cache[pods.Refusal] = Cache(pods.view_refusal, pod_refused, lambda refusal: refusal.job)
        self.pod_events: Cache[waiting.PodEvent] = Cache(
            waiting.view_pod_event, self._pod_event_changed, lambda event: event.pod
        )
        self.network_policies: Cache[NetworkPolicyView] = Cache(view_network_policy, network_policy_changed)
        self.network_policies_changed = asyncio.Event()
        self.relabelled_pods: dict[str, DataPod] = {}
        """By component, the last pod that lost its isolation because it had labels which the operator did not set."""

    def _policy_changed(self, *_: object) -> None:
        self._record_policies(self.policies.values())
        self.queue_all()

    def _pod_event_changed(self, _: Key, event: waiting.PodEvent) -> None:
        if (pod := self.pods.get(event.pod)) is not None and pod.owner:
            self.queue_site_job(pod.owner)
        elif self.inspection_pods.get(event.pod) is not None:
            self.queue_policies()

    def trainer_of(self, job: SiteJobView) -> pods.JobView | None:
        """Return the trainer of a SiteJob's current attempt, not that of a deleted SiteJob with the same name."""
        found = (each for each in self.trainers.of(job.name) if each.controller == job.uid)
        return next((each for each in found if each.attempt == job.spec["attempt"]), None)

    def queue_mirrors(self) -> None:
        """Queue every SiteJob for syncing with the hub, and every SitePolicy, whose status shows the hub connection."""
        for _, name in self.site_jobs:
            self._queue_mirror(name)
        self.queue_policies()

    def queue_policies(self) -> None:
        for _, name in self.policies:
            self._queue_policy(name)

    def queue_all(self) -> None:
        for _, name in self.site_jobs:
            self.queue_site_job(name)
        self.queue_policies()


WATCHED: Mapping[str, tuple[Kind, Mapping[str, str]]] = {
    "trainers": (kinds.JOB, {"labelSelector": f"{LABEL_COMPONENT}=trainer"}),
    "pods": (kinds.POD, {"labelSelector": f"{LABEL_COMPONENT}=trainer"}),
    "inspections": (kinds.JOB, {"labelSelector": f"{LABEL_COMPONENT}=inspection"}),
    "inspection_pods": (kinds.POD, {"labelSelector": f"{LABEL_COMPONENT}=inspection"}),
    "record_claims": (kinds.CLAIM, {"labelSelector": f"{LABEL_COMPONENT}=inspection"}),
    "device_checks": (kinds.JOB, {"labelSelector": f"{LABEL_COMPONENT}={devices.COMPONENT}"}),
    "device_check_pods": (kinds.POD, {"labelSelector": f"{LABEL_COMPONENT}={devices.COMPONENT}"}),
    # A token records the terms on which its job started.
    "tokens": (replace(kinds.SECRET, metadata_only=False), {"labelSelector": LABEL_SITE_JOB}),
    "claims": (kinds.CLAIM, {"labelSelector": LABEL_SITE_JOB}),
    "network_policies": (kinds.NETWORK_POLICY, {}),
    "pod_events": (kinds.EVENT, waiting.POD_EVENTS),
    "refusals": (kinds.EVENT, {"fieldSelector": "reason=FailedCreate,involvedObject.kind=Job"}),
}
"""Kind and selector for the caches that are filled from the hospital's cluster."""
