"""Decide when a trainer's volume and pods are deleted.

They hold patient data: the preprocessed scans, and the names of cases in scores and logs.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta

from fedward_operator import conditions, reasons
from fedward_operator.api.policy import SitePolicySpec
from fedward_operator.site.admission import Pending, Rejected
from fedward_operator.site.decide import ObservedSiteJob, SiteJobStage
from fedward_operator.site.terms import offered_until
from fedward_operator.site.views import SiteJobView
from fedward_protocol.datasets.erasure import Cause
from fedward_protocol.plan import Plan

_ENDINGS = {reasons.DECLINED: Cause.DECLINE, reasons.TERMS_ENDED: Cause.LAST_DAY}
_AFTER_REMOVAL = timedelta(days=1)
"""The time to correct a mistyped name of a dataset, before its jobs lose their volumes."""


@dataclass(frozen=True, slots=True)
class Expiry:
    """Why a trainer's state is deleted, and in how many seconds."""

    cause: Cause
    seconds: float = 0.0


def kept_until(job: SiteJobView, policy: SitePolicySpec | None, now: datetime) -> datetime | None:
    """Return the end of the dataset's terms to record for a job. Removing the dataset from the policy sets one.

    An unfinished job with local layers gets none, because they exist nowhere else and the name may only have changed.
    """
    until = offered_until(job, policy)
    if policy is None or policy.dataset(job.spec["dataset"]) is not None:
        return until
    admitted = conditions.find(job.status.get("conditions") or (), "Admitted")
    # Only when it happens: an upgrade deletes nothing of the datasets that were removed before it.
    if admitted is None or admitted.get("reason") == reasons.DATASET_NOT_OFFERED:
        return until
    is_unfinished = conditions.find_outcome(job.status.get("conditions") or ()) is None
    if is_unfinished and may_have_local_layers(job.spec["plan"]):
        return until
    return min(until, now + _AFTER_REMOVAL) if until else now + _AFTER_REMOVAL


def may_have_local_layers(plan: str) -> bool:
    """Return whether a trainer's volume may hold layers that never leave the site, given its SiteJob's plan."""
    try:
        return bool(Plan.parse(plan.encode()).model.local)
    except ValueError:  # the plan of a later release
        return True


def find_expiry(seen: ObservedSiteJob, stage: SiteJobStage, retention_days: int | None) -> Expiry | None:
    """Return why and when the stored state of a SiteJob's trainer must be deleted; None if it stays.

    Act on the result before writing the new status. A job's rejection causes a deletion only as long as the status does
    not show that rejection yet.
    """
    recorded = seen.status.get("conditions") or ()
    verdict = seen.verdict
    admitted = conditions.find(recorded, "Admitted") or {}
    # Only when it happens: an upgrade deletes nothing of the jobs that were declined before it.
    if isinstance(verdict, Rejected) and verdict.reason in _ENDINGS and admitted.get("reason") != verdict.reason:
        return Expiry(_ENDINGS[verdict.reason])
    is_outside_window = isinstance(verdict, Pending) and verdict.reason == reasons.OUTSIDE_WINDOW
    is_active = stage is SiteJobStage.RUNNING or (stage is SiteJobStage.WAITING and is_outside_window)
    if retention_days is None or is_active:
        return None
    running = conditions.find(recorded, "Running") or {}
    since = None if running.get("status") == "True" else conditions.read_time(running.get("lastTransitionTime"))
    left = (since or seen.now) + timedelta(days=retention_days) - seen.now
    return Expiry(Cause.RETENTION, max(left.total_seconds(), 0.0))
