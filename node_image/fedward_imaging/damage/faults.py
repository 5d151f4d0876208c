"""Name the damage of a channel, in the same words for the data check and for a prediction."""

from __future__ import annotations

from enum import StrEnum

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.damage.extreme_values import is_dominated_by_spikes, repair_channel
from fedward_imaging.damage.missing_slices import breaks_of


class Fault(StrEnum):
    """A kind of damage. Its value completes a sentence that begins with the channel."""

    GAP = "has blank slices, rows or columns in the middle of the scan"
    PADDING = "is padded with a value far from all others"
    SPIKES = "has a few voxels with extreme values"
    MANY_SPIKES = "has many voxels with extreme values"

    @property
    def is_repairable(self) -> bool:
        """Whether `training.robustScaling` makes it harmless."""
        return self in (Fault.PADDING, Fault.SPIKES)


def faults_of_crop(crop: NDArray[np.float32], channel: NDArray[np.float32], *, has_window: bool) -> tuple[Fault, ...]:
    """Return the damage that affects a crop of a channel, if that crop is scaled by itself.

    A lesion's mask ends at a gap, so only the whole channel shows whether the scan goes on behind blank slices.
    """
    gaps = faults_of(channel, has_window=True) if has_blank_slices(crop) else ()
    return (*gaps, *(fault for fault in faults_of(crop, has_window=has_window) if fault is not Fault.GAP))


def has_blank_slices(channel: NDArray[np.float32]) -> bool:
    """Return whether some or all slices of a channel (X, Y, Z) are blank."""
    return bool(channel.min() == channel.max() or any(breaks_of(channel)))


def faults_of(channel: NDArray[np.float32], *, has_window: bool) -> tuple[Fault, ...]:
    """Return the damage of a channel (X, Y, Z). Extreme values do no harm if it is clipped to a window, as CT is."""
    faults = [Fault.GAP] if any(each.is_gap for each in breaks_of(channel)) else []
    if has_window:
        return tuple(faults)
    repair = repair_channel(channel)
    if repair.has_padding:
        faults.append(Fault.PADDING)
    if not repair.is_complete or is_dominated_by_spikes(repair.values):
        faults.append(Fault.MANY_SPIKES)
    elif repair.has_spikes:
        faults.append(Fault.SPIKES)
    return tuple(faults)
