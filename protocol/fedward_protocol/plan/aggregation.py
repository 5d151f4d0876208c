"""The plan's `aggregation` section: the rules by which the hub combines the sites' updates into the next model."""

from __future__ import annotations

import math
from typing import Annotated, Any, Literal

from pydantic import (
    BeforeValidator,
    Field,
    model_validator,
)

from fedward_protocol.plan.base import Frozen, is_unset
from fedward_protocol.plan.schedules import Schedule, decay

MOST_SERVER_RATE = 10
_SLACK = 1e-9  # 1 / 0.1 may come out a hair above 10, and means 10


class _Rule(Frozen):
    """How updates become the next model."""

    @model_validator(mode="before")
    @classmethod
    def _sums_are_enough(cls, values: Any) -> Any:
        if isinstance(values, dict) and values.get("secure") and "secure" not in cls.model_fields:
            raise ValueError("robust rules need single updates; remove secure, or use FedAvg")
        return values

    @property
    def is_secure(self) -> bool:
        """Whether the hub receives only the sum of the updates."""
        return False

    @property
    def needs_only_the_sum(self) -> bool:
        """Whether the rule can work with masked updates."""
        return False

    @property
    def turns_masking_off(self) -> bool:
        """Whether a job rules out secure aggregation. A plan never says that; it only lacks `secure`."""
        return False

    @property
    def uses_weights(self) -> bool:
        """Whether sites can count differently."""
        return not isinstance(self, Median | TrimmedMean | Krum)

    @property
    def exponent(self) -> float:
        """The power to which a site's training cases are raised to give its weight."""
        return 1

    def weight_of(self, samples: float) -> float:
        """Return the weight of an update with this many training cases behind it, for a rule that uses weights."""
        return math.pow(samples, self.exponent)

    @property
    def fewest_updates(self) -> int:
        """The least number of updates for which the rule's guarantee holds; a quorum below it is refused."""
        return 1


class _WeightedMean(_Rule):
    """A rule that needs nothing but the weighted sum of the updates."""

    # No default: the API server would store it in the job, and it depends on the job's sites.
    secure: (
        Annotated[
            bool,
            Field(
                description="Secure aggregation (Bonawitz et al., 2017): the hub receives only the sum of the updates. "
                "If left out, it is on wherever it can work"
            ),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    weight_exponent: (
        Annotated[
            float,
            Field(
                ge=0,
                le=2,
                description="A site counts with its training cases to this power, or 1 if left out. More than 1 lowers "
                "the privacy noise of unequal sites, and favours the large ones",
            ),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)

    @property
    def exponent(self) -> float:
        """The power to which a site's training cases are raised to give its weight."""
        return 1 if self.weight_exponent is None else self.weight_exponent

    @property
    def is_secure(self) -> bool:
        """Whether the hub receives only the sum of the updates."""
        return bool(self.secure)

    @property
    def needs_only_the_sum(self) -> bool:
        return True

    @property
    def turns_masking_off(self) -> bool:
        return self.secure is False


class FedAvg(_WeightedMean):
    """Weighted mean of the updates (McMahan et al., 2017)."""

    algorithm: Annotated[Literal["FedAvg"], Field(description="The rule")] = "FedAvg"


class FedAvgM(_WeightedMean):
    """FedAvg with momentum at the server (Hsu et al., 2019)."""

    algorithm: Annotated[Literal["FedAvgM"], Field(description="The rule")]
    server_momentum: Annotated[
        float, Field(ge=0, lt=1, description="Share of the last step that the next one keeps")
    ] = 0.9
    server_learning_rate: Annotated[
        float, Field(gt=0, le=MOST_SERVER_RATE, description="Factor on the averaged update")
    ] = 1.0
    server_schedule: (
        Annotated[Schedule, Field(description="How serverLearningRate falls over all rounds; constant if left out")]
        | None
    ) = Field(None, exclude_if=is_unset)

    def in_round(self, round_number: int, rounds: int) -> FedAvgM:
        """Return the rule with the learning rate of a round, 1 to `rounds`."""
        rate = self.server_learning_rate * decay(self.server_schedule or "constant", round_number, rounds)
        return self.model_copy(update={"server_learning_rate": rate, "server_schedule": None})


class _Adaptive(_WeightedMean):
    """Adaptive optimisation at the server (Reddi et al., 2021)."""

    server_learning_rate: Annotated[float, Field(gt=0, le=10, description="Step size at the server")] = 0.01
    beta1: Annotated[float, Field(ge=0, lt=1, description="Decay of the first moment")] = 0.9
    beta2: Annotated[float, Field(ge=0, lt=1, description="Decay of the second moment")] = 0.99
    tau: Annotated[float, Field(gt=0, le=1, description="Degree of adaptivity, added to the denominator")] = 1e-3


class FedAdam(_Adaptive):
    """FedAdam (Reddi et al., 2021)."""

    algorithm: Annotated[Literal["FedAdam"], Field(description="The rule")]


class FedYogi(_Adaptive):
    """FedYogi (Reddi et al., 2021)."""

    algorithm: Annotated[Literal["FedYogi"], Field(description="The rule")]


class Median(_Rule):
    """Coordinate-wise median (Yin et al., 2018); weights are not used."""

    algorithm: Annotated[Literal["Median"], Field(description="The rule")]


class TrimmedMean(_Rule):
    """Coordinate-wise trimmed mean (Yin et al., 2018); weights are not used."""

    algorithm: Annotated[Literal["TrimmedMean"], Field(description="The rule")]
    trim: Annotated[float, Field(gt=0, lt=0.5, description="The share of sites cut off at each end, rounded down")] = (
        0.2
    )

    @property
    def fewest_updates(self) -> int:
        """The fewest updates of which at least one is trimmed at each end. With fewer, the rule is a plain mean."""
        return math.ceil(1 / self.trim - _SLACK)


class Krum(_Rule):
    """(Multi-)Krum (Blanchard et al., 2017); weights are not used."""

    algorithm: Annotated[Literal["Krum"], Field(description="The rule")]
    byzantine: Annotated[int, Field(ge=0, description="Maximum number of malicious sites")] = 1
    keep: Annotated[int, Field(ge=1, description="How many updates are averaged; 1 is Krum, more is Multi-Krum")] = 1

    @property
    def fewest_updates(self) -> int:
        """The fewest updates for which Krum's guarantee holds and at least `keep` updates are honest."""
        return max(2 * self.byzantine + 3, self.keep + self.byzantine)


class NormClippedMean(_Rule):
    """Weighted mean of updates whose L2 norm is clipped first (Sun et al., 2019)."""

    algorithm: Annotated[Literal["NormClippedMean"], Field(description="The rule")]
    max_norm: Annotated[float, Field(gt=0, description="L2 norm that an update is scaled down to")]


Aggregation = Annotated[
    FedAvg | FedAvgM | FedAdam | FedYogi | Median | TrimmedMean | Krum | NormClippedMean,
    Field(discriminator="algorithm"),
    BeforeValidator(lambda rule: {"algorithm": "FedAvg", **rule} if isinstance(rule, dict) else rule),
]
