"""Approve or decline a job at a hospital, and approve a site's certificate request at the hub."""

from __future__ import annotations

import base64
import json
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from pydantic import ValidationError

from fedward_cli.cluster.kubectl import ClusterError, Kubectl, find, kubectl, listed, within
from fedward_operator import conditions, reasons
from fedward_operator.api.job import SiteJobSpec
from fedward_operator.api.statuses import conditions_of
from fedward_operator.diagnosis import printable
from fedward_operator.manifests import Manifest
from fedward_operator.naming import (
    APPROVED,
    APPROVED_STUDY,
    APPROVER,
    DECLINE_REASON,
    DECLINER,
    KEPT_STUDY,
    LABEL_SIDE,
    SIGNER,
    certificate_request,
    speaker,
)
from fedward_operator.site.admission import approval_digest
from fedward_protocol import pki

SITE_JOBS = "sitejobs.fedward.io"
_OPERATOR_ACTS_S = 60.0
_REQUESTS = "certificatesigningrequests.certificates.k8s.io"
_REQUESTS_PATH = "/apis/certificates.k8s.io/v1/certificatesigningrequests"


@dataclass(frozen=True, slots=True)
class Request:
    """A SiteJob, or a site's certificate signing request, that a person can approve.

    Attributes:
        details: The fields to show before the approval, by name.
        found: The SiteJob or CertificateSigningRequest, as it was when it was shown.
    """

    name: str
    details: dict[str, Any]
    is_approved: bool
    found: Manifest

    def __str__(self) -> str:
        lines = [
            self.name,
            *(f"  {name:<12} {'-' if value is None else value}" for name, value in self.details.items()),
        ]
        # No control character from the hub may change what the terminal shows.
        return "\n".join(map(printable, lines))


def pending_jobs(namespace: str | None, run: Kubectl = kubectl) -> list[Request]:
    """Return the SiteJobs that wait for an approval. The hub suspends those of a job that is paused or has ended."""
    found = [each for each in read_site_jobs(namespace, run) if not each["spec"].get("suspend")]
    admitted = [conditions.find(conditions_of(each), "Admitted") or {} for each in found]
    return [
        _job_request(job)
        for job, condition in zip(found, admitted, strict=True)
        if condition.get("reason") == reasons.APPROVAL_PENDING
    ]


def job_request(name: str, namespace: str | None, run: Kubectl = kubectl) -> Request:
    """Return what a SiteJob requests.

    Raises:
        ClusterError: there is no such SiteJob.
    """
    return _job_request(find_site_job(name, namespace, run))


def find_site_job(name: str, namespace: str | None, run: Kubectl = kubectl) -> Manifest:
    """Read a SiteJob by its own name, or by its job's: `liver` or `research/liver`.

    Raises:
        ClusterError: there is none, or several.
    """
    if "/" not in name and (found := find(run, SITE_JOBS, name, namespace)):
        return found
    # A job comes last, and so takes precedence over the kept approval of a deleted job with the same name.
    stored = sorted(read_site_jobs(namespace, run), key=is_kept_study, reverse=True)
    named = {"{namespace}/{name}".format(**each["spec"]["job"]): each for each in stored}
    matching = [job for job in named if name in (job, job.partition("/")[2])]
    if not matching:
        raise ClusterError(f"there is no SiteJob {name}; fedward approve lists what waits")
    if len(matching) > 1:
        raise ClusterError(f"several jobs are called {name}; name one of {', '.join(sorted(matching))}")
    return named[matching[0]]


def is_kept_study(found: Manifest) -> bool:
    """Return whether a SiteJob only keeps the approval of a study, whose approved job is deleted."""
    return KEPT_STUDY in (found["metadata"].get("annotations") or {})


def job_to_approve(name: str, namespace: str | None, run: Kubectl = kubectl) -> Request:
    """Return what a SiteJob requests.

    Raises:
        ClusterError: There is no such SiteJob, or its job is deleted.
    """
    request = job_request(name, namespace, run)
    if is_kept_study(request.found):
        raise ClusterError(f"{name} is deleted, and only its study's approval remains; name one of the study's jobs")
    return request


def read_site_jobs(namespace: str | None, run: Kubectl = kubectl) -> list[Manifest]:
    """Return all SiteJobs as they are stored. `listed` would alter their plans."""
    found: list[Manifest] = json.loads(run(["get", SITE_JOBS, "-o", "json", *within(namespace)]))["items"]
    return found


def read_spec(found: Manifest) -> SiteJobSpec:
    """Return a SiteJob's spec, or raise a ClusterError if it is of a newer release."""
    try:
        return SiteJobSpec.model_validate(found["spec"])
    except ValidationError as error:
        raise ClusterError(f"{found['metadata']['name']} is from a version that this command cannot read") from error


def approve_job(request: Request, run: Kubectl = kubectl, study: str | None = None) -> None:
    """Approve a SiteJob, even one that was declined before.

    The approval names the digest that the user was shown. If the SiteJob has changed since, the site's operator
    requires a new approval. `study` is the annotation that extends the approval to the job's study.
    """
    approval = (f"{APPROVED}={request.details['digest']}", f"{APPROVER}={user_name(run)}")
    scope = f"{APPROVED_STUDY}={study}" if study else f"{APPROVED_STUDY}-"
    _annotate(request.found, (*approval, scope, f"{DECLINER}-", f"{DECLINE_REASON}-"), run)


