"""The hub's caches of Kubernetes objects, reduced to the fields that the reconcilers read."""

from __future__ import annotations

import base64
import hashlib
import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from operator import attrgetter
from typing import Any, TypeVar

from pydantic import ValidationError

from fedward_operator import conditions, naming, pods, reasons, waiting
from fedward_operator.api.site import FederatedSiteStatus
from fedward_operator.api.turn import Turn, read_turn
from fedward_operator.api.typed_dicts import FederatedJobDict, FederatedSiteDict, FederatedSiteStatusDict, SiteJobDict
from fedward_operator.hub.backup import job_uid
from fedward_operator.hub.children import (
    AGGREGATOR,
    TRACKER,
    Owner,
)
from fedward_operator.kube import kinds
from fedward_operator.kube.informer import Cache, Key, key_of
from fedward_operator.kube.kinds import Kind
from fedward_operator.manifests import Manifest
from fedward_operator.naming import HEARTBEAT, LABEL_COMPONENT, LABEL_SIDE, LABEL_UID, MEMBER, SIGNER

HEARTBEAT_TIMEOUT = timedelta(seconds=15)
"""A site counts as connected for this long after its last heartbeat."""
_MAX_CLOCK_ERROR = timedelta(minutes=10)


@dataclass(frozen=True, slots=True)
class FederatedJobView:
    """A cached FederatedJob, kept as JSON text because that needs much less memory than dictionaries.

    `uid` is the job's original uid, which its plan keeps using after a restore from a backup.
    """

    key: Key
    uid: str
    text: bytes

    def read(self) -> FederatedJobDict:
        """Parse the cached JSON, and return the FederatedJob's metadata, spec and status as a dictionary."""
        found: FederatedJobDict = json.loads(self.text)
        return found


@dataclass(frozen=True, slots=True)
class Heartbeat:
    """What the hub has read from the Lease that a site renews to show that it is connected.

    Attributes:
        renewed_at: when the site last renewed the Lease, by the hub's clock.
        offer: the status that the site publishes about itself in an annotation of the Lease; empty if it is invalid.
        announced_ca: the fingerprint of the CA that the hub has written into the Lease for the site.
        statistics: the annotation with the site's dataset statistics; it is parsed only when a plan is made.
        may_fall_back: whether the site may train on CPUs what asks for a GPU.
        schedule: the annotation with the site's schedule; it too is parsed only when a plan is made.
    """

    renewed_at: datetime
    offer: FederatedSiteStatus = field(default_factory=FederatedSiteStatus)
    announced_ca: str = ""
    statistics: str = ""
    may_fall_back: bool = True
    schedule: str = ""


@dataclass(frozen=True, slots=True)
class SiteView:
    """The fields of a FederatedSite that the hub's reconcilers read."""

    name: str
    uid: str
    generation: int
    labels: Mapping[str, str]
    status: FederatedSiteStatusDict
    approval: str
    revoked: bool

    def is_connected(self, heartbeat: Heartbeat | None, now: datetime) -> bool:
        """Return whether the site sends heartbeats and is not revoked."""
        return heartbeat is not None and now - heartbeat.renewed_at <= HEARTBEAT_TIMEOUT and not self.revoked


@dataclass(frozen=True, slots=True)
class AccountView:
    """The ServiceAccount of a site that has joined.

    Attributes:
        joined: when the site joined, in Unix seconds. Its certificates from before that time are invalid.
        owner: the uid of its FederatedSite; empty until the operator has set it.
        is_of_a_chart: this is instead the ServiceAccount that a site's Helm chart creates for its operator. That has
            the same name, which matters in a cluster that is both hub and site.
    """

    uid: str
    joined: int
    owner: str
    is_of_a_chart: bool

    def may_belong_to(self, site: SiteView) -> bool:
        """Return whether this ServiceAccount is owned by `site`, or has no owner yet.

        Otherwise it is left over from a deleted site of the same name.
        """
        return self.owner in ("", site.uid)


@dataclass(frozen=True, slots=True)
class SigningRequest:
    """A CertificateSigningRequest; `settled` if it was denied, has failed or holds its certificate."""

    name: str
    uid: str
    user: str
    pem: bytes
    approved: bool
    settled: bool


