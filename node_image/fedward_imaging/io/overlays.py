"""Write results so that they lie on their scan also in ITK, on which 3D Slicer and ITK-SNAP are built.

ITK places some files otherwise than Fedward does, such as TIFF, Analyze and MINC, and 2D images with a resolution or an
EXIF orientation. Trained models depend on how Fedward reads them, so the results adapt instead.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import nibabel
import numpy as np
import tifffile
from numpy.typing import NDArray

from fedward_imaging.io.formats import TIFF, ending_of
from fedward_imaging.io.grids import LPS_TO_RAS, Grid, is_invertible, is_same_grid
from fedward_imaging.io.itk import grid_in_itk, write_like
from fedward_imaging.io.pictures import as_stored, exif_orientation
from fedward_imaging.io.reading import read_grid
from fedward_imaging.io.tiff import is_tiff
from fedward_imaging.io.writing import nifti_image, write_labels

_TIFF_COPY = ".itk.tif"
_OTHER_COPY = ".itk.mha"
COPY_ENDINGS = (_TIFF_COPY, _OTHER_COPY)
_IGNORED_IN_TIFF = {5: 5, 6: 7, 7: 5, 8: 7}
"""ITK mirrors a TIFF by its orientation tag, but never exchanges rows and columns. These orientations remain."""


@dataclass(frozen=True, slots=True)
class Overlay:
    """Writes the results of one scan, which are given as (X, Y, Z) on RAS axes.

    Attributes:
        grid: The grid on which Fedward has read the scan.
        written: The same voxels, with the position that a NIfTI result gets.
        template: The scan's file, if ITK would place an ordinary result beside it.
        orientation: The part of that file's EXIF orientation which ITK ignores.
    """

    grid: Grid
    written: Grid
    template: Path | None = None
    orientation: int = 1

    @classmethod
    def on(cls, files: Sequence[Path], grid: Grid) -> Overlay:
        """Return the writer for a scan that was read from these files onto `grid`."""
        # A NIfTI result copies its scan's header, so every program places both alike.
        scan = next((each for each in files if _has_grid(each, grid)), None) if grid.header is None else None
        if scan is None:
            return cls(grid, grid)
        is_tiff = ending_of(scan.name) in TIFF
        written = replace(grid, affine=LPS_TO_RAS @ grid.affine) if is_tiff or grid.is_picture else grid
        orientation = _ignored_orientation(scan) if grid.is_picture else 1
        stored_shape = as_stored(np.broadcast_to(np.uint8(0), grid.shape), orientation).shape
        in_itk = grid_in_itk(scan)
        if in_itk is None or in_itk.shape != stored_shape or not is_invertible(in_itk.affine):
            return cls(grid, written)
        is_stack = is_tiff and not grid.is_picture
        needs_template = is_stack or orientation != 1 or not is_same_grid(in_itk, written)
        return cls(grid, written, scan if needs_template else None, orientation)

    def write_labels(self, folder: Path, name: str, labels: NDArray[Any]) -> None:
        """Write a label map with the ending of its grid, and a copy for ITK where that one cannot serve."""
        path = folder / f"{name}{self.grid.ending}"
        values = self.grid.from_ras(labels).astype(np.min_scalar_type(int(labels.max())), copy=False)
        if self.template and self.grid.is_picture and self.orientation == 1:
            write_like(path, values, self.template)  # a PNG can hold the size of its pixels
            return
        write_labels(path, self.written.to_ras(values), self.written)
        self._write_copy(folder, name, values)

    def write_probabilities(self, folder: Path, name: str, probabilities: NDArray[np.float32]) -> None:
        """Write a region's probabilities in the same way. A 2D image gets a TIFF, because a PNG holds no fractions."""
        values = self.grid.from_ras(probabilities)
        if self.template and self.grid.is_picture and self.orientation == 1:
            write_like(folder / f"{name}.tif", values, self.template)
            return
        if self.grid.is_picture:
            tifffile.imwrite(folder / f"{name}.tif", values[..., 0].T, compression="zlib")
        else:
            nibabel.save(nifti_image(values, self.written), folder / f"{name}.nii.gz")
        self._write_copy(folder, name, values)

    def _write_copy(self, folder: Path, name: str, values: NDArray[Any]) -> None:
        if self.template:
            ending = _TIFF_COPY if ending_of(self.template.name) in TIFF else _OTHER_COPY
            write_like(folder / f"{name}{ending}", as_stored(values, self.orientation), self.template)


def _ignored_orientation(picture: Path) -> int:
    if not is_tiff(picture):
        return exif_orientation(picture)
    with tifffile.TiffFile(picture) as tiff:
        return _IGNORED_IN_TIFF.get(tiff.pages.first.tags.valueof("Orientation", 1), 1)


def _has_grid(file: Path, grid: Grid) -> bool:
    own = read_grid(file)
    return own is not None and (own.is_picture if grid.is_picture else is_same_grid(own, grid))
