"""What is left of a hospital's privacy budgets, and whether a job fits into them."""

from __future__ import annotations

import math
from collections.abc import Iterator

from fedward_cli.privacy.account import Account
from fedward_cli.study.subject import Subject
from fedward_protocol.datasets.traits import DECLARE_PATIENTS
from fedward_protocol.privacy.composition import JobLoss, compose, excess, planned_loss, with_planned
from fedward_protocol.privacy.loss import MEANINGFUL_DELTA, MEANINGFUL_EPSILON


def total(subject: Subject) -> str:
    """Return a sentence on the total ε that all jobs have spent on the dataset, even if it has no budget."""
    spent = subject.spent
    if spent is None:
        return "Every other job on this dataset adds to the risk. Their total privacy loss (ε) is not known."
    if math.isinf(spent.patients) and not spent.updates:
        return "Earlier jobs on this dataset sent updates without noise, so the total privacy loss (ε) has no limit."
    amount = f"{spent.updates:.3g} through filters" if math.isinf(spent.patients) else f"{_spent(subject):.3g}"
    return (
        f"The total privacy loss recorded for this dataset so far is ε = {amount}. This does not count scores sent "
        "without noise."
    )


def remaining(subject: Subject) -> Iterator[str]:
    """Yield what is left of each budget that the policy sets."""
    if subject.policy is None:
        return
    privacy, spent = subject.policy.privacy, subject.spent
    if privacy.budget:
        yield _left("your budget", privacy.budget.epsilon, spent.updates if spent else 0, is_known=spent is not None)
    if privacy.patient_budget:
        limit = privacy.patient_budget.epsilon
        yield _left("your patients' budget", limit, _spent(subject), is_known=spent is not None)
    others = subject.policy.same_patients(subject.plan.data.dataset)
    if others and (privacy.budget or privacy.patient_budget):
        yield f"jobs on {', '.join(others)} spend the same budget"


def _spent(subject: Subject) -> float:
    """Return the ε that jobs have cost a patient so far, as the budget counts it; 0 if that is not known."""
    stated = subject.spent.patients if subject.spent else 0
    if subject.job_losses is None or subject.policy is None or math.isinf(stated):
        return stated
    return compose(subject.job_losses.spent.values(), subject.policy.privacy.patient_budget)[0]


def _with_this_job(subject: Subject, account: Account) -> list[JobLoss]:
    """Return the losses of all jobs on the dataset once this job and the other unfinished ones have ended."""
    own = planned_loss(subject.plan, subject.site, account.training.epsilon if account.training else None) or JobLoss()
    if (known := subject.job_losses) is None:
        return [JobLoss(_spent(subject), gaussian=None), own]
    return with_planned(known.spent, {**known.reserved, subject.plan.job.uid: own})


def _left(name: str, limit: float, spent: float | None, *, is_known: bool) -> str:
    if not is_known:
        return f"{name} is {limit:g}, and what is left of it is not known"
    left = 0 if spent is None else max(limit - spent, 0)  # updates without a guarantee have spent all
    return f"{left:.3g} of {name} of {limit:g} is left"


def unlimited_sums(subject: Subject, account: Account) -> Iterator[str]:
    """Yield a warning if the policy does not limit the total ε of all jobs, or if this job makes it too large."""
    if account.privacy.limits_only_single_jobs:
        yield (
            "Your policy limits the ε of each job (maxEpsilon), but not their sum, so repeated jobs can average the "
            "noise away. Set privacy.patientBudget."
        )
    reached, _ = compose(_with_this_job(subject, account), account.privacy.patient_budget)
    if 0 < _spent(subject) < math.inf and reached > MEANINGFUL_EPSILON:
        yield (
            f"With this job, the total ε of the dataset can reach {reached:.3g}. "
            f"Above {MEANINGFUL_EPSILON:g}, ε gives no meaningful protection."
        )


def problems(subject: Subject, account: Account) -> Iterator[str]:
    """Yield a warning if a privacy budget of the site may stop the job, or allows too large a δ to protect anyone."""
    privacy, spent = account.privacy, subject.spent
    if subject.ledger_doubt:
        yield f"The ε that is already spent is not known: {subject.ledger_doubt}."
    for budget in (privacy.budget, privacy.patient_budget):
        if budget and budget.delta > MEANINGFUL_DELTA:
            yield (
                f"Your budget allows δ = {budget.delta:g}. Above {MEANINGFUL_DELTA:g}, ε gives no meaningful "
                "protection."
            )
    if privacy.budget and account.sends_updates:
        earlier = spent.updates if spent else 0
        if account.whole_site is None or earlier is None:
            yield "Your privacy budget blocks all updates, because this job or an earlier one has no guarantee."
        elif (account.whole_site.epsilon or 0) + earlier > privacy.budget.epsilon:
            yield "This job may not fit your budget; your site then refuses it before any update leaves."
    yield from _problems_for_patients(subject, account)


def _problems_for_patients(subject: Subject, account: Account) -> Iterator[str]:
    privacy = account.privacy
    losses = [each for each in (account.training, account.held_out) if each]
    if privacy.patient_budget and losses:
        if account.declares_patients is False and not subject.objection:
            yield f"Your budget for patients refuses new jobs until patients are declared: {DECLARE_PATIENTS}."
        if math.isinf(_spent(subject)):
            yield "Your budget for patients stops updates and noisy scores, because an earlier job had no guarantee."
        elif problem := excess(_with_this_job(subject, account), privacy.patient_budget):
            yield f"This job cannot finish within your budget for patients: {problem}."
        elif any(each.epsilon is None for each in losses):
            yield "This job may not fit your budget for patients; your site then refuses or stops it."
