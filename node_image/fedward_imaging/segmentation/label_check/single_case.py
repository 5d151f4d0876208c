"""Rate how doubtful one mask is, and describe what looks wrong with it."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from fedward_imaging.segmentation.label_check.comparison import Floats, MaskAgreement, Repair, Trial
from fedward_protocol.label_check.evidence import Cause

FITS = 0.5
"""The lowest Dice at which a mask and a prediction count as showing the same structure."""
CLEAR_GAIN = 0.3
_CLEAR_GAIN_BY_SHIFT = 0.1
_AGREES = 0.7
_ELSEWHERE = 0.1
_OTHER_SIZE = 1.5
_DIRECTIONS = ("left to right", "front to back", "head to foot")
_DIRECTIONS_2D = ("left to right", "top to bottom")


def region_doubts(found: MaskAgreement) -> Floats:
    """Return how doubtful each region's mask is, from 0 to 1.

    The value is the mean of two differences: 1 minus the Dice of mask and prediction, and the amount by which that Dice
    is lower than the Dice that the model expected.
    """
    return np.nan_to_num((1 - found.dice + np.maximum(found.confidence - found.dice, 0)) / 2)


def doubt_of(found: MaskAgreement) -> float:
    """Return how doubtful a case's mask is, from 0 to 1.

    The worst region has half of the weight, so that many good regions do not hide it.
    """
    doubts = region_doubts(found)[found.present]
    return float(doubts.mean() + doubts.max()) / 2 if len(doubts) else 0.0


def is_clear(repair: Repair, trial: Trial) -> bool:
    """Return whether a trial correction of one mask, such as mirroring, raises the Dice enough to be reported."""
    least = _CLEAR_GAIN_BY_SHIFT if repair.cause is Cause.SHIFTED else CLEAR_GAIN
    return trial.gain >= least and trial.after >= FITS


def note_of(found: MaskAgreement, names: Sequence[str], *, is_flat: bool) -> str:
    """Return what looks wrong in a sentence or two; empty if mask and prediction agree."""
    if found.skips_slices:
        return "The mask has empty slices between drawn ones."
    clear = {repair: trial for repair, trial in found.trials.items() if is_clear(repair, trial)}
    if clear:
        repair = max(clear, key=lambda each: clear[each].gain * clear[each].regions)
        scores = f"Dice {clear[repair].after:.2f} instead of {clear[repair].before:.2f}"
        return f"The mask would fit better {_describe(repair, names, is_flat)} ({scores})."
    return _difference(found, names)


def _difference(found: MaskAgreement, names: Sequence[str]) -> str:
    region = int(region_doubts(found).argmax())
    name, dice = names[region], found.dice[region]
    if np.isnan(dice) or dice >= _AGREES:
        return ""
    if not found.drawn[region]:
        return f"The model finds {name}, but the mask has none."
    if not found.predicted[region]:
        return f"The model finds no {name}. Either it misses it, or the mask belongs to another scan."
    ratio = found.drawn[region] / found.predicted[region]
    shared = dice * (1 + ratio) / 2 / min(1, ratio)  # of the smaller of the two
    if shared < _ELSEWHERE:
        return f"The model finds {name} in another place. The mask may belong to another scan."
    if shared >= _AGREES and max(ratio, 1 / ratio) >= _OTHER_SIZE:
        size = f"{ratio:.1f} times" if ratio > 1 else f"only {ratio:.0%} of"
        return f"The drawn {name} has {size} the size that the model finds (Dice {dice:.2f})."
    return f"The drawn {name} and the model's overlap only in part (Dice {dice:.2f})."


def _describe(repair: Repair, names: Sequence[str], is_flat: bool) -> str:
    if repair.cause is Cause.SWAPPED:
        return f"with {' and '.join(names[each] for each in repair.swapped)} swapped"
    if repair.cause is Cause.SHIFTED:
        return "if it were moved by one slice"
    if repair.cause is Cause.TRANSPOSED:
        return "if it were turned by 90°" if len(repair.mirrored) == 1 else "if it were transposed"
    directions = _DIRECTIONS_2D if is_flat else _DIRECTIONS
    return f"if it were mirrored {' and '.join(directions[axis] for axis in repair.mirrored)}"
