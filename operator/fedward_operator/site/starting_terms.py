"""Let a job that started before 0.13 go on under the terms of its start, unless the hospital tightens its policy.

Those releases allowed what a policy left out. The job's token records the terms, and outlasts its trainers.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from fedward_operator.api.job import Toleration
from fedward_operator.api.policy import Privacy, SitePolicySpec
from fedward_protocol.job_token import TokenSubject

APPROVAL = "approval"
MIN_CASES = "privacy.minCases"


class _PrivacyWithExactScores(Privacy):
    """The rules of a job that started when a budget for patients let exact scores leave."""

    @property
    def needs_noisy_scores(self) -> bool:
        return False


def under_starting_terms(
    policy: SitePolicySpec, token: TokenSubject, defaulted: Collection[str], tolerations: Sequence[Toleration] = ()
) -> SitePolicySpec:
    """Return the policy for one job, without the defaults that are stricter than the terms of the job's start.

    Args:
        token: The job's last token.
        defaulted: Those of `APPROVAL` and `MIN_CASES` that the hospital has not written itself.
        tolerations: What the job requests.
    """
    privacy = policy.privacy
    # An edit with kubectl changes the value, but not the chart's list.
    if MIN_CASES in defaulted and privacy.min_cases == Privacy().min_cases:
        privacy = privacy.model_copy(update={"min_cases": min(privacy.min_cases, token.min_cases)})
    if token.patient_budget is not None and not token.noisy_scores:
        privacy = _PrivacyWithExactScores.model_validate(dict(privacy))

    changes: dict[str, object] = {"privacy": privacy}
    if APPROVAL in defaulted and token.approval is None:
        changes["approval"] = "automatic"
    if policy.allowed_tolerations is None:
        changes["allowed_tolerations"] = tuple(tolerations)
    return policy.model_copy(update=changes)
