"""Check a job against its dataset's end date and allowed namespaces, and against a refusal by hospital staff.

This module also describes the rules in force, and finds the settings of a policy that put patients' privacy at risk.
"""

from __future__ import annotations

import json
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
    """Yield an objection if the job's dataset is past its end date, and one if its namespace may not use it.

    The messages are shown to the researcher.
    """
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
    """Return until when the policy allows jobs to use this job's dataset; None if there is no end date.

    If the dataset has been removed from the policy, the date recorded in the SiteJob's status is returned.
    """
    dataset = policy.dataset(job.spec["dataset"]) if policy else None
    return dataset.ends if dataset else read_time(job.status.get("offeredUntil"))


def find_refusal(job: SiteJobView) -> Objection | None:
    """Return a reason code and a message for the researcher if hospital staff have declined a job; otherwise None.

    The message includes the reason that the staff gave, but not the name of the person who declined.
    """
    if not job.decliner:
        is_standing = job.was_declined and not job.approver
        return (reasons.DECLINED, "the hospital declined the job before its site was restored") if is_standing else None
    because = f": {job.decline_reason}" if job.decline_reason else ""
    return reasons.DECLINED, f"the hospital has declined the job{because}"


def describe_rules(policy: SitePolicySpec, dataset: str) -> str:
    """Return the approval and the privacy rules in force for a dataset, in one line and with the policy's names."""
    in_force = policy.for_dataset(dataset)
    privacy = in_force.privacy
    changed = set(privacy.model_dump(exclude_defaults=True))
    rules = privacy.model_dump(mode="json", by_alias=True, exclude_none=True, include={"min_cases", *changed})
    text = json.dumps({"approval": in_force.approval, **rules}, ensure_ascii=False)
    return text[1:-1].replace('"', "")


def risks(policy: SitePolicySpec) -> Iterator[Objection]:
    """Yield an objection if a policy runs jobs without approval, and one if it lets a single patient's scores leave."""
    terms = {dataset.name: policy.for_dataset(dataset.name) for dataset in policy.datasets}
    if names := [name for name, each in terms.items() if each.approval == "automatic"]:
        text = f"any researcher's code runs on {', '.join(names)} without approval; set approval: manual"
        yield reasons.APPROVAL_NOT_REQUIRED, text
    if names := [name for name, each in terms.items() if each.privacy.min_cases <= 1]:
        yield (
            reasons.NO_MIN_CASES,
            f"scores of a single patient of {', '.join(names)} can leave; set privacy.minCases: 5",
        )
