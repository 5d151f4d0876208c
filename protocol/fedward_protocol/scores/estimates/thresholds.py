"""Choose a classifier's decision thresholds, and compute its calibration curve, from the sites' score histograms."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np
from numpy.typing import ArrayLike

from fedward_protocol.scores.estimates.histograms import (
    LAST_BIN,
    Group,
    Histogram,
    RangedGroup,
    position_of,
    probability_at,
)
from fedward_protocol.scores.estimates.intervals import wilson_interval
from fedward_protocol.scores.estimates.predictions import Floats
from fedward_protocol.scores.estimates.roc import SpreadCells, effective_cases, per_class, range_edges, spread

_CALIBRATION_GROUPS = 10
_MIN_CASES = 10
"""The fewest cases that the groups of the calibration curve have on average."""


@dataclass(frozen=True, slots=True)
class CalibrationPoint:
    """One point of a calibration curve: a group of cases with similar predicted probabilities.

    `predicted` is their mean probability, and `observed` the share of them that is positive.

    Attributes:
        low: the lower limit of the observed share's 95% CI.
        high: the upper limit of that interval.
        below: the probability at which the next group begins.
        error_bound: the largest error in `observed` that the sites' merging of histogram bins can have caused.
    """

    predicted: float
    observed: float
    cases: int
    low: float = 0.0
    high: float = 1.0
    below: float = 1.0
    error_bound: float = 0.0


def choose_thresholds(sites: Iterable[Mapping[str, Histogram]]) -> dict[str, float]:
    """Return for each class the probability that maximises sensitivity plus specificity (Youden, 1950).

    A class is left out if it lacks positive or negative cases, or no threshold is better than chance.
    """
    found = {}
    for name, histograms in per_class(sites).items():
        youden = youden_by_bin(histograms, np.arange(-LAST_BIN, LAST_BIN + 1))
        if youden is None or youden.max() <= 0:
            continue
        # No case lies in the run of equally good bins, so its middle is farthest from both neighbours.
        run = best_run(youden)
        found[name] = float(probability_at(np.array(run[(len(run) - 1) // 2] + 0.5 - LAST_BIN)))
    return found


def youden_by_bin(sites: Sequence[Histogram], bins: ArrayLike) -> Floats | None:
    """Return Youden's index for a threshold just above each of `bins`; None without positive or negative cases."""
    positives, negatives = _totals(sites)
    if not (positives.any() and negatives.any()):
        return None
    youden = np.cumsum(negatives) / negatives.sum() - np.cumsum(positives) / positives.sum()
    return np.asarray(youden[np.add(bins, LAST_BIN)].round(9))


def best_run(values: Floats) -> range:
    """Return the positions of the first run of the highest value."""
    first = int(values.argmax())
    is_lower = np.append(values[first:] < values[first], True)
    return range(first, first + int(is_lower.argmax()))


def at_threshold(histogram: Histogram, threshold: float) -> Histogram:
    """Return the histogram with its numbers of correct decisions recounted for another probability threshold.

    Unless the site has counted at this threshold, a cell with cases on both sides of it is divided as if they were
    spread evenly. `decision_errors` bounds the error of that.
    """
    if histogram.threshold == threshold:
        return histogram
    found, mistaken = (_cases_from(group, threshold)[0] for group in (histogram.positive, histogram.negative))
    positive = replace(histogram.positive, correct=found)
    negative = replace(histogram.negative, correct=histogram.negative.cases - mistaken)
    return replace(histogram, positive=positive, negative=negative)


def decision_errors(sites: Sequence[Histogram], threshold: float) -> tuple[int, int]:
    """Return the worst-case errors in the numbers of true positives and true negatives at `threshold`, over all sites.

    They arise where a site has counted at another threshold, so that the numbers are estimated from its histogram.
    """

    def error(groups: Iterable[Group]) -> int:
        counts = [(0, 0, 0), *(_cases_from(group, threshold) for group in groups)]
        estimate, least, most = np.sum(counts, axis=0).tolist()
        return int(max(estimate - least, most - estimate))

    estimated = [site for site in sites if site.threshold != threshold]
    return error(site.positive for site in estimated), error(site.negative for site in estimated)


def curve_error(sites: Sequence[Histogram], thresholds: Sequence[float]) -> float:
    """Return the largest error in the ROC curve's sensitivity or specificity at any of `thresholds`.

    The error arises because the sites merge histogram bins that have few patients.
    """
    errors = [0.0]
    for groups in ([site.positive for site in sites], [site.negative for site in sites]):
        least, most = _range_from(groups, position_of(np.array(thresholds)))
        if (least < most).any():
            from_bin = np.append(np.cumsum(np.sum([spread(group) for group in groups], axis=0)[::-1])[::-1], 0)
            drawn = from_bin[np.searchsorted(_probabilities(), thresholds)]
            errors.append(float(np.maximum(drawn - least, most - drawn).max() / from_bin[0]))
    return max(errors)


