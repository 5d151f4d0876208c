"""Score a network on held-out cases, on each scan's own grid."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray

import fedward
from fedward_imaging.datasets.layouts import region_names
from fedward_imaging.evaluation.scores import Mask, metric_names, score_regions
from fedward_imaging.segmentation.cases import INSIDE, UNKNOWN, Item, original_parts
from fedward_imaging.segmentation.inference import Segmentation, predict, segment_prepared
from fedward_protocol.plan import Plan


def evaluate(
    network: torch.nn.Module, cases: Sequence[Item], plan: Plan, task: fedward.Task
) -> dict[str, tuple[float, int]]:
    """Return each metric's sum over the cases that have it, and their number."""
    sums: dict[str, tuple[float, int]] = {}
    for number, item in enumerate(cases, 1):
        if task.stopped:
            break
        for name, value in score_case(network, item(), plan).items():
            total, count = sums.get(name, (0.0, 0))
            sums[name] = (total + value, count + 1)
        task.progress(number / len(cases), stage="evaluate")
    if plan.evaluation.metric in metric_names(region_names(plan.data), plan.evaluation.most_metrics):
        # A site without the region that selects the model still takes part; `task.submit` leaves NaN out.
        sums.setdefault(plan.evaluation.metric, (math.nan, 0))
    return sums


def score_case(network: torch.nn.Module, case: dict[str, Any], plan: Plan) -> dict[str, float]:
    """Return the metrics of a prepared case."""
    found = segment_prepared(network, case["image"], case["origin"], plan)
    return score_segmentation(found, original_parts(case), case["parts"].numpy(), case["origin"].spacing, plan)


def score_segmentation(
    found: Segmentation, truth: NDArray[Any], parts: NDArray[np.uint8], spacing: Sequence[float], plan: Plan
) -> dict[str, float]:
    """Score against the result of `label_parts`, without undrawn regions and voxels that are marked to be ignored."""
    names = region_names(plan.data)

    def masks() -> Iterator[tuple[str, Mask, Mask]]:
        for index, membership in enumerate(parts.T):
            if not (membership == UNKNOWN).all():
                is_known = ~_voxels(truth, membership == UNKNOWN)
                yield names[index], _voxels(truth, membership == INSIDE), found.mask(index) & is_known

    return score_regions(names, masks(), spacing, plan.evaluation.most_metrics)


def compare(network: torch.nn.Module, case: dict[str, Any], plan: Plan) -> tuple[Any, Any]:
    """Return true and predicted regions (regions, X, Y, Z) on the prepared grid, without the voxels to ignore."""
    regions = case["parts"].T[:, case["label"][0].long()].numpy()
    return regions == INSIDE, predict(network, case["image"], plan) & (regions != UNKNOWN)


def _voxels(parts: NDArray[Any], is_wanted: Mask) -> Mask:
    """Return the voxels of some parts. A region has few, so comparing is many times faster than a table."""
    mask = np.zeros(parts.shape, bool)
    for part in np.flatnonzero(is_wanted).tolist():
        mask |= parts == part
    return mask
