"""Histograms of a classifier's scores: what a site releases for the pooled AUC.

All sites use the same bins. A cell is one bin or several neighbours. It holds the sums of its cases' bin numbers and of
their squares, but no edges, because an edge would be one patient's score.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np
from numpy.typing import NDArray

from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.scores.estimates.predictions import Floats, Predictions, share_below

MOST_CELLS = 16384
"""The most cells of all classes of one evaluation together."""

MOST_MISTAKES = 4096
"""The most cells of confusion matrices in one evaluation. They suffice for a target with 64 classes."""

LAST_BIN = 7500
"""Bins are numbered from -LAST_BIN to LAST_BIN; a probability of 0.5 is in bin 0."""

BINS_PER_UNIT = 1024
_LOGITS = (-750, 38)  # just beyond those of the doubles next to 0 and 1
_MAX_GROUP_CELLS = 512
_MAX_CASES = 2**32

SATURATED_BINS = tuple(round(math.asinh(logit) * BINS_PER_UNIT) for logit in _LOGITS)
"""The bins of the probabilities 0 and 1, whose cases are truly tied."""


@dataclass(frozen=True, slots=True)
class Cell:
    """One or more neighbouring bins of a histogram of predicted probabilities, merged into one count.

    `sum` and `squares` are the sums of its cases' bin numbers and of their squares. Each patient is counted in one cell
    only, so `patients` can be added up when cells are merged.
    """

    cases: int = 0
    patients: int = 0
    sum: int = 0
    squares: int = 0

    @classmethod
    def spread(cls, cases: int, start: int, width: int, patients: int = 0) -> Cell:
        """Return a cell with the sums of an even spread over an odd number of bins, which show only that range."""
        centre = start + width // 2
        variance = (width**2 - 1) // 12
        return cls(cases, patients, cases * centre, cases * (centre**2 + variance))

    def __add__(self, other: Cell) -> Cell:
        return Cell(
            self.cases + other.cases, self.patients + other.patients, self.sum + other.sum, self.squares + other.squares
        )

    def check(self) -> None:
        """Raise ValueError if the cell has counts or sums that no real scores could produce."""
        has_counts = self.cases > 0 and 0 <= self.patients <= self.cases
        has_sums = self.sum**2 <= self.cases * self.squares <= (self.cases * LAST_BIN) ** 2
        if not (has_counts and has_sums):
            raise ValueError("a histogram has a cell with impossible counts or sums")


@dataclass(frozen=True, slots=True)
class Group:
    """The histogram of either the positive or the negative cases of one class.

    Attributes:
        cells: the cells in the order of their scores.
        correct: cases for which the classifier's decision about this class is right.
        design_effect: the factor by which similar cases of one patient raise variances.
    """

    cells: tuple[Cell, ...] = ()
    correct: int = 0
    design_effect: float = 1.0

    @property
    def cases(self) -> int:
        return sum(cell.cases for cell in self.cells)

    @property
    def patients(self) -> int:
        return sum(cell.patients for cell in self.cells)

    def check(self) -> None:
        """Raise ValueError if the group has too many cells, or counts or sums that no real scores could produce."""
        if len(self.cells) > _MAX_GROUP_CELLS:
            raise ValueError(f"a histogram has {len(self.cells)} cells, {_MAX_GROUP_CELLS} at most")
        for cell in self.cells:
            cell.check()
        if not 0 <= self.correct <= self.cases <= _MAX_CASES or (self.cells and not self.patients):
            raise ValueError("a histogram has impossible counts")
        # An empty group arrives with the wire's default of 0.
        allowed = 1 <= self.design_effect <= self.cases if self.cells else self.design_effect in (0, 1)
        if not allowed:
            raise ValueError("a histogram has an impossible design effect")


@dataclass(frozen=True, slots=True)
class RangedGroup(Group):
    """A group of several sites' total. Its cells are fixed ranges, in which the cases can lie anywhere."""

    @classmethod
    def of(cls, group: Group) -> RangedGroup:
        return cls(group.cells, group.correct, group.design_effect)


@dataclass(frozen=True, slots=True)
class Mistake:
    """The cases of one class for which the class `called` was predicted instead.

    Each patient is counted in one mistake of a target only, so `patients` can be added up.
    """

    called: str
    cases: int
    patients: int = 0


@dataclass(frozen=True, slots=True)
class Histogram:
    """One class against the rest at one site.

    Attributes:
        auc: The site's own AUC, from the exact scores.
        threshold: The probability from which the class counted as predicted, when the correct decisions were counted.
        is_most_probable: Whether the class instead counted as predicted if it was its target's most probable one,
            after the plan's `data.decisionWeights`.
            If neither this nor `threshold` is set, the site has not stated its rule.
        mistakes: What the missed cases were called, as far as the site has released that.
    """

    positive: Group = Group()
    negative: Group = Group()
    auc: float | None = None
    threshold: float | None = None
    is_most_probable: bool = False
    mistakes: tuple[Mistake, ...] = ()

    def check(self) -> None:
        """Raise ValueError if the histogram has values that no real scores could produce."""
        self.positive.check()
        self.negative.check()
        if self.auc is not None and not (0 <= self.auc <= 1 and self.positive.cells and self.negative.cells):
            raise ValueError("a histogram has an impossible AUC")
        if self.threshold is not None and not 0 <= self.threshold <= 1:
            raise ValueError("a histogram has a threshold that is not a probability")
        are_distinct = len({each.called for each in self.mistakes}) == len(self.mistakes)
        have_counts = all(each.cases >= max(1, each.patients) for each in self.mistakes)
        were_missed = sum(each.cases for each in self.mistakes) <= self.positive.cases - self.positive.correct
        if not (are_distinct and have_counts and were_missed):
            raise ValueError("a histogram has impossible counts of mistakes")


