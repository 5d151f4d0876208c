"""Write a label map on the grid of the scan that it belongs to."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import nibabel
import numpy as np
from numpy.typing import NDArray
from PIL import Image

from fedward_imaging.io.formats import NIFTI, ending_of
from fedward_imaging.io.grids import Grid

_SFORM = ("sform_code", "srow_x", "srow_y", "srow_z")
_QFORM = ("qform_code", "quatern_b", "quatern_c", "quatern_d", "qoffset_x", "qoffset_y", "qoffset_z", "pixdim")


def write_labels(path: Path, labels: NDArray[Any], grid: Grid) -> None:
    """Write a label map in the scan's own axis order, with 8 bits if its values allow.

    Args:
        path: ends in .nii.gz or .nii; for a single slice, it may end in .png.
        labels: (X, Y, Z) on the closest RAS axes, from 0 to 65535.
        grid: the grid of the scan's file.

    Raises:
        ValueError: the labels or the ending do not fit the grid.
    """
    values = grid.from_ras(labels)
    if values.shape != grid.shape:
        raise ValueError(f"the label map has {values.shape} voxels and the scan {grid.shape}")
    highest = int(values.max())
    if values.min() < 0 or highest > np.iinfo(np.uint16).max:
        raise ValueError("labels must lie between 0 and 65535")
    values = values.astype(np.min_scalar_type(highest), copy=False)
    ending = ending_of(path.name)
    if ending in NIFTI:
        nibabel.save(nifti_image(values, grid), path)
    elif ending == ".png" and 1 in grid.shape:
        normal = max(axis for axis, size in enumerate(grid.shape) if size == 1)
        Image.fromarray(np.ascontiguousarray(values.squeeze(normal).T)).save(path)
    else:
        raise ValueError(f"the name of this label map must end in {grid.ending}")


def nifti_image(values: NDArray[Any], grid: Grid) -> Any:
    """Return a NIfTI image with the geometry of a grid, and nothing else in its header."""
    kind: Any = nibabel.Nifti1Image if max(grid.shape) <= np.iinfo(np.int16).max else nibabel.Nifti2Image
    if grid.header is None:
        image = kind(values, grid.affine)
        image.set_qform(grid.affine, "scanner")
        image.set_sform(grid.affine, "scanner")
        image.header.set_xyzt_units("mm")
        return image
    # Viewers differ in the affine that they prefer, so both are copied. Other fields may name the patient.
    image = kind(values.reshape(grid.header.get_data_shape()[:3]), None)
    for field in (*_SFORM, *_QFORM, "xyzt_units"):
        image.header[field] = grid.header[field]
    return image
