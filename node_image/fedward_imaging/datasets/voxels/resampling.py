"""Resample the files of a case onto one grid by the positions in their headers. Nothing is registered."""

from __future__ import annotations

import math
from typing import Any

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.datasets.names import is_ct
from fedward_imaging.datasets.voxels.shades import distinct_values
from fedward_imaging.io.grids import Grid
from fedward_imaging.io.image_file import ImageFile
from fedward_imaging.io.regridding import inside, regrid
from fedward_protocol.reasons import Reason, RefusedError

_LEAST_OVERLAP = 0.5
"""The share of the smaller field of view that must lie in the larger one. With less, a position is probably wrong."""


def can_resample(file: ImageFile, reference: ImageFile) -> bool:
    """Return whether both files are volumes whose headers give their positions."""
    return all(each.has_position and not each.is_raster and 1 not in each.grid.shape for each in (file, reference))


def resample_channel(values: NDArray[np.float32], source: Grid, target: Grid, name: str) -> NDArray[Any]:
    """Interpolate a channel (X, Y, Z) linearly. Outside its field of view it is 0, or in CT its lowest value.

    Raises:
        RefusedError: AFFINE_MISMATCH if the grids hardly overlap.
    """
    covered = _overlap(source, target, name)
    resampled = regrid(values, source, target)
    resampled[~covered] = values.min() if is_ct(name) else 0
    return resampled


def resample_labels(labels: NDArray[Any], source: Grid, target: Grid) -> NDArray[Any]:
    """Give each voxel the nearest value of a label map (X, Y, Z), and the background outside it.

    Raises:
        RefusedError: AFFINE_MISMATCH if the grids hardly overlap, or a label would vanish.
    """
    _overlap(source, target, "the mask")
    resampled = regrid(labels, source, target, are_labels=True)
    if distinct_values(labels) - distinct_values(resampled) - {0}:
        cause = "a label vanishes when the mask is resampled"
        remedy = 'give "resampleTo" the channel on which it was drawn'
        raise RefusedError(Reason.AFFINE_MISMATCH, cause, remedy)
    return resampled


def _overlap(source: Grid, target: Grid, name: str) -> NDArray[np.bool_]:
    covered = inside(source, target)
    shared = covered.mean() * _field_of_view(target)
    if shared < _LEAST_OVERLAP * min(_field_of_view(source), _field_of_view(target)):
        cause = f"{name} lies mostly outside the grid onto which it would be resampled"
        remedy = "check that the files are of one examination, and register them"
        raise RefusedError(Reason.AFFINE_MISMATCH, cause, remedy)
    return covered


def _field_of_view(grid: Grid) -> float:
    """Return a grid's volume in cubic millimetres."""
    return abs(float(np.linalg.det(grid.affine[:3, :3]))) * math.prod(grid.shape)
