"""Where voxels lie, and how arrays turn between a file's axes and the closest right-anterior-superior (RAS) axes.

A model's bundle contains a copy of this file, so it imports only NumPy and NiBabel.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any, Literal, TypeAlias

import numpy as np
from nibabel import orientations
from numpy.typing import NDArray

Affine: TypeAlias = NDArray[np.float64]

LPS_TO_RAS = np.diag([-1.0, -1.0, 1.0, 1.0])
SAME_PLACE_MM = 0.01
"""Positions that are closer than this differ by rounding only."""
SAME_SIZE = 0.01
"""The share by which two statements of a voxel's size may differ through rounding."""
_BELOW_TISSUE = -500
"""The Hounsfield units below which a CT has only air, lung and padding."""
_MOST_PADDING = 0.25
"""The share of a picture's edge that padding adds on one side, as when a picture of 1:2 is made square."""
_UNITS = {1: 1e3, 3: 1e-3}
"""The millimetres in a metre and in a micrometre, by their code in the lowest three bits of xyzt_units."""

_orientations: Any = orientations  # has no type annotations


class VoxelSizeError(ValueError):
    """A header gives its voxels two sizes, and nothing shows which is right."""

    def __init__(self, first_field: str, second_field: str) -> None:
        super().__init__(f"a file's header gives one voxel size in {first_field} and another in {second_field}")


@dataclass(frozen=True, slots=True)
class Grid:
    """The voxels of a file, in the file's own axis order.

    Attributes:
        shape: three numbers; the last is 1 for a 2D file.
        affine: voxel indices to RAS millimetres, 4 × 4.
        is_picture: a 2D PNG, TIFF, JPEG or the like, whose pixels have no size.
        header: the header of a NIfTI file, kept so that a label map gets the same sform, qform and unit.
    """

    shape: tuple[int, ...]
    affine: Affine
    is_picture: bool = False
    header: Any = field(default=None, repr=False, compare=False)

    @property
    def ending(self) -> str:
        """The file extension for a label map on this grid: .png for a 2D image, and otherwise .nii.gz."""
        return ".png" if self.is_picture else ".nii.gz"

    @property
    def ras_affine(self) -> Affine:
        """The affine of the voxels after they have been flipped and transposed to the closest RAS axes."""
        affine: Affine = self.affine @ _orientations.inv_ornt_aff(self._orientation(), self.shape)
        return affine

    @property
    def voxel_volume(self) -> float:
        """The volume of one voxel in cubic millimetres."""
        return abs(float(np.linalg.det(self.affine[:3, :3])))

    @property
    def is_turned(self) -> bool:
        """Whether reorienting to RAS flips or swaps the first two axes.

        It does for a CT slice from DICOM, but not for a PNG, a JPEG or a radiograph. A classifier without
        `training.uprightSlices` turns only such slices.
        """
        return not np.allclose(self.ras_affine[:3, :2], self.affine[:3, :2])

    @property
    def has_position(self) -> bool:
        """Whether the header contains the position of the voxels."""
        header = self.header
        if header is not None and not (header["sform_code"] or header["qform_code"]):
            return False
        if header is not None and header["sform_code"] and _is_placeholder(header.get_sform()):
            return not _is_placeholder(_with_spacing(self.affine, np.ones(3)))
        return not _is_placeholder(self.affine)

    def to_ras(self, values: NDArray[Any]) -> NDArray[Any]:
        """Return a view of `values`, which lie on this grid, flipped and transposed to the closest RAS axes.

        A single slice has Z = 1, whatever its plane.
        """
        return np.asarray(_orientations.apply_orientation(values, self._orientation()))

    def from_ras(self, values: NDArray[Any]) -> NDArray[Any]:
        """Flip and transpose `values` from the closest RAS axes back to the file's own axes."""
        back = _orientations.ornt_transform(_orientations.axcodes2ornt("RAS"), self._orientation())
        return np.asarray(_orientations.apply_orientation(values, back))

    def turned_like(self, other: Grid) -> Grid:
        """Return the same voxels, flipped and transposed so that their axes follow those of `other`."""
        values, affine = turn_like(np.broadcast_to(np.uint8(0), self.shape), self.affine, other.affine)
        return Grid(values.shape, affine)

    def lies_on(self, other: Grid) -> bool:
        """Return whether both grids have the same voxels within half a voxel, in whatever order of axes."""
        turned = self.turned_like(other)
        return turned.shape == other.shape and coincide(turned.affine, other.affine, other.shape)

    def _orientation(self) -> NDArray[np.float64]:
        orientation = _closest_axes(np.asarray(self.affine, np.float64).tobytes()).copy()
        if self.shape.count(1) == 1:
            targets = orientation[:, 0]
            normal = self.shape.index(1)
            targets[targets > targets[normal]] -= 1
            targets[normal] = 2
        return orientation


