"""Bring the files of one case onto one grid without resampling, or report why they do not fit."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.io.grids import Affine, Grid, coincide, distance, scaled, turn_like
from fedward_imaging.io.image_file import ImageFile, unreadable
from fedward_protocol.findings import Code
from fedward_protocol.reasons import Reason, RefusedError


def align(file: ImageFile, reference: ImageFile, names: tuple[str, str], findings: set[Code]) -> NDArray[Any]:
    """Return a file's values on the axes of another file.

    Args:
        file: the file to align.
        reference: the file whose grid counts.
        names: the names of `file` and `reference` in error messages.
        findings: the set to which the codes of warnings are added.

    Raises:
        RefusedError: AFFINE_MISMATCH, or CASE_UNREADABLE if only one is a single slice.
    """
    findings.update(file.findings)
    if file.is_raster or reference.is_raster:
        values = _by_index(file, reference, findings)
    else:
        values = _by_position(file, reference, findings)
    if values is not None:
        return values
    is_flat = [1 in each.grid.shape for each in (file, reference)]
    if sum(is_flat) == 1 and not file.segments:
        raise unreadable(
            f"{names[is_flat.index(True)]} is not a 3D image, unlike the rest of its case", "export all slices"
        )
    raise RefusedError(Reason.AFFINE_MISMATCH, *_explain(file, reference, *names))


def _by_index(file: ImageFile, reference: ImageFile, findings: set[Code]) -> NDArray[Any] | None:
    if file.grid.shape != reference.grid.shape:
        return None
    for each in (file, reference):
        # ITK-SNAP and 3D Slicer give a 2D image LPS axes. With any others, rows and columns may be swapped.
        is_lps = np.array_equal(np.sign(each.grid.affine[:3, :3]), np.diag([-1, -1, 1]))
        if not (each.is_raster or is_lps):
            return None
    if file.exif_orientation != reference.exif_orientation:
        findings.add(Code.EXIF_APPLIED)
    return file.values


def _by_position(file: ImageFile, reference: ImageFile, findings: set[Code]) -> NDArray[Any] | None:
    own = file.grid.affine
    target = reference.grid.affine
    shape = reference.grid.shape
    # A label map that was saved with only the image's affine has lost the image's unit.
    for affine in (own, scaled(own, reference.unit / file.unit)):
        if (values := _fit(file.values, affine, target, shape)) is not None:
            return values
    # Such a label map has also lost a voxel size that only pixdim or the qform gave.
    stored: list[tuple[Affine | None, Affine | None]] = [(own, reference.sform), (file.sform, target)]
    if not (file.has_position and reference.has_position):
        stored.append((file.sform, reference.sform))
    for first, second in stored:
        if (values := _fit(file.values, first, second, shape)) is not None:
            return values
    # A program that prefers the qform writes it as the only position of what it derives.
    for first, second in ((own, reference.qform), (file.qform, target)):
        if (values := _fit(file.values, first, second, shape)) is not None:
            findings.add(Code.QFORM_USED)
            return values
    return _uncrop(file, reference.grid) if file.segments else None


def _fit(
    values: NDArray[Any], own: Affine | None, target: Affine | None, shape: tuple[int, ...]
) -> NDArray[Any] | None:
    if own is None or target is None:
        return None
    values, own = turn_like(values, own, target)
    return values if values.shape[:3] == shape and coincide(own, target, shape) else None


def restore_cropped(mask: ImageFile, grid: Grid) -> ImageFile:
    """Return a label map that was cropped from a scan's `grid` on the whole of that grid, and any other as it is."""
    if mask.is_raster or grid.is_picture or not (mask.has_position and grid.has_position):
        return mask
    turned, _ = turn_like(mask.values, mask.grid.affine, grid.affine)
    spare = np.subtract(grid.shape, turned.shape[:3])
    if not spare.any() or (spare < 0).any():
        # A mask of the scan's size in another place has a wrong header, and a larger one belongs to another scan.
        return mask
    if 1 in mask.grid.shape and np.count_nonzero(spare) == 1:
        # A whole slice is an incomplete export, and no box around a lesion.
        return mask
    if coincide(mask.grid.affine, grid.affine, mask.grid.shape):
        # An array that was cut and saved with the scan's affine has lost its offset.
        return mask
    if not mask.values.any():
        # Nothing was drawn that it could have been cropped to.
        return mask
    values = _uncrop(mask, grid)
    return mask if values is None else replace(mask, values=values, grid=grid)


def _uncrop(file: ImageFile, grid: Grid) -> NDArray[Any] | None:
    """Return a mask that was cropped or padded, restored to the full `grid`.

    The result is None if its voxels do not coincide with the grid's, or if anything is drawn outside the grid.
    """
    whole = np.zeros((*grid.shape, file.values.shape[3]), file.values.dtype, order="F")
    drawn = np.count_nonzero(file.values)
    if not drawn:
        return whole
    values, affine = turn_like(file.values, file.grid.affine, grid.affine)
    offset = np.rint(np.linalg.solve(grid.affine, affine[:, 3])[:3]).astype(int)
    shift = np.eye(4)
    shift[:3, 3] = offset
    start = np.maximum(offset, 0)
    stop = np.minimum(offset + values.shape[:3], grid.shape)
    # One voxel more, so that the thickness of a single slice is compared too.
    extent = tuple(size + 1 for size in values.shape[:3])
    if (stop <= start).any() or not coincide(affine, grid.affine @ shift, extent):
        return None
    inside = values[tuple(map(slice, start - offset, stop - offset))]
    whole[tuple(map(slice, start, stop))] = inside
    return whole if np.count_nonzero(inside) == drawn else None


def _shown_size(shape: tuple[int, ...]) -> str:
    width, height, slices = shape
    return f"{width} × {height} pixels" if slices == 1 else f"{width} × {height} × {slices} voxels"


def _explain(file: ImageFile, reference: ImageFile, name: str, other: str) -> tuple[str, str]:
    """Return why two files do not fit, and the remedy."""
    values, affine = turn_like(file.values, file.grid.affine, reference.grid.affine)
    shape = values.shape[:3]
    wanted = reference.grid.shape
    has_same_sizes = sorted(shape) == sorted(wanted)
    if has_same_sizes and file.exif_orientation != reference.exif_orientation:
        return f"{name} and {other} differ in their EXIF orientation", "save both upright"
    if file.is_raster != reference.is_raster:
        return f"of {name} and {other}, only one has a position in space", "save both in one format and size"
    if file.segments:
        return (
            f"the segments do not lie on the voxels of {other}",
            "save them with that image as their source geometry",
        )
    if has_same_sizes and file.has_position != reference.has_position:
        lost, kept = (other, name) if file.has_position else (name, other)
        return (
            f"{lost} has lost the position in its header",
            f"if it fits {kept} voxel by voxel, copy the affine: nibabel.Nifti1Image(values, other.affine)",
        )
    if shape != wanted:
        remedy = "check that they belong together, and resample one of them to the size of the other"
        return f"{name} has {_shown_size(shape)}, but {other} has {_shown_size(wanted)}", remedy
    if _fit(file.values, file.qform, reference.qform, wanted) is not None:
        return f"{name} and {other} agree in qform but not in sform", "if they fit voxel by voxel, copy the sform"
    apart = distance(affine, reference.grid.affine, wanted)
    return (
        f"{name} and {other} lie {apart:.1f} mm apart",
        "if they match voxel by voxel, copy the affine; otherwise register them",
    )
