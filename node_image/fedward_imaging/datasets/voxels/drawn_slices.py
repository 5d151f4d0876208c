"""Tell known slices from undrawn ones, in a data set that declares `"emptySlices": "undrawn"`.

Nobody draws an empty slice, yet a model must learn what lies beyond an organ. So the annotator's rhythm is continued:
if every third slice is drawn, every third slice beyond the last one counts as background. Organ and background then
have the same proportion as in a complete mask, which keeps both the training and the Dice free of bias.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.slice_gaps import drawing_axis, slices_with


@dataclass(frozen=True, slots=True)
class DrawnSlices:
    """The slices of a scan whose labels are known.

    Attributes:
        axis: the slices lie along it.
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
    """Return the known slices of a volume, from the voxels (X, Y, Z) that have any label."""
    axis = drawing_axis(mask, spacing)
    is_known = slices_with(mask, axis)
    drawn = np.flatnonzero(is_known).tolist()
    if not drawn:
        return DrawnSlices(axis, is_known)
    steps = np.diff(drawn)
    has_gaps = bool((steps > 1).any())
    usual = round(float(np.median(steps))) if has_gaps else 1
    for end, direction in ((drawn[0], -1), (drawn[-1], 1)):
        # Without a rhythm, the structure may go on for as far as it is wide in its last slice.
        margin = int(steps.max()) if has_gaps else _width_in_slices(mask.take(end, axis), spacing, axis)
        is_known[end::direction][margin::usual] = True
    return DrawnSlices(axis, is_known, has_gaps)


def _width_in_slices(section: NDArray[np.bool_], spacing: Sequence[float], axis: int) -> int:
    area = np.count_nonzero(section) * math.prod(spacing) / spacing[axis]
    return math.ceil(2 * math.sqrt(area / math.pi) / spacing[axis])
