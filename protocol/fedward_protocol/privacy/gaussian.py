"""The exact privacy loss of the Gaussian mechanism.

μ is a release's sensitivity over its standard deviation. Several releases together are one whose μ² is the sum of
theirs (Dong et al., 2019, https://arxiv.org/abs/1905.02383).
"""

from __future__ import annotations

import math


def gaussian_epsilon(mu: float, delta: float) -> float:
    """Return the exact ε at `delta` of a Gaussian mechanism whose sensitivity is `mu` times its standard deviation."""
    if mu == 0 or gaussian_delta(mu, 0.0) <= delta:
        return 0.0
    if delta == 0:
        return math.inf
    # The search ends at what zero-concentrated DP guarantees (Bun & Steinke, 2016, proposition 1.3).
    low, high = 0.0, mu**2 / 2 + mu * math.sqrt(-2 * math.log(delta))
    while high - low > 1e-9 * high:
        middle = (low + high) / 2
        if gaussian_delta(mu, middle) > delta:
            low = middle
        else:
            high = middle
    return high


def gaussian_mu(epsilon: float, delta: float) -> float:
    """Return the largest μ with which a Gaussian mechanism is (`epsilon`, `delta`)-differentially private."""
    high = 1.0
    while gaussian_delta(high, epsilon) <= delta:
        high *= 2
    # Stay a little below, so that the ε which `gaussian_epsilon` finds for the result is not above `epsilon`.
    target = epsilon * (1 - 1e-8)
    low = 0.0
    while high - low > 1e-9 * high:
        middle = (low + high) / 2
        if gaussian_delta(middle, target) > delta:
            high = middle
        else:
            low = middle
    return low


def gaussian_delta(mu: float, epsilon: float) -> float:
    """Return the exact δ at `epsilon` of a Gaussian mechanism with this `mu` (Balle & Wang, 2018, theorem 8).

    It is Φ(μ/2 - ε/μ) - e^ε Φ(-μ/2 - ε/μ), with e^ε taken into the second term so that neither overflows.
    """
    near, far = epsilon / mu - mu / 2, epsilon / mu + mu / 2
    return 0.5 * math.erfc(near / math.sqrt(2)) - 0.5 * math.exp(-(near**2) / 2) * _scaled_erfc(far / math.sqrt(2))


def _scaled_erfc(x: float) -> float:
    """Return exp(x²) erfc(x) for x ≥ 0; beyond 20 by its asymptotic series, with an error below 1e-9."""
    if x < 20:
        return math.exp(x * x) * math.erfc(x)
    square = 1 / (2 * x * x)
    return (1 - square * (1 - 3 * square * (1 - 5 * square))) / (x * math.sqrt(math.pi))
