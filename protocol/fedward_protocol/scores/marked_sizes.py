"""Answer for each scan whether it has a region, by the size that a segmentation has marked.

A scan is positive if the marked size reaches the model's smallest size. Sizes are in millilitres, or for 2D images in
pixels of the image that the network receives, so that the sites' resolutions do not matter. A scan has
any finding if it is positive for one of the regions, and a patient is positive if one of their scans is.

Each size is mapped to a score from 0 to 1 that keeps their order. A classifier's histograms, guards and estimates then
apply. The score is no probability, so it is never shown.
"""

from __future__ import annotations

from collections.abc import Container, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

import numpy as np
from numpy.typing import ArrayLike

from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.plan.base import MAX_SMALLEST_SIZE
from fedward_protocol.scores.estimates.histograms import (
    LAST_BIN,
    SATURATED_BINS,
    Cell,
    Group,
    Histogram,
    histograms_of,
    merge_small_cells,
    position_of,
    probability_at,
    protect,
)
from fedward_protocol.scores.estimates.predictions import Floats, Predictions, number_patients
from fedward_protocol.scores.estimates.roc import per_class, spread
from fedward_protocol.scores.estimates.thresholds import best_run, youden_by_bin
from fedward_protocol.scores.sized_regions import ANY_FINDING, is_single_region, of_patients

SCAN_AUC = "scan_auc"
SCAN_SENSITIVITY = "scan_sensitivity"
SCAN_SPECIFICITY = "scan_specificity"
OF_SCANS = (SCAN_AUC, SCAN_SENSITIVITY, SCAN_SPECIFICITY)
OF_PATIENTS = ("patient_auc", "patient_sensitivity", "patient_specificity")

ANY_SIZE = 0.0
"""The smallest size with which every marked scan is positive."""

GRID = tuple(float(f"{digit}e{exponent}") for exponent in range(-6, 7) for digit in (1, 2, 5))
"""The sizes that validation can choose. They are fixed, so that a model stores no patient's size."""

STEPS = len(GRID) + 1
"""The ranges in which a summed test counts the scans: the unmarked ones, and those from each size of the grid."""

_STEPS_PER_DECADE = 3
_BINS_PER_STEP = 128
_FIRST_BIN = -len(GRID) * _BINS_PER_STEP
"""The bin of the grid's first size. All bins are negative, because scores near 1 would lose their digits."""
_UNMARKED_BIN = SATURATED_BINS[0]
_LAST_STEP = len(GRID) - 1


@dataclass(frozen=True, slots=True)
class MarkedSizes:
    """The marked sizes of one region at one site, for the scans that have the region and for the others.

    Attributes:
        histogram: The histogram of the sizes' scores.
        smallest: The smallest size at which the correct decisions were counted. The histograms of a union and of
            patients have none of their own, because their decisions follow from those for the regions' scans.
        unmarked_positive: Under `minCases`, the scans without a mark that the first positive cell includes.
        unmarked_negative: The same for the first negative cell.
    """

    histogram: Histogram = field(default_factory=Histogram)
    smallest: float = ANY_SIZE
    unmarked_positive: int = 0
    unmarked_negative: int = 0

    def for_estimates(self) -> Histogram:
        """Return the histogram with its threshold, and with the unmarked scans in cells of their own."""
        positive = _split_off_unmarked(self.histogram.positive, self.unmarked_positive)
        negative = _split_off_unmarked(self.histogram.negative, self.unmarked_negative)
        return Histogram(positive, negative, self.histogram.auc, threshold_of(self.smallest))

    def check(self) -> None:
        """Raise ValueError for values that no real sizes could produce."""
        if not 0 <= self.smallest <= MAX_SMALLEST_SIZE:
            raise ValueError("marked sizes have an impossible smallest size")
        self.histogram.check()
        sides = ((self.histogram.positive, self.unmarked_positive), (self.histogram.negative, self.unmarked_negative))
        for group, unmarked in sides:
            if unmarked > (group.cells[0].cases if group.cells else 0):
                raise ValueError("marked sizes have an impossible number of unmarked scans")
            for cell in _split_off_unmarked(group, unmarked).cells:
                cell.check()


