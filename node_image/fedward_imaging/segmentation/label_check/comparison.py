"""Compare one drawn mask with a prediction, and try the changes that would undo a common fault of masks."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, TypeAlias

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.segmentation.cases import INSIDE, UNKNOWN, spread_voxels
from fedward_imaging.segmentation.inference import Segmentation
from fedward_imaging.slice_gaps import has_skipped_slices, slicing_axis
from fedward_protocol.label_check.evidence import Cause

Floats: TypeAlias = NDArray[np.float64]
Points: TypeAlias = NDArray[np.intp]
"""The indices (3, voxels) of some voxels."""


@dataclass(frozen=True, slots=True)
class Repair:
    """A trial correction of a mask: transposing, mirroring or shifting it, or swapping two regions.

    Attributes:
        cause: the fault that it would undo.
        order: the new order of the axes.
        mirrored: the axes that are then reversed.
        shift: by how many voxels it is moved along each axis.
        swapped: the two regions that change places.
    """

    cause: Cause
    order: tuple[int, ...] = (0, 1, 2)
    mirrored: tuple[int, ...] = ()
    shift: tuple[int, ...] = (0, 0, 0)
    swapped: tuple[int, ...] = ()

    def move(self, points: Points, shape: Sequence[int]) -> Points:
        """Apply this transposition, shift and mirroring to the voxel indices of a mask.

        Voxels that end up outside `shape` are dropped.
        """
        moved = points[list(self.order)] + np.array(self.shift)[:, None]
        for axis in self.mirrored:
            moved[axis] = shape[axis] - 1 - moved[axis]
        is_inside = ((moved >= 0) & (moved < np.array(shape)[:, None])).all(axis=0)
        return np.asarray(moved[:, is_inside])


@dataclass(frozen=True, slots=True)
class Trial:
    """The effect of one trial correction of a mask, such as mirroring it.

    `before` and `after` are the mean Dice with the prediction over the affected regions, and `regions` is their number.
    """

    before: float
    after: float
    regions: int

    @property
    def gain(self) -> float:
        return self.after - self.before


@dataclass(frozen=True, slots=True)
class MaskAgreement:
    """The comparison of one case's drawn mask with the model's prediction. Each array has a value for each region.

    Attributes:
        drawn: the number of drawn voxels.
        predicted: the number of predicted voxels.
        dice: NaN if the region is neither drawn nor predicted, or if the site does not draw it.
        confidence: the Dice that the model expects of its prediction.
        trials: the effect on the Dice of each trial correction of the mask, such as mirroring, that is possible for
            this case.
        skips_slices: whether the mask has empty slices between drawn ones.
        taken_for: for each drawn region in which the model predicts anything, the region that it predicts there.
    """

    drawn: Floats
    predicted: Floats
    dice: Floats
    confidence: Floats
    trials: dict[Repair, Trial]
    skips_slices: bool
    taken_for: dict[int, int]

    @property
    def present(self) -> NDArray[np.intp]:
        """The indices of the regions that have a Dice, because they are drawn or predicted in this case."""
        return np.flatnonzero(~np.isnan(self.dice))


def compare(
    truth: NDArray[Any],
    parts: NDArray[np.uint8],
    found: Segmentation,
    spacing: Sequence[float],
    confidence: Sequence[float],
) -> MaskAgreement:
    """Compare a case's mask with a prediction, as it is and after each trial correction such as mirroring.

    `truth` is a map of row numbers into the table `parts`, which gives each voxel's regions; see `label_parts`.
    Overlaps are estimated from a sample of voxels, so that a trial costs little even in a large scan.
    """
    overlaps = _Overlaps(truth, parts, found)
    dice = overlaps.dice(overlaps.table(None))
    trials = {}
    is_drawn = overlaps.drawn > 0
    for repair in _motions(truth.shape, spacing) if is_drawn.any() else ():
        trials[repair] = _trial(dice, overlaps.dice(overlaps.table(repair)), is_drawn)
    for repair, after, is_changed in overlaps.swaps():
        trials[repair] = _trial(dice, after, is_changed)
    has_gaps = has_skipped_slices((parts == INSIDE).any(axis=1)[truth], (parts == UNKNOWN).all(axis=1)[truth])
    return MaskAgreement(
        overlaps.drawn,
        overlaps.predicted,
        dice,
        np.nan_to_num(confidence),
        trials,
        has_gaps,
        overlaps.regions_taken_for(),
    )


class _Overlaps:
    """Counts how many voxels of each value ("part") of the drawn label map the model assigns to each region."""

    def __init__(self, truth: NDArray[Any], parts: NDArray[np.uint8], found: Segmentation) -> None:
        self._found = found
        self._shape = truth.shape
        self._inside = parts == INSIDE
        self._labelled = np.flatnonzero(self._inside.any(axis=1)).tolist()
        voxels, self._sizes = spread_voxels(truth.ravel(), len(parts))
        self._points = {
            part: np.stack(np.unravel_index(voxels[part], truth.shape)) for part in self._labelled if self._sizes[part]
        }
        self.drawn: Floats = (self._sizes @ self._inside).astype(np.float64)
        self.predicted: Floats = np.zeros(parts.shape[1])
        for region, is_known in enumerate(parts.T != UNKNOWN):
            self.predicted[region] = np.count_nonzero(is_known[truth[found.mask(region)]])

    def table(self, repair: Repair | None) -> Floats:
        """Return how many voxels of each drawn label value the model assigns to each region, as (values, regions).

        With a `repair`, the mask is moved first, and only the regions that a value belongs to are counted.
        """
        table = np.zeros(self._inside.shape)
        for part, points in self._points.items():
            moved = repair.move(points, self._shape) if repair else points
            there = Segmentation(self._found.values[:, *moved], self._found.is_exclusive)
            for region in np.flatnonzero(self._inside[part] | (repair is None)).tolist():
                table[part, region] = self._sizes[part] * np.count_nonzero(there.mask(region)) / points.shape[1]
        return table

    def dice(self, table: Floats, inside: NDArray[np.bool_] | None = None) -> Floats:
        """Return each region's Dice, given the numbers of overlapping voxels in `table` (label values, regions).

        `inside` has the same shape, and says which label values make up each region. Pass it to try another assignment
        than the dataset's own.
        """
        inside = self._inside if inside is None else inside
        total = self._sizes @ inside + self.predicted
        common = np.minimum((table * inside).sum(axis=0), self.predicted)
        return np.where(total > 0, 2 * common / np.maximum(total, 1), np.nan)

    def swaps(self) -> Iterator[tuple[Repair, Floats, NDArray[np.bool_]]]:
        """Try exchanging each drawn label with the label that the model predicts in its place.

        Yield each such swap, every region's Dice after it, and which regions it changes.
        """
        table = self.table(None)
        taken_for = self._parts_taken_for(table)
        for part, other in taken_for.items():
            if taken_for.get(other, part) != part:
                continue  # a model that gives both the same label has not learnt to tell them apart
            regions = tuple(sorted({self._narrowest_region(part), self._narrowest_region(other)}))
            if len(regions) == 2:
                inside = self._inside.copy()
                inside[[part, other]] = inside[[other, part]]
                yield Repair(Cause.SWAPPED, swapped=regions), self.dice(table, inside), inside[part] != inside[other]

    def regions_taken_for(self) -> dict[int, int]:
        """Map each drawn region to the region that the model predicts there, unless it predicts none."""
        table = self.table(None)
        pairs = ((part, other) for part, other in self._parts_taken_for(table).items() if table[part].any())
        return {self._narrowest_region(part): self._narrowest_region(other) for part, other in pairs}

    def _parts_taken_for(self, table: Floats) -> dict[int, int]:
        taken_for = {}
        for part in self._points:
            distances = np.abs(self._inside[self._labelled] - table[part] / self._sizes[part]).sum(axis=1)
            taken_for[part] = self._labelled[int(distances.argmin())]
        return taken_for

    def _narrowest_region(self, part: int) -> int:
        """Return the innermost of the nested regions that contain the label value `part`."""
        regions = np.flatnonzero(self._inside[part])
        return int(regions[self._inside[:, regions].sum(axis=0).argmin()])


def _trial(before: Floats, after: Floats, is_changed: NDArray[np.bool_]) -> Trial:
    counts = is_changed & ~(np.isnan(before) & np.isnan(after))
    # A region that is neither drawn nor predicted is in agreement.
    first, second = (float(np.nan_to_num(each[counts], nan=1.0).mean()) for each in (before, after))
    return Trial(first, second, int(counts.sum()))


def _motions(shape: Sequence[int], spacing: Sequence[float]) -> Iterator[Repair]:
    """Yield the mirrorings, transpositions and shifts that keep the shape of a mask."""
    axes = [axis for axis, length in enumerate(shape) if length > 1]
    for mirrored in _subsets(axes)[1:]:
        yield Repair(Cause.MIRRORED, mirrored=mirrored)
    for one, other in itertools.combinations(axes, 2):
        if shape[one] == shape[other]:
            order = tuple({one: other, other: one}.get(axis, axis) for axis in range(3))
            yield from (Repair(Cause.TRANSPOSED, order, mirrored) for mirrored in _subsets((one, other)))
    if len(axes) == 3:
        for across, step in itertools.product(sorted({slicing_axis(spacing), 2}), (-1, 1)):
            yield Repair(Cause.SHIFTED, shift=tuple(step * (axis == across) for axis in range(3)))


def _subsets(axes: Sequence[int]) -> list[tuple[int, ...]]:
    return [each for count in range(len(axes) + 1) for each in itertools.combinations(axes, count)]