@dataclass(frozen=True, slots=True)
class HubSiteJobView:
    """The fields that the hub reads of a SiteJob in a site's namespace.

    Attributes:
        answered: the number of the job's attempt that the site's status refers to.
        admitted: whether the site has agreed to run the job.
        position: the job's position in the site's queue.
        turn: the priority that the hub requests for the job in the site's queue; None if it has requested none.
    """

    namespace: str
    name: str
    uid: str
    site: str
    job: Key
    owner: str
    attempt: int
    suspend: bool
    address: str
    deleting: bool
    answered: int
    state: str
    reason: str
    message: str
    admitted: bool = False
    position: int | None = None
    turn: Turn | None = None
    gpus: int | None = None

    @property
    def ended(self) -> bool:
        return self.answered == self.attempt and self.state in (reasons.COMPLETED, reasons.FAILED)


@dataclass(frozen=True, slots=True)
class ChildView:
    """An object that a job owns, such as a Service. `content` is what the operator restores if it is changed."""

    uid: str
    job: Key
    owner: str
    deleting: bool
    content: Any = None
    controller: str = ""


def view_federated_job(item: FederatedJobDict) -> FederatedJobView:
    metadata = item["metadata"]
    kept = {name: value for name, value in metadata.items() if name not in ("managedFields", "annotations")}
    if record := (metadata.get("annotations") or {}).get(naming.RECORD):
        kept["annotations"] = {naming.RECORD: record}
    document = {"metadata": kept, "spec": item.get("spec", {}), "status": item.get("status") or {}}
    text = json.dumps(document, separators=(",", ":")).encode()
    return FederatedJobView((metadata["namespace"], metadata["name"]), job_uid(item), text)


def view_site(item: FederatedSiteDict) -> SiteView:
    metadata, spec = item["metadata"], item.get("spec") or {}
    return SiteView(
        name=metadata["name"],
        uid=metadata["uid"],
        generation=metadata.get("generation", 0),
        labels=metadata.get("labels") or {},
        status=item.get("status") or {},
        approval=spec.get("approval", "automatic"),
        revoked=spec.get("revoked", False) or "deletionTimestamp" in metadata,
    )


def _view_account(item: Manifest) -> AccountView:
    metadata = item["metadata"]
    # An account may lack the annotation. The API server's clock may be ahead of the one that dated the certificate.
    created = datetime.fromisoformat(metadata["creationTimestamp"]) - _MAX_CLOCK_ERROR
    joined = conditions.read_time((metadata.get("annotations") or {}).get(naming.JOINED)) or created
    is_of_a_chart = LABEL_COMPONENT in (metadata.get("labels") or {})
    return AccountView(metadata["uid"], int(joined.timestamp()), pods.controller_of(metadata), is_of_a_chart)


def view_signing_request(item: Manifest) -> SigningRequest:
    metadata, spec, status = item["metadata"], item["spec"], item.get("status") or {}
    true = {each["type"] for each in status.get("conditions") or () if each["status"] == "True"}
    return SigningRequest(
        name=metadata["name"],
        uid=metadata["uid"],
        user=spec.get("username", ""),
        pem=base64.b64decode(spec["request"]),
        approved="Approved" in true,
        settled="certificate" in status or bool(true & {"Denied", "Failed"}),
    )


def view_heartbeat(item: Manifest, now: datetime, *, is_first: bool = False) -> Heartbeat:
    """Convert a site's Lease into a heartbeat that was received at `now`.

    `is_first` means that the operator sees this Lease for the first time since it started. If the Lease's `renewTime`
    is then clearly in the past, that time is used instead, so that a dead site does not look connected.
    """
    annotations = item["metadata"].get("annotations") or {}
    sent = conditions.read_time((item.get("spec") or {}).get("renewTime")) if is_first else None
    if sent is not None and now - sent > _MAX_CLOCK_ERROR:
        now = sent
    try:
        # A field of a newer release must not hide the site's version.
        offer = FederatedSiteStatus.model_validate_json(annotations.get(naming.OFFER, ""), extra="ignore")
    except ValidationError:
        offer = FederatedSiteStatus()
    return Heartbeat(
        now,
        offer,
        annotations.get(naming.AUTHORITY, ""),
        annotations.get(naming.STATISTICS, ""),
        may_fall_back=annotations.get(naming.CPU_FALLBACK) != "false",
        schedule=annotations.get(naming.SCHEDULE, ""),
    )


