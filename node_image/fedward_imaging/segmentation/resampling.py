"""Resample one box of a grid from the part of a volume that it covers. MONAI's transforms copy the whole volume."""

from __future__ import annotations

import itertools
from collections.abc import Sequence

import numpy as np
import torch
from numpy.typing import NDArray

from fedward_imaging.boxes import Box, intersection, relative, shape_of, whole
from fedward_imaging.segmentation.tiles import TiledVolume
from fedward_imaging.training.transfer import send_like

_DECIMALS = 4
"""The decimal places of voxel indices; what differs less is a rounding error of the affines."""


def source_box(box: Box, matrix: NDArray[np.float64], shape: Sequence[int]) -> Box:
    """Return the voxels of a volume of `shape` that a box is interpolated from.

    Args:
        box: a box of the target grid.
        matrix: indices of the target grid to those of the volume, 4 × 4.
        shape: the shape of the source volume.
    """
    corners = np.array(list(itertools.product(*((side.start, side.stop - 1) for side in box))))
    mapped = np.round(corners @ matrix[:3, :3].T + matrix[:3, 3], _DECIMALS)
    last = np.subtract(shape, 1)
    lows = np.clip(np.floor(mapped.min(axis=0)), 0, last)
    highs = np.clip(np.ceil(mapped.max(axis=0)), 0, last)
    return tuple(slice(int(low), int(high) + 1) for low, high in zip(lows, highs, strict=True))


def cut(image: torch.Tensor | TiledVolume, window: Box) -> torch.Tensor:
    """Return a window of an image, with zeros beyond its edges."""
    inside = intersection(window, whole(image.shape[1:]))
    assert inside is not None
    voxels = image[:, *inside]
    values = voxels.new_zeros((len(image), *shape_of(window)))
    values[:, *relative(inside, window)] = voxels
    return values


def resample(
    values: torch.Tensor,
    source: Box,
    box: Box,
    matrix: NDArray[np.float64],
    mode: str = "bilinear",
    padding: str = "border",
) -> torch.Tensor:
    """Return a box of the target grid as float32 (channels, X, Y, Z).

    Args:
        values: (channels, X, Y, Z), the voxels of `source`.
        source: the box's `source_box`.
        box: the box of the target grid to compute.
        matrix: indices of the target grid to those of the volume, 4 × 4.
        mode: "bilinear" or "nearest".
        padding: how values beyond the volume are filled: "border" or "zeros".
    """
    linear = matrix[:3, :3]
    shift = linear @ [side.start for side in box] + matrix[:3, 3] - [side.start for side in source]
    shape = shape_of(box)
    is_same_grid = shape_of(source) == shape and abs(linear - np.eye(3)).max() <= 1e-7
    if is_same_grid and not shift.round(_DECIMALS).any():
        return values.float()

    # grid_sample takes positions from -1 to 1 between the outer edges.
    size = np.array(shape_of(source))
    affine = np.column_stack([2 * linear, 2 * shift + 1 - size]) / size[:, None]
    values = values.float()
    axes = [0, 1, 2]
    if (flat := _flat_axis(affine, shape, shape_of(source))) is not None:
        # Interpolating in two dimensions is several times as fast.
        values = values.squeeze(1 + flat)
        axes.remove(flat)
    last_axis_first = send_like(values, affine[axes[::-1]][:, [*axes, 3]])
    grid = _positions(last_axis_first, [shape[axis] for axis in axes])
    sampled = torch.nn.functional.grid_sample(values[None], grid[None], mode, padding, align_corners=False)
    return sampled.view(len(values), *shape)


def _flat_axis(affine: NDArray[np.float64], shape: Sequence[int], source_shape: Sequence[int]) -> int | None:
    """Return an axis along which target and source are the same single slice, if there is one."""
    for axis, row in enumerate(affine.tolist()):
        stays_in_slice = all(abs(value) < 1e-9 for column, value in enumerate(row) if column != axis)
        if shape[axis] == source_shape[axis] == 1 and stays_in_slice:
            return axis
    return None


def _positions(affine: torch.Tensor, shape: Sequence[int]) -> torch.Tensor:
    """Apply an affine map (n, n + 1) to every index of a grid, and return (*shape, n).

    One vector for each axis is added by broadcasting, so only the last addition passes over the whole grid.
    """
    positions = affine[:, -1]
    for axis, length in enumerate(shape):
        steps = affine[:, axis, None] * torch.arange(length, dtype=affine.dtype, device=affine.device)
        positions = positions[..., None] + steps.view(len(shape), *[1] * axis, length)
    return positions.movedim(0, -1)
