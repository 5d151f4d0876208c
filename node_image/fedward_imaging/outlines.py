"""Show a slice with the outlines of its regions; the data check and the report both draw this way."""

from __future__ import annotations

import colorsys
from typing import Any

import numpy as np
from numpy.typing import NDArray

Colour = tuple[int, int, int]

_FIRST_COLOURS = ((86, 180, 233), (240, 162, 46), (245, 230, 99), (43, 181, 140), (224, 139, 192), (232, 103, 44))


def colour(number: int) -> Colour:
    """Return the colour of a region by its position."""
    if number < len(_FIRST_COLOURS):
        return _FIRST_COLOURS[number]
    hue = number * 0.618034 % 1  # the golden ratio keeps neighbours apart
    red, green, blue = colorsys.hsv_to_rgb(hue, 0.5 + 0.2 * (number % 3), 1)
    return round(255 * red), round(255 * green), round(255 * blue)


def as_viewed(values: NDArray[Any], *, is_2d: bool) -> NDArray[Any]:
    """Turn slices (..., x, y) into rows and columns: a 2D image upright, an RAS slice as radiologists view it."""
    rows = values.swapaxes(-1, -2)
    return rows if is_2d else rows[..., ::-1, ::-1]


def outline(mask: NDArray[np.bool_], width: int = 1) -> NDArray[np.bool_]:
    """Return the pixels of a 2D mask that have the background, or the picture's edge, `width` pixels away."""
    padded = np.pad(mask, width)
    core = mask.copy()
    for axis in (0, 1):
        for shift in (width, -width):
            core &= np.roll(padded, shift, axis)[width:-width, width:-width]
    return mask & ~core
