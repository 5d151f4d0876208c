"""The connected components of a mask. Voxels that touch at a corner are connected, as in MONAI.

A model's bundle contains a copy of this file.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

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


def main_components(mask: NDArray[np.bool_], share: float | None) -> NDArray[np.bool_]:
    """Return the components with at least `share` of the largest one's voxels; for None, only the largest one."""
    kept = np.zeros_like(mask)
    if box := bounding_box(mask):
        numbered, sizes = components(mask[box])
        if share is None:
            kept[box] = numbered == 1 + sizes.argmax()
        else:
            kept[box] = np.isin(numbered, 1 + np.flatnonzero(sizes >= share * sizes.max()))
    return kept


class KeepMainComponents:
    """The transform of a MONAI bundle that applies `main_components` to a prediction, and keeps its metadata.

    The `outputs` are channels of a prediction that `is_onehot`, and otherwise values of its label map.
    """

    def __init__(self, outputs: Sequence[int], share: float, *, is_onehot: bool) -> None:
        self.outputs = outputs
        self.share = share
        self.is_onehot = is_onehot

    def __call__(self, prediction: Any) -> Any:
        values = prediction.cpu().numpy().copy()
        for output in self.outputs:
            channel = values[output if self.is_onehot else 0]
            mask = channel == (1 if self.is_onehot else output)
            channel[mask & ~main_components(mask, self.share)] = 0
        kept = prediction.clone()
        kept[:] = kept.new_tensor(values)
        return kept
