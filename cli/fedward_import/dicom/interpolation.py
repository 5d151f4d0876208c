"""Move the slices of a series to a regular grid."""

from __future__ import annotations

import math
from functools import lru_cache
from typing import Any

import numpy as np
from numpy.typing import NDArray

from fedward_import.dicom.geometry import Layout


def straighten(values: NDArray[Any], layout: Layout, background: float) -> NDArray[Any]:
    """Interpolate tilted or unevenly spaced slices (columns, rows, slices) onto the regular grid of `layout`.

    The dtype is kept, and pixels outside a slice get the value `background`.
    """

    @lru_cache(maxsize=2)
    def shifted(index: int) -> NDArray[np.float32]:
        image = values[:, :, index].astype(np.float32)
        left, top, _ = layout.corners[index]
        image = _shift(image, float(left), layout.grid.shape[0], background)
        return _shift(image.T, float(top), layout.grid.shape[1], background).T

    result = np.empty(layout.grid.shape, values.dtype, order="F")
    places = np.interp(np.arange(result.shape[2]), layout.corners[:, 2], np.arange(values.shape[2]))
    for plane, place in enumerate(places):
        weight, below = math.modf(place)
        image = shifted(int(below))
        if weight:
            image = image * (1 - weight) + shifted(int(below) + 1) * weight
        result[:, :, plane] = image if values.dtype.kind == "f" else np.rint(image)
    return result


def _shift(image: NDArray[Any], offset: float, length: int, background: float) -> NDArray[Any]:
    """Shift a slice by `offset` pixels along its first axis, and pad that axis to `length` with `background`.

    Interpolation is cubic, because linear interpolation would blur each slice by a different amount.
    """
    count = len(image)
    if count == length:
        return image
    start = round(offset)
    padded = np.pad(image, ((2, 2), (0, 0)), mode="edge")
    moved = np.zeros_like(image)
    for tap in range(5):
        if weight := _catmull_rom(abs(tap - 2 + offset - start)):
            moved += weight * padded[tap : tap + count]
    np.clip(moved, image.min(), image.max(), out=moved)
    return np.pad(moved, ((start, length - start - count), (0, 0)), constant_values=background)


def _catmull_rom(away: float) -> float:
    if away < 1:
        return 1.5 * away**3 - 2.5 * away**2 + 1
    return -0.5 * away**3 + 2.5 * away**2 - 4 * away + 2 if away < 2 else 0
