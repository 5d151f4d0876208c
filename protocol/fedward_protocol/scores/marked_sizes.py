"""Answer for each scan whether it has a region, by the size that a segmentation has marked.

A scan is positive if the marked size reaches the model's smallest size. Sizes are in millilitres, or for 2D images in
pixels of the image that the network receives, so that the sites' resolutions do not matter.

Each size is mapped to a score from 0 to 1 that keeps their order. A classifier's histograms, guards and estimates then
apply. The score is no probability, so it is never shown.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

import numpy as np
from numpy.typing import ArrayLike

from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.plan import Plan
from fedward_protocol.plan.base import MAX_SMALLEST_SIZE
from fedward_protocol.scores.brats import is_brats
from fedward_protocol.scores.estimates.histograms import (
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
from fedward_protocol.scores.estimates.predictions import MOST_CLASSES, Floats, Predictions, number_patients
from fedward_protocol.scores.estimates.roc import per_class
from fedward_protocol.scores.estimates.thresholds import best_run, youden_by_bin

SCAN_AUC = "scan_auc"
SCAN_SENSITIVITY = "scan_sensitivity"
SCAN_SPECIFICITY = "scan_specificity"
OF_SCANS = (SCAN_AUC, SCAN_SENSITIVITY, SCAN_SPECIFICITY)

ANY_SIZE = 0.0
"""The smallest size with which every marked scan is positive."""

GRID = tuple(float(f"{digit}e{exponent}") for exponent in range(-6, 7) for digit in (1, 2, 5))
"""The sizes that validation can choose. They are fixed, so that a model stores no patient's size."""

_STEPS_PER_DECADE = 3
_BINS_PER_STEP = 128
_FIRST_BIN = -len(GRID) * _BINS_PER_STEP
"""The bin of the grid's first size. All bins are negative, because scores near 1 would lose their digits."""
_UNMARKED_BIN = SATURATED_BINS[0]