def decline_job(request: Request, reason: str, run: Kubectl = kubectl) -> None:
    """Refuse a SiteJob, and withdraw its approval. The researcher sees the reason.

    Raises:
        ClusterError: the cluster refused, or the site's operator would ignore this.
    """
    namespace = request.found["metadata"]["namespace"]
    if (request.found["metadata"].get("labels") or {}).get(LABEL_SIDE) == "hub":
        raise ClusterError(f"{namespace} is at the hub; only the hospital can decline, in its own namespace")
    refusal = (f"{DECLINER}={user_name(run)}", f"{DECLINE_REASON}={reason}")
    _annotate(request.found, (*refusal, f"{APPROVED}-", f"{APPROVER}-", f"{APPROVED_STUDY}-"), run)


def wait_until_declined(request: Request, run: Kubectl = kubectl) -> None:
    """Wait until the site's operator has acted on a refusal.

    Raises:
        ClusterError: The operator has not acted in time.
    """
    namespace = request.found["metadata"]["namespace"]

    def is_declined() -> bool:
        found = find(run, SITE_JOBS, request.name, namespace)
        admitted = conditions.find(conditions_of(found or {}), "Admitted") or {}
        return found is None or admitted.get("reason") == reasons.DECLINED

    problem = "the refusal is stored, but the site's operator has not acted on it, so the job may still run"
    wait_for_operator(is_declined, problem, namespace)


def wait_for_operator(has_acted: Callable[[], bool], problem: str, namespace: str) -> None:
    """Wait until the site's operator has acted on a decision, or raise a ClusterError that states the `problem`."""
    gives_up_at = time.monotonic() + _OPERATOR_ACTS_S
    while time.monotonic() < gives_up_at:
        if has_acted():
            return
        time.sleep(0.5)
    raise ClusterError(f"{problem}; check that the operator runs and is of this release: fedward doctor -n {namespace}")


def user_name(run: Kubectl) -> str:
    return str(json.loads(run(["auth", "whoami", "-o", "json"]))["status"]["userInfo"]["username"])


def _annotate(found: Manifest, changes: Sequence[str], run: Kubectl) -> None:
    metadata = found["metadata"]
    run(["annotate", SITE_JOBS, metadata["name"], *changes, "--overwrite", *within(metadata["namespace"])])


def pending_sites(run: Kubectl = kubectl) -> list[Request]:
    """Return the sites with pending certificate requests."""
    found = listed(run, _REQUESTS, "--field-selector", f"spec.signerName={SIGNER}")
    return [_site_request(each) for each in found if not conditions_of(each)]


def site_request(site: str, run: Kubectl = kubectl) -> Request:
    """Return a site's certificate request.

    Raises:
        ClusterError: there is none, or it was denied.
    """
    found = find(run, _REQUESTS, certificate_request(site))
    if found is None:
        raise ClusterError(f"{site} does not request a certificate; fedward approve site lists the sites that do")
    denied = conditions.find(conditions_of(found), "Denied")
    if denied is not None:
        raise ClusterError(f"the request of {site} was denied: {denied.get('message', '')}")
    return _site_request(found)


def approve_site(request: Request, run: Kubectl = kubectl) -> None:
    """Approve a site's certificate signing request, in the version that the user was shown.

    Raises:
        ClusterError: The request has changed since it was read.
    """
    condition = {
        "type": "Approved",
        "status": "True",
        "reason": reasons.APPROVED_BY_PERSON,
        "message": "approved with fedward approve site",
        "lastUpdateTime": conditions.show_time(datetime.now(UTC)),
    }
    # The document has the resourceVersion that was shown, so that another request by this name is not approved.
    document = {**request.found, "status": {"conditions": [condition]}}
    path = f"{_REQUESTS_PATH}/{request.found['metadata']['name']}/approval"
    run(["replace", "--raw", path, "-f", "-"], json.dumps(document))


def _job_request(found: Manifest) -> Request:
    name = found["metadata"]["name"]
    spec = read_spec(found)
    digest = approval_digest(spec)
    details = {
        "job": f"{spec.job.namespace}/{spec.job.name}",
        "dataset": spec.dataset,
        "image": spec.image or "the site's own",
        "gpus": spec.gpus,
        "memory": spec.resources.memory,
        "plan": spec.plan_digest,
        "digest": digest,
    }
    annotations = found["metadata"].get("annotations") or {}
    is_approved = annotations.get(APPROVED) == digest and APPROVER in annotations and DECLINER not in annotations
    return Request(name, details, is_approved, found)


def _site_request(found: Manifest) -> Request:
    spec, metadata = found["spec"], found["metadata"]
    try:
        request = pki.read_request(base64.b64decode(spec["request"]))
    except ValueError as error:
        raise ClusterError(f"the request {metadata['name']} cannot be read: {error}") from error
    site, _ = speaker(spec.get("username", "")) or (metadata["name"], "")
    details = {
        "identity": request.identity.uri,
        "key": request.fingerprint,
        "since": metadata["creationTimestamp"],
    }
    is_approved = conditions.holds(conditions_of(found), "Approved")
    return Request(site, details, is_approved, found)
