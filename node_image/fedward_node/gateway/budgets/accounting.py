"""Differential privacy: the cost of a release, and the ε of several together."""

from __future__ import annotations

import math
from dataclasses import dataclass

from fedward_protocol.plan import GaussianNoise
from fedward_protocol.privacy.gaussian import gaussian_epsilon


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

    def __mul__(self, releases: int) -> Cost:
        return Cost(releases * self.pure, releases * self.gaussian)

    def epsilon(self, delta: float) -> float:
        """Return an ε for which the releases together are (ε, `delta`)-differentially private."""
        return self.pure + gaussian_epsilon(math.sqrt(self.gaussian), delta)


def gaussian_cost(rule: GaussianNoise, updates: int = 1) -> Cost:
    """Return the privacy loss of sending a number of `updates` with the Gaussian noise `rule`.

    The sensitivity is twice the clipping norm, because two clipped updates can lie that far apart.
    """
    return Cost(gaussian=updates * (2.0 / rule.multiplier) ** 2)
