"""Compute the differential-privacy noise that one site adds to a sum over its patients."""

from __future__ import annotations

import math

import numpy as np

from fedward_protocol.plan import Plan
from fedward_protocol.privacy.shared_noise import conflicts, noise_parts, settings_of
from fedward_protocol.secure_aggregation import SHARED_NOISE_EXPONENT, reference_weight, resolution

_MIN_STEPS = 4
"""The fewest quantisation steps of secure aggregation that one standard deviation of a site's noise must span.

From about two on, rounding acts like independent noise. Coarser steps would round the noise away.
"""
_MAX_DEVIATIONS = 12
"""The range of secure aggregation must leave room for noise of this many standard deviations."""


def site_noise(plan: Plan, multiplier: float, sensitivity: float, patients: int, largest_weight: float = 0.0) -> float:
    """Return the standard deviation of the noise that a site adds to its sum over patients.

    The site divides the noisy sum by `patients`, and submits with that number of samples. Its update must be linear in
    this mean, with factors of about 1, the learning rate or a centering step.

    Args:
        multiplier: the standard deviation of the whole noise divided by `sensitivity`; the same at all sites.
        sensitivity: the largest L2 norm of one patient's contribution to the sum.
        patients: the site's number of training patients.
        largest_weight: the largest magnitude in the model that the site received.

    Raises:
        ValueError: the plan's settings do not allow shared noise, or rounding or overflow would change the noise.
    """
    if settings_of(plan) is None:
        return multiplier * sensitivity
    if conflict := next(conflicts(plan), None):
        raise ValueError(conflict)
    part = multiplier * sensitivity / math.sqrt(noise_parts(plan))
    _check_arithmetic(plan, part, sensitivity, patients, largest_weight)
    # A site above the cap is scaled down in the sum. Its noise must not be, because it protects the other sites too.
    return part * (patients / plan.counted_cases(patients))


def _check_arithmetic(plan: Plan, part: float, sensitivity: float, patients: int, largest_weight: float) -> None:
    """Raise ValueError if rounding would remove a site's noise, or the update could overflow in secure aggregation.

    `part` is the standard deviation of the site's share of the noise. The check reads no scan and no label.
    """
    rate = plan.training.optimizer.lr
    reference = reference_weight(plan)
    counted = plan.counted_cases(patients)
    share = counted / reference  # the range applies to the weighted update
    largest = max(1.0, rate) * (share * sensitivity + _MAX_DEVIATIONS * part / reference)
    if largest > 2**SHARED_NOISE_EXPONENT:
        raise ValueError(
            "with shared noise an update could exceed the range of secure aggregation; lower training.optimizer.lr or "
            "maxGradNorm, or raise training.weightCap"
        )
    private = plan.training.differential_privacy
    steps = private.centering_steps if private else ()
    coarsest = min(1.0, rate, *steps) * part / _MIN_STEPS
    if resolution(plan, SHARED_NOISE_EXPONENT) * reference > coarsest:
        raise ValueError(
            "secure aggregation would round the shared noise away; lower training.weightCap, or raise "
            "training.optimizer.lr or maxGradNorm"
        )
    # An update can be the difference to a weight that the hub has chosen. If that were near the end of the range,
    # the gateway's refusal would tell about this site's sum, which has only a part of the noise.
    if not largest + share * largest_weight <= 2**SHARED_NOISE_EXPONENT:
        raise ValueError(
            f"the model has a weight of {largest_weight:.3g}, with which an update could exceed the range of secure "
            "aggregation; lower training.optimizer.lr, or raise training.weightCap"
        )
    # A float32 that is large enough absorbs any noise.
    if not float(np.spacing(np.float32(largest_weight + largest))) * max(reference, counted) <= coarsest:
        raise ValueError(
            f"the model has a weight of {largest_weight:.3g}, beside which the shared noise would be rounded away; "
            "lower training.optimizer.lr or training.weightCap"
        )
