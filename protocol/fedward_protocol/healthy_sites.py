"""The weight of hospitals whose masks show no finding.

Such a site's gradients are ten to several hundred times smaller than the others', but Adam and Muon make its update
equally long. With the weight of all its cases, it can pull the average to a model that marks nothing.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping

from fedward_protocol.label_check.schedule import is_private
from fedward_protocol.plan import Plan

MAX_SHARE = 1 / 8
"""Of the weight in a round's average, for all sites without findings together."""


def weighs_by_findings(plan: Plan) -> bool:
    """Return whether a job takes a weighted mean of models that several sites train on masks, without noise."""
    if not plan.data.learns_from_masks or is_private(plan):
        return False
    return plan.rounds.count > 0 and len(plan.training_sites) > 1 and plan.aggregation.uses_weights


def weight_factor(healthy: float, others: float) -> float:
    """Return the factor on the weight of each site without findings, given their total and the others'."""
    if not healthy or not others:
        return 1.0
    return min(1.0, others * MAX_SHARE / (1 - MAX_SHARE) / healthy)


def limit_weights(weights: Mapping[str, float], healthy: Collection[str]) -> dict[str, float]:
    """Return the weights of a round's sites, with those of the `healthy` sites lowered as far as needed."""
    factor = weight_factor(
        healthy=math.fsum(weight for site, weight in weights.items() if site in healthy),
        others=math.fsum(weight for site, weight in weights.items() if site not in healthy),
    )
    return {site: weight * factor if site in healthy else weight for site, weight in weights.items()}


def has_quorum(sites: Collection[str], quorum: int, healthy: Collection[str]) -> bool:
    """Return whether these sites are enough for a round. The `healthy` ones alone would have all of its weight."""
    return len(sites) >= quorum and any(site not in healthy for site in sites)


def describe_lost_quorum(left: int, plan: Plan) -> str:
    """Return why the `left` sites that remain in a job make no quorum."""
    cause = f"the quorum is {plan.rounds.quorum}" if left < plan.rounds.quorum else "but none of them has a finding"
    return f"{left} of {len(plan.quorum_sites)} sites are left, {cause}"
