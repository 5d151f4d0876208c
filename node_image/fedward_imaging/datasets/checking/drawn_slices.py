"""Find the slices whose labels are known, in a dataset in which only some slices of each scan were annotated.

Such a dataset declares `"emptySlices": "undrawn"`. A slice without the organ cannot be told from one that was skipped,
yet a model must learn what lies beyond an organ. So the annotator's interval is continued: if every third slice is
drawn, every third slice beyond the last one counts as background. Organ and background then have about the same
proportion as in a complete mask, both in training and in the Dice.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.slice_gaps import drawing_axis, show_one_structure, slices_with

_FAR_APART = 4
"""Two drawn slices show separate structures if their masks do not overlap and they lie far apart.

Far apart is more than this multiple of the median distance between drawn slices.
"""


@dataclass(frozen=True, slots=True)
class DrawnSlices:
    """The slices of a scan whose labels are known.

    Attributes:
        axis: the axis along which the slices are stacked.
        is_known: for each slice, whether it is drawn or counts as background.
        has_gaps: whether any slice between two drawn ones was skipped.
    """

    axis: int
    is_known: NDArray[np.bool_]
    has_gaps: bool = False

    def filled(self, labels: NDArray[Any], reach: float = math.inf) -> NDArray[Any]:
        """Return a label map in which each undrawn slice is a copy of the nearest known one within `reach` slices."""
        known = np.flatnonzero(self.is_known)
        if not len(known) or reach < 1:
            return labels
        positions = np.arange(len(self.is_known))
        nearest = known[np.abs(positions[:, None] - known).argmin(axis=1)]
        return labels.take(np.where(np.abs(nearest - positions) <= reach, nearest, positions), self.axis)


def find_drawn_slices(mask: NDArray[np.bool_], spacing: Sequence[float]) -> DrawnSlices:
    """Return which slices of a partly annotated volume are drawn or count as background.

    `mask` (X, Y, Z) marks the voxels that have any label.
    """
    axis = drawing_axis(mask, spacing)
    is_known = slices_with(mask, axis)
    drawn = np.flatnonzero(is_known).tolist()
    if not drawn:
        return DrawnSlices(axis, is_known)
    slices = np.moveaxis(mask, axis, 0)
    structures = _structures(slices, drawn)
    steps = np.concatenate([np.diff(each) for each in structures])
    has_gaps = bool((steps > 1).any())
    usual = round(float(steps.mean())) if has_gaps else 1

    def margin(structure: list[int], end: int) -> int:
        return int(steps.max()) if has_gaps else _margin_without_gaps(slices[structure], end, spacing, axis)

    is_known[drawn[0] :: -1][margin(structures[0], 0) :: usual] = True
    is_known[drawn[-1] :][margin(structures[-1], -1) :: usual] = True
    for lower, upper in pairwise(structures):
        is_known[lower[-1] + margin(lower, -1) : max(0, upper[0] - margin(upper, 0) + 1) : usual] = True
    return DrawnSlices(axis, is_known, has_gaps)


def _structures(slices: NDArray[np.bool_], drawn: list[int]) -> list[list[int]]:
    """Group the indices of the drawn slices by structure, with a new group after each gap between two lesions."""
    structures = [drawn[:1]]
    far = _FAR_APART * np.median(np.diff(drawn)) if len(drawn) > 1 else 0
    for lower, upper in pairwise(drawn):
        if upper - lower > far and not show_one_structure(slices[lower], slices[upper]):
            structures.append([])
        structures[-1].append(upper)
    return structures


def _margin_without_gaps(slices: NDArray[np.bool_], end: int, spacing: Sequence[float], axis: int) -> int:
    """Return the distance in slices from a structure's outermost drawn slice to the first that counts as background.

    `end` is the index of that drawn slice in `slices`. If the structure has tapered off there, the distance is 1.
    Otherwise the structure is assumed to go on for as far as it is wide.
    """
    areas = slices.sum(axis=(1, 2)) * math.prod(spacing) / spacing[axis]
    if 2 * areas[end] <= areas.max():
        return 1
    return math.ceil(2 * math.sqrt(areas[end] / math.pi) / spacing[axis])
