"""Where slices lie, whether any is missing, and the rectangular grid that holds them."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, TypeAlias

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.io.grids import LPS_TO_RAS, Grid, affine_of
from fedward_imaging.io.image_file import MOST_VOXELS
from fedward_import.dicom.errors import DicomError
from fedward_import.dicom.frames import Frame
from fedward_import.dicom.ultrasound import Box

Floats: TypeAlias = NDArray[np.float64]

SAME_POSITION_MM = 0.01
_NEGLIGIBLE_SHIFT = 0.2
"""The largest in-plane shift between slices, in pixels, that is put down to rounding and ignored."""
_WIDE = 1.45
"""A gap between slices of at least this multiple of the usual gap may mean that a slice is missing."""


@dataclass(frozen=True, slots=True)
class Layout:
    """How slices lie in a grid whose axes are their columns, their rows and their normal.

    Attributes:
        size: columns and rows of a slice.
        corners: (slices, 3): the position of each slice's first pixel, in voxels of the grid. For slice n it is (0, 0,
            n), unless the stack is tilted or unevenly spaced.
        crop: the part of a single image that the grid holds.
    """

    grid: Grid
    size: tuple[int, int]
    corners: Floats
    notes: tuple[str, ...] = ()
    crop: Box | None = None

    @property
    def is_regular(self) -> bool:
        """Whether the DICOM slices coincide with the planes of the volume's grid, so that nothing is resampled."""
        return self.grid.shape[:2] == self.size and np.array_equal(self.corners[:, 2], np.arange(self.grid.shape[2]))

    def to_grid(self, labels: NDArray[Any]) -> NDArray[Any]:
        """Move labels (columns, rows, slices) from the DICOM slices onto the volume's grid, by nearest neighbour."""
        if self.is_regular:
            return labels
        if self.crop:
            return labels[self.crop.left : self.crop.right, self.crop.top : self.crop.bottom]
        result = np.zeros(self.grid.shape, labels.dtype, order="F")
        for plane, index in enumerate(self.nearest_slices()):
            result[(*self._window(index), plane)] = labels[:, :, index]
        return result

    def to_slices(self, labels: NDArray[Any]) -> NDArray[Any]:
        """Move labels from the grid to the slices; undoes `to_grid`."""
        if self.is_regular:
            return labels
        result = np.zeros((*self.size, len(self.corners)), labels.dtype, order="F")
        if self.crop:
            self.to_grid(result)[:] = labels
            return result
        nearest = self.nearest_slices()
        for index, depth in enumerate(self.corners[:, 2]):
            own = np.flatnonzero(nearest == index)
            plane = own[np.abs(own - depth).argmin()] if len(own) else round(depth)
            result[:, :, index] = labels[(*self._window(index), plane)]
        return result

    def nearest_slices(self) -> NDArray[np.intp]:
        """Return for each plane of the grid the index of the nearest slice."""
        return nearest_of(self.corners[:, 2], np.arange(self.grid.shape[2]))

    def _window(self, index: int) -> tuple[slice, slice]:
        # Half a pixel rounds up, as it does when a DICOM-SEG on the grid is read back.
        left, top = np.floor(self.corners[index, :2] + 0.5).astype(int)
        return slice(left, left + self.size[0]), slice(top, top + self.size[1])


def nearest_of(ascending: Floats, values: NDArray[Any]) -> NDArray[np.intp]:
    """Return for each of `values` the index of the nearest element of `ascending`. A tie gives the lower index."""
    return np.searchsorted((ascending[1:] + ascending[:-1]) / 2 + 1e-4, values)


def axes_of(orientation: Sequence[float]) -> Floats:
    """Return three unit vectors as rows: along a row of pixels, along a column, and the normal."""
    given = np.reshape(orientation, (2, 3))
    if np.abs(given @ given.T - np.eye(2)).max() > 0.02:
        raise DicomError("an image's orientation is not a pair of perpendicular directions; export the series again")
    axes = np.vstack([given, np.cross(*given)])
    return np.asarray(axes / np.linalg.norm(axes, axis=1, keepdims=True))


def depths_of(frames: Sequence[Frame]) -> Floats:
    """Return the positions of parallel frames along their normal."""
    return np.asarray(np.array([frame.position for frame in frames]) @ axes_of(frames[0].orientation)[2])


def group_depths(depths: Floats, tolerance: float = SAME_POSITION_MM) -> list[NDArray[np.intp]]:
    """Group the indices of slices that lie at the same position along their normal, in ascending order of position."""
    order = np.argsort(depths, kind="stable")
    return np.split(order, np.flatnonzero(np.diff(depths[order]) > tolerance) + 1)


def is_even(depths: Floats) -> bool:
    """Return whether ascending positions are evenly spaced, allowing for rounding to 0.1 mm."""
    gap = np.ptp(depths) / max(len(depths) - 1, 1)
    tolerance = np.clip(0.101, 0.02 * gap, 0.15 * gap)
    return bool(np.abs(depths - np.linspace(depths[0], depths[-1], len(depths))).max() <= tolerance)


def lay_out_radiograph(frame: Frame, size: tuple[int, int], crop: Box | None = None) -> Layout:
    """Return the `Layout` of a single 2D image, such as a radiograph, with the axes that a PNG export would have."""
    height, width = frame.spacing or (1, 1)
    notes = () if frame.spacing else ("the image has no pixel size, so 1 mm is assumed",)
    left, top, right, bottom = crop or (0, 0, *size)
    grid = Grid((right - left, bottom - top, 1), np.diag([width, height, 1.0, 1.0]))
    return Layout(grid, size, np.array([[-left, -top, 0]], float), notes, crop)


