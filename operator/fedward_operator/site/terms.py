"""Who may use a dataset and until when, a person's refusal of a job, and what makes a policy risky."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime

from fedward_operator import reasons
from fedward_operator.api.job import SiteJobSpec
from fedward_operator.api.policy import SitePolicySpec
from fedward_operator.conditions import read_time
from fedward_operator.site.views import SiteJobView

Objection = tuple[str, str]
"""A reason and its message."""


def breaks_terms(job: SiteJobSpec, policy: SitePolicySpec, now: datetime) -> Iterator[Objection]:
    """Yield what the terms of a job's dataset forbid. The researcher reads the messages."""
    dataset = policy.dataset(job.dataset)
    if dataset is None:
        return
    if dataset.has_ended(now):
        yield reasons.TERMS_ENDED, f'the dataset "{dataset.name}" was offered until {dataset.until}'
    if dataset.namespaces is not None and job.job.namespace not in dataset.namespaces:
        yield (
            reasons.NAMESPACE_NOT_ALLOWED,
            f'the dataset "{dataset.name}" is not offered to the namespace {job.job.namespace}',
        )


def offered_until(job: SiteJobView, policy: SitePolicySpec | None) -> datetime | None:
    """Return when the hospital stops offering a job's dataset; None if there is no end.

    If the dataset has been removed from the policy, the time that the SiteJob's status has recorded counts.
    """
    dataset = policy.dataset(job.spec["dataset"]) if policy else None
    return dataset.ends if dataset else read_time(job.status.get("offeredUntil"))


def find_refusal(job: SiteJobView) -> Objection | None:
    """Return what the researcher sees of a person's refusal: the reason that was given, and never the name."""
    if not job.decliner:
        is_standing = job.was_declined and not job.approver
        return (reasons.DECLINED, "the hospital declined the job before its site was restored") if is_standing else None
    because = f": {job.decline_reason}" if job.decline_reason else ""
    return reasons.DECLINED, f"the hospital has declined the job{because}"


def risks(policy: SitePolicySpec) -> Iterator[Objection]:
    """Yield what a data-protection officer would object to in a policy."""
    terms = {dataset.name: policy.for_dataset(dataset.name) for dataset in policy.datasets}
    if names := [name for name, each in terms.items() if each.approval == "automatic"]:
        text = f"any researcher's code runs on {', '.join(names)} without approval; set approval: manual"
        yield reasons.APPROVAL_NOT_REQUIRED, text
    if names := [name for name, each in terms.items() if each.privacy.min_cases <= 1]:
        yield (
            reasons.NO_MIN_CASES,
            f"scores of a single patient of {', '.join(names)} can leave; set privacy.minCases: 5",
        )
