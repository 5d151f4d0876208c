"""Names, labels and annotations of the objects that Fedward creates."""

from __future__ import annotations

import hashlib
import re

LABEL_JOB = "fedward.io/job"
LABEL_NAMESPACE = "fedward.io/job-namespace"
LABEL_UID = "fedward.io/job-uid"
LABEL_ATTEMPT = "fedward.io/attempt"
LABEL_COMPONENT = "fedward.io/component"
AGGREGATOR = "aggregator"
"""The value of that label on the pods of aggregators."""
LABEL_SITE_JOB = "fedward.io/site-job"
LABEL_SIDE = "fedward.io/side"
"""On SiteJobs: `hub` or `site`, in case both roles run in one cluster."""

HUB_UID = "fedward.io/hub-uid"
HUB_GENERATION = "fedward.io/hub-generation"
RETRY = "fedward.io/retry"
"""On a SiteJob at a hospital: changing the value starts a failed trainer again."""
RECORD = "fedward.io/record"
"""The annotation of a FederatedJob with its original uid and status, for a restore from a backup."""
AGGREGATOR_POD = "fedward.io/aggregator-pod"
"""On the claim of a stopped aggregator: its pod template, from which `fedward report` builds the pod that reads it."""
LABEL_RESTARTS = "fedward.io/restarts"
LABEL_QUEUE = "kueue.x-k8s.io/queue-name"

APPROVED = "fedward.io/approved-digest"
APPROVER = "fedward.io/approved-by"
"""The annotation of a hospital's SiteJob that names who approved it.

The API server lets users write only their own name (sitejobs-approvals.yaml).
"""
APPROVED_STUDY = "fedward.io/approved-study"
"""The annotation that extends a SiteJob's approval to its study: the digest of the study's terms, and its last day."""
KEPT_STUDY = "fedward.io/kept-study"
"""The annotation of a SiteJob that only keeps a study's approval: the uid of the deleted SiteJob that had it."""
DECLINER = "fedward.io/declined-by"
DECLINE_REASON = "fedward.io/decline-reason"
"""The annotation with the reason why a person declined a SiteJob. The hub receives it, but not the person's name."""
DECLINED_BEFORE = "fedward.io/declined-before"
"""An annotation of a hospital's SiteJob: the hub's SiteJob was already declined when this copy of it was created.

That happens when the site is restored from a backup.
"""
LABEL_INITIAL_JOB = "fedward.io/initial-job"
"""On SiteJobs: the job whose model this one continues."""

COHORT_KEY = "fedward-cohort-key"
"""The Secret with the key of a site's pseudonyms."""

TRAINER_DIGEST = "fedward.io/trainer-digest"
"""Digest of what a trainer is started with, on its Job and on the Secret of its job token."""

OFFER = "fedward.io/offer"
STATISTICS = "fedward.io/statistics"
"""The annotation of a site's Lease with the shared statistics."""
CPU_FALLBACK = "fedward.io/cpu-fallback"
"""On a site's Lease: the policy's `cpuFallback`."""
SCHEDULE = "fedward.io/schedule"
"""On a site's Lease: the policy's `schedule`, as JSON. Masking needs a job's sites at the same time."""
UNMASKED = "fedward.io/unmasked"
"""On a SiteJob: the code of the reason why the job's updates are not masked, for the hospital's review."""
PRIVACY_LOSS = "fedward.io/privacy-loss"
"""On the ConfigMap of a plan: the ε that it gives each patient."""
INSPECT = "fedward.io/inspect"
"""On a SitePolicy: changing the value starts a new inspection of all datasets."""
DEFAULTED = "fedward.io/defaulted"
"""On a SitePolicy: the fields that the chart has filled in, because the hospital's values leave them out."""
RENEW_STATISTICS = "fedward.io/renew-statistics"
"""On a SitePolicy: the code of one change of a dataset's statistics, which the hospital lets the hub see."""

