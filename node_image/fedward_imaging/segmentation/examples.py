"""Slices of held-out cases with truth and prediction, for the report."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import torch
from numpy.typing import NDArray

from fedward_imaging.datasets.layouts import region_names
from fedward_imaging.device import prepare_device
from fedward_imaging.evaluation.scores import dice
from fedward_imaging.segmentation.cases import load_cases
from fedward_imaging.segmentation.networks import build_network
from fedward_imaging.segmentation.validation import compare
from fedward_protocol.files import replacing
from fedward_protocol.plan import Plan
from fedward_protocol.tensors import read_tensors


def write_examples(plan: Plan, model: Path, data: Path, out: Path, count: int = 3) -> None:
    """Predict the first `count` held-out cases and write an axial slice of each, the one with most of the regions.

    The .npz file has `regions`, their names; `labels`, "case 1" and so on, because a case's own name may be a
    patient's; and for case i:

    image_i: (X, Y), the first channel, 0 to 1.
    truth_i, prediction_i: boolean (regions, X, Y).
    spacing_i: millimetres along X and Y.
    dice_i: of the whole case, mean over regions.

    Raises:
        RefusedError: the data set cannot be used.
    """
    device, threads = prepare_device()
    cases = load_cases([data], plan, threads).validation[:count]
    network = build_network(plan)
    weights = {name: torch.from_numpy(values) for name, values in read_tensors(model).items()}
    network.load_state_dict(weights, strict=False)  # without the counters of batch normalisation
    network.to(device)
    arrays: dict[str, NDArray[np.generic]] = {
        "labels": np.array([f"case {number}" for number in range(1, len(cases) + 1)]),
        "regions": np.array(region_names(plan.data)),
    }
    for index, item in enumerate(cases):
        case = item()
        truth, prediction = compare(network, case, plan)
        level = int(truth.sum(axis=(0, 1, 2)).argmax())
        arrays[f"image_{index}"] = _to_unit(case["image"][0, :, :, level].numpy())
        arrays[f"truth_{index}"], arrays[f"prediction_{index}"] = truth[..., level], prediction[..., level]
        arrays[f"spacing_{index}"] = np.array(case["spacing"][:2])
        arrays[f"dice_{index}"] = np.array(np.mean([dice(*masks) for masks in zip(truth, prediction, strict=True)]))
    with replacing(out) as file:
        np.savez_compressed(file, **arrays)  # type: ignore[arg-type]


def _to_unit(values: NDArray[np.float32]) -> NDArray[np.float32]:
    """Stretch to 0…1 between the 1st and 99th percentile of the non-zero voxels; zeros stay black."""
    inside = values[values != 0]
    if inside.size == 0:
        return np.zeros(values.shape, np.float32)
    low, high = np.percentile(inside, (1, 99))
    stretched = np.clip((values - low) / max(float(high - low), 1e-6), 0, 1)
    return np.where(values != 0, stretched, 0).astype(np.float32)
