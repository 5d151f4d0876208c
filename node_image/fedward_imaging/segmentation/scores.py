"""Dice, surface Dice and the 95 % Hausdorff distance of a case."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray
from scipy.ndimage import binary_erosion
from scipy.spatial import cKDTree

from fedward_imaging.boxes import bounding_box
from fedward_protocol.plan import MOST_METRICS
from fedward_protocol.scores.brats import is_brats
from fedward_protocol.scores.region_metrics import metric_names

Mask = NDArray[np.bool_]

MISSED_MM = 373.13
"""HD95 if truth or prediction is empty: the diagonal of BraTS' grid of 240 × 240 × 155 mm, or a larger scan's."""


@dataclass(frozen=True, slots=True)
class _Region:
    """One region of one case, as a measure receives it."""

    truth: Mask
    prediction: Mask
    surfaces: _Surfaces
    tolerance_mm: float


_MEASURES: dict[str, Callable[[_Region], float]] = {
    "dice": lambda region: dice(region.truth, region.prediction),
    "hd95": lambda region: region.surfaces.hd95(),
    "surface_dice": lambda region: region.surfaces.share_within(region.tolerance_mm),
}
"""How each of `region_metrics.MEASURES` is computed. Its direction, unit and label are in `known_metrics`."""


def score(names: Sequence[str], truth: Mask, prediction: Mask, spacing: Sequence[float]) -> dict[str, float]:
    """Score one case from stacked masks (regions, X, Y, Z); see `score_regions`."""
    return score_regions(names, zip(names, truth, prediction, strict=True), spacing)


def score_regions(
    names: Sequence[str],
    masks: Iterable[tuple[str, Mask, Mask]],
    spacing: Sequence[float],
    most: int = MOST_METRICS,
    tolerance_mm: float | None = None,
) -> dict[str, float]:
    """Score one case.

    A region that is neither in the truth nor in the prediction has no score, as in nnU-Net. Only for BraTS' three
    regions it has the challenge's Dice of 1. A region that is in only one of them has Dice 0.

    Args:
        names: all regions of the job.
        masks: name, truth and prediction (X, Y, Z) of each region to score.
        spacing: millimetres between voxels.
        most: the number of metrics that the job allows.
        tolerance_mm: adds `surface_dice` and `surface_dice_<region>` at this tolerance.

    Returns:
        The means `dice` and `hd95`, and each region's `dice_<region>` and `hd95_<region>` as far as `most` suffices for
        all. `dice_et_present` is left out of cases without enhancing tumour: there one false voxel turns 1 into 0,
        which decides much of `dice_et` at small sites.
    """
    scores_absent_regions = is_brats(names)
    scores: dict[str, float] = {}
    values: dict[str, dict[str, float]] = {metric: {} for metric in _MEASURES}
    for name, truth, prediction in masks:
        if scores_absent_regions or truth.any() or prediction.any():
            region = _Region(truth, prediction, _Surfaces(truth, prediction, spacing), tolerance_mm or 0.0)
            for metric, measure in _MEASURES.items():
                values[metric][name] = measure(region)
        if name == "et" and truth.any():
            scores["dice_et_present"] = values["dice"][name]
    if not values["dice"]:
        return {}
    for metric, by_region in values.items():
        scores[metric] = float(np.mean(list(by_region.values())))
        scores |= {f"{metric}_{name}": value for name, value in by_region.items()}
    wanted = metric_names(names, most, with_surface_dice=tolerance_mm is not None)
    return {name: scores[name] for name in wanted if name in scores}


def dice(truth: Mask, prediction: Mask) -> float:
    """Return the Dice coefficient: 1 if both are empty, 0 if one is (Bakas et al., 2018)."""
    total = int(np.count_nonzero(truth) + np.count_nonzero(prediction))
    return 2.0 * int(np.count_nonzero(truth & prediction)) / total if total else 1.0


def hd95(truth: Mask, prediction: Mask, spacing: Sequence[float]) -> float:
    """Return the larger of the two directed 95th percentiles of surface distances, in millimetres.

    0 if both are empty, `MISSED_MM` if one is (Bakas et al., 2018).
    """
    return _Surfaces(truth, prediction, spacing).hd95()


def surface_dice(truth: Mask, prediction: Mask, spacing: Sequence[float], tolerance_mm: float) -> float:
    """Return the share of both surfaces' voxels that lie within a tolerance of the other surface, as MONAI does.

    1 if both are empty, 0 if one is.
    """
    return _Surfaces(truth, prediction, spacing).share_within(tolerance_mm)


class _Surfaces:
    """The distances from each surface voxel of two masks to the other mask's surface."""

    def __init__(self, truth: Mask, prediction: Mask, spacing: Sequence[float]) -> None:
        if truth.ndim == 3 and truth.shape[2] == 1:  # as a volume, a 2D image would be all surface
            truth = truth[..., 0]
            prediction = prediction[..., 0]
            spacing = spacing[:2]
        box = bounding_box(truth | prediction)
        self._are_empty = box is None
        self._diagonal = float(np.linalg.norm(np.multiply(truth.shape, spacing)))
        self._distances: list[NDArray[np.float64]] = []
        if box is not None and truth.any() and prediction.any():
            masks = (truth[box], prediction[box])
            # Neighbours among surface points take far less time than the distance transform of MONAI's metric.
            one, other = (np.argwhere(mask & ~binary_erosion(mask)) * np.asarray(spacing) for mask in masks)
            self._distances = [cKDTree(other).query(one)[0], cKDTree(one).query(other)[0]]

    def hd95(self) -> float:
        if not self._distances:
            return 0.0 if self._are_empty else max(MISSED_MM, self._diagonal)
        return float(max(np.percentile(each, 95) for each in self._distances))

    def share_within(self, tolerance_mm: float) -> float:
        if not self._distances:
            return float(self._are_empty)
        # Headers round spacings: at 1.0000001 mm a neighbouring voxel is still within 1 mm.
        return float(np.mean(np.concatenate(self._distances) <= tolerance_mm * 1.0001))
