"""Shared noise: under secure aggregation each site adds a part of the noise that protects patients.

A sum is unmasked only with the updates of a quorum. If some of these sites collude with the hub, the parts of the
others still add up to the whole noise. That holds only if each part reaches the sum unchanged, so this module also
names the settings that would change one.
"""

from __future__ import annotations

import math
from collections.abc import Iterator

from fedward_protocol.networks.table import DEFAULT_PROBE
from fedward_protocol.plan import Plan, SharedNoise
from fedward_protocol.privacy.gaussian import gaussian_epsilon, gaussian_mu


def settings_of(plan: Plan) -> SharedNoise | None:
    """Return the `sharedNoise` settings; None if each site adds all the noise itself, or the job is not private."""
    private = plan.training.differential_privacy
    return private.shared_noise if private else None


def noise_parts(plan: Plan) -> int:
    """Return the number of sites among which the noise's variance is divided; 1 without shared noise.

    It is the quorum minus the sites that may collude with the hub.
    """
    shared = settings_of(plan)
    return plan.rounds.quorum - shared.colluding_sites if shared else 1


def conflicts(plan: Plan) -> Iterator[str]:
    """Yield a message for each setting of a plan that is incompatible with `sharedNoise`.

    With shared noise each site adds only a part of the differential-privacy noise, and the patients' ε holds only for
    the sum of the updates. Each message names a setting that would break this, and the remedy.
    """
    shared = settings_of(plan)
    if shared is None:
        return
    if not plan.model.sums_all_patients:
        yield (
            f"shared noise covers only the built-in classification task and the network {DEFAULT_PROBE.name}, which "
            "send one noisy sum a round; remove it, or set model.network.name"
        )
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
    yield from _changes_of_parts(plan)


def _changes_of_parts(plan: Plan) -> Iterator[str]:
    """Yield a message for each setting with which a site's part of the noise would not reach the sum unchanged."""
    training = plan.training
    if (training.local_steps or 1) > 1:
        yield "shared noise covers one step a round; remove training.localSteps"
    if training.optimizer.schedule != "constant":
        yield "rounding would remove shared noise at a small learning rate; remove training.optimizer.schedule"
    if plan.aggregation.exponent != 1:
        yield "other weights would shrink some sites' parts of the shared noise; remove aggregation.weightExponent"
    if plan.privacy.filters:
        yield "filters could remove a site's part of the shared noise; remove privacy.filters"
    if plan.model.local:
        yield "shared noise does not cover tensors that stay at a site; remove model.local"


def job_mu(plan: Plan) -> float:
    """Return the Gaussian-DP μ over all rounds of a job that releases one noisy sum over all patients in each round."""
    private = plan.training.differential_privacy
    assert private is not None
    if private.noise_multiplier is not None:
        return math.sqrt(plan.rounds.count) / private.noise_multiplier
    assert private.target_epsilon is not None
    return gaussian_mu(private.target_epsilon, private.delta)


def job_epsilon(plan: Plan) -> float | None:
    """Return a patient's ε in the whole job; None if it depends on the site's patients, or the job is not private."""
    private = plan.training.differential_privacy
    if private is None:
        return None
    if private.target_epsilon is None and plan.model.sums_all_patients:
        return gaussian_epsilon(job_mu(plan), private.delta)
    return private.target_epsilon


def epsilon_alone(plan: Plan) -> float:
    """Return a patient's ε if only their own site's share of the noise protects them, because all others collude."""
    private = plan.training.differential_privacy
    assert private is not None
    return gaussian_epsilon(job_mu(plan) * math.sqrt(noise_parts(plan)), private.delta)
