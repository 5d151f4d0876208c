"""The fields of each Kubernetes object that a site's operator keeps in its caches.

The CLI imports this module too, so it must not depend on an API client.
"""

from __future__ import annotations

import base64
from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import datetime

from fedward_operator import naming
from fedward_operator.api.turn import Turn, read_turn
from fedward_operator.api.typed_dicts import (
    SiteJobDict,
    SiteJobSpecDict,
    SiteJobStatusDict,
    SitePolicyDict,
    SitePolicySpecDict,
    SitePolicyStatusDict,
)
from fedward_operator.conditions import read_time
from fedward_operator.manifests import Manifest
from fedward_operator.pods import PodView, controller_of, view_pod
from fedward_protocol import job_token
from fedward_protocol.job_token import TokenSubject
from fedward_protocol.reasons import RefusedError

LONGEST_REASON = 500
"""The most characters kept of the reason why a person declined a job."""


@dataclass(frozen=True, slots=True)
class SiteJobView:
    """A SiteJob, at the hub or at the hospital.

    Attributes:
        hub_uid, hub_generation: the uid and generation of the hub's SiteJob that this one mirrors.
        approved, approver: the digest that a person approved, and the person's user name.
        turn: the priority that the hub requests in the site's queue; None if the hub sends none.
        decliner, decline_reason: the user name of a person who has refused the job, and why.
        was_declined: a person had refused the job before the hospital lost its copy.
        approved_study: the annotation with which the approver has approved the job's whole study.
        kept_from: the uid of a deleted SiteJob, if this one is no job and only keeps the approval of its study.
        unmasked: the hub's code for why the job's updates are not masked.
    """

    name: str
    uid: str
    generation: int
    created: str
    labels: Mapping[str, str]
    spec: SiteJobSpecDict
    status: SiteJobStatusDict
    deleting: bool
    hub_uid: str = ""
    hub_generation: int = 0
    approved: str | None = None
    approver: str = ""
    turn: Turn | None = None
    retry: str | None = None
    decliner: str = ""
    decline_reason: str = ""
    was_declined: bool = False
    approved_study: str = ""
    kept_from: str = ""
    unmasked: str = ""


@dataclass(frozen=True, slots=True)
class PolicyView:
    """The cached fields of a SitePolicy.

    `inspect` is its annotation `fedward.io/inspect`, which is changed to request new inspections of its datasets.
    `renewal` is its annotation `fedward.io/renew-statistics`. That needs an inspection too, so `inspect` ends with it.
    `defaulted` names the fields that the chart has filled in, from the annotation `fedward.io/defaulted`.
    """

    name: str
    uid: str
    generation: int
    spec: SitePolicySpecDict
    status: SitePolicyStatusDict
    inspect: str = ""
    renewal: str = ""
    defaulted: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class OwnedView:
    """The cached metadata of a Secret or PersistentVolumeClaim that belongs to a SiteJob.

    `starting_terms` is the token in the Secret of a job that started before 0.13.
    """

    owner: str
    controller: str
    basis: str
    renew_after: str
    uid: str = ""
    deleting: bool = False
    size: str | None = None
    starting_terms: TokenSubject | None = None


@dataclass(frozen=True, slots=True)
class RecordClaimView:
    """The claim with a dataset's record of checked cases. `failed_at` is when a pod last could not start with it."""

    name: str
    uid: str
    dataset: str
    created: datetime | None
    failed_at: datetime | None
    deleting: bool


def view_record_claim(item: Manifest) -> RecordClaimView:
    metadata = item["metadata"]
    return RecordClaimView(
        name=metadata["name"],
        uid=metadata["uid"],
        dataset=(metadata.get("labels") or {}).get(naming.LABEL_DATASET, ""),
        created=read_time(metadata.get("creationTimestamp")),
        failed_at=read_time((metadata.get("annotations") or {}).get(naming.FAILED_AT)),
        deleting="deletionTimestamp" in metadata,
    )


def view_site_job(item: SiteJobDict) -> SiteJobView:
    metadata = item["metadata"]
    annotations = metadata.get("annotations") or {}
    return SiteJobView(
        name=metadata["name"],
        uid=metadata["uid"],
        generation=metadata.get("generation", 0),
        created=metadata.get("creationTimestamp", ""),
        labels=metadata.get("labels") or {},
        spec=item["spec"],
        status=item.get("status") or {},
        deleting="deletionTimestamp" in metadata,
        hub_uid=annotations.get(naming.HUB_UID, ""),
        hub_generation=int(annotations.get(naming.HUB_GENERATION, 0)),
        approved=annotations.get(naming.APPROVED),
        approver=annotations.get(naming.APPROVER, "")[:256],
        turn=read_turn(annotations),
        retry=annotations.get(naming.RETRY, "")[:256] or None,
        decliner=annotations.get(naming.DECLINER, "")[:256],
        decline_reason=annotations.get(naming.DECLINE_REASON, "")[:LONGEST_REASON],
        was_declined=naming.DECLINED_BEFORE in annotations,
        approved_study=annotations.get(naming.APPROVED_STUDY, ""),
        kept_from=annotations.get(naming.KEPT_STUDY, ""),
        unmasked=annotations.get(naming.UNMASKED, "")[:64],
    )


def view_policy(item: SitePolicyDict) -> PolicyView:
    metadata = item["metadata"]
    annotations = metadata.get("annotations") or {}
    renewal = annotations.get(naming.RENEW_STATISTICS, "")
    return PolicyView(
        metadata["name"],
        metadata["uid"],
        metadata.get("generation", 0),
        item["spec"],
        item.get("status") or {},
        annotations.get(naming.INSPECT, "") + renewal,
        renewal,
        tuple(annotations.get(naming.DEFAULTED, "").split()),
    )


def view_owned(item: Manifest) -> OwnedView:
    metadata = item["metadata"]
    annotations = metadata.get("annotations") or {}
    return OwnedView(
        owner=(metadata.get("labels") or {}).get(naming.LABEL_SITE_JOB, ""),
        controller=controller_of(metadata),
        basis=annotations.get(naming.TRAINER_DIGEST, ""),
        renew_after=annotations.get(naming.RENEW_AFTER, ""),
        uid=metadata.get("uid", ""),
        deleting="deletionTimestamp" in metadata,
        size=item.get("spec", {}).get("resources", {}).get("requests", {}).get("storage"),
        starting_terms=None if naming.SAFE_DEFAULTS in annotations else _read_token(item),
    )


def _read_token(secret: Manifest) -> TokenSubject | None:
    try:
        return job_token.read(base64.b64decode((secret.get("data") or {}).get("job-token", "")))
    except RefusedError:
        return None  # without its record, a job gets today's terms


def view_inspection_pod(item: Manifest) -> PodView:
    """Reduce the pod of a dataset inspection to the fields that are cached, with its termination messages as `report`.

    `owner` is set to the uid of the pod's Job, because later inspections reuse the Job's name.
    """
    status = item.get("status") or {}
    states = [each.get("state") or {} for each in status.get("containerStatuses") or ()]
    messages = [state["terminated"].get("message", "") for state in states if "terminated" in state]
    pod = view_pod(item)
    is_whole = len(messages) == len(states) or pod.phase in ("Succeeded", "Failed")
    starts = filter(None, ((state.get("running") or {}).get("startedAt") for state in states))
    report = "".join(messages) if is_whole else ""
    return replace(pod, owner=pod.controller, report=report, running_since=min(starts, default=None))
