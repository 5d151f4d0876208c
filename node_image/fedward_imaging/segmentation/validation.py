"""Score a network on held-out cases."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import torch

import fedward
from fedward_imaging.datasets.layouts import region_names
from fedward_imaging.evaluation.scores import score
from fedward_imaging.segmentation.cases import Item
from fedward_imaging.segmentation.inference import predict
from fedward_protocol.plan import Plan


def evaluate(
    network: torch.nn.Module, cases: Sequence[Item], plan: Plan, task: fedward.Task
) -> dict[str, tuple[float, int]]:
    """Return each metric's sum over the cases and their number."""
    sums: dict[str, tuple[float, int]] = {}
    for number, item in enumerate(cases, 1):
        if task.stopped:
            break
        case = item()
        truth, prediction = compare(network, case, plan)
        for name, value in score(region_names(plan.data), truth, prediction, case["spacing"]).items():
            total, count = sums.get(name, (0.0, 0))
            sums[name] = (total + value, count + 1)
        task.progress(number / len(cases), stage="evaluate")
    return sums


def compare(network: torch.nn.Module, case: dict[str, Any], plan: Plan) -> tuple[Any, Any]:
    """Return a prepared case's true and predicted regions (regions, X, Y, Z), without the voxels to ignore."""
    regions = case["parts"][case["label"][0].long()].movedim(-1, 0).numpy()
    return regions == 1, predict(network, case["image"], plan) & (regions < 2)
