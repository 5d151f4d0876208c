"""Count the voxels and the connected components that a true and a predicted mask share."""

from __future__ import annotations

from functools import cached_property

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.boxes import bounding_box
from fedward_imaging.components import components
from fedward_imaging.segmentation.lesion_detection import Detection, Margin, count_lesions, detect_lesions


class Pieces:
    """The connected components of a mask, compared with another mask.

    Attributes:
        sizes: The number of voxels in each component.
        at_shared: For each voxel that both masks have, in the scan's order, the index of its component.
        overlapping: The number of components that share a voxel with the other mask.
        strays: The number of components that share none.
    """

    def __init__(self, mask: NDArray[np.bool_], other: NDArray[np.bool_]) -> None:
        self.sizes: NDArray[np.intp] = np.zeros(0, np.intp)
        self.at_shared: NDArray[np.int32] = np.zeros(0, np.int32)
        if box := bounding_box(mask):
            numbered, self.sizes = components(mask[box])
            self.at_shared = numbered[mask[box] & other[box]]
            self.at_shared -= 1
        self.count = len(self.sizes)
        is_stray = np.ones(self.count, np.bool_)
        is_stray[self.at_shared] = False
        self.strays = int(is_stray.sum())
        self.stray_voxels = int(self.sizes[is_stray].sum())
        self.overlapping = self.count - self.strays


class MaskPair:
    """The true and the predicted mask of one region in one case. Each count is computed when it is first needed.

    `margin` is the result of `lesion_margin` for the masks' grid.
    """

    def __init__(self, truth: NDArray[np.bool_], prediction: NDArray[np.bool_], margin: Margin = 0) -> None:
        self._margin = margin
        self._truth = truth
        self._prediction = prediction

    @cached_property
    def true_voxels(self) -> int:
        return int(np.count_nonzero(self._truth))

    @cached_property
    def predicted_voxels(self) -> int:
        return int(np.count_nonzero(self._prediction))

    @cached_property
    def shared_voxels(self) -> int:
        return int(np.count_nonzero(self._truth & self._prediction))

    @cached_property
    def true_pieces(self) -> Pieces:
        return Pieces(self._truth, self._prediction)

    @cached_property
    def predicted_pieces(self) -> Pieces:
        return Pieces(self._prediction, self._truth)

    @cached_property
    def detection(self) -> Detection:
        return detect_lesions(self._truth, self._prediction, self._margin)

    @cached_property
    def false_lesions(self) -> int:
        return count_lesions(self.detection.false_voxels, self._margin)
