"""Choose the share of its steps that a site with a slow device takes, so that the others do not wait for it."""

from __future__ import annotations

import math
from collections.abc import Mapping
from statistics import fmean, median_low
from typing import Any

from fedward_autoconfig.estimate.costs import Machine
from fedward_autoconfig.estimate.phases import SiteEstimate, estimate_site, job_phases
from fedward_autoconfig.spec.capabilities import Capabilities, Capability
from fedward_autoconfig.spec.draft import Choice
from fedward_autoconfig.training.methods import ROBUST_RULES
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.plan import GaussianNoise, Plan, SparseVector
from fedward_protocol.step_shares import obstacle_to_shares
from fedward_protocol.text import listed

_SHARES = (0.125, 0.177, 0.25, 0.354, 0.5, 0.707, 1)
"""Powers of √2. A study's approval fixes the shares, so a few new cases must not change them."""
_KEPT_STEPS = 0.7
"""The sites' steps, averaged like their updates, keep at least this share. In `bench slow_sites`, less costs Dice."""
_LONG_TRAINING_STEPS = 3000
"""In a training with fewer of these averaged steps, a cut below `_SHORT_TRAINING_SHARE` costs the slow site Dice."""
_SHORT_TRAINING_SHARE = 0.5
_SLOW = 1.9
"""A device is slow if a step takes at least so many times as long as on the median one. Equal devices differ less."""
_LEAST_GAIN = 1.2
"""The job must become this many times faster, which it does not if its uploads take most of the time."""


def fit_steps(
    given: Mapping[str, Any],
    plan: Plan,
    statistics: Mapping[str, Statistics],
    machines: Mapping[str, Machine],
    min_cases: Mapping[str, int],
    capabilities: Capabilities,
) -> tuple[Plan, tuple[Choice, ...]]:
    """Give an automatic job the `training.stepShares` with which its sites end a round together, and the reason.

    `given` is the job's spec as camelCase JSON, with only what the user set.
    The plan stays as it is if its devices are alike, if it gains little, or if a site's work is unknown.
    """
    if "auto" not in given["model"] or "stepShares" in given.get("training", {}):
        return plan, ()
    if Capability.STEP_SHARES not in capabilities or obstacle_to_shares(plan) or _needs_equal_updates(plan):
        return plan, ()
    sites = _estimates(plan, statistics, machines, min_cases)
    shares = _shares(sites, machines) if len(sites) == len(plan.training_sites) else {}
    if not shares:
        return plan, ()
    fitted = plan.model_copy(update={"training": plan.training.model_copy(update={"step_shares": shares})})
    gain = _seconds(sites) / _seconds(_estimates(fitted, statistics, machines, min_cases))
    if gain < _LEAST_GAIN:
        return plan, ()
    reason = f"with all steps on the slower hardware of {listed(shares)}, the job would take {gain:.1f} times as long"
    return fitted, (Choice("training.stepShares", shares, reason),)


def _needs_equal_updates(plan: Plan) -> bool:
    """Return whether a job's noise or its robust aggregation was chosen for the updates of whole rounds."""
    has_noise = any(isinstance(each, GaussianNoise | SparseVector) for each in plan.privacy.filters)
    return has_noise or plan.aggregation.algorithm in ROBUST_RULES


def _estimates(
    plan: Plan, statistics: Mapping[str, Statistics], machines: Mapping[str, Machine], min_cases: Mapping[str, int]
) -> dict[str, SiteEstimate]:
    """Return the estimates of the training sites whose work is known."""
    sites = {}
    for name in plan.training_sites:
        if name in statistics and name in machines:
            estimate = estimate_site(
                plan, statistics[name], machines[name], min_cases=min_cases.get(name, 0), name=name
            )
            if estimate is not None:
                sites[name] = estimate
    return sites


def _seconds(sites: Mapping[str, SiteEstimate]) -> float:
    return sum(job_phases(sites.values()).values())


def _shares(sites: Mapping[str, SiteEstimate], machines: Mapping[str, Machine]) -> dict[str, float]:
    """Return the shares with which a round lasts as long as on median devices, or the nearest harmless ones."""
    measured = {name: site.costs.step_s for name, site in sites.items() if machines[name].is_measured and site.steps}
    if not measured:
        return {}
    # One very fast device must not shorten the training at all the others.
    usual_s = median_low(measured.values())
    slow = [name for name, step_s in measured.items() if step_s >= _SLOW * usual_s]
    round_s = max(site.round_steps * (usual_s if name in slow else site.costs.step_s) for name, site in sites.items())
    wanted = {name: _nearest_share(round_s / (sites[name].round_steps * measured[name])) for name in slow}
    limited = ({name: max(share, least) for name, share in wanted.items()} for least in _SHARES)
    shares = next(each for each in limited if _is_harmless(each, sites))
    return {name: share for name, share in shares.items() if share < 1}


def _is_harmless(shares: Mapping[str, float], sites: Mapping[str, SiteEstimate]) -> bool:
    kept_steps = _mean_steps(sites, shares)
    if kept_steps < _KEPT_STEPS * _mean_steps(sites, {}):
        return False
    rounds = next(iter(sites.values())).plan.rounds.count
    return rounds * kept_steps >= _LONG_TRAINING_STEPS or min(shares.values(), default=1) >= _SHORT_TRAINING_SHARE


def _nearest_share(share: float) -> float:
    return min(_SHARES, key=lambda each: abs(math.log(each / share)))


def _mean_steps(sites: Mapping[str, SiteEstimate], shares: Mapping[str, float]) -> float:
    """Return by how many steps the average of the sites' updates advances the model."""
    steps = [shares.get(name, 1) * site.round_steps for name, site in sites.items()]
    weights = [site.plan.aggregation.weight_of(site.plan.counted_cases(site.cases.training)) for site in sites.values()]
    return fmean(steps, weights)