def view_site_job(item: SiteJobDict) -> HubSiteJobView:
    metadata, spec, status = item["metadata"], item["spec"], item.get("status") or {}
    running = conditions.find(status.get("conditions") or (), "Running") or {}
    return HubSiteJobView(
        namespace=metadata["namespace"],
        name=metadata["name"],
        uid=metadata["uid"],
        site=spec["site"],
        job=_job_of(metadata),
        owner=spec["job"]["uid"],
        attempt=spec["attempt"],
        suspend=spec.get("suspend", False),
        address=spec["aggregator"]["address"],
        deleting="deletionTimestamp" in metadata,
        answered=status.get("attempt", 0),
        state=status.get("state", reasons.PENDING),
        reason=running.get("reason", ""),
        message=status.get("message", ""),
        admitted=conditions.is_admitted(status.get("conditions") or ()),
        position=status.get("queuePosition"),
        turn=read_turn(metadata.get("annotations") or {}),
        gpus=((spec.get("resources") or {}).get("gpu") or {}).get("count"),
    )


def view_child(item: Manifest, content: object = None) -> ChildView:
    metadata = item["metadata"]
    owner = (metadata.get("labels") or {}).get(naming.LABEL_UID, "")
    return ChildView(
        metadata["uid"],
        _job_of(metadata),
        owner,
        "deletionTimestamp" in metadata,
        content,
        pods.controller_of(metadata),
    )


def _view_plan(item: Manifest) -> ChildView:
    annotations = item["metadata"].get("annotations") or {}
    return view_child(item, annotations.get(naming.PRIVACY_LOSS, ""))


def view_secret(item: Manifest) -> ChildView:
    """Reduce the Secret of a job's certificate to the fields that are cached.

    These include two annotations: when to renew the certificate, and which CAs and member sites it was written for.
    """
    annotations = item["metadata"].get("annotations") or {}
    return view_child(item, (annotations.get(naming.RENEW_AFTER, ""), annotations.get(naming.AUTHORITY, "")))


def service_content(spec: Mapping[str, Any]) -> object:
    """Return a Service's selector and ports, which the operator restores if they change."""
    return spec.get("selector"), [(each["port"], each.get("targetPort")) for each in spec.get("ports") or ()]


def network_policy_hash(spec: Mapping[str, Any]) -> str:
    """Return a hash of a NetworkPolicy's spec. Empty fields are ignored, because the API server may drop them."""
    present = {name: value for name, value in spec.items() if value}
    return hashlib.sha256(json.dumps(present, sort_keys=True).encode()).hexdigest()


def _job_of(metadata: Mapping[str, Any]) -> Key:
    labels = metadata.get("labels") or {}
    return labels.get(naming.LABEL_NAMESPACE, ""), labels.get(naming.LABEL_JOB, "")