LABEL_DATASET = "fedward.io/dataset"
LABEL_CLAIM = "fedward.io/data-claim"
FAILED_AT = "fedward.io/failed-at"
"""The annotation of a record's claim with the time at which a pod could not start with it."""
LABEL_BASIS = "fedward.io/basis"
HEARTBEAT = "fedward-site"
"""The Lease that a site renews in its namespace at the hub."""

TRUSTED = "fedward.io/believed"
"""On a site's Lease: fingerprint of the CAs that the site trusts."""

RENEW_AFTER = "fedward.io/renew-after"
SAFE_DEFAULTS = "fedward.io/safe-defaults"
"""On the Secret with a job token: the job started under 0.13 or later, so all of a policy's defaults apply to it."""
VERSION_NOTICE = "version-skew-"
"""Begins the job's uid in a SiteJob that is no job, but shows at a hospital that it or the hub has to upgrade."""
AUTHORITY = "fedward.io/authority"
"""Fingerprint of the trusted CAs, on certificates' Secrets and on the sites' Leases."""


def site_namespace(site: str) -> str:
    return f"fedward-site-{site}"


def plan(job: str) -> str:
    return f"{job}-plan"


def aggregator(job: str) -> str:
    """Return the name of the Service, PersistentVolumeClaim and NetworkPolicy of a job's aggregator."""
    return f"{job}-aggregator"


def aggregator_tls(job: str) -> str:
    return f"{job}-aggregator-tls"


def aggregator_job(job: str, attempt: int) -> str:
    return f"{job}-aggregator-{attempt}"


def tracker(job: str) -> str:
    """Name the Job that logs a FederatedJob to MLflow, and its network policy."""
    return f"{job}-tracker"


def site_job(job: str, namespace: str) -> str:
    """Name a job's SiteJobs, uniquely among the jobs of all namespaces."""
    digest = hashlib.sha256(f"{namespace}/{job}".encode()).hexdigest()[:8]
    return f"{job}-{digest}"


def trainer_job(site_job: str, attempt: int) -> str:
    return f"{site_job}-{attempt}"


def job_token(site_job: str) -> str:
    """Name the Secret of a trainer's plan and job token."""
    return f"{site_job}-token"


def inspection_job(dataset: str, basis: str) -> str:
    return f"inspection-{dataset[:40].rstrip('-')}-{basis[:8]}"


def record_claim(dataset: str, digest: str) -> str:
    """Return the name of the PersistentVolumeClaim that holds a dataset's record of checked cases."""
    return f"checked-{dataset[:40].rstrip('-')}-{digest[:8]}"


def state(site_job: str) -> str:
    """Return the name of the PersistentVolumeClaim that holds the state from which a trainer resumes."""
    return f"{site_job}-state"


SIGNER = "fedward.io/site"
"""Signer name of a site's CertificateSigningRequests."""

INVITATION = "fedward-invitation"
"""The ServiceAccount with which an invited site joins. Deleting it invalidates the invitation's tokens."""

MEMBER = "fedward-site"
"""ServiceAccount of a site that has joined, until it is revoked."""

JOINED = "fedward.io/joined"
"""On that ServiceAccount: when the site joined, by the clock that also dates its certificates."""

STANDBY = "fedward-standby"
"""A ServiceAccount that may only renew a member's token, and the Secret with its own token, which does not expire."""

ACCOUNTS = (MEMBER, STANDBY, INVITATION)
"""All ServiceAccounts of a site at the hub."""

_USER = re.compile(rf"system:serviceaccount:fedward-site-(?P<site>[^:]+):(?P<account>{INVITATION}|{MEMBER})")


def certificate_request(site: str) -> str:
    return f"fedward-site-{site}"


def speaker(user: str) -> tuple[str, str] | None:
    """Parse a user name at the hub's API server into the site's name and its ServiceAccount; None for other users."""
    match = _USER.fullmatch(user)
    return (match["site"], match["account"]) if match else None
