"""Decide which datasets have a claim on which their inspections keep the record of checked cases.

The record holds thumbnails of scans, so only a dataset that takes long to read gets a claim. No trainer mounts it. An
inspection never depends on it: without the claim, it reads every case.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from fedward_operator import naming
from fedward_operator.api.policy import Dataset, SitePolicySpec
from fedward_operator.conditions import read_time
from fedward_operator.pods import JobView, PodView
from fedward_operator.site.views import RecordClaimView
from fedward_operator.waiting import PATIENCE

_LONG_INSPECTION = timedelta(minutes=10)
_TRY_AGAIN = timedelta(hours=12)
"""How long inspections do without a claim after a pod could not start with it."""


@dataclass(slots=True)
class ClaimDecision:
    """What to do about the claims of records.

    Attributes:
        usable: the names of the claims that a new inspection may mount.
        create: the datasets that get a claim, each with the Job that then starts again.
        give_up: the claims with which a pod could not start.
        restart: the Jobs that start again without their claim.
        due: the times at which the decision changes.
    """

    usable: set[str] = field(default_factory=set)
    create: list[tuple[Dataset, JobView]] = field(default_factory=list)
    delete: list[RecordClaimView] = field(default_factory=list)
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
    now: datetime,
) -> ClaimDecision:
    """Decide on the claims, given the unfinished inspections by their dataset's name, and their pods by their uid."""
    decision = ClaimDecision()
    is_allowed = policy.state_volume is None or policy.state_volume.enabled is not False
    by_name = {each.name: each for each in claims}
    kept = set()
    for dataset in policy.datasets:
        name = claim_name(dataset)
        claim = by_name.get(name)
        job = jobs.get(dataset.name)
        own = [pod for pod in pods.get(job.uid, ()) if not pod.deleting] if job else []
        may_have = is_allowed and not (dataset.ends and dataset.ends <= now)
        # A running inspection ends first, or one that takes longer than retentionDays would never end.
        if may_have and claim and not claim.deleting and (job or not _has_expired(claim, policy, now, decision)):
            kept.add(name)
            decision.due += filter(None, [dataset.ends])
            if claim.failed_at is None or now - claim.failed_at >= _TRY_AGAIN:
                decision.usable.add(name)
        if job and name in job.claims:
            if name not in kept:
                decision.restart.append(job)
            elif claim and _has_been("Pending", PATIENCE, own, now, decision):
                decision.give_up.append(claim)
                decision.restart.append(job)
        elif job and may_have and claim is None and _has_been("Running", _LONG_INSPECTION, own, now, decision):
            decision.create.append((dataset, job))
    decision.delete = [each for each in claims if each.name not in kept and not each.deleting]
    return decision


def _has_expired(claim: RecordClaimView, policy: SitePolicySpec, now: datetime, decision: ClaimDecision) -> bool:
    days = policy.retention_days
    return days is not None and decision.has_come((claim.created or now) + timedelta(days=days), now)


def _has_been(phase: str, time: timedelta, pods: Sequence[PodView], now: datetime, decision: ClaimDecision) -> bool:
    return any(decision.has_come((read_time(pod.created) or now) + time, now) for pod in pods if pod.phase == phase)