@lru_cache(maxsize=64)
def _closest_axes(affine: bytes) -> NDArray[np.float64]:
    """Return the closest RAS orientation of an affine. It is cached, since all 2D images share one affine."""
    return np.asarray(_orientations.io_orientation(np.frombuffer(affine).reshape(4, 4)))


def nifti_affine(header: Any) -> tuple[Affine, Literal["sform", "qform", "pixdim"] | None]:
    """Return the affine of a NIfTI header in the file's unit, and the field that decided a contradiction, if any.

    The sform counts, unless pixdim gives another voxel size. Then a qform with a position counts, as in MONAI. Without
    one, the field that has 1 along every axis was never filled in, so the other gives the size.

    Raises:
        VoxelSizeError: both fields were filled in, and no qform decides between them.
    """
    affine = header.get_best_affine()
    if not (header["sform_code"] and is_invertible(affine)):
        return affine, None
    spacing = spacing_of(affine)
    pixdim = np.abs(header["pixdim"][1:4])
    is_stated = np.greater((*header.get_data_shape(), 1, 1)[:3], 1) & np.isfinite(pixdim) & (pixdim > 0)
    # With a tilted gantry, pixdim may have the distance between the planes instead of that between the voxels.
    between_planes = 1 / np.linalg.norm(np.linalg.inv(affine[:3, :3]), axis=1)
    agrees = np.isclose(pixdim, [spacing, between_planes], rtol=SAME_SIZE, atol=0).any(axis=0)
    if agrees[is_stated].all():
        return affine, None
    qform = qform_of(header)
    if qform is not None and not _is_placeholder(_with_spacing(qform, np.ones(3))):
        return qform, "qform"
    if np.allclose(spacing[is_stated], 1, atol=1e-3):
        return _with_spacing(affine, np.where(is_stated, pixdim, spacing)), "pixdim"
    if np.allclose(pixdim[is_stated], 1):
        return affine, "sform"
    raise VoxelSizeError("the sform", "pixdim")


def nifti_unit(header: Any) -> float:
    """Return the millimetres in the unit of length of a NIfTI header."""
    return _UNITS.get(int(header["xyzt_units"]) & 0b111, 1.0)


def qform_of(header: Any) -> Affine | None:
    """Return the qform of a NIfTI header in the file's unit, or None if it has no valid one."""
    if not header["qform_code"]:
        return None
    try:
        qform: Affine = header.get_qform()
    except ValueError:  # an invalid quaternion does no harm beside an sform
        return None
    return qform if is_invertible(qform) else None


def spacing_of(affine: Affine) -> NDArray[np.float64]:
    """Return the distance between neighbouring voxels along each of the three axes."""
    return np.asarray(np.linalg.norm(affine[:3, :3], axis=0))


def _with_spacing(affine: Affine, spacing: NDArray[np.float64]) -> Affine:
    return np.asarray(affine * np.append(spacing / spacing_of(affine), 1))


