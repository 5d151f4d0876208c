"""Choose a few of many files or cases."""

import math
from collections.abc import Sequence
from typing import TypeVar

T = TypeVar("T")


def evenly(items: Sequence[T], count: int) -> Sequence[T]:
    """Return at most `count` of the items, taken at equal intervals from the first one on."""
    return items[:: math.ceil(len(items) / count)] if items else items


def from_worst_to_best(ranked: Sequence[T], count: int) -> list[tuple[str, T]]:
    """Return at most `count` evenly spaced items of a list that begins with the worst, each with the name of its rank.

    Three items are the worst, the median and the best. Of two middle items, the worse one is the median.
    """
    if len(ranked) < 2:
        return [("the only one", item) for item in ranked]
    last = len(ranked) - 1
    positions = {step * last // max(1, count - 1) for step in range(count)}
    names = {last // 2: "median", 0: "worst", last: "best"}
    chosen = []
    for position in sorted(positions):
        name = names.get(position, f"rank {len(ranked) - position}")
        chosen.append((f"{name} of {len(ranked)}", ranked[position]))
    return chosen
