"""Count a classifier's probabilities in a few fixed ranges, so that several sites can add their histograms.

A total can have a range with a single case. So only the counts are added, and the ranges are one logit wide. With finer
ones, whoever has a participant's scan could find its probability in the total, and with it the diagnosis.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Sequence
from itertools import pairwise

from fedward_protocol.scores.estimates.histograms import BINS_PER_UNIT, Cell, Group

_LOGITS = (-12, *range(-8, 9), 12)
"""The edges. The two outer ranges also take all cases beyond them."""
_ROUNDED = [round(math.asinh(logit) * BINS_PER_UNIT) for logit in _LOGITS]
# Only an odd number of bins has a whole mean, so the edges are alternately even and odd.
_EDGES = [edge + (edge + position) % 2 for position, edge in enumerate(_ROUNDED)]

RANGES = len(_EDGES) - 1


def cases_by_range(group: Group) -> list[int]:
    """Return the number of a group's cases in each range. A merged cell counts in the range of its mean."""
    counts = [0] * RANGES
    for cell in group.cells:
        counts[bisect_right(_EDGES[1:-1], cell.sum / cell.cases)] += cell.cases
    return counts


def cells_of_ranges(counts: Sequence[int]) -> list[Cell]:
    """Return a cell for each range that has cases, with the sums of an even spread over it, and without patients."""
    ranges = zip(counts, pairwise(_EDGES), strict=True)
    return [Cell.spread(cases, start, stop - start) for cases, (start, stop) in ranges if cases]
