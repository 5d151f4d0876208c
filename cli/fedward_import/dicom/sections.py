"""Assemble a mask from plane sections, which are the frames of a SEG or the filled contours of an RTSTRUCT."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import product

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.io.grids import LPS_TO_RAS, Affine, spacing_of
from fedward_import.dicom.errors import DicomError
from fedward_import.dicom.geometry import Floats, Layout, group_depths, nearest_of

SAME_PLANE_MM = 0.05
_ON_SLICE = 0.2
"""How far a contour may be from its slice, as a share of the slice spacing. Planning systems round positions."""
_ON_VOXEL = 0.01
"""How far a pixel that was written on a grid may be from its voxel through rounding, in voxels."""


@dataclass(frozen=True, slots=True)
class Section:
    """A 2D mask (columns, rows) on one plane in the patient.

    `affine` maps (column, row, millimetres from the plane) to DICOM's patient coordinates (LPS).
    """

    pixels: NDArray[np.bool_]
    affine: Affine

    def corners(self, margin: float = 0, depths: Sequence[float] = (0,)) -> Floats:
        """Return the patient coordinates of the corner pixels' centres, as homogeneous columns (4, N).

        The corners are moved outwards by `margin` pixels, and repeated at each of `depths` millimetres from the plane.
        """
        sides = [(-margin, size - 1 + margin) for size in self.pixels.shape]
        corners = np.array(list(product(*sides, depths, [1])))
        return np.asarray(self.affine @ corners.T)


@dataclass(frozen=True, slots=True)
class Drawing:
    """The parallel sections of a structure.

    Attributes:
        spacing: the distance between the planes on which the structure was drawn, in millimetres; 0 if unknown.
        is_coarse: each section is thicker than the scan's slices, so it also fills neighbouring slices.
    """

    sections: Sequence[Section]
    spacing: float = 0
    is_coarse: bool = False
    notes: tuple[str, ...] = ()


def slice_affine(layout: Layout, index: int) -> Affine:
    """Return the affine that maps (column, row, millimetres from the slice `index`) to patient coordinates (LPS)."""
    affine: Affine = LPS_TO_RAS @ layout.grid.affine
    affine[:, 3] = affine @ [*layout.corners[index], 1]
    affine[:, 2] /= np.linalg.norm(affine[:, 2])
    return affine


def slice_at(points: Floats, layout: Layout) -> int | None:
    """Return the index of the slice on which all points (4, N; homogeneous LPS) lie, or None."""
    depths = _in_voxels(points, layout)[2]
    index = int(nearest_of(layout.corners[:, 2], depths[:1])[0])
    return index if np.abs(depths - layout.corners[index, 2]).max() <= _ON_SLICE else None


def widest_gap(layout: Layout) -> float:
    """Return the largest distance between neighbouring slices in millimetres."""
    return float(np.diff(layout.corners[:, 2]).max(initial=1) * np.linalg.norm(layout.grid.affine[:, 2]))


def plane_gaps(depths: Floats) -> Floats:
    """Return the distances between neighbouring planes, given their positions along the common normal.

    Positions that differ by no more than rounding (`SAME_PLANE_MM`) count as one plane.
    """
    return np.diff([depths[group[0]] for group in group_depths(depths, SAME_PLANE_MM)])


def lies_beyond(section: Section, layout: Layout) -> bool:
    """Return whether a 2D mask lies wholly outside the scan, before its first slice or after its last."""
    depths = _in_voxels(section.corners(), layout)[2]
    return bool(depths.max() < -0.75 or depths.min() > layout.grid.shape[2] - 0.25)


def paint(drawing: Drawing, layout: Layout) -> NDArray[np.bool_]:
    """Combine the 2D masks of a structure into a 3D mask (columns, rows, slices) on the slices of a scan."""
    if not layout.is_regular and _is_on_grid(drawing, layout):
        # Where two blocks of slices meet, the plane that shows a slice need not be the one nearest to it.
        columns, rows, planes = layout.grid.shape
        regular = Layout(layout.grid, (columns, rows), np.outer(np.arange(planes), [0.0, 0.0, 1.0]))
        return layout.to_slices(paint(drawing, regular))
    mask = np.zeros((*layout.size, len(layout.corners)), bool, order="F")
    sections = [section for section in drawing.sections if not lies_beyond(section, layout)]
    found = [slice_at(section.corners(), layout) for section in sections]
    indices = [index for index in found if index is not None]
    if len(indices) == len(sections) and not drawing.is_coarse:
        for section, index in zip(sections, indices, strict=True):
            _paint_slice(mask[:, :, index], slice_affine(layout, index), section, None)
        return mask

    spacing = drawing.spacing or widest_gap(layout)
    for section, slab in zip(drawing.sections, _slabs(drawing.sections, spacing), strict=True):
        depths = _in_voxels(section.corners(0.5, slab), layout)[2]
        is_reached = (layout.corners[:, 2] >= depths.min()) & (layout.corners[:, 2] <= depths.max())
        for index in map(int, np.flatnonzero(is_reached)):
            _paint_slice(mask[:, :, index], slice_affine(layout, index), section, slab)
    return mask


def _is_on_grid(drawing: Drawing, layout: Layout) -> bool:
    """Return whether a structure consists of the voxels of the scan's grid, as a predicted DICOM-SEG does."""
    if not np.isclose(drawing.spacing, spacing_of(layout.grid.affine)[2], rtol=_ON_VOXEL):
        return False
    corners = np.array([_in_voxels(section.corners(), layout) for section in drawing.sections])
    return bool(np.allclose(corners, np.rint(corners), rtol=0, atol=_ON_VOXEL))