@dataclass(frozen=True, slots=True)
class MarkedSizes:
    """The marked sizes of one region at one site, for the scans that have the region and for the others.

    Attributes:
        histogram: The histogram of the sizes' scores.
        smallest: The smallest size at which the correct decisions were counted.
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


def sized_regions(plan: Plan) -> tuple[str, ...]:
    """Return the regions for which a job answers whether a scan has them. In BraTS, every patient is ill."""
    task = plan.model.built_in_task
    regions = plan.data.region_names
    if task is None or not task.has_regions or is_brats(regions) or len(regions) > MOST_CLASSES:
        return ()
    return regions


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
) -> dict[str, MarkedSizes]:
    """Return each region's histograms of marked sizes.

    Args:
        sizes: By region, each scan's marked size.
        drawn: By region, whether each scan's ground truth has it; None if that is unknown.
        patients: Each scan's patient.
        smallest: By region, the smallest size at which decisions are counted. Without one, any mark is positive.
    """
    numbers = number_patients(patients)
    found = {}
    for region, column in sizes.items():
        known = [scan for scan, is_drawn in enumerate(drawn[region]) if is_drawn is not None]
        # A patient counts in the cell of their first scan, so that the marked patients can be added up.
        known.sort(key=lambda scan: not column[scan])
        if known:
            own = [column[scan] for scan in known]
            truth = np.array([drawn[region][scan] for scan in known], bool)
            decisions = np.array([is_positive(size, smallest.get(region, ANY_SIZE)) for size in own])
            found[region] = Predictions(_scores(own), truth, decisions, numbers[known])
    return {name: MarkedSizes(each, smallest.get(name, ANY_SIZE)) for name, each in histograms_of(found).items()}


def protect_sizes(sizes: MarkedSizes, min_cases: int) -> MarkedSizes | None:
    """Return the sizes as they may leave a site; None if the ill or the healthy patients are too few.

    The labels alone decide whether they leave. Under `minCases` no size leaves more finely than the grid has it.
    Unmarked scans hide nobody, because their size is known. So only marked patients fill a cell.
    """
    histogram = Histogram(sizes.histogram.positive, sizes.histogram.negative, sizes.histogram.auc)
    if protect(histogram, min_cases) == Histogram():
        return None
    if min_cases <= 1:
        return MarkedSizes(histogram, sizes.smallest)
    positive, unmarked_positive = _protect_group(histogram.positive, min_cases)
    negative, unmarked_negative = _protect_group(histogram.negative, min_cases)
    protected = Histogram(positive, negative, histogram.auc)
    return MarkedSizes(protected, sizes.smallest, unmarked_positive, unmarked_negative)


def choose_smallest_sizes(sites: Iterable[Mapping[str, MarkedSizes]]) -> dict[str, float]:
    """Return for each region the size of the grid that maximises sensitivity plus specificity (Youden, 1950).

    A region is left out if it lacks positive or negative scans. It gets `ANY_SIZE` if no size does better than that.
    """
    estimated = ({region: each.for_estimates() for region, each in site.items()} for site in sites)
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


def size_at(threshold: float) -> float:
    """Return the size that a threshold of scores stands for, to four digits. It is 0 below the grid."""
    steps = (float(position_of(np.array(threshold))) + 0.5 - _FIRST_BIN) / _BINS_PER_STEP
    size = np.exp(np.interp(steps, np.arange(len(GRID)), np.log(GRID), left=-np.inf))
    return float(f"{size:.4g}")


def _positions(sizes: ArrayLike) -> Floats:
    """Map sizes to unrounded bin numbers, such that each size of the grid is the lower edge of a bin."""
    steps = np.interp(np.log(np.maximum(sizes, GRID[0])), np.log(GRID), np.arange(len(GRID)))
    return np.asarray(_FIRST_BIN + steps * _BINS_PER_STEP - 0.5)


def _scores(sizes: Sequence[float]) -> Floats:
    # Rounding must not move a size of the grid into the bin below.
    return np.where(np.array(sizes) > 0, probability_at(_positions(sizes) + 1e-7), 0.0)


def _protect_group(group: Group, min_cases: int) -> tuple[Group, int]:
    """Coarsen and merge a group's marked scans, add the unmarked ones to the first cell, and return their number."""
    unmarked = sum((cell for cell in group.cells if cell.sum < _FIRST_BIN * cell.cases), Cell())
    marked = [cell for cell in group.cells if cell.sum >= _FIRST_BIN * cell.cases]
    everyone = sum(marked, Cell())
    if not marked:
        cells: tuple[Cell, ...] = (Cell(),) if unmarked.cases else ()
    elif not everyone.patients or is_small_group(everyone.patients, min_cases):
        # Of so few patients, only the power of ten of their mean size leaves.
        cells = (_spread_over_range(everyone, _STEPS_PER_DECADE * _BINS_PER_STEP),)
    else:
        steps: dict[int, Cell] = {}
        for cell in marked:
            start = _start_of_range(cell, _BINS_PER_STEP)
            steps[start] = steps.get(start, Cell()) + cell
        coarse = [_spread_over_range(steps[start], _BINS_PER_STEP) for start in sorted(steps)]
        cells = merge_small_cells(coarse, min_cases)
    if cells:
        cells = (cells[0] + _unmarked_cell(unmarked.cases, unmarked.patients), *cells[1:])
    return replace(group, cells=cells), unmarked.cases


def _start_of_range(cell: Cell, width: int) -> int:
    """Return the first bin of the range that has the cell's mean, if the bins form ranges of this width."""
    return _FIRST_BIN + (cell.sum // cell.cases - _FIRST_BIN) // width * width


def _spread_over_range(cell: Cell, width: int) -> Cell:
    """Replace a cell's sums by those of an even spread over its range of bins, so that they show only that range."""
    # The range's last bin stays empty, because only an odd number of bins has a whole mean.
    centre = _start_of_range(cell, width) + (width - 1) // 2
    variance = ((width - 1) ** 2 - 1) // 12
    return Cell(cell.cases, cell.patients, cell.cases * centre, cell.cases * (centre**2 + variance))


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
