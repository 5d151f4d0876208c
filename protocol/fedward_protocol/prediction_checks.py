"""When a model carries the profiles of `training.predictionChecks`. Hub, trainer and review follow the same rule."""

from __future__ import annotations

from collections.abc import Iterator

from fedward_protocol.plan import Plan
from fedward_protocol.profiles import FEWEST_PROFILED_PATIENTS, PROFILES

POOR_DICE = 0.7
"""A result with a lower Dice is a failure that the confidence should find."""

COVARIANCE_WARNING = (
    "this model has the scan profile of version 0.5, with which anyone who has a scan can tell whether it was used for "
    "training; pass on only the copy that `fedward models strip MODEL --out COPY` writes"
)


def conflicts(plan: Plan) -> Iterator[str]:
    """Yield why a job cannot have the profiles that it asks for, each time with the remedy."""
    if not (plan.training.prediction_checks and plan.rounds.count):
        return
    if plan.training.differential_privacy or plan.evaluation.noise:
        yield "would release statistics of patients that the job's ε does not cover; remove it"
    if not all(map(plan.model.may_change, PROFILES)):
        yield f"needs {' and '.join(PROFILES)} in model.trainable; add them, or remove it"


def sends_profiles(plan: Plan) -> bool:
    """Return whether the sites' updates have profiles. With a conflict they have none, whatever the hub has planned."""
    is_wanted = plan.model.is_built_in and plan.training.prediction_checks and plan.rounds.count
    return bool(is_wanted) and not any(conflicts(plan))


def why_uncalibrated(plan: Plan) -> str:
    """Return why a model lacks a usable profile, as a clause that can follow "because"."""
    if plan.training.differential_privacy:
        return "a job with differential privacy releases no profile of its scans"
    if not plan.training.prediction_checks:
        return "the model was trained without training.predictionChecks"
    if not plan.training.coarse_profile:
        return "the model was trained without training.coarseProfile, which needs version 0.6 at the hub and all sites"
    return (
        f"the model has no usable profile of them; that takes a site with {FEWEST_PROFILED_PATIENTS} training "
        "patients, two rounds, enough validation patients, the pretrained encoder, and updates that are averaged "
        "without noise or gaps"
    )
