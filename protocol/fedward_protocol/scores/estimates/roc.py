"""AUC, ROC curve, sensitivity and specificity of all sites' cases together, from the sites' histograms of scores.

The AUC is the share of pairs of a positive and a negative case in which the positive scores higher. Pairs within a site
are known exactly. Pairs across sites are estimated from the histograms' cells. A cell merges neighbouring bins, and its
cases are assumed to be spread evenly over a range that has their mean and variance.

The total of a summed test counts as one site. It has no exact pairs, so the order within its ranges is estimated.
"""

from __future__ import annotations

import math
from collections.abc import Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from statistics import NormalDist, fmean
from typing import TypeVar

import numpy as np
from numpy.typing import ArrayLike, NDArray

from fedward_protocol.scores.estimates.histograms import (
    LAST_BIN,
    SATURATED_BINS,
    Cell,
    Group,
    Histogram,
    RangedGroup,
    probability_at,
)
from fedward_protocol.scores.estimates.intervals import Estimate, Z, wilson_interval
from fedward_protocol.scores.estimates.means import FEWEST_PATIENTS, Moments, summarise
from fedward_protocol.scores.estimates.predictions import Floats, Predictions, by_class, share_below

_BINS = 2 * LAST_BIN + 1
_CURVE_POINTS = 200
_CROWDED = 0.8
"""The share of a group's cases from which nothing is known about the order of a range's pairs."""

_Values = TypeVar("_Values", float, Floats)


@dataclass(frozen=True, slots=True)
class Point:
    """A point of the ROC curve: cases from the probability `threshold` upwards count as positive."""

    threshold: float
    sensitivity: float
    specificity: float


def pooled_auc(sites: Iterable[Mapping[str, Histogram]]) -> float | None:
    """Return the pooled AUC, averaged over the classes that have positive and negative cases."""
    values = [_MergedHistograms(each).auc() for each in per_class(sites).values() if _has_both_labels(each)]
    return fmean(values) if values else None


def auc_of_released_classes(histograms: Mapping[str, Histogram]) -> float | None:
    """Return a site's mean AUC over its released classes; None unless it has withheld some and released others.

    Such a site sends no means, because they would include the withheld classes.
    """
    aucs = [each.auc for each in histograms.values() if each.auc is not None]
    return fmean(aucs) if aucs and Histogram() in histograms.values() else None


def per_class(sites: Iterable[Mapping[str, Histogram]]) -> dict[str, list[Histogram]]:
    """Collect the sites' histograms of each class."""
    classes: dict[str, list[Histogram]] = {}
    for site in sites:
        for name, histogram in site.items():
            classes.setdefault(name, []).append(histogram)
    return classes


def auc_interval(sites: Sequence[Histogram]) -> Estimate | None:
    """Return one class's AUC over all sites with its 95% CI; None without both positive and negative cases.

    The interval covers both DeLong's (on the logit scale, widened for binning) and Newcombe's. DeLong's alone is too
    short where few pairs are in the wrong order, and has no width where none is. Both limits then move outwards by the
    possible bias of a total's ranges.
    """
    if not _has_both_labels(sites):
        return None
    merged = _MergedHistograms(sites)
    auc = merged.auc()
    patients = min(merged.positive.patients, merged.negative.patients)
    if patients < FEWEST_PATIENTS:
        return Estimate(auc)
    low, high = newcombe_limits(auc, merged.positive.effective_cases, merged.negative.effective_cases)
    if 1e-12 < auc < 1 - 1e-12:
        error = math.sqrt(merged.sampling_variance() + merged.binning_variance())
        factor = math.exp(-Z * error / (auc * (1 - auc)))
        low = min(low, auc * factor / (auc * factor + 1 - auc))
        high = max(high, auc / (auc + (1 - auc) * factor))
    bias = merged.range_bias()
    return Estimate(auc, max(0.0, low - bias), min(1.0, high + bias))


