"""Read the values of a mask as it is stored: whole numbers, or colours as 0xRRGGBB. The code calls both shades."""

from __future__ import annotations

from typing import Any

import numpy as np
from numpy.typing import ArrayLike, NDArray

from fedward_imaging.datasets.cases import MOST_LABELS, Volume
from fedward_imaging.io.image_file import ImageFile, unreadable

WHITES = frozenset({255, 65535})
GREY = 0x010101
"""Multiplying a grey value by this gives its colour as 0xRRGGBB."""
NEAR = 24
"""Lossy compression changes a grey value, or each of red, green and blue, by less than this."""
FEW_PIXELS = 16
"""The most pixels that an accidental stroke of the pen has."""

_TOLERANCE = 1e-3
"""How far a label may be from a whole number. Scaled and resampled label maps have values such as 1.00000002."""
_CT_INTERCEPT = -1000
_CHUNK_VOXELS = 1 << 20
_MAX_EXACT_VALUES = 4
"""An image with at most this many distinct values was saved without loss, so each value may be a label."""


def tolerance_of(file: ImageFile) -> float:
    """Return how far a label in this file may be from a whole number."""
    # nibabel scales a mask that it saves from floats to the range of its type, which stores a 1 as 0.996.
    return _TOLERANCE + (file.step / 2 if file.step < 1 else 0)


def is_in_colour(file: ImageFile) -> bool:
    """Return whether a mask is drawn in colour. A grey one may have a few tinted pixels."""
    if not file.is_colour:
        return False
    red, green, blue = np.moveaxis(file.values, 3, 0)
    brightest = np.maximum(np.maximum(red, green), blue)
    tints = brightest - np.minimum(np.minimum(red, green), blue)
    tinted = int(np.count_nonzero(tints > (NEAR if file.is_lossy else 0)))
    return tinted > min(FEW_PIXELS, int(np.count_nonzero(brightest)) // 10)


def colours_of(file: ImageFile) -> NDArray[np.uint32]:
    """Return the colour of each pixel (X, Y, Z), also of a grey image."""
    if file.values.dtype != np.uint8 or not (file.is_colour or file.values.shape[3] == 1):
        raise unreadable("a label map has no colours of 8 bits", "save it as an ordinary PNG")
    channels = file.values.astype(np.uint32)
    if not file.is_colour:
        return channels[..., 0] * np.uint32(GREY)
    return np.asarray(channels[..., 0] << 16 | channels[..., 1] << 8 | channels[..., 2], np.uint32)


def numbers_of(file: ImageFile, volume: Volume) -> NDArray[Any]:
    """Return the values (X, Y, Z) of a mask that is not in colour, as uint8 or uint16."""
    count = file.values.shape[3]
    if count != 1 and volume.channel is None and not file.is_colour:
        raise unreadable(f"the label map has {count} volumes instead of one", "merge them, or save a mask for each")
    values: NDArray[Any] = file.values[..., volume.channel or 0]
    if values.dtype in (np.uint8, np.uint16):
        return values
    if values.dtype.kind != "f" and values.min() >= 0 and int(values.max()) < MOST_LABELS:
        return values.astype(np.uint16)
    whole = np.empty(values.shape, np.uint16, order="F")
    for index in range(values.shape[2]):
        whole[..., index] = _rounded(values[..., index], tolerance_of(file))
    return whole


def distance(shades: ArrayLike, other: ArrayLike) -> NDArray[np.int32]:
    """Return the largest difference in red, green or blue; for grey values, their difference."""
    first, second = np.asarray(shades, np.int32), np.asarray(other, np.int32)
    red, green, blue = (np.abs((first >> shift & 255) - (second >> shift & 255)) for shift in (16, 8, 0))
    return np.asarray(np.maximum(np.maximum(red, green), blue))


def count_values(values: NDArray[Any]) -> dict[int, int]:
    """Count the voxels of each value. A label map has long runs of one value, so only their starts are sorted."""
    flat = values.ravel(order="K")
    counts: dict[int, int] = {}
    for start in range(0, flat.size, _CHUNK_VOXELS):
        chunk = flat[start : start + _CHUNK_VOXELS]
        starts = np.append(0, np.flatnonzero(chunk[1:] != chunk[:-1]) + 1)
        distinct, positions = np.unique(chunk[starts], return_inverse=True)
        totals = np.bincount(positions, np.diff(starts, append=chunk.size))
        for value, total in zip(map(int, distinct), map(int, totals), strict=True):
            counts[value] = counts.get(value, 0) + total
    return counts


def distinct_values(values: NDArray[Any]) -> frozenset[int]:
    """Return the values of a label map."""
    return frozenset(count_values(values))


def is_almost_black_and_white(values: NDArray[Any]) -> bool:
    """Return whether an 8-bit image is a mask of 0 and 255 that was compressed or resized."""
    if values.dtype != np.uint8:
        return False
    flat = values.ravel(order="K")
    counts = np.zeros(256, np.int64)
    for start in range(0, flat.size, _CHUNK_VOXELS):  # bincount widens its input to 64 bits
        counts += np.bincount(flat[start : start + _CHUNK_VOXELS], minlength=256)
    dark, bright = counts[:64], counts[64:]
    is_blurred = np.count_nonzero(counts) > _MAX_EXACT_VALUES and bright[:-1].any()
    return bool(is_blurred and dark[:24].sum() >= 0.85 * dark.sum() and bright[-48:].sum() >= 0.7 * bright.sum())


def _rounded(values: NDArray[Any], tolerance: float) -> NDArray[Any]:
    rounded: NDArray[Any] = np.rint(values.astype(np.float32)).clip(0, MOST_LABELS - 1)
    is_odd = ~(np.abs(values - rounded) <= tolerance)
    if is_odd.any():
        odd = ", ".join(f"{value:g}" for value in np.unique(values[is_odd])[:3])
        raise unreadable(
            f"a label map holds {odd}",
            f"labels are whole numbers from 0 to {MOST_LABELS - 1}, so {_remedy_for(values[is_odd])}",
        )
    return rounded


def _remedy_for(odd: NDArray[Any]) -> str:
    """Return how to correct a mask with these values, none of which can be a label."""
    if not np.isfinite(odd).all():
        return "replace NaN and infinity with 0 where they stand for the background"
    if (np.abs(odd - np.rint(odd)) > _TOLERANCE).any():
        return "resample them with nearest neighbours, or apply a threshold if they are probabilities"
    if odd.min() <= _CT_INTERCEPT:
        return "save it with a slope of 1 and an intercept of 0; it may have the header of its CT"
    if odd.min() < 0:
        return 'give negative voxels 0 if they are background, or else the value of a label named "ignore"'
    return "number them from 1"
