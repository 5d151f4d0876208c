"""Decide whether a model stores profiles: statistics of its scans, with which prediction flags doubtful results."""

from __future__ import annotations

from collections.abc import Iterator

from fedward_protocol.plan import Plan
from fedward_protocol.profiles import FEWEST_PROFILED_PATIENTS, PROFILES

POOR_DICE = 0.7
"""A prediction with a lower Dice counts as a failure, which the model's confidence should have flagged."""

COVARIANCE_WARNING = (
    "this model has the scan profile of version 0.5, with which anyone who has a scan can tell whether it was used for "
    "training; pass on only the copy that `fedward models strip MODEL --out COPY` writes"
)


def conflicts(plan: Plan) -> Iterator[str]:
    """Yield each reason why a job's `training.predictionChecks` conflicts with its other settings, with the remedy."""
    if not (plan.training.prediction_checks and plan.rounds.count):
        return
    if plan.training.differential_privacy or plan.evaluation.noise:
        yield "would release statistics of patients that the job's ε does not cover; remove it"
    if not all(map(plan.model.may_change, PROFILES)):
        yield f"needs {' and '.join(PROFILES)} in model.trainable; add them, or remove it"


def sends_profiles(plan: Plan) -> bool:
    """Return whether the sites add statistics of their scans to their updates, for `training.predictionChecks`.

    They do not if that setting conflicts with another one, even if the hub has put it into the plan.
    """
    is_wanted = plan.model.is_built_in and plan.training.prediction_checks and plan.rounds.count
    return bool(is_wanted) and not any(conflicts(plan))


def why_uncalibrated(plan: Plan) -> str:
    """Return why a model has no usable statistics of its training scans, as a clause that can follow "because"."""
    if plan.training.differential_privacy:
        return "a job with differential privacy releases no profile of its scans"
    if not plan.training.prediction_checks:
        return "the model was trained without training.predictionChecks"
    if not plan.training.coarse_profile:
        return "the model was trained without training.coarseProfile"
    return (
        f"the model has no usable profile of them; that takes a site with {FEWEST_PROFILED_PATIENTS} training "
        "patients, the pretrained encoder, and updates that are averaged without noise or gaps"
    )
