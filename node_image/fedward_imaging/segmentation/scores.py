"""Dice, surface Dice and the 95th-percentile Hausdorff distance of a case."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray
from PIL import Image
from scipy.ndimage import distance_transform_edt
from scipy.spatial import cKDTree

from fedward_imaging.boxes import blocks_of, bounding_box
from fedward_protocol.plan import MOST_METRICS, Plan
from fedward_protocol.scores.brats import is_brats
from fedward_protocol.scores.region_metrics import metric_names

Mask = NDArray[np.bool_]

MISSED_MM = 373.13
"""HD95 if truth or prediction is empty: the diagonal of BraTS' grid of 240 × 240 × 155 mm, or a larger scan's.

An image without a spacing has only its own diagonal.
"""
_FEW_POINTS = 2**17
_VOXELS_A_POINT = 32
"""A distance transform is used instead of a search among surface points if there are many of these points.

That takes more than `_FEW_POINTS`, and more than one point per this many voxels.
"""


@dataclass(frozen=True, slots=True)
class _Region:
    """The true and the predicted mask of one region in one case: the input of each metric's function."""

    truth: Mask
    prediction: Mask
    surfaces: _Surfaces
    tolerance_mm: float


_MEASURES: dict[str, Callable[[_Region], float]] = {
    "dice": lambda region: dice(region.truth, region.prediction),
    "hd95": lambda region: region.surfaces.hd95(),
    "surface_dice": lambda region: region.surfaces.share_within(region.tolerance_mm),
}
"""The function that computes each per-region metric, by name. Directions, units and titles are in `known_metrics`."""


def score_regions(
    names: Sequence[str],
    masks: Iterable[tuple[str, Mask, Mask]],
    spacing: Sequence[float],
    most: int = MOST_METRICS,
    tolerance_mm: float | None = None,
    pixel_grid: Sequence[int] | None = None,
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
        pixel_grid: for a 2D image without a spacing, the size at which distances are measured, in pixels. The Dice
            always uses the masks as they are.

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
            if pixel_grid:
                surfaces = _Surfaces(_resized(truth, pixel_grid), _resized(prediction, pixel_grid), (1, 1), 0.0)
            else:
                surfaces = _Surfaces(truth, prediction, spacing, MISSED_MM)
            region = _Region(truth, prediction, surfaces, tolerance_mm or 0.0)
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


def is_in_pixels(spacing: Sequence[float]) -> bool:
    """Return whether a 2D image states no spacing, which its reader then gives as 1."""
    return bool(np.allclose(spacing[:2], 1))


def pixel_grid_of(shape: Sequence[int], spacing: Sequence[float], plan: Plan) -> Sequence[int] | None:
    """Return the size at which a scan's distances are measured in pixels, or None if they are in millimetres.

    A model that resizes its images ignores their resolution, so its scores must not depend on that either.
    """
    if len(plan.training.patch) != 2 or not is_in_pixels(spacing):
        return None
    return (plan.training.resized_shape or shape)[:2]


def dice(truth: Mask, prediction: Mask) -> float:
    """Return the Dice coefficient: 1 if both are empty, 0 if one is (Bakas et al., 2018)."""
    total = int(np.count_nonzero(truth) + np.count_nonzero(prediction))
    return 2.0 * int(np.count_nonzero(truth & prediction)) / total if total else 1.0


def _resized(mask: Mask, size: Sequence[int]) -> Mask:
    """Return a 2D mask at another size, with the pixels that it covers at least half. A tiny one keeps its best."""
    mask = mask.reshape(mask.shape[:2])
    if mask.shape == tuple(size):
        return mask
    image = Image.fromarray(mask.astype(np.float32))
    covered = np.asarray(image.resize((size[1], size[0]), Image.Resampling.BOX))
    return np.asarray((covered > 0) & (covered >= min(0.5, covered.max())))


class _Surfaces:
    """The distances from each surface voxel of two masks to the other mask's surface."""

    def __init__(self, truth: Mask, prediction: Mask, spacing: Sequence[float], least_penalty: float) -> None:
        if truth.ndim == 3 and truth.shape[2] == 1:  # as a volume, a 2D image would be all surface
            truth = truth[..., 0]
            prediction = prediction[..., 0]
            spacing = spacing[:2]
        box = bounding_box(truth | prediction)
        self._are_empty = box is None
        self._penalty = max(least_penalty, float(np.linalg.norm(np.multiply(truth.shape, spacing))))
        self._distances: list[NDArray[np.float64]] = []
        if box is not None and truth.any() and prediction.any():
            one, other = _surface(truth[box]), _surface(prediction[box])
            # Neighbours among surface points take far less time than the distance transform of MONAI's metric,
            # except for the scattered prediction of an untrained network.
            points = np.count_nonzero(one) + np.count_nonzero(other)
            is_scattered = points > max(_FEW_POINTS, one.size // _VOXELS_A_POINT)
            distances = _distances_by_transform if is_scattered else _distances_by_tree
            self._distances = [distances(one, other, spacing), distances(other, one, spacing)]

    def hd95(self) -> float:
        if not self._distances:
            return 0.0 if self._are_empty else self._penalty
        return float(max(np.percentile(each, 95) for each in self._distances))

    def share_within(self, tolerance_mm: float) -> float:
        if not self._distances:
            return float(self._are_empty)
        # Headers round spacings: at 1.0000001 mm a neighbouring voxel is still within 1 mm.
        within = sum(np.count_nonzero(each <= tolerance_mm * 1.0001) for each in self._distances)
        return float(within / sum(map(len, self._distances)))


def _surface(mask: Mask) -> Mask:
    """Return the voxels with a face towards the outside. SciPy's erosion takes ten times as long."""
    mask = np.asarray(mask, bool)
    inner = mask.copy()
    for axis in range(mask.ndim):
        own, neighbours = np.moveaxis(inner, axis, 0), np.moveaxis(mask, axis, 0)
        own[1:] &= neighbours[:-1]
        own[:-1] &= neighbours[1:]
        own[0] = own[-1] = False
    inner ^= mask
    return inner


def _points(mask: Mask) -> NDArray[np.intp]:
    return np.column_stack(np.unravel_index(np.flatnonzero(mask), mask.shape))


def _distances_by_tree(points: Mask, surface: Mask, spacing: Sequence[float]) -> NDArray[np.float64]:
    steps = np.asarray(spacing)
    return np.asarray(cKDTree(_points(surface) * steps).query(_points(points) * steps)[0])


def _distances_by_transform(points: Mask, surface: Mask, spacing: Sequence[float]) -> NDArray[np.float64]:
    # SciPy's own distances would take 40 bytes for each voxel of the box.
    nearest = distance_transform_edt(~surface, spacing, return_distances=False, return_indices=True)
    distances = np.empty(np.count_nonzero(points))
    end = 0
    for block in blocks_of(points.shape):
        voxels = _points(points[block]) + [side.start for side in block]
        start, end = end, end + len(voxels)
        distances[start:end] = np.linalg.norm((nearest[:, *voxels.T].T - voxels) * np.asarray(spacing), axis=1)
    return distances