def _cases_from(group: Group, threshold: float) -> tuple[int, int, int]:
    """Return an estimate, a lower bound and an upper bound of the number of cases at or above a threshold."""
    least, most = (int(each[0]) for each in _range_from([group], position_of(np.array([threshold]))))
    estimate = round(float(spread(group)[_probabilities() >= threshold].sum()))
    return min(max(estimate, least), most), least, most


def _range_from(groups: Sequence[Group], positions: Floats) -> tuple[Floats, Floats]:
    """Return lower and upper bounds of the number of cases whose score is at or above each of `positions`.

    The positions are unrounded bin numbers. Of merged bins, only the mean and the variance v of the cases are known. By
    Cantelli's inequality, at most the share v / (v + d²) of these cases lies d or more above that mean. The cases of
    a total's range can all lie at either of its ends.
    """
    cells = [cell for group in groups if not isinstance(group, RangedGroup) for cell in group.cells]
    ranged = SpreadCells([cell for group in groups if isinstance(group, RangedGroup) for cell in group.cells])
    cases = np.array([cell.cases for cell in cells], np.float64)
    means = np.array([cell.sum / cell.cases for cell in cells])
    variances = np.array([(cell.cases * cell.squares - cell.sum**2) / cell.cases**2 for cell in cells])

    def beyond(distances: Floats) -> Floats:
        shares = np.divide(variances, variances + distances**2, out=np.ones(distances.shape), where=distances > 0)
        return np.asarray(np.floor(cases * shares + 1e-9).sum(axis=1))

    # A chosen threshold is the edge of a bin, except for rounding. Any other lies in a bin whose order is unknown.
    edges = positions.round(6)[:, None]
    starts = ranged.starts - LAST_BIN - 0.5
    least = cases.sum() - beyond(means - np.ceil(edges - 0.5)) + (starts >= edges) @ ranged.cases
    most = beyond(np.floor(edges + 0.5) - means) + (starts + ranged.widths > edges) @ ranged.cases
    return least, most


def calibration_curve(sites: Sequence[Histogram]) -> list[CalibrationPoint]:
    """Divide all sites' cases by their probability into up to ten groups of about equal size."""
    positives, negatives = _totals(sites)
    cases = positives + negatives
    total = round(float(cases.sum()))
    groups = min(_CALIBRATION_GROUPS, total // _MIN_CASES)
    if groups < 2:
        return []
    # A total's ranges stay whole, so that their counts are exact.
    unit_of_bin = np.arange(len(cases))
    if len(range_starts := range_edges(sites)[:-1]):
        unit_of_bin = np.searchsorted(range_starts[1:], unit_of_bin, "right")
    units = np.bincount(unit_of_bin, cases)
    group_of_bin = np.minimum((np.cumsum(units) - units / 2) * groups / total, groups - 1).astype(np.intp)[unit_of_bin]
    counts, predicted, observed = (
        np.bincount(group_of_bin, each) for each in (cases, cases * _probabilities(), positives)
    )
    edges = np.searchsorted(group_of_bin, np.arange(len(counts) + 1)).astype(np.float64) - 0.5 - LAST_BIN
    sides = ([site.positive for site in sites], [site.negative for site in sites])
    (least_positive, most_positive), (least_negative, most_negative) = (_range_between(side, edges) for side in sides)
    independent_share = effective_cases([*sides[0], *sides[1]]) / total
    points = []
    for group in np.flatnonzero(counts.round(6) >= 1):
        share = min(1.0, float(observed[group] / counts[group]))
        interval = wilson_interval(share, float(counts[group]) * independent_share)
        lowest = least_positive[group] / max(1, least_positive[group] + most_negative[group])
        highest = most_positive[group] / max(1, most_positive[group] + least_negative[group])
        points.append(
            CalibrationPoint(
                predicted=float(predicted[group] / counts[group]),
                observed=share,
                cases=round(float(counts[group])),
                low=interval.low or 0.0,
                high=interval.high or 1.0,
                below=float(probability_at(edges[group + 1])),
                error_bound=round(float(max(share - lowest, highest - share, 0)), 9),
            )
        )
    return points


def _range_between(groups: Sequence[Group], edges: Floats) -> tuple[Floats, Floats]:
    """Return lower and upper bounds of the number of cases whose score lies between each two neighbouring `edges`.

    The edges are unrounded bin numbers. The first and the last are taken to enclose all cases.
    """
    least, most = _range_from(groups, edges)
    least[0] = most[0] = sum(group.cases for group in groups)
    least[-1] = most[-1] = 0
    return np.maximum(0, least[:-1] - most[1:]), most[:-1] - least[1:]


def _totals(sites: Sequence[Histogram]) -> tuple[Floats, Floats]:
    """Return the numbers of positive and of negative cases in each histogram bin, summed over the sites."""
    return np.sum([spread(site.positive) for site in sites], axis=0), np.sum(
        [spread(site.negative) for site in sites], axis=0
    )


def _probabilities() -> Floats:
    return probability_at(np.arange(-LAST_BIN, LAST_BIN + 1, dtype=np.float64))
