"""Let a job that started before 0.13 go on under the terms of its start, unless the hospital tightens its policy.

Those releases allowed what a policy left out. The job's token records the terms, and outlasts its trainers.
"""

from __future__ import annotations

from collections.abc import Collection

from fedward_operator.api.job import PodTemplate
from fedward_operator.api.job.site_job import StartingTerms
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
    policy: SitePolicySpec, token: TokenSubject, defaulted: Collection[str], pod: PodTemplate | None = None
) -> SitePolicySpec:
    """Return the policy for one job, without the defaults that are stricter than the terms of the job's start.

    Args:
        token: The job's last token.
        defaulted: Those of `APPROVAL` and `MIN_CASES` that the hospital has not written itself.
        pod: What the job requests for its trainer's pod.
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
    policy = policy.model_copy(update=changes)
    return _granting(policy, pod) if pod else policy


def _granting(policy: SitePolicySpec, pod: PodTemplate) -> SitePolicySpec:
    """Return the policy with a job's requests in place of the lists that the hospital has left out."""
    changes: dict[str, object] = {}
    if policy.allowed_tolerations is None:
        changes["allowed_tolerations"] = pod.tolerations
    if policy.allowed_priority_classes is None and pod.priority_class_name:
        changes["allowed_priority_classes"] = (pod.priority_class_name,)
    return policy.model_copy(update=changes)


def summarise_terms(policy: SitePolicySpec, dataset: str) -> StartingTerms:
    """Return what a job's status shows of a policy from `under_starting_terms`. A reviewer may not read the token."""
    rules = policy.for_dataset(dataset)
    return StartingTerms(
        approval=rules.approval,
        min_cases=rules.privacy.min_cases,
        noisy_scores=rules.privacy.needs_noisy_scores,
    )


def with_summarised_terms(rules: SitePolicySpec, terms: StartingTerms, pod: PodTemplate) -> SitePolicySpec:
    """Return the policy for a job's dataset as it applies to the job, whose status has these `terms`."""
    privacy = rules.privacy.model_copy(update={"min_cases": terms.min_cases})
    if not terms.noisy_scores:
        privacy = _PrivacyWithExactScores.model_validate(dict(privacy))
    return _granting(rules.model_copy(update={"approval": terms.approval, "privacy": privacy}), pod)