def binning_error(sites: Sequence[Histogram]) -> float:
    """Return a 95 % bound on how far the AUC from the sites' histograms lies from the AUC of the exact scores."""
    if not _has_both_labels(sites):
        return 0.0
    merged = _MergedHistograms(sites)
    return Z * math.sqrt(merged.binning_variance()) + merged.range_bias()


def share_correct(groups: Sequence[Group]) -> Estimate | None:
    """Return the share of correctly classified cases over all sites, with its interval; None without cases.

    This is the sensitivity if `groups` are the histograms of the positive cases, and the specificity for the negative.
    """
    cases = sum(group.cases for group in groups)
    if not cases:
        return None
    share = sum(group.correct for group in groups) / cases
    if sum(group.patients for group in groups) < FEWEST_PATIENTS:
        return Estimate(share)
    return wilson_interval(share, effective_cases(groups))


def roc_curve(sites: Sequence[Histogram]) -> list[Point]:
    """Return up to a few hundred points of a class's pooled ROC curve, by falling threshold."""
    if not _has_both_labels(sites):
        return []
    merged = _MergedHistograms(sites)
    found, mistaken = (
        np.append(0, np.cumsum(side.total[::-1]) / side.cases).round(9) for side in (merged.positive, merged.negative)
    )
    thresholds = probability_at(LAST_BIN + 0.5 - np.arange(_BINS + 1, dtype=np.float64))
    length = found + mistaken
    ends = np.searchsorted(length, np.linspace(0, 2, _CURVE_POINTS))
    starts = np.searchsorted(length, length[np.maximum(ends - 1, 0)])  # keeps the corner before a long step
    shown = np.union1d(starts, ends)
    if len(edges := range_edges(sites)):
        shown = _BINS - edges[::-1]  # a point inside a range would be a guess
    return [Point(float(thresholds[i]), float(found[i]), float(1 - mistaken[i])) for i in shown]


def range_edges(sites: Sequence[Histogram]) -> NDArray[np.intp]:
    """Return the indices of the bins at which a total's ranges begin, and the end of the last one.

    The result is empty unless all cases are in the total.
    """
    groups = [group for site in sites for group in (site.positive, site.negative) if group.cells]
    if not groups or not all(isinstance(group, RangedGroup) for group in groups):
        return np.array([], np.intp)
    cells = SpreadCells([cell for group in groups for cell in group.cells])
    return np.append(np.unique(cells.starts), np.max(cells.starts + cells.widths))


def crowding(shares: Floats) -> Floats:
    """Return how unevenly a range's cases may lie in it, from 0 to 1, given their share of all cases.

    A range with a small share is narrow against the scores' spread, so the density hardly changes within it.
    """
    return np.minimum(1.0, shares / _CROWDED) ** 2


def auc_difference(
    scores: ArrayLike, alone_scores: ArrayLike, labels: ArrayLike, patients: Iterable[Hashable] | None = None
) -> Moments | None:
    """Compare two models on the same cases, averaged over classes; None if no class has an AUC.

    Returns:
        The moments of the differences of `auc_pseudo_values`. Their mean is the first model's AUC minus the second's,
        and its variance is DeLong's for paired scores, with the cases of a patient summed.
    """
    owners = None if patients is None else list(patients)
    classes = by_class(scores, labels, owners).values()
    first = auc_pseudo_values(classes)
    second = auc_pseudo_values(by_class(alone_scores, labels, owners).values())
    if not first:
        return None
    cases = max(len(first), *(len(each.scores) for each in classes if each.has_both_labels))
    return replace(summarise(first[patient] - second[patient] for patient in first), cases=cases)


