"""Find masks that were drawn on only some slices, and not interpolated between them."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.boxes import bounding_box

_MIN_GAPS = 2
"""The fewest gaps that show skipped slices. A single gap may lie between two lesions."""
_MAX_RUN_LENGTH = 3
"""The most slices in a row that a sparsely drawn mask has. Thicker pieces are separate objects, such as vertebrae."""
_MIN_OVERLAP = 0.5
"""Share of the smaller of two slices that the other must cover, if both show one structure."""
_MIN_VOXELS = 4
"""The fewest voxels that two slices of one structure share. Specks may cover each other by chance."""
_UNUSUAL_SHARE = 0.05
"""A gap shows another tissue if its median lies among this share of a structure's darkest or brightest voxels."""


def skipped_slices_axis(mask: NDArray[np.bool_]) -> int | None:
    """Return the axis along which a mask has repeated empty slices between drawn ones.

    A gap counts only if the structure goes on behind it, so separate lesions are not taken for skipped slices.

    Args:
        mask: (X, Y, Z). A 2D image has Z = 1, and no slices to skip.

    Returns:
        The axis with the most such gaps, or None.
    """
    box = bounding_box(mask) if min(mask.shape) > 1 else None
    if box is None:
        return None
    gaps = [_count_gaps(np.moveaxis(mask[box], axis, 0)) for axis in range(3)]
    return gaps.index(max(gaps)) if max(gaps) >= _MIN_GAPS else None


def has_skipped_slices(
    mask: NDArray[np.bool_], is_ignored: NDArray[np.bool_], image: NDArray[np.float32] | None = None
) -> bool:
    """Return whether a mask repeatedly has empty slices between drawn ones, not counting ignored slices.

    With its `image` (channels, X, Y, Z), separate structures in a row, such as discs, are told from a skipped one.
    """
    axis = skipped_slices_axis(mask)
    if axis is None:
        return False
    if image is not None and any(_ends_at_gaps(mask, channel, axis) for channel in image):
        return False
    known = np.ix_(*(slices_with(~is_ignored, axis) for axis in range(3)))
    return skipped_slices_axis((mask | is_ignored)[known]) is not None


def slicing_axis(spacing: Sequence[float]) -> int:
    """Return the axis along which a volume was probably sliced: its spacing stands out, or else it is the last."""
    return max(reversed(range(3)), key=lambda axis: round(abs(spacing[axis] - sorted(spacing)[1]), 2))


def slices_with(mask: NDArray[np.bool_], axis: int) -> NDArray[np.bool_]:
    """Return for each slice along an axis whether a mask (X, Y, Z) has a voxel in it."""
    return np.asarray(mask.any(axis=tuple(other for other in range(3) if other != axis)))


def drawing_axis(mask: NDArray[np.bool_], spacing: Sequence[float]) -> int:
    """Return the axis across whose slices a mask was probably drawn.

    This is the axis along which the scan was sliced, unless the mask's runs of consecutive drawn slices are short along
    another axis, and shorter than along that one.
    """
    usual = slicing_axis(spacing)
    runs = [_usual_run(np.flatnonzero(slices_with(mask, axis))) for axis in range(3)]
    return runs.index(min(runs)) if min(runs) < runs[usual] and min(runs) <= _MAX_RUN_LENGTH else usual


def is_cut_into_slices(mask: NDArray[np.bool_], is_known: NDArray[np.bool_]) -> bool:
    """Return whether most slices of a mask lie beside a slice in which no voxel's label is known."""
    for axis in range(3):
        is_blind = np.pad(~slices_with(is_known, axis), 1)
        is_beside = (is_blind[:-2] | is_blind[2:])[slices_with(mask, axis)]
        if 2 * np.count_nonzero(is_beside) > len(is_beside):
            return True
    return False


def _usual_run(drawn: NDArray[np.intp]) -> float:
    """Return the median length of the runs of consecutive slices on which a mask is drawn.

    `drawn` has the sorted indices of these slices.
    """
    before_gaps = np.flatnonzero(np.diff(drawn) > 1)
    return float(np.median(np.diff(before_gaps, prepend=-1, append=len(drawn) - 1)))


def _count_gaps(slices: NDArray[np.bool_]) -> int:
    """Count the gaps of empty slices, along a mask's first axis, that have the same structure on both sides.

    Return 0 unless most gaps are of that kind and the runs of drawn slices between them are short.
    """
    drawn = np.flatnonzero(slices.any(axis=(1, 2)))
    before_gaps = np.flatnonzero(np.diff(drawn) > 1)
    if _usual_run(drawn) > _MAX_RUN_LENGTH:
        return 0
    cuts = sum(show_one_structure(slices[drawn[index]], slices[drawn[index + 1]]) for index in before_gaps)
    return cuts if 2 * cuts > len(before_gaps) else 0


def _ends_at_gaps(mask: NDArray[np.bool_], channel: NDArray[np.float32], axis: int) -> bool:
    """Return whether the scan shows another tissue in most of a mask's gaps than on both sides of them."""
    masks, values = np.moveaxis(mask, axis, 0), np.moveaxis(channel, axis, 0)
    votes = []
    for lower, upper in pairwise(np.flatnonzero(slices_with(mask, axis)).tolist()):
        if upper - lower == 1:
            continue
        shared = masks[lower] & masks[upper]
        if shared.any():
            drawn = np.concatenate([values[lower][shared], values[upper][shared]])
            low, high = np.quantile(drawn, [_UNUSUAL_SHARE, 1 - _UNUSUAL_SHARE])
            votes.append(not low <= np.median(values[(lower + upper) // 2][shared]) <= high)
    return 2 * sum(votes) > len(votes)


def show_one_structure(one: NDArray[np.bool_], other: NDArray[np.bool_]) -> bool:
    """Return whether the masks of two slices overlap enough to show the same structure."""
    smaller = min(int(one.sum()), int(other.sum()))
    return int((one & other).sum()) >= max(_MIN_VOXELS, _MIN_OVERLAP * smaller)
