"""Adapt a prediction to a site that does not draw some labels, before it is compared with the site's masks."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import numpy as np
from numpy.typing import NDArray
from scipy import ndimage

from fedward_imaging.segmentation.cases import INSIDE, UNKNOWN
from fedward_imaging.segmentation.inference import Segmentation


def with_undrawn_absorbed(found: Segmentation, truth: NDArray[Any], parts: NDArray[np.uint8]) -> Segmentation:
    """Relabel a predicted lesion as the organ around it, at a site that draws the organ but not the lesion.

    A predicted component counts as inside an organ only if the prediction surrounds it with that organ. So an organ
    that the model mistakes for a neighbour which the site does not draw still counts as an error. `truth` and `parts`
    are the site's labels, from `label_parts`.
    """
    undrawn = np.flatnonzero((parts == UNKNOWN).all(axis=0)).tolist()
    if not (undrawn and found.is_exclusive):
        return found
    predicted = found.values[0]
    absorbed = predicted.copy()
    boxes = ndimage.find_objects(predicted, parts.shape[1])
    for region in undrawn:
        if boxes[region] is None:
            continue
        box = _widened(boxes[region])
        pieces, _ = ndimage.label(predicted[box] == region + 1)
        for number, around in enumerate(map(_widened, ndimage.find_objects(pieces)), 1):
            piece = pieces[around] == number
            if outer := _surrounding_value(piece, predicted[box][around]):
                is_drawn = parts[:, outer - 1][truth[box][around]] == INSIDE
                absorbed[box][around][piece & is_drawn] = outer
    return replace(found, values=absorbed[None])


def _surrounding_value(piece: NDArray[np.bool_], predicted: NDArray[Any]) -> int:
    """Return the predicted label that more than half of the voxels around the mask `piece` have; 0 if there is none."""
    counts = np.bincount(predicted[ndimage.binary_dilation(piece) & ~piece], minlength=1)
    return int(counts.argmax()) if 2 * counts.max() > counts.sum() else 0


def _widened(box: tuple[slice, ...]) -> tuple[slice, ...]:
    return tuple(slice(max(side.start - 1, 0), side.stop + 1) for side in box)