def auc_pseudo_values(classes: Iterable[Predictions]) -> dict[int, float]:
    """Return a value for each patient's number, such that the mean of these values is the classes' mean AUC.

    The AUC is the mean placement of the positive cases: the share of negatives below each. It is also one minus the
    mean placement of the negative cases. DeLong's variance is the sum, over both groups, of the variance of the mean
    placement. A patient's pseudo-value is the AUC, plus the number of patients times what the patient's cases add to
    those two means beyond the average case. The result is empty if no class has both positive and negative cases.
    """
    usable = [each for each in classes if each.has_both_labels]
    if not usable:
        return {}
    present = np.unique(np.concatenate([each.patients for each in usable]))
    values = np.zeros(present[-1] + 1)  # by the number of the patient, summed over the classes
    for each in usable:
        positive, negative = each.scores[each.is_positive], each.scores[~each.is_positive]
        groups = (
            (each.is_positive, share_below(positive, negative)),
            (~each.is_positive, 1 - share_below(negative, positive)),
        )
        for group, in_order in groups:
            auc = in_order.mean()  # each of the two groups adds half of it
            influence = np.bincount(each.patients[group], in_order - auc, len(values)) / len(in_order)
            values += auc / 2 + len(present) * influence
    return {int(patient): float(values[patient]) / len(usable) for patient in present}


class SpreadCells:
    """A histogram's cells as arrays, each with the range of bins over which its cases are assumed to lie.

    A range is chosen so that an even spread over it has the cell's mean and variance.

    Attributes:
        cases: each cell's number of cases.
        means: the mean of each cell's bin numbers.
        variances: their variance.
        starts: the index of each cell's first bin, counted from the histogram's first.
        widths: each cell's number of bins.
        bins: the indices of the first cell's bins, followed by those of the second, and so on.
    """

    def __init__(self, cells: Sequence[Cell]) -> None:
        self.cases = np.array([cell.cases for cell in cells], np.float64)
        self.means = np.array([cell.sum for cell in cells], np.float64) / self.cases
        # These products can exceed NumPy's integers.
        self.variances = np.array([(cell.cases * cell.squares - cell.sum**2) / cell.cases**2 for cell in cells])
        centres = self.means + LAST_BIN
        radii = (np.sqrt(12 * self.variances + 1) - 1) / 2
        self.starts = np.maximum(0, np.rint(centres - radii)).astype(np.intp)
        self.widths = np.minimum(_BINS, np.rint(centres + radii) + 1).astype(np.intp) - self.starts
        self._firsts = np.cumsum(self.widths) - self.widths
        self.bins = np.arange(self.widths.sum()) + np.repeat(self.starts - self._firsts, self.widths)

    def counts(self) -> Floats:
        """Return the estimated number of cases in each bin of the whole histogram."""
        return np.asarray(np.bincount(self.bins, self.for_each_bin(self.cases / self.widths), _BINS), np.float64)

    def for_each_bin(self, of_cells: Floats) -> Floats:
        """Repeat each cell's value for each of its `bins`."""
        return np.repeat(of_cells, self.widths)

    def sum_by_cell(self, of_bins: Floats) -> Floats:
        """Return each cell's sum, given a value for each of `bins`."""
        return np.asarray(np.add.reduceat(of_bins, self._firsts))

    def mean_by_cell(self, of_bins: Floats) -> Floats:
        return np.asarray(self.sum_by_cell(of_bins) / self.widths)

    def centred(self, of_bins: Floats) -> Floats:
        """Subtract its cell's mean from the value of each of `bins`."""
        return of_bins - self.for_each_bin(self.mean_by_cell(of_bins))


class _Side:
    """The score histograms of either the positive or the negative cases, for each site and summed over the sites."""

    def __init__(self, groups: Sequence[Group]) -> None:
        self.cells = [SpreadCells(group.cells) for group in groups]
        self.are_ranged = [isinstance(group, RangedGroup) for group in groups]
        self.sites = [cells.counts() for cells in self.cells]
        self.total: Floats = np.sum(self.sites, axis=0)
        self.cases = sum(group.cases for group in groups)
        self.patients = sum(group.patients for group in groups)
        self.effective_cases = effective_cases(groups)

    def shares_below(self, edges: NDArray[np.intp]) -> Floats:
        return np.asarray(np.append(0, np.cumsum(self.total))[edges] / self.cases)


