"""The connected components of a mask. Voxels that touch at a corner are connected, as in MONAI."""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray
from scipy import ndimage

from fedward_imaging.boxes import BLOCK_VOXELS, bounding_box


def components(mask: NDArray[np.bool_]) -> tuple[NDArray[np.int32], NDArray[np.intp]]:
    """Return a map of the components, numbered from 1, and the number of voxels in each."""
    numbered, count = ndimage.label(mask, np.ones((3,) * mask.ndim))
    sizes = np.zeros(count + 1, np.intp)
    flat = numbered.ravel(order="K")
    step = max(BLOCK_VOXELS, count)
    for start in range(0, flat.size, step):  # bincount copies its input into 8 bytes a voxel
        sizes += np.bincount(flat[start : start + step], minlength=count + 1)
    return numbered, sizes[1:]


def largest_component(mask: NDArray[np.bool_]) -> NDArray[np.bool_]:
    """Return a mask without its smaller components."""
    largest = np.zeros_like(mask)
    if box := bounding_box(mask):
        numbered, sizes = components(mask[box])
        largest[box] = numbered == 1 + sizes.argmax()
    return largest


def main_components(mask: NDArray[np.bool_], share: float | None) -> NDArray[np.bool_]:
    """Return the components with at least `share` of the largest one's voxels; for None, only the largest one."""
    if share is None:
        return largest_component(mask)
    kept = np.zeros_like(mask)
    if box := bounding_box(mask):
        numbered, sizes = components(mask[box])
        is_kept = np.concatenate([[False], sizes >= share * sizes.max()])
        kept[box] = is_kept[numbered]
    return kept
