"""Judge from a sample of a scan's values whether they are Hounsfield units, and show those in their windows."""

from __future__ import annotations

from enum import Enum, auto

import numpy as np
from numpy.typing import NDArray

from fedward_protocol.ct_windows import CT_WINDOWS

_SAMPLE = 200_000
"""Voxels of a channel from which its distribution is estimated."""


class Scale(Enum):
    """How the values of a channel relate to Hounsfield units."""

    HOUNSFIELD = auto()
    """Hounsfield units with air near -1000 and soft tissue near 0."""
    PLAUSIBLE = auto()
    """Hounsfield units without air, as in a crop."""
    RAISED = auto()
    LOWERED = auto()
    UNSIGNED = auto()
    NARROW = auto()
    WIDE = auto()
    CONSTANT = auto()

    @property
    def fits_ct(self) -> bool:
        return self in (Scale.HOUNSFIELD, Scale.PLAUSIBLE)


def scale_of(values: NDArray[np.float32]) -> Scale:
    """Judge whether a channel's values are Hounsfield units, from the intensities at which air and soft tissue appear.

    If a conversion has lost DICOM's rescale intercept or applied it twice, both are shifted by 1024.
    """
    if values.min() == values.max():
        return Scale.CONSTANT
    ordered = sorted_sample(values)
    lowest = float(ordered[0])
    if float(ordered[-1]) - lowest < 50:
        return Scale.NARROW
    # Scanners fill the corners outside their field of view with one value, such as -2000 or -3024.
    measured = ordered[ordered > lowest]

    def share(low: float, high: float) -> float:
        return float(np.mean((measured >= low) & (measured <= high)))

    air = share(-1150, -850)
    tissue = share(-200, 300)
    if share(-3100, 3100) < 0.75:
        return Scale.WIDE
    has_raised_tissue = share(850, 1200) > max(0.05, share(300, np.inf) / 2)
    if has_raised_tissue and share(-1150, -100) < 0.02:
        return Scale.RAISED
    # Interpolation leaves a few negative values in MRI. A CT without fat and air is mostly soft tissue.
    lacks_fat_and_air = np.mean(ordered < -30) < 0.01
    if lowest >= 0 or (lacks_fat_and_air and share(200, np.inf) > 0.25):
        return Scale.UNSIGNED
    has_lowered_air = share(-2100, -1900) > 0.02 or -2100 < lowest < -1900
    if has_lowered_air and tissue < air / 50:
        return Scale.LOWERED
    # Air is a peak of its own, unlike the tail of a subtraction or phase image.
    has_air = np.mean((ordered >= -1150) & (ordered <= -850)) > max(0.02, 2 * share(-600, -300))
    return Scale.HOUNSFIELD if has_air and tissue > 0.05 else Scale.PLAUSIBLE


def in_ct_windows(values: NDArray[np.float32]) -> NDArray[np.float32]:
    """Return Hounsfield units (...) as a grey image in each of `CT_WINDOWS`: (windows, ...), from 0 to 1."""
    return np.stack([((values - black) / (white - black)).clip(0, 1) for black, white in CT_WINDOWS.values()])


def is_shifted(values: NDArray[np.float32]) -> bool:
    """Return whether a channel shows both air and soft tissue, about 1024 above or below their Hounsfield units.

    A crop without air, a windowed scan and an 8-bit export do not.
    """
    if values.min() > -1900 and values.max() < 850:
        return False
    scale = scale_of(values)
    if scale not in (Scale.RAISED, Scale.LOWERED):
        return False
    restored = sorted_sample(values) + (-1024 if scale is Scale.RAISED else 1024)
    air = np.mean((restored >= -1100) & (restored <= -900))
    tissue = np.mean((restored >= -200) & (restored <= 300))
    return bool(air > 0.02 and tissue > 0.05)


def sorted_sample(values: NDArray[np.float32]) -> NDArray[np.float32]:
    """Return a sorted random sample of an image's values, or all of them if there are few.

    Taking every n-th value instead could hit the same column of the image again and again.
    """
    if values.size > _SAMPLE:
        values = values[sampled_points(values.shape)]
    return np.sort(values, axis=None)


def sampled_points(shape: tuple[int, ...]) -> tuple[NDArray[np.intp], ...]:
    """Return the indices of the voxels by which `scale_of` judges an image of this shape."""
    size = int(np.prod(shape))
    chosen = np.random.default_rng(0).integers(size, size=_SAMPLE) if size > _SAMPLE else np.arange(size)
    return np.unravel_index(chosen, shape)
