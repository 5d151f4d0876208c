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
        """Compare the masks of a region. One that the case lacks is left out, since a single voxel would exceed it."""
        if not truth.any():
            return
        self._flags[TOO_LARGE].append(bool(np.count_nonzero(prediction) > MOST_VOLUME_RATIO * np.count_nonzero(truth)))
        self._flags[TOO_MANY_PIECES].append(_pieces(prediction) > MOST_PIECES_RATIO * _pieces(truth) + SPARE_PIECES)

    def shares(self) -> dict[str, float]:
        """Return the share of the case's regions with each kind of excess; nothing for a case without regions."""
        return {name: float(np.mean(flags)) for name, flags in self._flags.items() if flags}


def _pieces(mask: NDArray[np.bool_]) -> int:
    box = bounding_box(mask)
    return len(components(mask[box])[1]) if box else 0
