"""Reduce a scan to its signature: a small grey thumbnail, by which its near-duplicates are found.

A signature shows the patient's anatomy. It is stored in the record of checked cases and in a trainer's cache, and is
never sent.
"""

from __future__ import annotations

from typing import TypeAlias

import numpy as np
from numpy.typing import NDArray
from PIL import Image

SIDE = 64
"""The width and the height of a signature, in pixels."""
_MIN_SIDE = 32
"""Smaller scans have too little detail to tell a copy from a similar patient."""
_DEPTHS = (0.3, 0.5, 0.7)
"""Where a volume's slices are taken, as shares of its depth."""
_FAINT = 0.05
"""A row or column at the border is empty if its values span less than this share of the widest span."""

Planes: TypeAlias = NDArray[np.float32]
"""Grey images of one scan, as (slices, rows, columns)."""


def signature_of(image: NDArray[np.float32]) -> bytes:
    """Return the signature of a scan of the shape (channels, X, Y, Z); empty if the scan is tiny or blank.

    It depends neither on the order of the channels, nor on their units, nor on an empty border.
    """
    slices = _slices(image)
    if min(slices.shape[2:]) < _MIN_SIDE:
        return b""
    reduced = (np.stack([_reduced(each) for each in channel]) for channel in slices)
    channels = [(each - each.mean()) / each.std() for each in reduced if np.isfinite(each).all() and np.ptp(each)]
    if not channels:
        return b""
    grey = _without_border(np.sum(channels, axis=0).astype(np.float32))
    small = np.stack([_resized(each) for each in grey])
    darkest, brightest = np.quantile(small, (0.01, 0.99))
    if not darkest < brightest:
        return b""
    levels = np.rint(np.interp(small, (darkest, brightest), (0, 255))).astype(np.uint8)
    return _equalised(levels).tobytes()


def planes_of(signature: bytes) -> Planes:
    """Return the 2D images of a signature, with grey values from 0 to 255."""
    return np.frombuffer(signature, np.uint8).reshape(-1, SIDE, SIDE).astype(np.float32)


def _slices(image: NDArray[np.float32]) -> NDArray[np.float32]:
    """Return a 2D image, or three slices of a volume, as (channels, slices, rows, columns).

    The slices are axial, unless the volume is a thin stack in another direction.
    """
    sizes = image.shape[1:]
    axis = int(np.argmin(sizes)) if 2 * min(sizes) < sizes[2] else 2
    stack = np.moveaxis(image, 1 + axis, 1)
    if sizes[axis] == 1:
        return stack
    return stack[:, [int(share * sizes[axis]) for share in _DEPTHS]]


def _reduced(picture: NDArray[np.float32]) -> NDArray[np.float64]:
    """Average blocks of pixels, so that the further steps take the same time for any large image."""
    if picture.strides[0] < picture.strides[1]:  # copying against the order in memory is slow
        return _reduced(picture.T).T
    height, width = (max(1, size // (2 * SIDE)) for size in picture.shape)
    return np.asarray(Image.fromarray(picture).reduce((width, height)), np.float64)


def _resized(picture: NDArray[np.float32]) -> NDArray[np.float32]:
    return np.asarray(Image.fromarray(picture).resize((SIDE, SIDE), Image.Resampling.BILINEAR))


def _equalised(levels: NDArray[np.uint8]) -> NDArray[np.uint8]:
    """Equalise the histogram of all but the black background, which undoes any curve of grey values."""
    counts = np.bincount(levels.ravel())
    counts[0] = 0
    ranks = (counts.cumsum() - counts / 2) / counts.sum()
    return np.asarray(255 * ranks[levels], np.uint8)


def _without_border(planes: Planes) -> Planes:
    def filled(spans: NDArray[np.float32]) -> slice:
        positions = np.flatnonzero(spans >= _FAINT * spans.max())
        return slice(positions[0], positions[-1] + 1)

    return planes[:, filled(np.ptp(planes, axis=(0, 2))), filled(np.ptp(planes, axis=(0, 1)))]
