"""Crop, normalise and resample a large scan in blocks and in single precision.

The result is that of MONAI's transforms in `preprocessing`, within rounding. Those hold about 70 bytes for each voxel.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from typing import Any, TypeAlias

import numpy as np
import torch
from monai.data.utils import AFFINE_TOL, compute_shape_offset, zoom_affine
from numpy.typing import NDArray

from fedward_autoconfig.footprint import target_spacing
from fedward_imaging.boxes import BLOCK_VOXELS, Box, blocks_of, halved_until, shape_of, whole
from fedward_imaging.io.grids import Affine
from fedward_imaging.segmentation.preprocessing import normalizations
from fedward_imaging.segmentation.resampling import resample, source_box
from fedward_protocol.plan import Normalization, Plan

_Scaling: TypeAlias = Callable[[NDArray[np.float32]], NDArray[Any]]
_NEGLIGIBLE = 1e-4
"""The largest shear, in voxels, that is ignored.

Headers store directions in single precision, so the axes of a tilted scan are not exactly perpendicular.
"""


def prepare_in_blocks(
    image: NDArray[np.float32], label: NDArray[Any] | None, affine: Affine, box: Box, plan: Plan
) -> tuple[NDArray[np.float32], NDArray[Any] | None, Affine]:
    """Return the image (channels, X, Y, Z), the label map (X, Y, Z) and their affine, of a box of a scan."""
    image = image[:, *box]
    label = None if label is None else label[box]
    affine = affine.astype(np.float64)
    affine[:, 3] = affine @ [*(side.start for side in box), 1]
    shape, new_affine = _grid(image.shape[1:], affine, plan)
    matrix: Affine = np.asarray(np.linalg.solve(affine, new_affine), np.float64)
    scalings = [_scaling(values, each) for values, each in zip(image, normalizations(plan), strict=True)]
    new_image = np.empty((len(image), *shape), np.float32)
    new_label = None if label is None else np.empty(shape, label.dtype)
    shear = np.abs(matrix[:3, :3] - np.diag(np.diag(matrix)[:3])) @ shape
    is_separable = bool(shear.max() < _NEGLIGIBLE)
    resampled = _along_each_axis if is_separable else _along_any_direction
    for block, source in _blocks(shape, matrix, image.shape[1:]):
        for values, scale, target in zip(image, scalings, new_image, strict=True):
            target[block] = resampled(scale(values[source]), source, block, matrix, "bilinear")
        if label is not None and new_label is not None:
            new_label[block] = resampled(label[source], source, block, matrix, "nearest")
    return new_image, new_label, new_affine


def _grid(shape: tuple[int, ...], affine: Affine, plan: Plan) -> tuple[tuple[int, ...], Affine]:
    """Return the shape and the affine that MONAI's `Spacing` chooses."""
    if not plan.training.spacing:
        return shape, affine
    axes = zip(np.linalg.norm(affine[:3, :3], axis=0).tolist(), target_spacing(plan), strict=True)
    spacing = [own if target is None or abs(target - own) <= AFFINE_TOL else target for own, target in axes]
    zoomed = zoom_affine(affine, spacing, diagonal=False)
    lengths, zoomed[:3, 3] = compute_shape_offset(shape, affine, zoomed)
    new_shape = tuple(lengths.tolist())
    is_close = np.allclose(affine, zoomed, atol=AFFINE_TOL)
    is_close |= np.allclose(np.linalg.solve(affine, zoomed), np.eye(4), atol=AFFINE_TOL)
    return (shape, affine) if is_close and new_shape == shape else (new_shape, zoomed)


def _blocks(shape: Sequence[int], matrix: Affine, source_shape: Sequence[int]) -> Iterator[tuple[Box, Box]]:
    """Divide the resampled image into small boxes, and yield each with the box of source voxels that it needs."""
    shrinking = max(1.0, abs(float(np.linalg.det(matrix))))
    for block in halved_until(whole(shape), lambda box: shrinking * math.prod(shape_of(box)) <= BLOCK_VOXELS):
        yield block, source_box(block, matrix, source_shape)


def _along_each_axis(values: NDArray[Any], source: Box, block: Box, matrix: Affine, mode: str) -> NDArray[Any]:
    # numpy takes fastest from an array in C's order, and scans are in Fortran's.
    values = values.T
    for axis in (2, 1, 0):
        positions = matrix[axis, axis] * np.arange(block[axis].start, block[axis].stop) + matrix[axis, 3]
        positions = positions.round(6).clip(source[axis].start, source[axis].stop - 1)
        lower = np.rint(positions) if mode == "nearest" else np.floor(positions)
        indices = lower.astype(np.intp) - source[axis].start
        weights = (positions - lower).astype(np.float32).reshape(-1, *[1] * axis)
        below = values.take(indices, 2 - axis)
        if mode != "nearest" and weights.any():
            step = values.take(indices + 1, 2 - axis, mode="clip")
            step -= below
            step *= weights
            below += step
        values = below
    return values.T


def _along_any_direction(values: NDArray[Any], source: Box, block: Box, matrix: Affine, mode: str) -> NDArray[Any]:
    """Resample one block of a scan whose axes are not perpendicular to each other, as with a tilted gantry."""
    tensor = torch.from_numpy(np.ascontiguousarray(values, np.float32))
    return resample(tensor[None], source, block, matrix, mode)[0].numpy()


def _scaling(channel: NDArray[np.float32], normalization: Normalization) -> _Scaling:
    """Return a function that normalises a block of the channel."""
    if normalization.method == "window":
        lower, upper = normalization.lower, normalization.upper
        return lambda values: (values.clip(lower, upper) - normalization.mean) / normalization.std
    only_nonzero = normalization.method == "nonzero"
    mean, deviation = _moments(channel, only_nonzero=only_nonzero)
    if only_nonzero:
        return lambda values: (values - mean) / deviation * (values != 0)
    return lambda values: (values - mean) / deviation


def _moments(channel: NDArray[np.float32], *, only_nonzero: bool) -> tuple[float, float]:
    """Return the mean and the standard deviation; 1 instead of a deviation of 0."""

    def blocks() -> Iterator[NDArray[np.float64]]:
        for block in blocks_of(channel.shape):
            values = channel[block].ravel(order="K")
            yield (values[values != 0] if only_nonzero else values).astype(np.float64)

    count = max(1, int(np.count_nonzero(channel)) if only_nonzero else channel.size)
    mean = sum(float(values.sum()) for values in blocks()) / count
    variance = sum(float(np.square(values - mean).sum()) for values in blocks()) / count
    return mean, math.sqrt(variance) or 1.0
