"""Choose a few of many files or cases."""

import math
from collections.abc import Sequence
from typing import TypeVar

T = TypeVar("T")


def evenly(items: Sequence[T], count: int) -> Sequence[T]:
    """Return at most `count` of the items, taken at equal intervals from the first one on."""
    return items[:: math.ceil(len(items) / count)] if items else items
