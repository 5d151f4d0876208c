"""Read MetaImage, GIPL, MINC, VTK, MRC and ITK's HDF5 with SimpleITK, and write results as ITK places their scan."""

from __future__ import annotations

import locale
import math
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.io.formats import MINC, ending_of
from fedward_imaging.io.grids import LPS_TO_RAS, Affine, Grid, affine_of
from fedward_imaging.io.image_file import ImageFile, check_size, with_four_axes
from fedward_imaging.io.integrity import check_intact

_READING = threading.Lock()
"""Serialises ITK's reading, because HDF5, with which ITK also probes other files, is not thread-safe."""


@contextmanager
def _reading() -> Iterator[None]:
    """Hold the lock for ITK, and restore the locale afterwards.

    ITK's VTK reader leaves the locale at C, in which text files are opened as ASCII.
    """
    with _READING:
        before = locale.setlocale(locale.LC_ALL)
        try:
            yield
        finally:
            locale.setlocale(locale.LC_ALL, before)


def read_itk(path: Path) -> ImageFile:
    """Read a file; a fourth axis and the components of a voxel become channels."""
    import SimpleITK  # large, and most datasets do not need it

    reader = _read_header(path)
    shape = [*reader.GetSize(), reader.GetNumberOfComponents()]
    check_size(shape)
    item_size = SimpleITK.Image([1, 1], reader.GetPixelID()).GetSizeOfPixelComponent()
    check_intact(path, math.prod(shape), item_size)
    with _reading():
        image = reader.Execute()
    dimensions = image.GetDimension()
    spatial = min(dimensions, 3)
    values = SimpleITK.GetArrayFromImage(image).T
    if values.ndim > dimensions:
        values = np.moveaxis(values, 0, -1)
    values = with_four_axes(values, spatial)
    return ImageFile(values, Grid(values.shape[:3], _affine(image, path)))


def read_itk_grid(path: Path) -> Grid:
    """Return the shape and affine of an image file, reading only its header."""
    reader = _read_header(path)
    return Grid((*reader.GetSize(), 1)[:3], _affine(reader, path))


def grid_in_itk(path: Path) -> Grid | None:
    """Return the grid of a NIfTI file that ITK would lay exactly over an image; None if ITK cannot read that image."""
    try:
        reader = _read_header(path)
    except (RuntimeError, UnicodeError):
        return None
    return Grid((*reader.GetSize(), 1)[:3], LPS_TO_RAS @ _own_affine(reader))


def write_like(path: Path, values: NDArray[Any], template: Path) -> None:
    """Write `values` (X, Y, Z) with the geometry that ITK gives another file, and nothing else of its header."""
    import SimpleITK

    header = _read_header(template)
    dimensions = header.GetDimension()
    spatial = min(dimensions, 3)
    image = SimpleITK.GetImageFromArray(values.reshape(values.shape[:spatial]).T)
    image.SetOrigin(header.GetOrigin()[:spatial])
    image.SetSpacing(header.GetSpacing()[:spatial])
    image.SetDirection(np.reshape(header.GetDirection(), (dimensions, -1))[:spatial, :spatial].ravel().tolist())
    with _reading():
        SimpleITK.WriteImage(image, bytes(path).decode(), useCompression=True)


def _read_header(path: Path) -> Any:
    import SimpleITK

    reader = SimpleITK.ImageFileReader()
    reader.SetFileName(bytes(path).decode())  # raises for a name that is not UTF-8, which SimpleITK cannot take
    with _reading():
        # ITK would print a warning for each Analyze file, and for each tag of a TIFF that it does not know.
        shows_warnings = reader.GetGlobalWarningDisplay()
        reader.SetGlobalWarningDisplay(False)
        try:
            reader.ReadImageInformation()
        finally:
            reader.SetGlobalWarningDisplay(shows_warnings)
    return reader


def _affine(image: Any, path: Path) -> Affine:
    """Return the affine of an image, or of a reader that has its header."""
    is_ras = ending_of(path.name) in MINC  # ITK passes MINC's RAS coordinates on unchanged
    return _own_affine(image) if is_ras else LPS_TO_RAS @ _own_affine(image)


def _own_affine(image: Any) -> Affine:
    dimensions = image.GetDimension()
    spatial = min(dimensions, 3)
    steps = (np.reshape(image.GetDirection(), (dimensions, dimensions)) * image.GetSpacing()).T
    return affine_of(steps[:spatial, :spatial], np.array(image.GetOrigin()[:spatial]))
