"""Find the lesion of a mask that a classifier is shown.

A model's bundle contains a copy of this file, so it imports only NumPy and SciPy.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

_MAX_SPECK_VOXELS = 4
"""A separate part of up to so many voxels is a slip of the brush, and no further lesion."""


class Lesion(NamedTuple):
    """The smallest box of voxels (X, Y, Z) around a lesion, and whether its mask has further lesions."""

    box: tuple[slice, ...]
    has_others: bool = False


def largest_lesion(mask: NDArray[np.bool_]) -> Lesion | None:
    """Return the connected part of a mask (X, Y, Z) that has the most voxels, or None if the mask is empty."""
    if not mask.any():
        return None
    kept = planes_around([np.asarray(mask.any(axis=others)) for others in ((1, 2), (0, 2), (0, 1))])
    return largest_among(mask[np.ix_(*kept)], kept)


def planes_around(is_drawn: Sequence[NDArray[np.bool_]]) -> list[NDArray[np.intp]]:
    """Return the drawn planes along each axis with their neighbours, which keep separate lesions apart.

    All others can be left out, so that memory does not grow with the scan around the lesions.
    """
    return [np.flatnonzero(np.convolve(each, np.ones(3))[1:-1]) for each in is_drawn]


def largest_among(mask: NDArray[np.bool_], kept: Sequence[NDArray[np.intp]]) -> Lesion:
    """Return the largest lesion of a scan, given only the `kept` planes of its mask, which must not be empty."""
    from scipy import ndimage  # it is slow to import, and only a classifier of lesions needs it

    parts, _ = ndimage.label(mask, np.ones((3, 3, 3)))
    sizes = np.bincount(parts[parts > 0])[1:]
    largest = int(sizes.argmax())
    spans = zip(kept, ndimage.find_objects(parts)[largest], strict=True)
    box = tuple(slice(int(planes[span.start]), int(planes[span.stop - 1]) + 1) for planes, span in spans)
    others = np.delete(sizes, largest)
    is_lesion = (others > _MAX_SPECK_VOXELS) | (2 * others >= sizes[largest])
    return Lesion(box, has_others=bool(is_lesion.any()))
