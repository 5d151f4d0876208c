"""The part of an ultrasound image that shows the patient, and the size of its pixels."""

from __future__ import annotations

import math
from typing import NamedTuple

from fedward_import.dicom.attributes import Attributes

_CENTIMETRES = 3
_TWO_DIMENSIONAL = 1
_CORNERS = ("RegionLocationMinX0", "RegionLocationMinY0", "RegionLocationMaxX1", "RegionLocationMaxY1")


class Box(NamedTuple):
    """A rectangle of pixels. `right` and `bottom` are exclusive."""

    left: int
    top: int
    right: int
    bottom: int


def image_box(file: Attributes) -> Box | None:
    """Return the box around the parts of an ultrasound image that its DICOM header marks as 2D image regions.

    The result is None if there is no such part, if one has invalid corners, or if one reaches beyond the image.
    """
    if is_resized(file):
        return None
    boxes = []
    for region in _image_regions(file):
        left, top, right, bottom = map(region.integer, _CORNERS)
        if not (0 <= left < right and 0 <= top < bottom):
            return None
        boxes.append((left, top, min(right + 1, file.integer("Columns")), min(bottom + 1, file.integer("Rows"))))
    if not boxes:
        return None
    lefts, tops, rights, bottoms = zip(*boxes, strict=True)
    return Box(min(lefts), min(tops), max(rights), max(bottoms))


def pixel_spacing(file: Attributes) -> tuple[float, ...]:
    """Return the millimetres between the rows and between the columns of an ultrasound image.

    The DICOM header gives them for each region of the image. The result is empty if the 2D image regions give none,
    or disagree.
    """
    sizes = [
        (10 * abs(region.number("PhysicalDeltaY") or 0), 10 * abs(region.number("PhysicalDeltaX") or 0))
        for region in _image_regions(file)
        if _has_lengths(region)
    ]
    if not sizes or not all(sizes[0]) or any(math.dist(size, sizes[0]) > 0.01 * sizes[0][0] for size in sizes):
        return ()
    return sizes[0]


def is_resized(file: Attributes) -> bool:
    """Return whether an ultrasound image was made smaller after its DICOM header was written.

    This shows in an image region of the header that reaches beyond the image. Enlarging leaves no such trace.
    """
    # Scanners differ in whether the last pixel belongs to the region.
    return any(
        region.integer("RegionLocationMaxX1") > file.integer("Columns")
        or region.integer("RegionLocationMaxY1") > file.integer("Rows")
        for region in _image_regions(file)
    )


def _image_regions(file: Attributes) -> list[Attributes]:
    """Return the 2D image regions of an ultrasound image, without Doppler spectra, M-mode, curves and scales."""
    return [
        region
        for region in file.items("SequenceOfUltrasoundRegions")
        if region.integer("RegionSpatialFormat") == _TWO_DIMENSIONAL
        or ("RegionSpatialFormat" not in region and _has_lengths(region))
    ]


def _has_lengths(region: Attributes) -> bool:
    return region.integer("PhysicalUnitsXDirection") == region.integer("PhysicalUnitsYDirection") == _CENTIMETRES
