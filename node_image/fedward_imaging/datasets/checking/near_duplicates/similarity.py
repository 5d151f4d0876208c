"""Measure how well the texture of two signatures agrees, after laying one onto the other.

Different patients share the outlines of their organs, but not the texture between them. So the outlines serve only to
register two scans, and the texture decides.
"""

from __future__ import annotations

from functools import cache
from typing import TypeAlias

import numpy as np
from numpy.typing import NDArray
from scipy import ndimage

from fedward_imaging.datasets.checking.near_duplicates.signatures import SIDE, Planes, planes_of

Transform: TypeAlias = NDArray[np.float64]
"""An affine map, 3 × 3, from a position in a moved image to that in the original. An image is the unit square."""

_STEPS = {16: 3, 32: 3}
"""The number of registration steps at each size of the images, from coarse to fine."""
_MIN_PIXELS = 1000
"""With fewer textured pixels than this, two images can agree by chance."""
_BLANK = 0.003
"""An area is blank if a slight blur changes it by fewer grey levels than this."""
_STREAK = 12
"""The sigma, in pixels, of the blur along a row or a column that leaves only a detector's streaks."""


class Template:
    """A signature that is prepared for the comparison with several others."""

    def __init__(self, signature: bytes) -> None:
        planes = planes_of(signature)
        self._texture = _texture_of(planes)
        self._outlines = {side: outlines_of(planes, side) for side in _STEPS}
        self._solvers = {side: _solver_of(each) for side, each in self._outlines.items()}

    def similarity(self, signature: bytes, start: Transform | None) -> float:
        """Return the correlation of both textures: about 0 for unrelated scans, and 1 for equal ones.

        `start` lays the signature roughly onto the template. Without it, both are compared as they lie.
        """
        planes = planes_of(signature)
        texture = _texture_of(planes)
        if start is not None:
            texture = _moved(texture, self._register(planes, start))
        is_shared = (texture != 0) & (self._texture != 0)
        if len(planes) > 1:  # in a copy with other slices, one of the signature's may lie elsewhere
            is_shared[np.argmin((texture * self._texture).sum(axis=(1, 2)))] = False
        first = self._texture[is_shared]
        second = texture[is_shared]
        if first.size < _MIN_PIXELS:
            return 0.0
        return float(first @ second / np.sqrt((first @ first) * (second @ second)))

    def _register(self, planes: Planes, transform: Transform) -> Transform:
        """Refine a transform by inverse compositional Lucas-Kanade steps."""
        for side, steps in _STEPS.items():
            outlines = outlines_of(planes, side)
            for _ in range(steps):
                moved = _moved(outlines, transform)
                difference = (moved - self._outlines[side]) * (moved != 0)
                change = (self._solvers[side] @ difference.ravel()).reshape(2, 3)
                transform = transform - transform[:, :2] @ change
        return transform


def outlines_of(planes: Planes, side: int) -> Planes:
    """Return the coarse structure of square images in `side` × `side` pixels, with the same contrast everywhere."""
    small = _blurred(planes, 0.6 * planes.shape[-1] / side, side)
    detail = small - _blurred(small, 2, side)
    return np.asarray(detail / np.sqrt(_blurred(detail**2, 2, side) + 1))


def _texture_of(planes: Planes) -> Planes:
    """Return the finest detail with the same contrast everywhere, so that no strong edge outweighs the rest.

    It is 0 in and beside blank areas, whose edges come from the scanner's frame, its lettering or a mask.
    """
    detail = _blurred(planes, 0.5)
    for _ in range(2):  # one pass would leave much of the outlines
        detail = detail - _blurred(detail, 0.7)
    contrast = np.sqrt(_blurred(detail**2, 1) + 1e-3)
    is_blank = _blurred(np.abs(planes - _blurred(planes, 0.4)), 0.4) < _BLANK
    is_clear = _blurred(is_blank.astype(np.float32), 2) < 0.02
    return np.asarray(is_clear * _without_streaks(detail / contrast))


def _without_streaks(texture: Planes) -> Planes:
    """Remove what runs straight along rows or columns. All scans of one detector have it in their empty background."""
    along_line = _blurring(SIDE, _STREAK, SIDE)
    texture = texture - along_line @ texture
    return np.asarray(texture - texture @ along_line.T)


def _solver_of(outlines: Planes) -> NDArray[np.float64]:
    """Return the matrix that turns the differences from an image into the least-squares change of a transform."""
    side = outlines.shape[-1]
    slopes = np.reshape(np.gradient(outlines, 1 / side, axis=(1, 2)), (2, 1, len(outlines), -1))
    jacobian = (slopes * _positions(side)[:, None]).reshape(6, -1)
    return np.asarray(np.linalg.inv(jacobian @ jacobian.T + np.eye(6)) @ jacobian)


def _moved(planes: Planes, transform: Transform) -> Planes:
    """Resample images. Pixels from outside them are 0."""
    side = planes.shape[-1]
    sources = side * transform[:2] @ _positions(side) - 0.5
    return np.reshape([ndimage.map_coordinates(plane, sources, order=1) for plane in planes], planes.shape)


@cache
def _positions(side: int) -> NDArray[np.float64]:
    """Return the homogeneous coordinates of an image's pixels in the unit square, as (3, pixels)."""
    rows, columns = (np.indices((side, side)).reshape(2, -1) + 0.5) / side
    return np.stack([rows, columns, np.ones_like(rows)])


def _blurred(planes: Planes, sigma: float, side: int = SIDE) -> Planes:
    """Apply a Gaussian filter, and shrink to `side` pixels, by one matrix product for each axis."""
    matrix = _blurring(planes.shape[-1], sigma, side)
    return np.asarray(matrix @ planes @ matrix.T)


@cache
def _blurring(size: int, sigma: float, side: int) -> NDArray[np.float32]:
    matrix = ndimage.gaussian_filter1d(np.eye(size), sigma, axis=0)
    return np.asarray(ndimage.zoom(matrix, (side / size, 1), order=1, mode="nearest", grid_mode=True), np.float32)
