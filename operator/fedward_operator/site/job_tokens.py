"""Turn a hospital's policy into the job token by which its gateway enforces it, on a cluster and in a local run."""

from __future__ import annotations

from typing import Any

from fedward_operator.api.policy import SitePolicySpec
from fedward_protocol.job_token import Budget, JobToken
from fedward_protocol.plan import Plan
from fedward_protocol.site_events import DatasetBudgets


def budgets_of(policy: SitePolicySpec, dataset: str) -> DatasetBudgets:
    """Return a dataset's privacy budgets, given the result of `for_dataset`."""
    budget = policy.privacy.budget
    return DatasetBudgets(
        budget=Budget(epsilon=budget.epsilon, delta=budget.delta) if budget else None,
        patient_budget=policy.privacy.patient_budget,
        same_patients=policy.same_patients(dataset),
    )


def job_token(policy: SitePolicySpec, plan: Plan, dataset: str, **identity: Any) -> JobToken:
    """Return a job token with every limit that the policy sets for a job.

    Args:
        policy: the result of `for_dataset`, which has the dataset's own privacy settings.
        plan: the job's plan.
        dataset: the name of the job's dataset in the policy.
        identity: the token's other fields, which say whom it admits to which job, and for how long.
    """
    privacy = policy.privacy
    budgets = budgets_of(policy, dataset)
    return JobToken(
        dataset=dataset,
        required_filters=privacy.required_filters,
        budget=budgets.budget,
        patient_budget=budgets.patient_budget,
        noisy_scores=privacy.needs_noisy_scores,
        same_patients=budgets.same_patients,
        min_cases=privacy.min_cases,
        hides_training_cases=privacy.require_secure_aggregation and not plan.rounds.count,
        evaluation=privacy.evaluation,
        exports=policy.export.metrics,
        crash_place=bool(policy.export.crash_place),
        bandwidth=policy.bandwidth,
        keep_models=policy.keep_models,
        keep_case_scores=bool(policy.keep_case_scores),
        **identity,
    )
