"""Boxes of voxels, as tuples of slices that index an array."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from typing import TypeAlias

import numpy as np
from numpy.typing import NDArray

Box: TypeAlias = tuple[slice, ...]

BLOCK_VOXELS = 64**3
"""The number of voxels that are processed at once. A few arrays of this size fit into a processor's cache."""


def whole(shape: Sequence[int]) -> Box:
    """Return the box of a whole array."""
    return tuple(slice(0, length) for length in shape)


def shape_of(box: Box) -> tuple[int, ...]:
    """Return a box's number of voxels along each axis."""
    return tuple(side.stop - side.start for side in box)


def bounding_box(mask: NDArray[np.bool_]) -> Box | None:
    """Return the smallest box around a mask; None if it is empty."""
    sides: list[slice] = []
    for axis in range(mask.ndim):
        others = tuple(other for other in range(mask.ndim) if other != axis)
        filled = np.flatnonzero(mask[tuple(sides)].any(axis=others))
        if not filled.size:
            return None
        sides.append(slice(int(filled[0]), int(filled[-1]) + 1))
    return tuple(sides)


def intersection(one: Box, other: Box) -> Box | None:
    """Return the voxels that lie in both; None if there are none."""
    common = tuple(slice(max(a.start, b.start), min(a.stop, b.stop)) for a, b in zip(one, other, strict=True))
    return common if min(shape_of(common)) > 0 else None


def relative(box: Box, outer: Box) -> Box:
    """Shift `box` so that it indexes an array that was cropped to the box `outer`."""
    return tuple(slice(a.start - b.start, a.stop - b.start) for a, b in zip(box, outer, strict=True))


def blocks_of(shape: Sequence[int]) -> Iterator[Box]:
    """Divide an array into boxes that are small enough to fit into a processor's cache."""
    return halved_until(whole(shape), lambda box: math.prod(shape_of(box)) <= BLOCK_VOXELS)


def halved_until(box: Box, fits: Callable[[Box], bool]) -> Iterator[Box]:
    """Halve a box along its longest side until every piece fits."""
    shape = shape_of(box)
    if fits(box) or max(shape) == 1:
        yield box
        return
    axis = shape.index(max(shape))
    middle = box[axis].start + shape[axis] // 2
    for half in (slice(box[axis].start, middle), slice(middle, box[axis].stop)):
        yield from halved_until((*box[:axis], half, *box[axis + 1 :]), fits)
