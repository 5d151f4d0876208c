"""Shared noise: under secure aggregation each site adds a part of the noise that protects patients.

A sum is unmasked only with the updates of a quorum. If some of these sites collude with the hub, the parts of the
others still add up to the whole noise. That holds only if each part reaches the sum unchanged, so this module also
names the settings that would change one.
"""

from __future__ import annotations

import math
from collections.abc import Iterator

import numpy as np

from fedward_protocol.plan import Plan, SharedNoise
from fedward_protocol.privacy.gaussian import gaussian_epsilon, gaussian_mu
from fedward_protocol.secure_aggregation import SHARED_NOISE_EXPONENT, resolution, weight_cap

_LEAST_STEPS = 4
"""Rounding steps in a standard deviation of a site's noise. From about two on, the sum of rounded parts cannot be told
from their sum with independent rounding errors; with coarser steps, rounding would remove the other sites' noise."""
_MOST_DEVIATIONS = 12
"""No draw of the noise is larger."""


def settings_of(plan: Plan) -> SharedNoise | None:
    """Return the plan's settings of shared noise; None if each site adds all of its noise, or none."""
    private = plan.training.differential_privacy
    return private.shared_noise if private else None


def noise_parts(plan: Plan) -> int:
    """Return the number of sites whose parts add up to the whole noise: the quorum without those that may collude."""
    shared = settings_of(plan)
    return plan.rounds.quorum - shared.colluding_sites if shared else 1


def conflicts(plan: Plan) -> Iterator[str]:
    """Yield why the guarantee of a plan's shared noise would not hold, each time with the remedy."""
    shared = settings_of(plan)
    if shared is None:
        return
    task, training = plan.model.built_in_task, plan.training
    if task is None or not task.shares_noise:
        yield "shared noise covers only the built-in classification task, which sends one noisy sum a round; remove it"
        return
    if not plan.aggregation.is_secure:
        yield "shared noise needs secure aggregation; set aggregation.secure"
        return
    sites, colluding = len(plan.training_sites), shared.colluding_sites
    # With a smaller quorum the hub and the colluding sites could unmask a single update.
    fewest = (sites + colluding) // 2 + 1
    if fewest > sites:
        yield f"of {sites} sites at most {sites - 1} can collude; lower colludingSites"
    elif plan.rounds.quorum < fewest:
        yield f"if {colluding} of {sites} sites may collude, shared noise needs a rounds.quorum of {fewest} or more"
    if (training.local_steps or 1) > 1:
        yield "shared noise covers one step a round; remove training.localSteps"
    if training.optimizer.schedule != "constant":
        yield "rounding would remove shared noise at a small learning rate; remove training.optimizer.schedule"
    if plan.privacy.filters:
        yield "filters could remove a site's part of the shared noise; remove privacy.filters"
    if plan.model.local:
        yield "shared noise does not cover tensors that stay at a site; remove model.local"


def site_noise(plan: Plan, multiplier: float, sensitivity: float, patients: int, largest_weight: float = 0.0) -> float:
    """Return the standard deviation of the noise that a site adds to its sum over patients.

    The site divides the noisy sum by `patients`, and submits with that number of samples. Its update must be linear in
    this mean, with factors of about 1 or the learning rate.

    Args:
        plan: the job.
        multiplier: the whole noise over `sensitivity`; the same at all sites.
        sensitivity: the largest L2 norm of one patient's part of the sum.
        patients: the site's number of training patients.
        largest_weight: the largest magnitude in the model that the site received.

    Raises:
        ValueError: the plan has `conflicts`, or the noise would not reach the sum as it is drawn.
    """
    if settings_of(plan) is None:
        return multiplier * sensitivity
    if conflict := next(conflicts(plan), None):
        raise ValueError(conflict)
    part = multiplier * sensitivity / math.sqrt(noise_parts(plan))
    _check_arithmetic(plan, part, sensitivity, largest_weight)
    # A site above the cap is scaled down in the sum. Its noise must not be, because it protects the other sites too.
    return part * max(1.0, patients / weight_cap(plan))


def _check_arithmetic(plan: Plan, part: float, sensitivity: float, largest_weight: float) -> None:
    """Refuse noise that rounding would remove, or that could exceed the range. No patient's data decides this."""
    cap, rate = weight_cap(plan), plan.training.optimizer.lr
    largest = max(1.0, rate) * (sensitivity + _MOST_DEVIATIONS * part / cap)
    if largest > 2**SHARED_NOISE_EXPONENT:
        raise ValueError(
            "with shared noise an update could exceed the range of secure aggregation; lower training.optimizer.lr or "
            "maxGradNorm, or raise training.weightCap"
        )
    coarsest = min(1.0, rate) * part / _LEAST_STEPS
    if resolution(plan, SHARED_NOISE_EXPONENT) * cap > coarsest:
        raise ValueError(
            "secure aggregation would round the shared noise away; lower training.weightCap, or raise "
            "training.optimizer.lr or maxGradNorm"
        )
    # The hub chooses the model, and a float32 that is large enough absorbs any noise.
    if not float(np.spacing(np.float32(largest_weight + largest))) * cap <= coarsest:
        raise ValueError(
            f"the model has a weight of {largest_weight:.3g}, beside which the shared noise would be rounded away; "
            "lower training.optimizer.lr or training.weightCap"
        )


def job_mu(plan: Plan) -> float:
    """Return μ of a private job that releases one noisy sum over all patients in each round."""
    private = plan.training.differential_privacy
    assert private is not None
    if private.noise_multiplier is not None:
        return math.sqrt(plan.rounds.count) / private.noise_multiplier
    assert private.target_epsilon is not None
    return gaussian_mu(private.target_epsilon, private.delta)


def epsilon_alone(plan: Plan) -> float:
    """Return the ε of a site's own part of the noise: what remains if all other sites collude with the hub."""
    private = plan.training.differential_privacy
    assert private is not None
    return gaussian_epsilon(job_mu(plan) * math.sqrt(noise_parts(plan)), private.delta)
