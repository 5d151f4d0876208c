"""Read the status of a Kubernetes object with its type, so that mypy finds a misspelt field.

Each function returns an empty result for an object that has no status yet.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Literal, TypedDict, final

from fedward_operator.api.typed_dicts import (
    ChoiceInStatusDict,
    ConditionDict,
    DataWarningInStatusDict,
    FederatedJobStatusDict,
    SiteInJobDict,
    SiteJobStatusDict,
    SitePolicyStatusDict,
)
from fedward_operator.manifests import Manifest


@final
class EndedJobDict(TypedDict, total=False):
    """The part of an ended FederatedJob from which its report is written. Only `state` is always present.

    `reason` and `message` are those of a failure. `image` and `tracking` come from the job's spec.
    """

    state: Literal["Running", "Completed", "Failed", "Stopped"]
    attempt: int
    startTime: str | None
    completionTime: str | None
    reason: str | None
    message: str | None
    conditions: Sequence[ConditionDict]
    dataWarnings: list[DataWarningInStatusDict] | None
    choices: Sequence[ChoiceInStatusDict]
    image: str | None
    tracking: dict[str, Any]


def status_of_job(job: Manifest) -> FederatedJobStatusDict:
    return job.get("status") or {}


def training_start(status: FederatedJobStatusDict) -> str | None:
    """Return the time from which a report counts, which leaves out the wait for approvals."""
    if released := status.get("releaseTime"):
        return released
    if status.get("state") == "Failed" and not status.get("round"):
        return status.get("completionTime")
    return status.get("startTime")  # the job's release was not recorded


def status_of_site_job(site_job: Manifest) -> SiteJobStatusDict:
    return site_job.get("status") or {}


def status_of_policy(policy: Manifest) -> SitePolicyStatusDict:
    return policy.get("status") or {}


def conditions_of(found: Manifest) -> Sequence[ConditionDict]:
    """Return the conditions of an object of any kind."""
    return (found.get("status") or {}).get("conditions") or ()


def describe_site(site: SiteInJobDict) -> str:
    """Return a site's part of the message of a job's condition Degraded."""
    details = f" ({site['message']})" if site.get("message") else ""
    return f"{site['name']}: {site.get('reason') or site['state']}{details}"
