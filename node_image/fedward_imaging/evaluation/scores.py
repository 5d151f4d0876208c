"""Dice and the 95 % Hausdorff distance of a case."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import numpy as np
from numpy.typing import NDArray
from scipy.ndimage import binary_erosion
from scipy.spatial import cKDTree

from fedward_imaging.boxes import bounding_box
from fedward_imaging.datasets.layouts import BRATS_REGIONS
from fedward_protocol.plan import MOST_METRICS

Mask = NDArray[np.bool_]

MISSED_MM = 373.13
"""HD95 if truth or prediction is empty: the diagonal of BraTS' grid of 240 × 240 × 155 mm, or a larger scan's."""


def score(names: Sequence[str], truth: Mask, prediction: Mask, spacing: Sequence[float]) -> dict[str, float]:
    """Score one case from stacked masks (regions, X, Y, Z); see `score_regions`."""
    return score_regions(names, zip(names, truth, prediction, strict=True), spacing)


def score_regions(
    names: Sequence[str], masks: Iterable[tuple[str, Mask, Mask]], spacing: Sequence[float], most: int = MOST_METRICS
) -> dict[str, float]:
    """Score one case.

    A region that is neither in the truth nor in the prediction has no score, as in nnU-Net. Only for BraTS' three
    regions it has the challenge's Dice of 1. A region that is in only one of them has Dice 0.

    Args:
        names: all regions of the job.
        masks: name, truth and prediction (X, Y, Z) of each region to score.
        spacing: millimetres between voxels.
        most: the number of metrics that the job allows.

    Returns:
        The means `dice` and `hd95`, and each region's `dice_<region>` and `hd95_<region>` as far as `most` suffices for
        all. `dice_et_present` is left out of cases without enhancing tumour: there one false voxel turns 1 into 0,
        which decides much of `dice_et` at small sites.
    """
    is_brats = set(names) == set(BRATS_REGIONS)
    scores: dict[str, float] = {}
    overlaps: dict[str, float] = {}
    distances: dict[str, float] = {}
    for name, truth, prediction in masks:
        if is_brats or truth.any() or prediction.any():
            overlaps[name] = dice(truth, prediction)
            distances[name] = hd95(truth, prediction, spacing)
        if name == "et" and truth.any():
            scores["dice_et_present"] = overlaps[name]
    if not overlaps:
        return {}
    for metric, values in (("dice", overlaps), ("hd95", distances)):
        scores[metric] = float(np.mean(list(values.values())))
        scores |= {f"{metric}_{name}": value for name, value in values.items()}
    return {name: scores[name] for name in metric_names(names, most) if name in scores}


def metric_names(regions: Sequence[str], most: int = MOST_METRICS) -> list[str]:
    """Return the metrics that a case can have, in a job that allows `most`."""
    names = ["dice", "hd95", "dice_et_present"] if "et" in regions else ["dice", "hd95"]
    for metric in ("dice", "hd95"):
        if len(names) + len(regions) <= most:
            names += [f"{metric}_{region}" for region in regions]
    return names


def dice(truth: Mask, prediction: Mask) -> float:
    """Return the Dice coefficient: 1 if both are empty, 0 if one is (Bakas et al., 2018)."""
    total = int(np.count_nonzero(truth) + np.count_nonzero(prediction))
    return 2.0 * int(np.count_nonzero(truth & prediction)) / total if total else 1.0


def hd95(truth: Mask, prediction: Mask, spacing: Sequence[float]) -> float:
    """Return the larger of the two directed 95th percentiles of surface distances, in millimetres.

    0 if both are empty, `MISSED_MM` if one is (Bakas et al., 2018).
    """
    if truth.ndim == 3 and truth.shape[2] == 1:  # as a volume, a 2D image would be all surface
        return hd95(truth[..., 0], prediction[..., 0], spacing[:2])
    box = bounding_box(truth | prediction)
    if box is None:
        return 0.0
    if not truth.any() or not prediction.any():
        return max(MISSED_MM, float(np.linalg.norm(np.multiply(truth.shape, spacing))))
    truth = truth[box]
    prediction = prediction[box]
    # Neighbours among surface points take far less time than the distance transform of MONAI's metric.
    one, other = (np.argwhere(mask & ~binary_erosion(mask)) * np.asarray(spacing) for mask in (truth, prediction))
    distances = cKDTree(other).query(one)[0], cKDTree(one).query(other)[0]
    return float(max(np.percentile(each, 95) for each in distances))
