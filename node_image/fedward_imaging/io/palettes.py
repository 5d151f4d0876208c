"""Read the numbers of a mask that has a palette."""

from __future__ import annotations

from collections.abc import Container
from typing import Any

import numpy as np
from numpy.typing import NDArray
from PIL import Image


class PaletteError(ValueError):
    """A mask's palette indices are not its label values, so the mask must be read by its colours."""


def border_of(values: NDArray[Any]) -> NDArray[Any]:
    """Return the values on the four edges of a 2D image, or on the four sides of a stack of slices."""
    return np.concatenate([values[0], values[-1], values[:, 0], values[:, -1]], axis=None)


def palette_of(picture: Image.Image) -> NDArray[np.uint8]:
    """Return the red, green and blue of each index of an image, in shape (entries, 3)."""
    return np.array(picture.getpalette("RGB"), np.uint8).reshape(-1, 3)


def mask_numbers(indices: NDArray[Any], palette: NDArray[np.uint8], labels: Container[int]) -> NDArray[Any]:
    """Return the numbers of a 2D mask with a palette.

    These are its indices, because annotation tools choose the colours only for display. An optimiser does the opposite:
    it keeps the colours of an image, and gives them any indices.

    Args:
        indices: the stored pixels.
        palette: the red, green and blue of each index, in shape (entries, 3).
        labels: the values that the mask may hold.

    Raises:
        PaletteError: if an optimiser has renumbered several colours, or the background is unclear.
    """
    used = np.flatnonzero(np.bincount(indices.ravel()))
    if used[-1] >= len(palette):
        return indices
    is_black = np.asarray(~palette.any(axis=1))
    is_on_black = bool(is_black[border_of(indices)].mean() > 0.5)
    if not _is_optimised(used, is_black, is_on_black=is_on_black):
        return indices
    colours = palette[used]
    greys = set(colours[:, 0].tolist())
    is_grey = bool((colours == colours[:, :1]).all())
    if is_grey and colours[:, 0].tolist() == [255, 0] and not is_on_black and not is_black[0]:
        # By its numbers, this is a black label on white. By its colours, a white label covers most of the border.
        raise PaletteError("a mask's palette has only white and black, and either may be the background")
    if is_grey and len(greys) == len(used) and all(grey in labels for grey in greys):
        return np.asarray(palette[indices, 0])
    if not is_on_black or is_black[0] or used[0] != 0:
        return indices
    if len(used) > 2:
        raise PaletteError("a label map's palette gives its black background another index than 0")
    return np.asarray(~is_black[indices], np.uint8)


def _is_optimised(used: NDArray[np.intp], is_black: NDArray[np.bool_], *, is_on_black: bool) -> bool:
    """Return whether a palette was made from the colours of its image, judging by the whole table."""
    if is_black[0] or len(used) == len(is_black):
        return True
    # GIF and TIFF fill up a table with black. ImageJ's inverting table can end so too, but its background is white.
    is_filled_up = used[-1] == len(used) - 1 and is_black[len(used) :].all()
    return bool(is_filled_up and is_on_black)