def is_positive(size: float, smallest: float) -> bool:
    """Return whether a scan counts as having a region, given its marked size and the model's smallest size."""
    return size > 0 and size >= smallest


def show_rule(smallest: float, *, is_2d: bool) -> str:
    """Return what makes a scan positive, such as "a mark of at least 0.5 ml"."""
    if smallest == ANY_SIZE:
        return "any mark"
    unit = "px at the model's resolution" if is_2d else "ml"
    return f"a mark of at least {np.format_float_positional(smallest, trim='-')} {unit}"


def summarise_sizes(
    sizes: Mapping[str, Sequence[float]],
    drawn: Mapping[str, Sequence[bool | None]],
    patients: Sequence[Hashable],
    smallest: Mapping[str, float],
    union: Sequence[float] | None = None,
    wanted: Container[str] = (),
) -> dict[str, MarkedSizes]:
    """Return the histograms of marked sizes, by the names of `sized_regions`.

    Args:
        sizes: By region, each scan's marked size.
        drawn: By region, whether each scan's ground truth has it; None if that is unknown.
        patients: Each scan's patient.
        smallest: By region, the smallest size at which decisions are counted. Without one, any mark is positive.
        union: Each scan's marked size of all regions together.
        wanted: The histograms to return besides those of the regions' scans.
    """
    numbers = number_patients(patients).tolist()
    by_region = {}
    for region, column in sizes.items():
        by_region[region] = {
            scan: _Answer(numbers[scan], is_drawn, size, is_positive(size, smallest.get(region, ANY_SIZE)))
            for scan, (is_drawn, size) in enumerate(zip(drawn[region], column, strict=True))
            if is_drawn is not None
        }
    answers = {region: list(by_scan.values()) for region, by_scan in by_region.items()}
    if union and ANY_FINDING in wanted:
        by_scan = ([each[scan] for each in by_region.values() if scan in each] for scan in range(len(union)))
        answers[ANY_FINDING] = [
            _any_of(own)._replace(size=size) for own, size in zip(by_scan, union, strict=True) if own
        ]

    found = {}
    for region, of_scans in answers.items():
        by_patient: dict[int, list[_Answer]] = {}
        for answer in of_scans:
            by_patient.setdefault(answer.patient, []).append(answer)
        if of_scans:
            found[region] = _predictions(of_scans)
        if of_scans and of_patients(region) in wanted:
            found[of_patients(region)] = _predictions(map(_any_of, by_patient.values()))
    return {name: MarkedSizes(each, smallest.get(name, ANY_SIZE)) for name, each in histograms_of(found).items()}


class _Answer(NamedTuple):
    """Whether a scan or a patient has a region, and what the model predicts."""

    patient: int
    is_drawn: bool
    size: float
    is_positive: bool


def _any_of(answers: Sequence[_Answer]) -> _Answer:
    """Join the answers for a scan's regions, or for a patient's scans."""
    is_drawn = any(each.is_drawn for each in answers)
    size = max(each.size for each in answers)
    return _Answer(answers[0].patient, is_drawn, size, any(each.is_positive for each in answers))


def _predictions(answers: Iterable[_Answer]) -> Predictions:
    # A patient counts in the cell of their first scan, so that the marked patients can be added up.
    patients, truth, sizes, decisions = zip(*sorted(answers, key=lambda each: not each.size), strict=True)
    return Predictions(_scores(sizes), np.array(truth, bool), np.array(decisions, bool), np.array(patients, np.intp))


def protect_sizes(sizes: MarkedSizes, min_cases: int) -> MarkedSizes | None:
    """Return the sizes as they may leave a site; None if the ill or the healthy patients are too few.

    The labels alone decide whether they leave. Under `minCases` no size leaves more finely than the grid has it.
    Unmarked scans hide nobody, because their size is known. So only marked patients fill a cell. If they are too few,
    their sizes stay. Their stand-in follows from what a classifier releases too: the AUC and the right answers.
    """
    histogram = Histogram(sizes.histogram.positive, sizes.histogram.negative, sizes.histogram.auc)
    if protect(histogram, min_cases) == Histogram():
        return None
    if min_cases <= 1:
        return MarkedSizes(histogram, sizes.smallest)
    ill = _Scans.of(histogram.positive, min_cases, is_ill=True)
    healthy = _Scans.of(histogram.negative, min_cases, is_ill=False)
    positive = ill.group_with(ill.cells or _stand_in(ill, healthy, sizes))
    negative = healthy.group_with(healthy.cells or _stand_in(healthy, ill, sizes))
    protected = Histogram(positive, negative, histogram.auc)
    return MarkedSizes(protected, sizes.smallest, ill.unmarked.cases, healthy.unmarked.cases)