class _MergedHistograms:
    """The positive and the negative cases of one class at all sites."""

    def __init__(self, sites: Sequence[Histogram]) -> None:
        self.sites = sites
        self.positive = _Side([site.positive for site in sites])
        self.negative = _Side([site.negative for site in sites])
        self.pairs = self.positive.cases * self.negative.cases
        self.directions = ((self.positive, self.negative), (self.negative, self.positive))

    def auc(self) -> float:
        """Return the pooled AUC. Pairs of cases are compared by their bins across sites, and exactly within one."""
        ordered = self.positive.total @ _below(self.negative.total)
        for site, positive, negative in zip(self.sites, self.positive.sites, self.negative.sites, strict=True):
            if site.auc is not None:
                ordered -= positive @ _below(negative)
                ordered += site.auc * site.positive.cases * site.negative.cases
        auc = min(1.0, max(0.0, float(ordered / self.pairs)))
        if any(self.positive.are_ranged):
            auc += self._order_within_ranges(auc)
        return auc

    def sampling_variance(self) -> float:
        """Return DeLong's variance of the pooled AUC, with effective sample sizes for patients with several cases."""
        variance = 0.0
        for own, other in self.directions:
            shares = _below(other.total) / other.cases
            mean = own.total @ shares / own.cases
            spread = float(own.total @ (shares - mean) ** 2 / own.cases)
            variance += spread / own.effective_cases * own.patients / (own.patients - 1)
        return variance

    def binning_variance(self) -> float:
        """Return the variance that the pooled AUC has because histograms hide the exact order of cases across sites."""
        variance = 0.0
        for own, other in self.directions:
            for cells, is_ranged, same_site in zip(own.cells, own.are_ranged, other.sites, strict=True):
                if is_ranged:
                    ranks = cells.centred(_below(other.total)[cells.bins])
                    tied = np.where(cells.widths > 1, cells.sum_by_cell(other.total[cells.bins]), 0)
                    variance += float(cells.cases @ (cells.mean_by_cell(ranks**2) + tied / 12))
                elif len(self.sites) > 1:
                    variance += _order_variance(cells, other.total - same_site)
        return max(0.0, variance) / self.pairs**2

    def range_bias(self) -> float:
        """Return by how much the AUC may still be biased, because the order within a total's ranges is estimated.

        That matters where the scores hardly spread. If all cases lie in one range, the AUC is unknown.
        """
        positive, negative = (np.diff(edges).ravel() for edges in self._shares_below_ranges())
        return float(positive * negative / 2 @ crowding(np.maximum(positive, negative)))

    def _order_within_ranges(self, auc: float) -> float:
        """Return what the pairs within a total's ranges add to an AUC that has counted them half.

        A model orders them too, the more so the better it is and the wider the range is against the scores' spread.
        Both follow from the binormal model of a ROC curve. In it, the log odds rise by their product across a range,
        and the log odds that a pair is in order are about a third of that.
        """
        positive, negative = self._shares_below_ranges()
        separation = math.sqrt(2) * _probit(np.array([auc]), self.pairs)[0]
        latent = (_probit(positive, self.positive.cases) + _probit(negative, self.negative.cases)) / 2
        in_order = 1 / (1 + np.exp(-separation * np.diff(latent) / 3))
        return float(np.sum(np.diff(positive) * np.diff(negative) * (in_order - 0.5)))

    def _shares_below_ranges(self) -> tuple[Floats, Floats]:
        """Return the shares of the positive and of the negative cases below each range's two edges, (ranges, 2)."""
        widths: dict[int, int] = {}
        for side in (self.positive, self.negative):
            for cells, is_ranged in zip(side.cells, side.are_ranged, strict=True):
                if is_ranged:
                    widths |= zip(cells.starts.tolist(), cells.widths.tolist(), strict=True)
        # A range of one bin has the scans without a mark, which are truly tied.
        ranges = [(start, start + width) for start, width in widths.items() if width > 1]
        edges = np.array(ranges, np.intp).reshape(-1, 2)
        return self.positive.shares_below(edges), self.negative.shares_below(edges)


