"""Find a channel that is a copy of another, which often stands in for a missing sequence."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import combinations

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.datasets import colour_index


def equal_channels(image: NDArray[np.float32]) -> tuple[tuple[int, int], ...]:
    """Return the pairs of channels of (channels, X, Y, Z) that are equal, and not blank."""
    equal = [pair for pair in combinations(range(len(image)), 2) if np.array_equal(image[pair[0]], image[pair[1]])]
    return tuple((one, other) for one, other in equal if image[one].min() < image[one].max())


def describe_copies(names: Sequence[str], equal: Iterable[tuple[int, int]]) -> list[str]:
    """Return a message for each pair of identical channels. `equal` holds the pairs, as indices into `names`.

    A pair of colour channels is skipped, because a stain or a tint can make those identical.
    """
    return [
        f"channels {' and '.join(sorted((names[one], names[other])))} are the same image"
        for one, other in equal
        if colour_index(names[one]) is None or colour_index(names[other]) is None
    ]
