"""Decide whether the headers of a case's files can be trusted for resampling, which `io.regridding` carries out."""

from __future__ import annotations

import math
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.datasets.checking.shades import distinct_values
from fedward_imaging.io.grids import Grid, is_same_grid
from fedward_imaging.io.image_file import ImageFile
from fedward_imaging.io.reading import read_grid
from fedward_imaging.io.regridding import inside, regrid, resample_image
from fedward_protocol.datasets.channels import is_ct
from fedward_protocol.findings import Code
from fedward_protocol.reasons import Reason, RefusedError

_MIN_OVERLAP = 0.5
"""The share of the smaller field of view that must lie in the larger one. With less, a position is probably wrong."""


def can_resample(file: ImageFile, reference: ImageFile) -> bool:
    """Return whether both files are volumes whose headers give their positions."""
    return all(each.has_position and not each.is_raster and 1 not in each.grid.shape for each in (file, reference))


def has_wrong_header(mask: Grid, images: Iterable[Path]) -> bool:
    """Return whether a mask has the shape of one of its case's images, but lies on none of them.

    It was then drawn on that image and saved with another position, so resampling would move it off its structure.
    """
    grids = [grid for grid in map(read_grid, images) if grid and sorted(grid.shape) == sorted(mask.shape)]
    return bool(grids) and not any(map(mask.lies_on, grids))


def is_slightly_shifted(source: Grid, target: Grid) -> bool:
    """Return whether two grids differ by more than rounding, but by no more than half a voxel."""
    return source.lies_on(target) and not is_same_grid(source.turned_like(target), target)


def resample_channel(
    values: NDArray[np.float32], source: Grid, target: Grid, name: str, findings: set[Code] | None = None
) -> NDArray[Any]:
    """Interpolate a channel (X, Y, Z) linearly, and add a warning to `findings` if much of it is filled in.

    Raises:
        RefusedError: AFFINE_MISMATCH if the grids hardly overlap.
    """
    resampled = resample_image(values, source, target, is_ct=is_ct(name))
    _check_overlap(resampled.coverage, source, target, name)
    if resampled.is_padded and findings is not None:
        findings.add(Code.CHANNEL_PADDED)
    return resampled.values


def resample_labels(labels: NDArray[Any], source: Grid, target: Grid) -> NDArray[Any]:
    """Give each voxel the nearest value of a label map (X, Y, Z), and the background outside it.

    Raises:
        RefusedError: AFFINE_MISMATCH if the grids hardly overlap, or a label would vanish.
    """
    _check_overlap(float(inside(source, target).mean()), source, target, "the mask")
    resampled = regrid(labels, source, target, are_labels=True)
    if distinct_values(labels) - distinct_values(resampled) - {0}:
        cause = "a label vanishes when the mask is resampled"
        remedy = 'give "resampleTo" the channel on which it was drawn'
        raise RefusedError(Reason.AFFINE_MISMATCH, cause, remedy)
    return resampled


def _check_overlap(coverage: float, source: Grid, target: Grid, name: str) -> None:
    shared = coverage * _field_of_view(target)
    if shared < _MIN_OVERLAP * min(_field_of_view(source), _field_of_view(target)):
        cause = f"{name} lies mostly outside the grid onto which it would be resampled"
        remedy = "check that the files are of one examination, and register them"
        raise RefusedError(Reason.AFFINE_MISMATCH, cause, remedy)


def _field_of_view(grid: Grid) -> float:
    """Return a grid's volume in cubic millimetres."""
    return grid.voxel_volume * math.prod(grid.shape)