def histograms_of(found: Mapping[str, Predictions]) -> dict[str, Histogram]:
    """Return a histogram for each class's predictions."""
    most_cells = min(_MAX_GROUP_CELLS, MOST_CELLS // (2 * len(found) or 1))
    return {name: _histogram(each, most_cells) for name, each in found.items()}


def protect(histogram: Histogram, min_cases: int) -> Histogram:
    """Merge a histogram's neighbouring cells until each has `min_cases` patients, so that it may leave the site.

    If the positive or the negative patients are too few, the whole result is empty. Otherwise their number would follow
    from the other group's size and the site's total.
    """
    if min_cases <= 1:
        return histogram
    groups = (histogram.positive, histogram.negative)
    if any(group.cells and is_small_group(group.patients, min_cases) for group in groups):
        return Histogram()
    positive, negative = (replace(group, cells=merge_small_cells(group.cells, min_cases)) for group in groups)
    return replace(histogram, positive=positive, negative=negative)


def merge_small_cells(cells: Sequence[Cell], min_cases: int) -> tuple[Cell, ...]:
    """Merge neighbouring cells until each has `min_cases` patients. Together they must have that many."""
    return _merge(cells, lambda cell: cell.patients, min_cases)


def probability_at(bins: Floats) -> Floats:
    """Convert bin numbers of a score histogram into the probabilities that they stand for."""
    return np.asarray(np.exp(-np.logaddexp(0, -logit_at(bins))))


def logit_at(bins: Floats) -> Floats:
    """Convert bin numbers of a score histogram into the logits that they stand for."""
    return np.asarray(np.sinh(bins / BINS_PER_UNIT))


def position_of(scores: Floats) -> Floats:
    """Map probabilities to unrounded bin numbers, evenly spaced in asinh(logit) to resolve values near 0 and 1."""
    with np.errstate(divide="ignore"):
        logits = np.log(scores) - np.log1p(-scores)
    return np.asarray(np.arcsinh(np.clip(logits, *_LOGITS)) * BINS_PER_UNIT)


def _bins(scores: Floats) -> NDArray[np.int64]:
    return np.asarray(np.rint(position_of(scores)), np.int64)


def _histogram(found: Predictions, most_cells: int) -> Histogram:
    positive = _group(found, found.is_positive, most_cells)
    negative = _group(found, ~found.is_positive, most_cells)
    if not found.has_both_labels:
        return Histogram(positive, negative)
    shares = share_below(found.scores[found.is_positive], found.scores[~found.is_positive])
    return Histogram(positive, negative, float(shares.mean()))


def _group(found: Predictions, is_member: NDArray[np.bool_], most_cells: int) -> Group:
    if not is_member.any():
        return Group()
    scores = found.scores[is_member]
    _, first_cases, patients = np.unique(found.patients[is_member], return_index=True, return_inverse=True)
    bins, cell_of_case, counts = np.unique(_bins(scores), return_inverse=True, return_counts=True)
    counted = np.bincount(cell_of_case[first_cases], minlength=len(bins))
    cells = tuple(
        Cell(cases, own, cases * number, cases * number**2)
        for number, cases, own in zip(bins.tolist(), counts.tolist(), counted.tolist(), strict=True)
    )
    if len(cells) > most_cells:
        cells = _merge(cells, lambda cell: cell.cases, math.ceil(len(scores) / most_cells))
    is_correct = found.is_predicted[is_member] == found.is_positive[is_member]
    return Group(cells, int(is_correct.sum()), _design_effect(scores, patients))


def _design_effect(scores: Floats, patients: NDArray[np.intp]) -> float:
    """Return Kish's design effect, with the correlation of ranks within patients from an analysis of variance."""
    sizes = np.bincount(patients)
    cases = len(scores)
    largest = float(sizes @ sizes / cases)
    if len(sizes) in (1, cases) or scores.min() == scores.max():
        return largest
    ranks = share_below(scores, scores) - 0.5
    means = np.bincount(patients, ranks) / sizes
    between = sizes @ means**2 / (len(sizes) - 1)
    within = np.sum((ranks - means[patients]) ** 2) / (cases - len(sizes))
    typical_size = (cases - largest) / (len(sizes) - 1)
    correlation = float((between - within) / (between + (typical_size - 1) * within))
    return round(1 + (largest - 1) * max(0.0, correlation), 2)


def _merge(cells: Sequence[Cell], size: Callable[[Cell], int], least: int) -> tuple[Cell, ...]:
    """Merge neighbouring cells until each has a `size` of at least `least`. Their total size must reach `least`.

    Merging skips a cell that is large enough already, so that tied scores, such as exactly 1, stay tied.
    """
    large = [cell for cell in cells if size(cell) >= least]
    merged: list[Cell] = []
    pending = Cell()
    for cell in cells:
        if size(cell) < least:
            pending += cell
        if size(pending) >= least:
            merged.append(pending)
            pending = Cell()
    if pending.cases:
        candidates = merged or large
        distances = [abs(_centre(cell) - _centre(pending)) for cell in candidates]
        candidates[distances.index(min(distances))] += pending
    return tuple(sorted(large + merged, key=_centre))


def _centre(cell: Cell) -> float:
    return cell.sum / cell.cases