class HubCaches:
    """One cache for each kind that the hub watches."""

    def __init__(
        self,
        queue_job: Callable[[Key], None],
        queue_site: Callable[[str], None],
        queue_request: Callable[[str], None],
        now: Callable[[], datetime],
    ) -> None:
        """Create empty caches; each change queues the job, site or signing request that it is about."""

        def of_job(_: Key, view: HubSiteJobView | ChildView | pods.JobView | pods.PodView) -> None:
            if view.job[1]:
                queue_job(view.job)

        def of_site(key: Key, _: object) -> None:
            queue_site(key[1])
            queue_request(naming.certificate_request(key[1]))

        def of_event(_: Key, refusal: pods.Refusal) -> None:
            job = self.aggregators.get(refusal.job)
            if job is not None:
                queue_job(job.job)

        def of_pod(_: Key, event: waiting.PodEvent) -> None:
            if (pod := self.pods.get(event.pod)) is not None:
                of_job(event.pod, pod)

        job_of = attrgetter("job")
        self.jobs = Cache(view_federated_job, lambda key, _: queue_job(key))
        self.sites = Cache(view_site, of_site)
        self.requests = Cache(view_signing_request, lambda key, _: queue_request(key[1]))
        self.heartbeats: Cache[Heartbeat] = Cache(
            lambda item: view_heartbeat(item, now(), is_first=self.heartbeats.get(key_of(item)) is None),
            lambda key, _: queue_site(key[0].removeprefix("fedward-site-")),
        )
        self.accounts = Cache(_view_account, lambda key, _: queue_site(key[0].removeprefix("fedward-site-")))
        self.site_jobs: Cache[HubSiteJobView] = Cache(view_site_job, of_job, job_of)
        self.plans: Cache[ChildView] = Cache(_view_plan, of_job)
        self.claims: Cache[ChildView] = Cache(view_child, of_job)
        self.secrets: Cache[ChildView] = Cache(view_secret, of_job)
        self.services: Cache[ChildView] = Cache(lambda item: view_child(item, service_content(item["spec"])), of_job)
        self.network_policies: Cache[ChildView] = Cache(
            lambda item: view_child(item, network_policy_hash(item["spec"])), of_job
        )
        self.aggregators: Cache[pods.JobView] = Cache(pods.view_job, of_job, job_of)
        self.trackers: Cache[pods.JobView] = Cache(pods.view_job, of_job, job_of)
        self.pods: Cache[pods.PodView] = Cache(pods.view_pod, of_job, job_of)
        self.pod_events: Cache[waiting.PodEvent] = Cache(waiting.view_pod_event, of_pod, attrgetter("pod"))
        self.refusals: Cache[pods.Refusal] = Cache(pods.view_refusal, of_event, lambda view: view.job)


WATCHED: Mapping[str, tuple[Kind, Mapping[str, str]]] = {
    # Also by name, because a site may create other Leases in its namespace.
    "heartbeats": (
        kinds.LEASE,
        {"labelSelector": f"{LABEL_COMPONENT}=site", "fieldSelector": f"metadata.name={HEARTBEAT}"},
    ),
    "accounts": (kinds.SERVICE_ACCOUNT, {"fieldSelector": f"metadata.name={MEMBER}"}),
    "site_jobs": (kinds.SITE_JOB, {"labelSelector": f"{LABEL_SIDE}=hub"}),
    "plans": (kinds.CONFIG_MAP, {"labelSelector": LABEL_UID}),
    "claims": (kinds.CLAIM, {"labelSelector": LABEL_UID}),
    "secrets": (kinds.SECRET, {"labelSelector": LABEL_UID}),
    "services": (kinds.SERVICE, {"labelSelector": LABEL_UID}),
    "network_policies": (kinds.NETWORK_POLICY, {"labelSelector": LABEL_UID}),
    "aggregators": (kinds.JOB, {"labelSelector": f"{LABEL_COMPONENT}={AGGREGATOR}"}),
    "pods": (kinds.POD, {"labelSelector": f"{LABEL_COMPONENT}={AGGREGATOR}"}),
    "trackers": (kinds.JOB, {"labelSelector": f"{LABEL_COMPONENT}={TRACKER}"}),
    "requests": (kinds.CERTIFICATE_REQUEST, {"fieldSelector": f"spec.signerName={SIGNER}"}),
    "pod_events": (kinds.EVENT, waiting.POD_EVENTS),
    "refusals": (kinds.EVENT, {"fieldSelector": "reason=FailedCreate,involvedObject.kind=Job"}),
}
"""Kind and selector for each cache that an informer fills; Kopf fills `jobs` and `sites`."""

OF_SITES = ("heartbeats", "accounts", "site_jobs", "requests")
"""The caches that are filled from the whole cluster. The others hold objects of the research namespaces."""


OwnedView = TypeVar("OwnedView", ChildView, pods.JobView)


def own(cache: Cache[OwnedView], owner: Owner, name: str) -> OwnedView | None:
    """Return the cached Kubernetes object `name` if the job `owner` owns it and it is not being deleted; else None."""
    found = cache.get((owner.namespace, name))
    return found if found is not None and found.owner == owner.uid and not found.deleting else None
