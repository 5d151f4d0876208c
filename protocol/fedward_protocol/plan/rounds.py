"""The `rounds` section of a plan: the number of rounds, and when a round closes."""

from __future__ import annotations

from typing import Annotated

from pydantic import (
    Field,
)

from fedward_protocol.plan.base import Frozen

MOST_ROUNDS = 10_000


class Rounds(Frozen):
    """How many rounds, and when one closes."""

    count: Annotated[int, Field(ge=0, le=MOST_ROUNDS)]
    """0 evaluates the first model at every site, without training."""
    patience: Annotated[int, Field(ge=1)] | None = None
    """Evaluations without a better model after which training ends early."""
    quorum: Annotated[int, Field(ge=1)]
    """The fewest updates with which a round may close at its deadline."""
    deadline_s: Annotated[float, Field(gt=0)]
    grace_s: Annotated[float, Field(ge=0)]


FEWEST_SUMMANDS = 3
"""The fewest updates in a secure sum. A sum of two would show each of the two sites the other's update."""


def secure_quorum(nsites: int) -> int:
    """Return the smallest quorum for secure aggregation.

    It is a majority, so that two sums of a round always have a site in common, which refuses to open the second one.
    """
    return max(FEWEST_SUMMANDS, nsites // 2 + 1)
