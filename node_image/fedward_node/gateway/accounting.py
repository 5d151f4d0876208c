"""Differential privacy: the cost of a release, and the ε of several together."""

from __future__ import annotations

import math
from dataclasses import dataclass

from fedward_protocol.plan import GaussianNoise

MEANINGFUL_EPSILON = 10.0
"""A larger ε protects nobody: e^10 = 22,026 is the factor by which an attacker's odds on a patient may change."""

DEFAULT_DELTA = 1e-5
"""Below 1 / number of patients for any hospital's data set."""


@dataclass(frozen=True, slots=True)
class Cost:
    """The privacy loss of one or more releases.

    Attributes:
        pure: sum of the ε of pure mechanisms.
        gaussian: sum of (sensitivity / standard deviation)² of Gaussian mechanisms, the μ² of Gaussian DP.
    """

    pure: float = 0.0
    gaussian: float = 0.0

    def __post_init__(self) -> None:
        if not (0 <= self.pure < math.inf and 0 <= self.gaussian < math.inf):
            raise ValueError(f"a privacy cost must be finite and not negative: {self}")

    def __add__(self, other: Cost) -> Cost:
        return Cost(self.pure + other.pure, self.gaussian + other.gaussian)

    def epsilon(self, delta: float) -> float:
        """Return an ε for which the releases together are (ε, `delta`)-differentially private."""
        return self.pure + gaussian_epsilon(math.sqrt(self.gaussian), delta)


def gaussian_cost(rule: GaussianNoise, updates: int = 1) -> Cost:
    """Return the cost of updates with this noise. Any two clipped updates lie at most 2 × `max_norm` apart."""
    return Cost(gaussian=updates * (2.0 / rule.multiplier) ** 2)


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


def gaussian_delta(mu: float, epsilon: float) -> float:
    """Return the exact δ at `epsilon` of that mechanism (Balle & Wang, 2018, theorem 8).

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
