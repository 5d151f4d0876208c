"""What several jobs together cost one patient, and whether that fits a budget.

Linear heads and scores are plain Gaussian releases, which compose exactly by adding their μ². For DP-SGD and for
researchers' programs only an (ε, δ) is known, and these are added.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from dataclasses import dataclass

from fedward_protocol.job_token import PatientBudget
from fedward_protocol.plan import Plan
from fedward_protocol.privacy.gaussian import gaussian_epsilon, gaussian_mu
from fedward_protocol.privacy.shared_noise import job_epsilon, job_mu

_ROUNDING = 1 + 1e-12
"""The tolerance for floating-point sums, in which three times 1e-5 is more than 3e-5."""
SEARCH_ERROR = 1 + 1e-6
"""More than the factor by which an ε changes if it is converted to μ and back."""


@dataclass(frozen=True, slots=True)
class JobLoss:
    """What one job costs a patient.

    Attributes:
        epsilon, delta: A bound on the job's privacy loss.
        gaussian: The sum of the μ² of its releases; None unless all of them are plain Gaussian ones.
    """

    epsilon: float = 0.0
    delta: float = 0.0
    gaussian: float | None = 0.0

    @classmethod
    def of_gaussian(cls, epsilon: float, delta: float) -> JobLoss:
        """Return the loss of Gaussian noise that was calibrated to (`epsilon`, `delta`)."""
        return cls(epsilon, delta, gaussian_mu(epsilon, delta) ** 2)

    def __add__(self, other: JobLoss) -> JobLoss:
        gaussian = None if self.gaussian is None or other.gaussian is None else self.gaussian + other.gaussian
        return JobLoss(self.epsilon + other.epsilon, self.delta + other.delta, gaussian)

    def at_least(self, other: JobLoss) -> JobLoss:
        """Return a bound for a patient who has either this loss or the other, but not both."""
        gaussian = None if self.gaussian is None or other.gaussian is None else max(self.gaussian, other.gaussian)
        return JobLoss(max(self.epsilon, other.epsilon), max(self.delta, other.delta), gaussian)


def round_cost(plan: Plan) -> float | None:
    """Return the μ² of one update for a training patient; None unless the update is a plain Gaussian release."""
    if plan.training.differential_privacy and plan.rounds.count and plan.model.sums_all_patients:
        return job_mu(plan) ** 2 / plan.rounds.count
    return None


def planned_loss(plan: Plan, site: str, sampled_epsilon: float | None = None) -> JobLoss | None:
    """Return what a job costs a patient of `site` if it runs as planned; None if it adds no noise for patients.

    Args:
        sampled_epsilon: The ε of all rounds of DP-SGD with a `noiseMultiplier`, which depends on the site's number of
            patients. Without it, the result for such a job covers only its scores and its δ.
    """
    noise, private = plan.evaluation.noise, plan.training.differential_privacy
    scores = JobLoss.of_gaussian(noise.epsilon, noise.delta) if noise else None
    if private is None or not plan.rounds.count or plan.is_external(site):
        return scores
    gaussian = job_mu(plan) ** 2 if plan.model.sums_all_patients else None
    training = JobLoss(job_epsilon(plan) or sampled_epsilon or 0.0, private.delta, gaussian)
    return training.at_least(scores or JobLoss())


def with_planned(spent: Mapping[str, JobLoss], planned: Mapping[str, JobLoss]) -> list[JobLoss]:
    """Return the losses of all jobs once the unfinished ones have spent what they plan. Both are given by job."""
    return [spent.get(job, JobLoss()).at_least(planned.get(job, JobLoss())) for job in {*spent, *planned}]


def compose(jobs: Collection[JobLoss], budget: PatientBudget | None = None) -> tuple[float, float]:
    """Return an (ε, δ) that holds for all jobs together.

    Gaussian releases have an ε for every δ. It is stated at the budget's δ, or else at the sum of the jobs' δ.
    """
    added_epsilon, added_delta = _added(jobs)
    delta = budget.delta if budget else added_delta
    other_epsilon, other_delta = _added([job for job in jobs if job.gaussian is None])
    gaussian = math.fsum(job.gaussian or 0.0 for job in jobs)
    if not gaussian or delta <= other_delta:
        return added_epsilon, added_delta
    epsilon = other_epsilon + gaussian_epsilon(math.sqrt(gaussian), delta - other_delta)
    is_no_gain = added_epsilon <= epsilon * SEARCH_ERROR and added_delta <= delta * _ROUNDING
    return (added_epsilon, added_delta) if is_no_gain else (epsilon, delta)


def excess(jobs: Collection[JobLoss], budget: PatientBudget) -> str | None:
    """Return a phrase on how the jobs together exceed the budget; None if they fit."""
    epsilon, delta = compose(jobs, budget)
    if epsilon <= budget.epsilon * _ROUNDING and delta <= budget.delta * _ROUNDING:
        return None
    limits = f"{budget.epsilon:.4g} and {budget.delta:.4g}"
    return f"patients' ε would be {epsilon:.4g} and δ {delta:.4g}, the budget is {limits}"


def _added(jobs: Collection[JobLoss]) -> tuple[float, float]:
    return math.fsum(job.epsilon for job in jobs), math.fsum(job.delta for job in jobs)
