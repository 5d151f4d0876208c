"""Slices of held-out cases with truth and prediction, for the report."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray

from fedward_imaging.datasets.dataset import read_case
from fedward_imaging.datasets.discovery.layouts import Case, Folder, region_names, wanted_channels
from fedward_imaging.datasets.job_cases import cases_of_job
from fedward_imaging.datasets.opening import open_dataset, scan_reader
from fedward_imaging.datasets.selection import Selection
from fedward_imaging.segmentation.cases import INSIDE, UNKNOWN, label_parts
from fedward_imaging.segmentation.inference import segment
from fedward_imaging.segmentation.networks import load_network
from fedward_imaging.segmentation.validation import score_segmentation
from fedward_imaging.survey.slices import grey_picture
from fedward_imaging.training.device import prepare_device
from fedward_protocol.files import replacing
from fedward_protocol.plan import Plan


def write_examples(plan: Plan, model: Path, data: Path, out: Path, count: int = 3) -> None:
    """Predict the first `count` held-out cases and write an axial slice of each, the one with most of the regions.

    The .npz file has `regions`, their names; `labels`, "case 1" and so on, because a case's own name may be a
    patient's; and for case i:

    image_i: (X, Y), the first channel, 0 to 1.
    truth_i, prediction_i: boolean (regions, X, Y).
    spacing_i: millimetres along X and Y.
    dice_i: of the whole case, mean over regions; NaN if it has none.

    Raises:
        RefusedError: the data set cannot be used.
    """
    device, threads = prepare_device()
    dataset = open_dataset(data, Selection.for_job(plan))
    split = cases_of_job(dataset.check(scan_reader(dataset.channels, lambda case, _: (dataset.folder, case), threads)))
    cases = split.validation[:count]
    network = load_network(plan, model).to(device)
    arrays: dict[str, NDArray[np.generic]] = {
        "labels": np.array([f"case {number}" for number in range(1, len(cases) + 1)]),
        "regions": np.array(region_names(plan.data)),
    }
    for index, (folder, case) in enumerate(cases):
        arrays |= {f"{name}_{index}": values for name, values in _example(network, folder, case, plan).items()}
    with replacing(out) as file:
        np.savez_compressed(file, **arrays)  # type: ignore[arg-type]


def _example(network: torch.nn.Module, folder: Folder, case: Case, plan: Plan) -> dict[str, NDArray[Any]]:
    scan = read_case(folder, case, wanted_channels(plan.data))
    truth, parts = label_parts(scan, folder, plan)
    shown = next(index for index, channel in enumerate(scan.image) if channel.any())  # it may lack the first
    found = segment(network, scan.image, scan.affine, plan)
    spacing = np.linalg.norm(scan.affine[:3, :3], axis=0)
    depths = (parts == INSIDE).sum(axis=1, dtype=np.uint16)
    level = int(depths[truth].sum(axis=(0, 1)).argmax())
    regions = parts.T[:, truth[..., level]]
    prediction = np.stack([found.mask(index)[..., level].copy() for index in range(len(regions))])
    return {
        "image": np.asarray(grey_picture(scan.image[shown, :, :, level]), np.float32) / 255,
        "truth": regions == INSIDE,
        "prediction": prediction & (regions != UNKNOWN),
        "spacing": spacing[:2],
        "dice": np.array(score_segmentation(found, truth, parts, spacing.tolist(), plan).get("dice", np.nan)),
    }