def _is_placeholder(affine: Affine) -> bool:
    # Without a position, nibabel writes the identity and SimpleITK diag(-1, -1, 1).
    return bool(np.allclose(np.abs(affine), np.eye(4)))


def is_on_body_axes(image: NDArray[Any], affine: Affine) -> bool:
    """Return whether the axes of an image (channels, X, Y, Z) point to the patient's right and front or head.

    Otherwise they run along the edges of a picture. Both arguments are on the closest RAS axes, so the answer does not
    depend on the order in which a file stores the voxels. Models with `training.uprightSlices` depend on this rule.
    """
    spacing = spacing_of(affine)
    in_voxels = affine[:3] / spacing[:, None]
    is_straight = np.allclose(in_voxels[:, :3], np.eye(3), atol=1e-6)
    is_at_origin = np.abs(in_voxels[:2, 3]).max() <= 1  # MATLAB counts from 1
    # Cropping and padding move a picture's origin only in its plane. A scanner's origin is near the middle of a slice.
    margin = np.maximum(1, _MOST_PADDING * np.array(image.shape[1:3]))
    is_reframed = (in_voxels[:2, 3] >= -margin).all() and in_voxels[2, 3] == 0
    has_thickness = spacing[2] > 1 + SAME_SIZE
    if image.shape[3] > 1 or has_thickness or not (is_straight and (is_at_origin or is_reframed)):
        return True
    # A radiograph has such a header too, so only the values can tell. Without a pixel size, it is a converted picture.
    return not np.allclose(spacing, 1) and bool(image.min() < _BELOW_TISSUE and image.max() > 0)


def turn_like(values: NDArray[Any], affine: Affine, target: Affine) -> tuple[NDArray[Any], Affine]:
    """Flip and transpose `values`, which lie on `affine`, so that their axes follow those of the affine `target`.

    Return the resulting view and its affine.
    """
    orientation = _orientations.io_orientation(np.linalg.solve(target, affine))
    turned = _orientations.apply_orientation(values, orientation)
    return turned, affine @ _orientations.inv_ornt_aff(orientation, values.shape[:3])


def distance(first: Affine, second: Affine, shape: tuple[int, ...]) -> float:
    """Return how far apart two affines place the same voxel at most, in millimetres."""
    last = np.subtract(shape[:3], 1)
    corners = np.array([[*(last * index), 1] for index in np.ndindex(2, 2, 2)])
    return float(np.linalg.norm(((first - second) @ corners.T)[:3], axis=0).max())


def coincide(first: Affine, second: Affine, shape: tuple[int, ...]) -> bool:
    """Return whether two affines place every voxel of an image of this shape within half a voxel of each other."""
    smallest_side = float(spacing_of(second).min())
    return distance(first, second, shape) <= smallest_side / 2


def is_same_grid(first: Grid, second: Grid) -> bool:
    """Return whether two grids differ by rounding only."""
    return first.shape == second.shape and distance(first.affine, second.affine, first.shape) < SAME_PLACE_MM


def scaled(affine: Affine, factor: float) -> Affine:
    """Convert an affine to another unit of length."""
    return np.diag([factor, factor, factor, 1.0]) @ affine


def is_invertible(affine: Affine) -> bool:
    """Return whether voxels have a finite size along three independent axes."""
    return bool(np.isfinite(affine).all() and np.linalg.matrix_rank(affine[:3, :3]) == 3)


def affine_of(steps: NDArray[np.float64], origin: NDArray[np.float64]) -> Affine:
    """Build a 4 × 4 affine from the position of the first voxel and the step from voxel to voxel along each axis.

    `steps` has a row for each of two or three axes. With two, the third axis is their unit normal.
    """
    affine = np.eye(4)
    affine[: steps.shape[1], : len(steps)] = steps.T
    affine[: len(origin), 3] = origin
    if len(steps) == 2:
        normal = np.cross(affine[:3, 0], affine[:3, 1])
        affine[:3, 2] = normal / np.linalg.norm(normal)
    return affine
