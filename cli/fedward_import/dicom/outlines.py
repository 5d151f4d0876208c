"""Fill the closed outlines of one plane. Coordinates are in pixels, whose centres are whole numbers.

Planning systems draw an outline around its pixels. A centre that happens to lie on it counts on two sides only, which
keeps the area. Programs that trace a mask with OpenCV, such as rt-utils, join the centres of its outermost pixels, so
every centre on such an outline counts.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from fedward_import.dicom.errors import DicomError
from fedward_import.dicom.geometry import Floats
from fedward_import.dicom.pixels import MOST_PIXELS

_ON_CENTRE = 0.05
"""How far a point may be from a pixel's centre, in pixels, and still lie on it. Writers round coordinates."""
_NEARLY_INSIDE = 0.9


class Filled(NamedTuple):
    """A filled mask (columns, rows), the position of its first pixel, and whether crossing outlines were joined."""

    pixels: NDArray[np.bool_]
    corner: NDArray[np.intp]
    has_crossing: bool


@dataclass(slots=True)
class _Area:
    """The pixels of one outline, and their box within the plane."""

    pixels: NDArray[np.bool_]
    start: NDArray[np.intp]
    is_hole: bool = False

    @property
    def stop(self) -> NDArray[np.intp]:
        return np.asarray(self.start + self.pixels.shape)

    def window(self, start: NDArray[np.intp], stop: NDArray[np.intp]) -> NDArray[np.bool_]:
        (left, top), (right, bottom) = start - self.start, stop - self.start
        return self.pixels[left:right, top:bottom]

    def shared_with(self, other: _Area) -> tuple[NDArray[np.bool_], NDArray[np.bool_]]:
        """Return the pixels of this area and those of `other` within the overlap of their bounding boxes, as views."""
        start = np.maximum(self.start, other.start)
        stop = np.maximum(start, np.minimum(self.stop, other.stop))
        return self.window(start, stop), other.window(start, stop)


def joins_centres(outlines: Sequence[Floats]) -> bool:
    """Return whether all points (N, 2) of all outlines are centres of pixels."""
    return all(np.abs(outline - np.rint(outline)).max() <= _ON_CENTRE for outline in outlines)


def fill(outlines: Sequence[Floats], *, is_traced: bool, is_xor: bool) -> Filled:
    """Fill outlines (N, 2). One that lies inside another is a hole, and those that cross are joined.

    Args:
        outlines: the outlines of one structure in one plane.
        is_traced: whether the outlines run through the centres of the structure's outermost pixels.
        is_xor: whether the file declares that wherever two outlines overlap, there is a hole.

    Raises:
        DicomError: the outlines are far too large, or it is unclear whether one is a hole.
    """
    outlines = [np.rint(outline) if is_traced else np.round(outline, 9) for outline in outlines]
    points = np.vstack(outlines)
    corner = np.floor(points.min(axis=0))
    size = np.ceil(points.max(axis=0)) - corner + 2
    if max(size.prod(), np.abs(np.diff(points, axis=0)).sum()) > MOST_PIXELS:
        raise DicomError("a contour is far larger than its scan; export the RTSTRUCT again")
    plane = _Area(np.zeros(size.astype(int), bool), corner.astype(int))
    areas = [_area(outline, is_traced) for outline in outlines]
    has_crossing = False
    for area in areas if is_xor else _without_holes(areas):
        target, own = plane.shared_with(area)
        if is_xor:
            target ^= own
        else:
            has_crossing = has_crossing or bool((target & own).any())
            target |= own
    if is_traced:  # the outline of a hole runs through the pixels around it
        for outline in outlines:
            plane.pixels[*(_centres_on(outline) - plane.start).T] = True
    return Filled(plane.pixels, plane.start, has_crossing)


def _area(outline: Floats, is_traced: bool) -> _Area:
    """Fill one closed outline (N, 2) by the even-odd rule. With `is_traced`, pixel centres on it are filled too."""
    corner = np.floor(outline.min(axis=0))
    starts = outline - corner
    ends = np.roll(starts, -1, axis=0)
    first_rows = np.ceil(np.minimum(starts[:, 1], ends[:, 1])).astype(int)
    counts = np.ceil(np.maximum(starts[:, 1], ends[:, 1])).astype(int) - first_rows
    edges, steps = _enumerate(counts)  # one entry for each row that an edge crosses
    rows = first_rows[edges] + steps
    across, down = (ends - starts)[edges].T
    columns = starts[edges, 0] + (rows - starts[edges, 1]) * across / down
    crossings = np.zeros(np.ceil(starts.max(axis=0)).astype(int) + 2, bool)
    np.logical_xor.at(crossings, (np.ceil(columns - 1e-9).astype(int), rows), True)
    pixels = np.logical_xor.accumulate(crossings, axis=0)
    if is_traced:
        pixels[*_centres_on(starts).T] = True
    return _Area(pixels, corner.astype(int))


def _centres_on(outline: Floats) -> NDArray[np.intp]:
    """Return all pixel centres that lie on the edges of an outline (N, 2) whose corners are pixel centres."""
    starts = outline.astype(int)
    spans = np.roll(starts, -1, axis=0) - starts
    counts = np.maximum(np.gcd(*spans.T), 1)
    edges, steps = _enumerate(counts)
    return np.asarray(starts[edges] + spans[edges] // counts[edges, None] * steps[:, None])


def _enumerate(counts: NDArray[np.intp]) -> tuple[NDArray[np.intp], NDArray[np.intp]]:
    """Return each index i repeated `counts[i]` times, and a counter from 0 within each run.

    For example, [2, 1] gives [0, 0, 1] and [0, 1, 0].
    """
    indices = np.repeat(np.arange(len(counts)), counts)
    earlier = np.cumsum(counts) - counts
    return indices, np.arange(len(indices)) - earlier[indices]


def _without_holes(areas: list[_Area]) -> list[_Area]:
    """Cut each hole out of the smallest area around it, and return the areas that are no holes."""
    if len(areas) == 1:
        return areas
    areas = sorted((area for area in areas if area.pixels.any()), key=lambda area: -np.count_nonzero(area.pixels))
    starts = np.array([area.start for area in areas])
    stops = np.array([area.stop for area in areas])
    holes = []
    for index, area in enumerate(areas):
        is_near = ((starts[:index] < stops[index]) & (stops[:index] > starts[index])).all(axis=1)
        around = [areas[larger] for larger in np.flatnonzero(is_near) if _encloses(areas[larger], area)]
        if around and not around[-1].is_hole:
            area.is_hole = True
            holes.append((around[-1], area))
    for solid, hole in holes:
        target, own = solid.shared_with(hole)
        target &= ~own
    return [area for area in areas if not area.is_hole]


def _encloses(larger: _Area, smaller: _Area) -> bool:
    share = np.count_nonzero(np.logical_and(*larger.shared_with(smaller))) / np.count_nonzero(smaller.pixels)
    if _NEARLY_INSIDE <= share < 1:
        raise DicomError(
            "a contour lies nearly inside another of its structure, so it may be a hole or a second version; "
            "remove it or move it inside, and export the RTSTRUCT again"
        )
    return bool(share == 1)
