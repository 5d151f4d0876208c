"""A classifier's threshold and its calibration, from the histograms that the sites release anyway."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np
from numpy.typing import NDArray

from fedward_protocol.scores.estimates.histograms import LAST_BIN, Group, Histogram, probability_at
from fedward_protocol.scores.estimates.predictions import Floats
from fedward_protocol.scores.estimates.roc import per_class, spread

_CALIBRATION_GROUPS = 10
_FEWEST_CASES = 10
"""In a group of the calibration curve."""


@dataclass(frozen=True, slots=True)
class CalibrationPoint:
    """Cases with similar probabilities: their mean probability, and the share of them that is positive."""

    predicted: float
    observed: float
    cases: int


def choose_thresholds(sites: Iterable[Mapping[str, Histogram]]) -> dict[str, float]:
    """Return for each class the probability that maximises sensitivity plus specificity (Youden, 1950).

    A class is left out if it lacks positive or negative cases, or no threshold is better than chance.
    """
    found = {}
    for name, histograms in per_class(sites).items():
        positives, negatives = _totals(histograms)
        if not (positives.any() and negatives.any()):
            continue
        youden = (np.cumsum(negatives) / negatives.sum() - np.cumsum(positives) / positives.sum()).round(9)
        if youden.max() <= 0:
            continue
        # No case lies in the run of equally good bins, so its middle is farthest from both neighbours.
        first = int(youden.argmax())
        length = int(np.argmax(youden[first:] < youden[first]))
        found[name] = float(probability_at(np.array(first + (length - 1) // 2 + 0.5 - LAST_BIN)))
    return found


def at_threshold(histogram: Histogram, threshold: float) -> Histogram:
    """Count the right decisions again, for cases that are called positive from a probability upwards.

    If a site has merged cases on both sides of the threshold into one cell, they are divided by proportion.
    """
    is_above = _probabilities() >= threshold

    def counted(group: Group, is_right: NDArray[np.bool_]) -> Group:
        return replace(group, correct=round(float(spread(group)[is_right].sum())))

    return replace(
        histogram, positive=counted(histogram.positive, is_above), negative=counted(histogram.negative, ~is_above)
    )


def calibration_curve(sites: Sequence[Histogram]) -> list[CalibrationPoint]:
    """Divide all sites' cases by their probability into up to ten groups of about equal size."""
    positives, negatives = _totals(sites)
    cases = positives + negatives
    total = round(float(cases.sum()))
    groups = min(_CALIBRATION_GROUPS, total // _FEWEST_CASES)
    if groups < 2:
        return []
    group_of_bin = np.minimum((np.cumsum(cases) - cases / 2) * groups / total, groups - 1).astype(np.intp)
    counts, predicted, observed = (
        np.bincount(group_of_bin, each) for each in (cases, cases * _probabilities(), positives)
    )
    return [
        CalibrationPoint(float(predicted[group] / count), float(observed[group] / count), round(float(count)))
        for group, count in enumerate(counts)
        if count >= 1
    ]


def _totals(sites: Sequence[Histogram]) -> tuple[Floats, Floats]:
    """Return the positive and the negative cases in each bin."""
    return np.sum([spread(site.positive) for site in sites], axis=0), np.sum(
        [spread(site.negative) for site in sites], axis=0
    )


def _probabilities() -> Floats:
    return probability_at(np.arange(-LAST_BIN, LAST_BIN + 1, dtype=np.float64))
