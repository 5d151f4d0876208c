"""Dice and the 95 % Hausdorff distance of a case, with the BraTS challenge's convention for empty regions."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray
from scipy.ndimage import binary_erosion
from scipy.spatial import cKDTree

from fedward_protocol.plan import MOST_METRICS

Mask = NDArray[np.bool_]

MISSED_MM = 373.13
"""HD95 if either truth or prediction is empty: the diagonal of BraTS' grid of 240 × 240 × 155 mm."""


def score(names: Sequence[str], truth: Mask, prediction: Mask, spacing: Sequence[float]) -> dict[str, float]:
    """Score one case.

    Args:
        names: the regions.
        truth: (regions, X, Y, Z).
        prediction: likewise.
        spacing: millimetres between voxels.

    Returns:
        The means `dice` and `hd95`, and each region's `dice_<region>` and `hd95_<region>` while 64 metrics suffice.
        `dice_et_present` is left out of cases without enhancing tumour: there one false voxel turns 1 into 0, which
        decides much of `dice_et` at small sites.
    """
    overlaps = [dice(*masks) for masks in zip(truth, prediction, strict=True)]
    distances = [hd95(*masks, spacing) for masks in zip(truth, prediction, strict=True)]
    scores = {"dice": float(np.mean(overlaps)), "hd95": float(np.mean(distances))}
    if "et" in names and truth[names.index("et")].any():
        scores["dice_et_present"] = overlaps[names.index("et")]
    for metric, values in (("dice", overlaps), ("hd95", distances)):
        if len(scores) + len(names) <= MOST_METRICS:
            scores |= {f"{metric}_{name}": value for name, value in zip(names, values, strict=True)}
    return scores


def dice(truth: Mask, prediction: Mask) -> float:
    """Return the Dice coefficient: 1 if both are empty, 0 if one is (Bakas et al., 2018)."""
    total = int(truth.sum()) + int(prediction.sum())
    return 2.0 * int((truth & prediction).sum()) / total if total else 1.0


def hd95(truth: Mask, prediction: Mask, spacing: Sequence[float]) -> float:
    """Return the larger of the two directed 95th percentiles of surface distances, in millimetres.

    0 if both are empty, `MISSED_MM` if one is (Bakas et al., 2018).
    """
    if not truth.any() or not prediction.any():
        return MISSED_MM if truth.any() or prediction.any() else 0.0
    # Neighbours among surface points take far less time than the distance transform of MONAI's metric.
    one, other = (np.argwhere(mask & ~binary_erosion(mask)) * np.asarray(spacing) for mask in (truth, prediction))
    distances = cKDTree(other).query(one)[0], cKDTree(one).query(other)[0]
    return float(max(np.percentile(each, 95) for each in distances))