def _in_voxels(points: Floats, layout: Layout) -> Floats:
    return np.asarray(np.linalg.solve(LPS_TO_RAS @ layout.grid.affine, points), float)


def _slabs(sections: Sequence[Section], spacing: float) -> list[tuple[float, float]]:
    """Return the range that each 2D mask fills along its normal, in millimetres from its plane.

    Neighbouring masks meet halfway, so that no gap is left between them. Where there is no near neighbour, a mask
    reaches half of `spacing`.
    """
    normal = sections[0].affine[:, 2]
    if any(section.affine[:, 2] @ normal < 0.9999 for section in sections):
        raise DicomError("the planes of a structure are not parallel; export it on the slices of its scan")
    depths = np.array([section.affine[:, 3] @ normal for section in sections])
    slabs = []
    for depth in depths:
        reach = []
        for distances in (depth - depths, depths - depth):
            nearest = distances.min(where=distances > SAME_PLANE_MM, initial=np.inf)
            reach.append((nearest if nearest < 1.5 * spacing else spacing) / 2)
        slabs.append((1e-3 - reach[0], 1e-3 + reach[1]))  # a slice midway between two planes takes the lower
    return slabs


def _paint_slice(target: NDArray[np.bool_], affine: Affine, section: Section, slab: tuple[float, float] | None) -> None:
    box = np.linalg.solve(affine, section.corners(0.5, slab or (0,)))[:2]
    left, top = np.clip(np.ceil(box.min(axis=1) - 1e-3), 0, target.shape).astype(int)
    right, bottom = np.clip(np.ceil(box.max(axis=1) - 1e-3), 0, target.shape).astype(int)
    window = target[left:right, top:bottom]
    matrix = np.linalg.solve(section.affine, affine)
    is_aligned = np.abs(matrix[:2, :2] - np.eye(2)).max() < 1e-5 and window.shape == section.pixels.shape
    if is_aligned and slab is None:
        window |= section.pixels
        return
    columns, rows = np.ogrid[left:right, top:bottom]
    across, down, depth = (line[0] * columns + line[1] * rows + line[3] for line in matrix[:3])
    bordered = np.pad(section.pixels, 1)
    across = np.clip(np.rint(across + 1.001), 0, bordered.shape[0] - 1).astype(int)
    down = np.clip(np.rint(down + 1.001), 0, bordered.shape[1] - 1).astype(int)
    is_marked = bordered[across, down]
    if slab:
        is_marked &= (depth > slab[0]) & (depth <= slab[1])
    window |= is_marked