def cases_by_step(group: Group) -> list[int]:
    """Return the number of a group's scans in each of the `STEPS`."""
    counts = [0] * STEPS
    for cell in group.cells:
        counts[min(max(_step_of(cell), -1), _LAST_STEP) + 1] += cell.cases
    return counts


def cells_of_steps(counts: Sequence[int]) -> list[Cell]:
    """Return a cell without patients for each of the `STEPS` that has scans."""
    unmarked, *marked = counts
    cells = [_unmarked_cell(unmarked, 0), *(_cell_at(step, cases, 0) for step, cases in enumerate(marked))]
    return [cell for cell in cells if cell.cases]


def share_of_unknown_sizes(sites: Sequence[Histogram]) -> float:
    """Return by how much the pooled AUC may be too low, because marks of unknown size stand at the grid's worse end."""
    if len(sites) < 2:
        return 0.0  # a site's own AUC is exact
    share = 0.0
    for groups, step in (([each.positive for each in sites], 0), ([each.negative for each in sites], _LAST_STEP)):
        unknown = sum(cell.cases for group in groups for cell in group.cells if _step_of(cell) == step)
        share += unknown / max(1, sum(group.cases for group in groups))
    return share


def choose_smallest_sizes(sites: Iterable[Mapping[str, MarkedSizes]]) -> dict[str, float]:
    """Return for each region the size of the grid that maximises sensitivity plus specificity (Youden, 1950).

    A region is left out if it lacks positive or negative scans. It gets `ANY_SIZE` if no size does better than that.
    """
    estimated = ({name: site[name].for_estimates() for name in filter(is_single_region, site)} for site in sites)
    last_bins_below = _FIRST_BIN + np.arange(len(GRID)) * _BINS_PER_STEP - 1
    found = {}
    for region, histograms in per_class(estimated).items():
        youden = youden_by_bin(histograms, last_bins_below)
        if youden is None:
            continue
        run = best_run(youden)
        # The middle of equally good sizes is farthest from the nearest healthy and the nearest ill scan.
        is_useful = run.start > 0 and youden[run.start] > 0
        found[region] = GRID[run[(len(run) - 1) // 2]] if is_useful else ANY_SIZE
    return found


def threshold_of(smallest: float) -> float:
    """Return the score from which a scan is positive at this smallest size."""
    return float(probability_at(_positions([smallest]))[0])


def sizes_at(thresholds: Sequence[float]) -> list[float]:
    """Return the size that each threshold of scores stands for, to four digits. It is 0 below the grid."""
    steps = (position_of(np.array(thresholds)) + 0.5 - _FIRST_BIN) / _BINS_PER_STEP
    sizes = np.exp(np.interp(steps, np.arange(len(GRID)), np.log(GRID), left=-np.inf))
    return [float(f"{size:.4g}") for size in sizes]


def _positions(sizes: ArrayLike) -> Floats:
    """Map sizes to unrounded bin numbers, such that each size of the grid is the lower edge of a bin."""
    steps = np.interp(np.log(np.maximum(sizes, GRID[0])), np.log(GRID), np.arange(len(GRID)))
    return np.asarray(_FIRST_BIN + steps * _BINS_PER_STEP - 0.5)


def _scores(sizes: Sequence[float]) -> Floats:
    # Rounding must not move a size of the grid into the bin below.
    return np.where(np.array(sizes) > 0, probability_at(_positions(sizes) + 1e-7), 0.0)


@dataclass(frozen=True, slots=True)
class _Scans:
    """A site's ill or healthy scans, as `minCases` lets them leave.

    Attributes:
        marked: The numbers of marked scans and patients, without sums.
        cells: Their sizes, rounded to the grid and merged; empty if they are of too few patients.
    """

    group: Group
    is_ill: bool
    unmarked: Cell
    marked: Cell
    cells: tuple[Cell, ...]

    @classmethod
    def of(cls, group: Group, min_cases: int, *, is_ill: bool) -> _Scans:
        unmarked = Cell()
        steps: dict[int, Cell] = {}
        for cell in group.cells:
            step = _step_of(cell)
            if step < 0:
                unmarked += _unmarked_cell(cell.cases, cell.patients)
            else:
                steps[step] = steps.get(step, Cell()) + _cell_at(step, cell.cases, cell.patients)
        marked = sum(steps.values(), Cell())
        are_enough = marked.patients and not is_small_group(marked.patients, min_cases)
        cells = merge_small_cells([steps[step] for step in sorted(steps)], min_cases) if are_enough else ()
        return cls(group, is_ill, unmarked, Cell(marked.cases, marked.patients), cells)

    def group_with(self, cells: tuple[Cell, ...]) -> Group:
        """Return the group with these cells for its marked scans. The first cell also gets the unmarked ones."""
        first, *others = cells or (Cell(),)
        return replace(self.group, cells=(first + self.unmarked, *others) if self.group.cells else ())


def _stand_in(few: _Scans, others: _Scans, sizes: MarkedSizes) -> tuple[Cell, ...]:
    """Return a cell for the marks of a few patients. It depends only on numbers that leave anyway."""
    cases, patients = few.marked.cases, few.marked.patients
    if not cases:
        return ()
    if others.cells and sizes.histogram.auc is not None:
        return (_cell_at(_step_that_gives(sizes.histogram.auc, few, others), cases, patients),)
    if sizes.smallest == ANY_SIZE:
        # Their size is unknown, so they must not favour a smallest size, or raise the AUC.
        return (_cell_at(0 if few.is_ill else _LAST_STEP, cases, patients),)
    step = int(np.clip(np.searchsorted(GRID, sizes.smallest), 1, _LAST_STEP))
    positives = few.group.correct if few.is_ill else few.group.cases - few.group.correct
    above = min(positives, cases)
    return (_cell_at(step, above, patients) + _cell_at(step - 1, cases - above, 0),)


def _step_that_gives(auc: float, few: _Scans, others: _Scans) -> int:
    """Return the step of the grid at which the few marks come closest to giving the site's AUC."""
    # An unmarked scan ties with the others' unmarked ones, and lies below the rest.
    ties = few.unmarked.cases * others.unmarked.cases / 2
    pairs = (auc if few.is_ill else 1 - auc) * few.group.cases * others.group.cases
    centres = [_cell_at(step, 1, 1).sum + LAST_BIN for step in range(len(GRID))]
    below = others.unmarked.cases + np.cumsum(spread(Group(others.cells)))[centres]
    run = best_run(-np.abs(below - (pairs - ties) / few.marked.cases).round(6))
    if run.start == 0:  # they are smaller than all the others' marks, by an unknown factor
        return max(0, run.stop - _STEPS_PER_DECADE)
    return run.start


def _step_of(cell: Cell) -> int:
    """Return the position in the grid of the size below the cell's mean; a negative number for unmarked scans."""
    return (cell.sum // cell.cases - _FIRST_BIN) // _BINS_PER_STEP


def _cell_at(step: int, cases: int, patients: int) -> Cell:
    # The step's last bin stays empty, because only an odd number of bins has a whole mean.
    return Cell.spread(cases, _FIRST_BIN + step * _BINS_PER_STEP, _BINS_PER_STEP - 1, patients)


def _unmarked_cell(cases: int, patients: int) -> Cell:
    return Cell(cases, patients, cases * _UNMARKED_BIN, cases * _UNMARKED_BIN**2)


def _split_off_unmarked(group: Group, unmarked: int) -> Group:
    if not unmarked or unmarked == group.cells[0].cases:
        return group
    first, *others = group.cells
    # Only the patients' total is used, so it does not matter which of the two cells counts them.
    own = _unmarked_cell(unmarked, min(unmarked, first.patients))
    rest = Cell(
        first.cases - own.cases, first.patients - own.patients, first.sum - own.sum, first.squares - own.squares
    )
    return replace(group, cells=(own, rest, *others))
