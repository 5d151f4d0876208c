"""Where voxels lie, and how arrays turn between a file's axes and the closest right-anterior-superior (RAS) axes.

A delivered bundle contains a copy of this file, so it imports only NumPy and NiBabel.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any, TypeAlias

import numpy as np
from nibabel import orientations
from numpy.typing import NDArray

Affine: TypeAlias = NDArray[np.float64]

LPS_TO_RAS = np.diag([-1.0, -1.0, 1.0, 1.0])

_orientations: Any = orientations  # has no type annotations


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
        """The file extension for a label map on this grid: .png for a picture, and otherwise .nii.gz."""
        return ".png" if self.is_picture else ".nii.gz"

    @property
    def ras_affine(self) -> Affine:
        """The affine of the voxels after they have been flipped and transposed to the closest RAS axes."""
        affine: Affine = self.affine @ _orientations.inv_ornt_aff(self._orientation(), self.shape)
        return affine

    @property
    def is_turned(self) -> bool:
        """Whether reorienting to RAS flips or swaps the first two axes.

        It does for a CT slice, but not for a picture or a radiograph.
        """
        return not np.allclose(self.ras_affine[:3, :2], self.affine[:3, :2])

    @property
    def has_position(self) -> bool:
        """Whether the header contains the position of the voxels."""
        header = self.header
        if header is not None and not (header["sform_code"] or header["qform_code"]):
            return False
        # Without a position, nibabel writes the identity and SimpleITK diag(-1, -1, 1).
        return not np.allclose(np.abs(self.affine), np.eye(4))

    def to_ras(self, values: NDArray[Any]) -> NDArray[Any]:
        """Return a view of `values`, which lie on this grid, flipped and transposed to the closest RAS axes.

        A single slice has Z = 1, whatever its plane.
        """
        return np.asarray(_orientations.apply_orientation(values, self._orientation()))

    def from_ras(self, values: NDArray[Any]) -> NDArray[Any]:
        """Flip and transpose `values` from the closest RAS axes back to the file's own axes."""
        back = _orientations.ornt_transform(_orientations.axcodes2ornt("RAS"), self._orientation())
        return np.asarray(_orientations.apply_orientation(values, back))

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
    """Return the closest RAS orientation of an affine. It is cached, since all pictures share one affine."""
    return np.asarray(_orientations.io_orientation(np.frombuffer(affine).reshape(4, 4)))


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
    smallest_side = float(np.linalg.norm(second[:3, :3], axis=0).min())
    return distance(first, second, shape) <= smallest_side / 2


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
