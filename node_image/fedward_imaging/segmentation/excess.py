"""Detect predictions with far more pieces or volume than their labels, as of a model that marks healthy tissue."""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.boxes import bounding_box
from fedward_imaging.components import components
from fedward_protocol.scores.region_metrics import (
    MOST_PIECES_RATIO,
    MOST_VOLUME_RATIO,
    SPARE_PIECES,
    TOO_LARGE,
    TOO_MANY_PIECES,
)


class Excess:
    """Records which predicted regions of one case are far too large, or have far too many pieces."""

    def __init__(self) -> None:
        self._flags: dict[str, list[bool]] = {TOO_LARGE: [], TOO_MANY_PIECES: []}

    def add(self, truth: NDArray[np.bool_], prediction: NDArray[np.bool_]) -> None:
        """Record whether the predicted mask of one region is far larger than the true mask, or has far more pieces.

        A region whose true mask is empty is skipped, because a single predicted voxel would already count as too large.
        """
        if not truth.any():
            return
        self._flags[TOO_LARGE].append(bool(np.count_nonzero(prediction) > MOST_VOLUME_RATIO * np.count_nonzero(truth)))
        self._flags[TOO_MANY_PIECES].append(_pieces(prediction) > MOST_PIECES_RATIO * _pieces(truth) + SPARE_PIECES)

    def shares(self) -> dict[str, float]:
        """Return the share of the compared regions that were predicted too large, and the share with too many pieces.

        The result is empty if no region was compared.
        """
        return {name: float(np.mean(flags)) for name, flags in self._flags.items() if flags}


def _pieces(mask: NDArray[np.bool_]) -> int:
    box = bounding_box(mask)
    return len(components(mask[box])[1]) if box else 0
