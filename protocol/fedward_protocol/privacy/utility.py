"""Estimate before a job starts whether its noise leaves anything to learn."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence

from fedward_protocol.classifier import has_exact_head
from fedward_protocol.datasets.patient_split import estimate_training
from fedward_protocol.findings import Finding, doubt
from fedward_protocol.plan import Filter, GaussianNoise, Percentile, Plan, SparseVector
from fedward_protocol.privacy.sampled import Sampling
from fedward_protocol.privacy.shared_noise import job_mu, noise_parts

MOST_NOISE = 0.5
"""The largest acceptable `noise_to_signal`. Above it, the models measured on real data lost much of their accuracy."""
_MAX_PROBE_NOISE = 1.0
"""The same for a DINOv2Probe, which was measured to lose less than 0.1 Dice up to this ratio."""
_MIN_KEPT = 0.1
"""A linear head is refused if the filter `percentile` keeps a smaller share of each update than this.

The head was measured to keep its AUC with 0.1, and to lose it with 0.01.
"""


def noise_to_signal(plan: Plan, parameters: int, patients: Sequence[int]) -> float:
    """Return the L2 norm of the noise in a private job's mean gradient, divided by the largest norm of that gradient.

    The mean is over all steps and sites. With a `targetEpsilon`, more steps need just as much more noise as they
    average out, so the result does not depend on them.

    Args:
        plan: The plan of a built-in task with differential privacy.
        parameters: The number of trained parameters.
        patients: The number of training patients at each site.
    """
    weights = [plan.aggregation.weight_of(count) for count in patients]
    deviations = (weight / count / _mu(plan, count) for weight, count in zip(weights, patients, strict=True))
    return math.sqrt(parameters / noise_parts(plan)) * math.hypot(*deviations) / sum(weights)


def _mu(plan: Plan, patients: int) -> float:
    """Estimate a site's Gaussian-DP μ: one patient's contribution to all steps, divided by the noise's deviation."""
    training = plan.training
    assert training.differential_privacy is not None
    multiplier = training.differential_privacy.noise_multiplier
    if multiplier is None or plan.model.sums_all_patients:
        return job_mu(plan)
    sampling = Sampling.of(plan, patients)
    return sampling.rate * math.sqrt(sampling.steps) / multiplier


def can_be_estimated(plan: Plan) -> bool:
    """Return whether a job trains a built-in task with differential privacy, so that its noise can be estimated."""
    return plan.model.is_built_in and plan.training.differential_privacy is not None and plan.rounds.count > 0


def training_patients(plan: Plan, patients: int) -> int:
    """Return about how many of a site's patients train."""
    return estimate_training(patients, plan.data.validation_fraction + plan.data.test_share)


def learning_warning(plan: Plan, parameters: int, site_patients: Sequence[int]) -> Finding | None:
    """Return a warning if a job would spend its ε on a model that hardly learns.

    Args:
        parameters: The number of trained parameters.
        site_patients: The number of patients at each training site, including those that the job holds out.
    """
    patients = [training_patients(plan, count) for count in site_patients]
    if not can_be_estimated(plan) or not patients:
        return None
    if plan.model.is_probe:  # neither its biases nor the background's weights train
        parameters = (parameters // len(plan.output_names) - 1) * len(plan.data.region_names)
    ratio = noise_to_signal(plan, parameters, patients)
    most = _MAX_PROBE_NOISE if plan.model.is_probe else MOST_NOISE
    if ratio <= most:
        return None
    return doubt(
        f"the model will probably learn little for its ε: with {parameters:,} trained parameters and about "
        f"{sum(patients):,} training patients, the noise is {ratio:,.1f} times the signal, and should be below "
        f"{most:g}",
        "train fewer parameters, or use more patients or less noise",
    )


def filter_conflict(plan: Plan, filters: Iterable[Filter]) -> str | None:
    """Return why a job is refused if filters, of the job or of a site, would destroy the exact fit of a linear head."""
    harmful = {
        rule.name
        for rule in filters
        if isinstance(rule, GaussianNoise | SparseVector) or (isinstance(rule, Percentile) and rule.keep < _MIN_KEPT)
    }
    if not (harmful and has_exact_head(plan) and plan.rounds.count):
        return None
    names = " and ".join(sorted(harmful))
    return f"a linear head cannot be fitted through {names}, which also changes its solver's memory"
