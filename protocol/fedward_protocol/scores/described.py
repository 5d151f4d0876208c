"""Decide which patients a score describes, because only they count towards `minCases`.

A case whose label lacks a region gets a fixed score: a false positive has a Dice of 0, and a penalty as its distance.
The hub can subtract fixed scores from a sum, so they hide nobody.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import numpy as np
from numpy.typing import ArrayLike, NDArray

from fedward_protocol.scores.clinical import clinical_measure
from fedward_protocol.scores.known_metrics import split_name

Drawn = Mapping[str, Sequence[bool | None]]
"""By region, whether each case's label has it."""

_NEARLY_ZERO = 1e-4
"""A score below this share of the largest one counts as 0, because a smoothed Dice is never exactly 0."""


def described_cases(metric: str, values: ArrayLike, drawn: Drawn | None = None) -> NDArray[np.bool_]:
    """Return for each case whether `metric` describes it.

    These are the scored cases whose label has the metric's region, or any region if the metric is of all. Without
    `drawn`, as for a researcher's program, they are the cases whose score does not look fixed. Fixed scores are 0, a
    largest score of 1, and a larger one that several cases share.

    A clinical score is often exactly 0 or 1, which hides nobody either: if 20 shares of found lesions add up to 19 6/7,
    one patient has seven lesions.
    """
    scores = np.abs(np.asarray(values, np.float64))
    is_described: NDArray[np.bool_] = np.isfinite(scores)
    if drawn and clinical_measure(metric):
        is_described &= ~np.isin(scores, (0, 1))
        return is_described
    if drawn:
        _, region = split_name(metric, drawn)
        labels = [drawn[region]] if region in drawn else list(drawn.values())
        is_described &= np.array(labels, bool).any(axis=0)
        return is_described
    largest = scores[is_described].max(initial=0.0)
    is_penalty = largest > 1 and np.count_nonzero(scores == largest) > 1
    if is_penalty or largest == 1:
        is_described &= scores < largest
    is_described &= scores > _NEARLY_ZERO * min(largest, 1.0)
    return is_described
