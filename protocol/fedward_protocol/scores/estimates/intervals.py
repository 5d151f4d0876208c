"""The type of an estimate with a 95% CI, and the basic formulas for such intervals.

This is plain Python, because the images of the gateway, the aggregator and the MLflow logger have no SciPy.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import fmean

Z = 1.959963984540054
"""The 97.5th percentile of the normal distribution."""

_FIRST_T_QUANTILES = (12.706205, 4.302653, 3.182446, 2.776445)


@dataclass(frozen=True, slots=True)
class Estimate:
    """A value with its 95% CI; `low` and `high` are None if the data allow none."""

    value: float
    low: float | None = None
    high: float | None = None


def t_quantile(degrees: int) -> float:
    """Return the 97.5th percentile of Student's t, to three decimals (Cornish-Fisher expansion)."""
    if degrees <= len(_FIRST_T_QUANTILES):
        return _FIRST_T_QUANTILES[degrees - 1]
    terms = (
        Z,
        (Z**3 + Z) / 4,
        (5 * Z**5 + 16 * Z**3 + 3 * Z) / 96,
        (3 * Z**7 + 19 * Z**5 + 17 * Z**3 - 15 * Z) / 384,
        (79 * Z**9 + 776 * Z**7 + 1482 * Z**5 - 1920 * Z**3 - 945 * Z) / 92160,
    )
    return sum(term / float(degrees) ** power for power, term in enumerate(terms))


def wilson_interval(share: float, count: float) -> Estimate:
    """Return Wilson's interval of a proportion among `count` independent observations."""
    weight = Z**2 / count
    centre = (share + weight / 2) / (1 + weight)
    radius = math.sqrt(weight * share * (1 - share) + weight**2 / 4) / (1 + weight)
    low = centre - radius if share > 0 else 0.0
    high = centre + radius if share < 1 else 1.0
    return Estimate(share, low, high)


def weighted_share(shares: Sequence[tuple[Estimate, int]], biases: Sequence[float] = ()) -> Estimate:
    """Return the weighted mean of independent shares, such as the sites' AUCs with their numbers of pairs.

    The shares' intervals are combined by MOVER (Zou and Donner, 2008). A missing interval counts as 0 to 1.
    `biases` are margins by which the intervals were widened for an error that all shares have in common. They do not
    average out, so they are taken off first and added after combining.
    """
    total = sum(weight for _, weight in shares)
    value = sum(each.value * weight for each, weight in shares) / total
    if all(each.low is None for each, _ in shares):
        return Estimate(value)
    shared, lower, upper = 0.0, [], []
    for (each, weight), bias in zip(shares, biases or [0.0] * len(shares), strict=True):
        shared += weight * bias
        lower.append(weight * max(0.0, each.value - (each.low or 0) - bias))
        upper.append(weight * max(0.0, (1 if each.high is None else each.high) - each.value - bias))
    below = math.hypot(*lower) + shared
    above = math.hypot(*upper) + shared
    return Estimate(value, max(0.0, value - below / total), min(1.0, value + above / total))


def independent_difference(first: Estimate, second: Estimate) -> Estimate:
    """Return the first estimate minus the second, which is of other patients; without an interval if one has none.

    The intervals are combined by MOVER (Zou and Donner, 2008). For two proportions, that is Newcombe's (1998) interval.
    """
    value = first.value - second.value
    if first.low is None or first.high is None or second.low is None or second.high is None:
        return Estimate(value)
    below = math.hypot(first.value - first.low, second.high - second.value)
    above = math.hypot(first.high - first.value, second.value - second.low)
    return Estimate(value, value - below, value + above)


def correlated_mean(estimates: Sequence[Estimate], correlation: float) -> Estimate:
    """Return the mean of shares of which any two have this correlation; without an interval if one has none.

    The intervals are combined by MOVER (Zou and Donner, 2008). A correlation of 1 averages their limits, which is
    valid whatever the true correlation is.
    """
    value = fmean(each.value for each in estimates)
    below, above = [], []
    for each in estimates:
        if each.low is None or each.high is None:
            return Estimate(value)
        below.append(each.value - each.low)
        above.append(each.high - each.value)

    def combined(margins: list[float]) -> float:
        variance = correlation * sum(margins) ** 2 + (1 - correlation) * sum(each**2 for each in margins)
        return math.sqrt(variance) / len(margins)

    return Estimate(value, max(0.0, value - combined(below)), min(1.0, value + combined(above)))


def macro_average(classes: Sequence[Estimate], *, are_exclusive: bool) -> Estimate:
    """Return the mean of the scores of several classes, each against the rest.

    If each case has exactly one class, a mistake enters the scores of two classes, which doubles the variance of their
    mean. For k classes that is a correlation of 1 / (k - 1). Other classes may all be wrong in the same cases.
    """
    correlation = 1 / (len(classes) - 1) if are_exclusive and len(classes) > 1 else 1.0
    return correlated_mean(classes, correlation)


def wilson_count(estimate: Estimate) -> float | None:
    """Return the sample size for which Wilson's interval equals that of `estimate`; None if it has no interval."""
    limit = estimate.high if estimate.value < 0.5 else estimate.low
    if limit is None or limit == estimate.value:
        return None
    return Z**2 * limit * (1 - limit) / (estimate.value - limit) ** 2
