"""Average statistics over the sites by storing them in a tensor of the model, which the hub averages anyway.

Each row of such a tensor starts with a weight, followed by a site's means times that weight. A site with nothing to
report sends a row of zeros, and the average of the other sites can still be read.

Each row ends with checksums. Any weighted mean preserves them, but noise, a sparse update or a median does not. A row
whose checksums fail counts as missing.
"""

from __future__ import annotations

import math

import numpy as np
from numpy.typing import ArrayLike, NDArray

from fedward_imaging.arrays import Floats

_WEIGHT = 0.01
"""The weight that starts each row of statistics. It is small, so that the rows add little to the norm of an update."""
_CHECKSUMS = 3
_TOLERANCE = 1e-4
"""The largest checksum error, relative to a row's weight. Rounding, also by secure aggregation, stays below it."""


def row_length(means: int) -> int:
    """Return the length of the vector in which a site sends this many means to the hub for averaging.

    The vector also holds a weight and checksums.
    """
    return 1 + means + _CHECKSUMS


def rounded_variance(variance: float) -> float:
    """Round a positive variance to a power of √2, so that one patient seldom changes it."""
    return math.pow(2, round(2 * math.log2(variance)) / 2)


def write_row(means: ArrayLike) -> NDArray[np.float32]:
    """Encode a site's means as a vector that the hub can average over the sites like a tensor of the model.

    The vector holds a weight, the means times that weight, and checksums. No mean should be much larger than 1.
    """
    values = _WEIGHT * np.append(1.0, means)
    return np.append(values, _checksums(values)).astype(np.float32)


def read_row(row: Floats) -> Floats | None:
    """Return the means over all sites from a vector that each site encoded with `write_row` and the hub has averaged.

    The result is None if no site contributed, or if the checksums show that a filter has changed the vector.
    """
    values = row[:-_CHECKSUMS].astype(np.float64)
    error = np.abs(_checksums(values) - row[-_CHECKSUMS:]).max()
    weight = values[0]
    is_intact = weight > _TOLERANCE * _WEIGHT and error < _TOLERANCE * weight
    return values[1:] / weight if is_intact else None


def _checksums(values: Floats) -> Floats:
    waves = np.sin(np.outer(np.arange(1, _CHECKSUMS + 1), np.arange(1, len(values) + 1)))
    return np.asarray((waves * values).sum(axis=1) / np.sqrt(len(values)))
