"""Which values of a channel a classifier shows as black and as white.

A model's bundle contains a copy of this file, so it imports only NumPy.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

import numpy as np
from numpy.typing import NDArray

_BRIGHTNESS = 0.449
_CONTRAST = 0.226
"""The standard deviation of ImageNet's photographs, to which standardised channels are scaled."""


class Window(Protocol):
    """A range of intensities."""

    @property
    def lower(self) -> float: ...
    @property
    def upper(self) -> float: ...


class Scaling(Window, Protocol):
    """The settings of a channel's normalisation that decide which values map to black and to white."""

    @property
    def method(self) -> str: ...
    @property
    def further_windows(self) -> Sequence[Window] | None: ...


def grey_range(values: NDArray[np.float32], normalization: Scaling) -> tuple[float, float]:
    """Return the intensities of a channel that become 0 (black) and 1 (white) in a classifier's input."""
    if lacks_eight_bits(values, normalization):
        return float(values.min()), float(values.max())
    if normalization.method == "window":
        return normalization.lower, normalization.upper
    measured = values[values != 0] if normalization.method == "nonzero" and values.any() else values
    span = (float(measured.std(dtype=np.float64)) or 1.0) / _CONTRAST
    black = float(measured.mean(dtype=np.float64)) - _BRIGHTNESS * span
    return black, black + span


def lacks_eight_bits(values: NDArray[np.float32], normalization: Scaling) -> bool:
    """Return whether the job expects 8-bit images, but this channel lies outside 0 to 255 or only within 0 to 1."""
    if normalization.method != "window" or (normalization.lower, normalization.upper) != (0, 255):
        return False
    lowest, highest = float(values.min()), float(values.max())
    return lowest < highest and not (lowest >= 0 and 1 < highest <= 255)
