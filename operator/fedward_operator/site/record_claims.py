"""Decide which datasets have a claim on which their inspections keep the record of checked cases.

The record holds thumbnails of scans, so only a dataset that takes long to read gets a claim. No trainer mounts it. An
inspection never depends on it: without the claim, it reads every case.
"""

from __future__ import annotations

import hashlib
from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from fedward_operator import naming
from fedward_operator.api.policy import Dataset, SitePolicySpec
from fedward_operator.conditions import read_time
from fedward_operator.pods import JobView, PodView
from fedward_operator.site.views import RecordClaimView
from fedward_operator.waiting import PATIENCE
from fedward_protocol.datasets.erasure import Cause

_LONG_INSPECTION = timedelta(minutes=10)
_TRY_AGAIN = timedelta(hours=12)
"""How long inspections do without a claim after a pod could not start with it."""


@dataclass(slots=True)
class ClaimDecision:
    """What to do about the claims of records.

    Attributes:
        usable: the names of the claims that a new inspection may mount.
        create: the datasets that get a claim, each with the Job that then starts again.
        delete: the claims to delete, each with the cause for the audit log.
        give_up: the claims with which a pod could not start.
        restart: the Jobs that start again without their claim.
        due: the times at which the decision changes.
    """

    usable: set[str] = field(default_factory=set)
    create: list[tuple[Dataset, JobView]] = field(default_factory=list)
    delete: list[tuple[RecordClaimView, Cause]] = field(default_factory=list)
    give_up: list[RecordClaimView] = field(default_factory=list)
    restart: list[JobView] = field(default_factory=list)
    due: list[datetime] = field(default_factory=list)

    def has_come(self, moment: datetime, now: datetime) -> bool:
        """Return whether a moment has come, and otherwise add it to `due`."""
        if moment > now:
            self.due.append(moment)
        return moment <= now


def claim_name(dataset: Dataset) -> str:
    """Return the name of a dataset's claim. It changes with the volume of the scans, which may be in another zone."""
    identity = f"{dataset.name} {dataset.volume.model_dump_json(exclude_none=True)}"
    return naming.record_claim(dataset.name, hashlib.sha256(identity.encode()).hexdigest())


def decide_claims(
    policy: SitePolicySpec,
    claims: Sequence[RecordClaimView],
    jobs: Mapping[str, JobView],
    pods: Mapping[str, Sequence[PodView]],
    refused: Container[str],
    now: datetime,
) -> ClaimDecision:
    """Decide on the claims.

    Args:
        jobs: the unfinished inspections, by their dataset's name.
        pods: their pods, by the Job's uid.
        refused: the uids of the Jobs for which the cluster has refused a pod.
    """
    decision = ClaimDecision()
    by_name = {each.name: each for each in claims}
    kept = set()
    causes = {}
    for dataset in policy.datasets:
        name = claim_name(dataset)
        claim = by_name.get(name)
        job = jobs.get(dataset.name)
        own = [pod for pod in pods.get(job.uid, ()) if not pod.deleting] if job else []
        if cause := _objection(policy, dataset, now):
            causes[name] = cause
        # A running inspection ends first, or one that takes longer than retentionDays would never end.
        elif claim and not job and _has_expired(claim, policy, now, decision):
            causes[name] = Cause.RETENTION
        elif claim and not claim.deleting:
            kept.add(name)
            decision.due += filter(None, [dataset.ends])
            if claim.failed_at is None or now - claim.failed_at >= _TRY_AGAIN:
                decision.usable.add(name)
        elif job and not claim and name not in job.claims and _is_long(own, now, decision):
            decision.create.append((dataset, job))
        if job and name in job.claims:
            if name not in kept:
                decision.restart.append(job)
            elif claim and _does_not_start(job, own, refused, now, decision):
                decision.give_up.append(claim)
                decision.restart.append(job)
    unwanted = (each for each in claims if each.name not in kept and not each.deleting)
    decision.delete = [(each, causes.get(each.name, Cause.POLICY)) for each in unwanted]
    return decision


def allows_claims(policy: SitePolicySpec) -> bool:
    """Return whether a policy lets inspections keep a record of checked cases."""
    return policy.state_volume is None or policy.state_volume.enabled is not False


def _objection(policy: SitePolicySpec, dataset: Dataset, now: datetime) -> Cause | None:
    """Return why a dataset can have no claim; None if it can."""
    if not allows_claims(policy) or dataset.format == "files":  # the inspection of that format reads no scan
        return Cause.POLICY
    return Cause.LAST_DAY if dataset.ends and dataset.ends <= now else None


def _has_expired(claim: RecordClaimView, policy: SitePolicySpec, now: datetime, decision: ClaimDecision) -> bool:
    days = policy.retention_days
    return days is not None and decision.has_come((claim.created or now) + timedelta(days=days), now)


def _is_long(pods: Sequence[PodView], now: datetime, decision: ClaimDecision) -> bool:
    """Return whether an inspection has been reading for long. Waiting for a node or an image does not count."""
    starts = filter(None, (read_time(pod.running_since) for pod in pods if pod.phase == "Running"))
    return any(decision.has_come(start + _LONG_INSPECTION, now) for start in starts)


def _does_not_start(
    job: JobView, pods: Sequence[PodView], refused: Container[str], now: datetime, decision: ClaimDecision
) -> bool:
    waiting_since = [pod.created for pod in pods if pod.phase == "Pending"]
    if job.uid in refused and not (pods or job.suspended):
        waiting_since.append(job.created)
    return any(decision.has_come((read_time(since) or now) + PATIENCE, now) for since in waiting_since)