def _probit(shares: Floats, cases: int) -> Floats:
    """Return the normal quantiles of shares of this many cases. Those of 0 and 1 move inwards by half a case."""
    inner = (shares.ravel() * cases + 0.5) / (cases + 1)
    return np.array([NormalDist().inv_cdf(share) for share in inner]).reshape(shares.shape)


def _order_variance(cells: SpreadCells, others: Floats) -> float:
    """Return the variance that the unknown order of cases within each histogram cell adds to the AUC's numerator.

    That numerator counts the pairs in which a case of `cells` scores higher than a case of `others`, which gives the
    number of opposing cases in each bin.

    If a cell is one bin, a case is equally likely to be above 0, 1, ... or all n others in it. This uniform
    distribution has the variance n (n + 2) / 12. Cases in a saturated bin have equal scores, so their order is known.

    If a cell has several bins, a case's rank among the others rises with its bin. The cell's mean bin is known, which
    fixes the sum of any straight line through these ranks. Two parts remain uncertain: the ranks' deviations from the
    least-squares line, and an approximation for the order within bins. The cell's cases count as independent.
    """
    overlapping = others[cells.bins]
    counts = cells.sum_by_cell(overlapping)
    is_saturated = np.isin(cells.starts - LAST_BIN, SATURATED_BINS)
    of_one_bin = np.where(is_saturated, 0.0, counts * (counts + 2) / 12)

    ranks = cells.centred(_below(others)[cells.bins])
    offsets = cells.centred(cells.bins.astype(np.float64))
    is_wide = cells.widths > 1
    slopes = cells.sum_by_cell(offsets * ranks) / np.where(is_wide, cells.sum_by_cell(offsets**2), 1)
    between_bins = cells.mean_by_cell((ranks - cells.for_each_bin(slopes) * offsets) ** 2)
    within_bins = (counts + cells.mean_by_cell(overlapping**2)) / 12
    variances = np.where(is_wide, between_bins + within_bins, of_one_bin)
    return float(cells.cases @ np.where(counts == 0, 0.0, variances))


def hanley_variance(auc: _Values, positives: float, negatives: float) -> _Values:
    """Return Hanley and McNeil's variance of a measured AUC, in Newcombe's symmetric form, given the true one."""
    shared = ((positives + negatives) / 2 - 1) * ((1 - auc) / (2 - auc) + auc / (1 + auc))
    return auc * (1 - auc) * (1 + shared) / (positives * negatives)


def newcombe_limits(auc: float, positives: float, negatives: float) -> tuple[float, float]:
    """Return the limits of Newcombe's interval of an AUC, given the numbers of independent cases."""
    return _newcombe_limit(auc, 0.0, positives, negatives), _newcombe_limit(auc, 1.0, positives, negatives)


def _newcombe_limit(auc: float, end: float, positives: float, negatives: float) -> float:
    """Find one limit of Newcombe's interval by bisection: the lower one if `end` is 0, the upper one if it is 1."""
    allowed = auc
    for _ in range(40):
        middle = (allowed + end) / 2
        if (middle - auc) ** 2 <= Z**2 * hanley_variance(middle, positives, negatives):
            allowed = middle
        else:
            end = middle
    return allowed


def _has_both_labels(sites: Sequence[Histogram]) -> bool:
    return any(site.positive.cells for site in sites) and any(site.negative.cells for site in sites)


def effective_cases(groups: Sequence[Group]) -> float:
    """Return the groups' effective sample size: their number of cases divided by their mean design effect."""
    return sum(group.cases for group in groups) ** 2 / sum(group.cases * group.design_effect for group in groups)


def spread(group: Group) -> Floats:
    """Expand a histogram whose cells merge several bins into an estimated number of cases for each single bin.

    The cases of a cell are spread evenly over a range of bins that has their mean and variance.
    """
    return SpreadCells(group.cells).counts()


def _below(counts: Floats) -> Floats:
    """Return for each bin of a histogram the number of cases in lower bins, plus half of those in the bin itself."""
    return np.cumsum(counts) - counts / 2
