"""What the reader of each format returns, and the limits that all of them apply."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.io.grids import Affine, Grid
from fedward_protocol.findings import Code
from fedward_protocol.reasons import Reason, RefusedError

LUMA = np.array([0.299, 0.587, 0.114], np.float32)
"""The shares of red, green and blue in a 2D image's brightness, by ITU-R BT.601."""
MOST_VOXELS = 1 << 31
"""The most voxels of one file, over all of its channels."""

_MILLIMETRES = {
    1e3: ("m", "meter", "metre"),
    25.4: ("inch",),
    10.0: ("cm", "centimeter", "centimetre"),
    1.0: ("mm", "millimeter", "millimetre", "pixel", ""),
    1e-3: ("um", "µm", "μm", "\\u00b5m", "micron", "micrometer", "micrometre"),
    1e-6: ("nm", "nanometer", "nanometre"),
}


@dataclass(frozen=True, slots=True)
class Segment:
    """A named segment of a file from 3D Slicer or MITK.

    It has the voxels of `layer` that equal `value`, or all non-zero ones if `value` is None.
    """

    name: str
    layer: int
    value: int | None


@dataclass(frozen=True, slots=True)
class ImageFile:
    """The content of a file.

    Attributes:
        values: (X, Y, Z, channels) on the file's own axes, in the stored type unless they are scaled.
        unit: the file's unit of length in millimetres; the affines are already converted.
        qform: NIfTI's second affine, if the file has both.
        segments: the segments that an NRRD header names. The channels are then layers.
        is_raster: the format has no position in space, such as PNG or TIFF.
        is_colour: the channels are red, green and blue.
        is_lossy: JPEG's compression has changed the values.
        step: the difference between neighbouring values, if the file stores scaled whole numbers; otherwise 0.
        exif_orientation: the EXIF orientation that was applied; 1 is none.
        has_palette: the file stores indices into a table of colours.
        sform: NIfTI's first affine as it is stored, if the header's voxel size contradicts it.
        findings: the codes of the warnings about the header.
    """

    values: NDArray[Any]
    grid: Grid
    unit: float = 1.0
    qform: Affine | None = None
    segments: tuple[Segment, ...] = ()
    is_raster: bool = False
    is_colour: bool = False
    is_lossy: bool = False
    step: float = 0.0
    exif_orientation: int = 1
    has_palette: bool = False
    sform: Affine | None = None
    findings: frozenset[Code] = frozenset()

    @property
    def affine(self) -> Affine:
        """The voxel-to-world affine of the image once its axes are reordered and flipped to be closest to RAS."""
        return self.grid.ras_affine

    @property
    def has_position(self) -> bool:
        """Whether the header contains the position of the voxels."""
        return self.grid.has_position


def unreadable(detail: str, remedy: str = "") -> RefusedError:
    """Return the error for a file that cannot be used; `detail` must not name the file."""
    return RefusedError(Reason.CASE_UNREADABLE, detail, remedy)


def check_size(shape: Iterable[int]) -> None:
    """Raise a RefusedError if the shape in a file's header is that of no image, or has too many voxels.

    Call this before allocating memory for the voxels.
    """
    sizes = tuple(map(int, shape))
    if len(sizes) < 2 or min(sizes) < 1:
        raise unreadable(f"a file has {sizes} voxels and is not a 2D or 3D image", "export it again")
    if math.prod(sizes) > MOST_VOXELS:
        raise unreadable(f"a file declares {sizes} voxels, and the limit is {MOST_VOXELS:,}", "crop or resample it")


def with_four_axes(values: NDArray[Any], spatial: int) -> NDArray[Any]:
    """Reshape an array whose first two or three axes are spatial to (X, Y, Z, channels)."""
    if spatial == 2:
        values = values[:, :, None]
    return values.reshape(*values.shape[:3], -1)


def millimetres(unit: str) -> float:
    """Return the millimetres in a unit of length, such as "cm"."""
    for length, names in _MILLIMETRES.items():
        if unit.strip().lower().removesuffix("s") in names:
            return length
    raise unreadable("a file declares an unknown unit of length", "use m, cm, mm, um or nm")