def lay_out(frames: Sequence[Frame], size: tuple[int, int]) -> Layout:
    """Find the grid for parallel frames at ascending positions.

    Only the positions count: vendors differ in the sign of GantryDetectorTilt, and keep it in corrected images.

    Raises:
        DicomError: slices are missing, or form no plausible volume.
    """
    first = frames[0]
    if not first.spacing:
        raise DicomError("the images have no pixel spacing; export the series with its geometry")
    axes = axes_of(first.orientation)
    offsets = (np.array([frame.position for frame in frames]) - first.position) @ np.linalg.inv(axes)
    step, planes, notes = _planes(frames, offsets[:, 2])
    spacing = np.array([first.spacing[1], first.spacing[0], step])

    shifts = np.round(offsets[:, :2] / spacing[:2], 3)
    if np.abs(shifts).max() <= _NEGLIGIBLE_SHIFT:
        shifts[:] = 0
    else:
        angle = np.degrees(np.arctan2(np.linalg.norm(offsets[:, :2], axis=1).max(), offsets[-1, 2]))
        if angle > 50:
            raise DicomError("the slices lie beside each other and form no stack; export the original series")
        notes += (f"a tilt of {angle:.1f}° was corrected",)
    start = np.floor(shifts.min(axis=0))
    corners = np.column_stack([shifts - start, planes])
    shape = np.ceil(corners.max(axis=0)) + np.array([*size, 1])
    if shape.prod() > MOST_VOXELS:
        raise DicomError(f"the volume has {shape.prod():,.0f} voxels, and the limit is {MOST_VOXELS:,}; export a part")
    steps = axes * spacing[:, None]
    affine = LPS_TO_RAS @ affine_of(steps, start @ steps[:2] + first.position)
    return Layout(Grid(tuple(map(int, shape)), affine), size, corners, notes)


def _planes(frames: Sequence[Frame], depths: Floats) -> tuple[float, Floats, tuple[str, ...]]:
    """Choose the evenly spaced planes of a volume's grid for slices that lie at `depths` along their normal.

    Return the distance between planes, each slice's position in units of that distance, and notes for the user.
    """
    if len(frames) == 1:
        return frames[0].thickness or 1, np.zeros(1), ("the series has a single slice",)
    gaps = np.diff(depths)
    if is_even(depths):
        _check_even(frames, float(gaps.mean()))
        return float(gaps.mean()), np.arange(len(frames), dtype=float), ()
    usual = _usual_gap(gaps)
    _check_uneven(frames, gaps, usual)
    step = float(depths[-1] / round(depths[-1] / usual))
    note = f"uneven gaps of {gaps.min():.3g} to {gaps.max():.3g} mm were resampled to {step:.3g} mm"
    return step, np.round(depths / step, 3), (note,)


def _usual_gap(gaps: Floats) -> float:
    """Return the smallest gap between slices or, if there are more than three gaps, the second smallest.

    This ignores a single narrow gap where two blocks of slices meet.
    """
    ordered = np.sort(gaps)
    return float(ordered[1] if len(gaps) > 3 else ordered[0])


def _check_even(frames: Sequence[Frame], gap: float) -> None:
    """Raise a DicomError if the slices' numbers and declared spacing show that only every nth slice is present."""
    stride = abs(frames[1].number - frames[0].number)
    declared = frames[0].declared_gap or frames[0].thickness
    if stride > 1 and abs(stride * declared - gap) < 0.02 * gap:
        raise _missing(gap, declared)


def _check_uneven(frames: Sequence[Frame], gaps: Floats, usual: float) -> None:
    """Raise a DicomError if uneven gaps between slices mean that slices are missing, or that two scans are mixed.

    A spacing that the scan's protocol changes on purpose is accepted.
    """
    strides = np.diff([frame.number for frame in frames])
    is_numbered = bool((strides > 0).all() or (strides < 0).all())
    strides = np.abs(strides)
    thinnest = min(frame.thickness for frame in frames)
    padded = np.pad(gaps, 1)
    for index, gap in enumerate(gaps):
        if is_numbered and strides[index] > strides.min() and gap >= _WIDE * gaps.min():
            raise _missing(gap, gaps.min())
        thickness = max(frames[index].thickness, frames[index + 1].thickness)
        is_filled_by_thicker_slices = thickness > thinnest and gap < _WIDE * thickness
        if gap < _WIDE * usual or is_filled_by_thicker_slices:
            continue
        # An export may have numbered the remaining slices anew, so consecutive numbers excuse no single wide gap.
        stands_out = gap > 1.8 * max(padded[index], padded[index + 2]) or gap > 5.5 * usual
        is_multiple = abs(gap / usual - round(gap / usual)) < 0.1
        is_enclosed = max(gaps[: index + 1].min(), gaps[index:].min()) < _WIDE * usual
        if stands_out or (is_multiple and (is_enclosed or not is_numbered)):
            raise _missing(gap, usual)
    changes = np.count_nonzero(np.abs(np.diff(gaps)) > 0.1 * usual)
    if changes > 3 and strides.any() and not is_numbered:
        raise DicomError("the slices of several scans lie between each other; export each scan as its own series")


def _missing(gap: float, usual: float) -> DicomError:
    return DicomError(
        f"slices are missing: there is a gap of {gap:.3g} mm instead of {usual:.3g} mm; export the whole series again"
    )
