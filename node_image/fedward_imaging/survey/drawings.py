"""Measure how a label is drawn on its scan, such as its contrast and whether it is only an outline.

With these measurements, suspicious masks can be reported before any model is trained.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray
from scipy import ndimage

from fedward_imaging.boxes import Box
from fedward_imaging.components import components
from fedward_imaging.datasets import IGNORE
from fedward_imaging.datasets.checking import Scan
from fedward_imaging.slice_gaps import has_skipped_slices

_RIM = 3
"""The width in voxels of the rim around a label with which its intensity is compared."""
_SAMPLE = 5000
_MIN_VOXELS = 30
_ENCLOSED_BY_THIN_LINE = 1.5
_ENCLOSED_BY_ANY_LINE = 10
"""A label that encloses at least this multiple of its own area is an unfilled outline, however thick its line.

A real wall, such as that of the heart, encloses less.
"""


@dataclass(frozen=True, slots=True)
class Drawing:
    """Measurements of how one label is drawn on a scan.

    Attributes:
        blank_share: the share of the label's voxels in slices where the scan has one value throughout.
        skips_slices: whether the label repeatedly has empty slices between drawn ones.
        is_outline: whether the label is a closed line around unlabelled voxels.
        medians: the median intensity under the label in each channel; empty if the label is tiny.
        contrasts: for each channel, the chance that a labelled voxel is brighter than one around the label.
    """

    blank_share: float
    skips_slices: bool
    is_outline: bool
    medians: tuple[float, ...]
    contrasts: tuple[float, ...]


def measure_drawing(scan: Scan, values: Sequence[int], box: Box, blanks: Sequence[NDArray[np.bool_]]) -> Drawing:
    """Measure how one label is drawn on a scan, such as its contrast and whether it skips slices.

    `values` are the label's values in the label map, and `box` is its bounding box. `blanks` marks along each axis the
    slices in which the scan has only one value.
    """
    box = tuple(slice(max(side.start - _RIM, 0), side.stop + _RIM) for side in box)
    mask = np.isin(scan.labels[box], values)
    voxels = int(np.count_nonzero(mask))
    in_blanks = max(int(mask.compress(blanks[axis][box[axis]], axis).sum()) for axis in range(3))
    is_ignored = np.isin(scan.labels[box], list(scan.legend.get(IGNORE, ())))
    rim = ndimage.maximum_filter(mask, 2 * _RIM + 1) & ~mask & ~is_ignored
    is_measurable = voxels >= _MIN_VOXELS and rim.any()
    samples = [(_some(channel[box][mask]), _some(channel[box][rim])) for channel in scan.image if is_measurable]
    return Drawing(
        blank_share=in_blanks / voxels,
        skips_slices=has_skipped_slices(mask, is_ignored),
        is_outline=_is_outline(mask, scan.labels[box]),
        medians=tuple(float(inside[len(inside) // 2]) for inside, _ in samples),
        contrasts=tuple(_chance_of_brighter(inside, around) for inside, around in samples),
    )


def _some(values: NDArray[np.float32]) -> NDArray[np.float32]:
    return np.sort(values[:: 1 + len(values) // _SAMPLE])


def _chance_of_brighter(inside: NDArray[np.float32], around: NDArray[np.float32]) -> float:
    """Return the probability that a value of `inside` exceeds one of the sorted values `around`.

    Ranks do not depend on the scale of a scan, which differs widely in MRI.
    """
    ranks = np.searchsorted(around, inside, "left") + np.searchsorted(around, inside, "right")
    return float(ranks.mean() / 2 / len(around))


def _is_outline(mask: NDArray[np.bool_], labels: NDArray[np.uint16]) -> bool:
    """Return whether a mask is an unfilled outline in most of three sampled slices along some axis."""
    for axis in [2] if mask.shape[2] == 1 else range(3):
        slices, label_slices = np.moveaxis(mask, axis, 0), np.moveaxis(labels, axis, 0)
        drawn = np.flatnonzero(slices.any(axis=(1, 2)))
        chosen = {drawn[len(drawn) * quarter // 4] for quarter in (1, 2, 3)}
        if 2 * sum(_is_closed_line(slices[index], label_slices[index]) for index in chosen) > len(chosen):
            return True
    return False


def _is_closed_line(mask: NDArray[np.bool_], labels: NDArray[np.uint16]) -> bool:
    spaces, count = ndimage.label(~np.pad(mask, 1))  # the first is the outside
    enclosed = np.count_nonzero((spaces[1:-1, 1:-1] > 1) & (labels == 0)) / np.count_nonzero(mask)
    if enclosed < _ENCLOSED_BY_THIN_LINE:
        return False
    is_network = count - 1 > 2 * len(components(mask)[1])  # such as vessels or membranes
    is_thin = not ndimage.minimum_filter(mask, 3, mode="constant").any()
    return not is_network and bool(is_thin or enclosed >= _ENCLOSED_BY_ANY_LINE)
