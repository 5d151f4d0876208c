"""Slices of held-out cases with ground truth and prediction, for the report."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray

from fedward.scores import CaseScores
from fedward_imaging.datasets import Case, CaseTable, Selection, wanted_channels
from fedward_imaging.datasets.checking import read_case
from fedward_imaging.datasets.job_cases import cases_of_job
from fedward_imaging.datasets.opening import case_reader, open_dataset
from fedward_imaging.datasets.regions import region_names
from fedward_imaging.outlines import as_pixels, clearest_view, clearest_window, has_body_axes, show_window, views_of
from fedward_imaging.samples import evenly, from_worst_to_best
from fedward_imaging.segmentation.cases import INSIDE, UNKNOWN, label_parts
from fedward_imaging.segmentation.inference import segment
from fedward_imaging.segmentation.networks import load_network
from fedward_imaging.segmentation.validation import score_segmentation
from fedward_imaging.training.device import prepare_device
from fedward_protocol.files import replacing
from fedward_protocol.plan import Plan
from fedward_protocol.scores.presence import DICE_PRESENT, columns_by_presence


def write_examples(
    plan: Plan, model: Path, data: Path, out: Path, count: int = 3, scores: CaseScores | None = None
) -> None:
    """Predict `count` held-out cases and write an axial slice of each, the one with most of the regions.

    With the model's `scores`, the cases range from the worst Dice of their drawn regions to the best. Otherwise they
    are chosen by position.

    The .npz file has `regions`, their names; `labels`, "case 1" and so on, because a case's own name may be a
    patient's; and for case i:

    image_i: (X, Y), the channel that shows the truth most clearly, 0 to 1.
    channel_i: its name, if there was a choice, and the window of a CT.
    on_body_axes_i: whether X and Y point to the patient's right and front.
    colours_i: (3, X, Y), 0 to 255; only for a colour image.
    truth_i, prediction_i: boolean (regions, X, Y).
    spacing_i: millimetres along X and Y.
    dice_i: of the whole case, mean over regions; NaN if it has none.
    rank_i: such as "worst of 12"; empty if the case was not chosen by its score.

    Raises:
        RefusedError: the dataset cannot be used.
    """
    device, threads = prepare_device()
    dataset = open_dataset(data, Selection.for_job(plan, is_external=plan.only_tests))
    split = cases_of_job(dataset.check(case_reader(dataset.channels, threads)))
    dice = _dice_by_case(scores) if scores else {}
    cases = _choose_cases(split.test if plan.only_tests else split.validation, count, dice)
    network = load_network(plan, model).to(device)
    arrays: dict[str, NDArray[np.generic]] = {
        "labels": np.array([f"case {number}" for number in range(1, len(cases) + 1)]),
        "regions": np.array(region_names(plan.data)),
    }
    for index, (rank, case) in enumerate(cases):
        arrays[f"rank_{index}"] = np.array(rank)
        arrays |= {f"{name}_{index}": values for name, values in _example(network, dataset.table, case, plan).items()}
        if not math.isnan(dice.get(case.name, math.nan)):
            arrays[f"dice_{index}"] = np.array(dice[case.name])
    with replacing(out) as file:
        np.savez_compressed(file, **arrays)  # type: ignore[arg-type]


def _dice_by_case(scores: CaseScores) -> dict[str, float]:
    """Return each case's Dice of its drawn regions. If no case has one, a false positive counts as 0."""
    values = columns_by_presence(scores.values, scores.drawn or {}).get(DICE_PRESENT, ())
    is_mixed = all(map(math.isnan, values))
    return dict(zip(scores.cases, scores.values.get("dice", ()) if is_mixed else values, strict=False))


def _choose_cases(cases: Sequence[Case], count: int, dice: Mapping[str, float]) -> list[tuple[str, Case]]:
    scored = [case for case in cases if not math.isnan(dice.get(case.name, math.nan))]
    if not scored:
        return [("", case) for case in evenly(cases, count)]
    return from_worst_to_best(sorted(scored, key=lambda case: dice[case.name]), count)


def _example(network: torch.nn.Module, table: CaseTable, case: Case, plan: Plan) -> dict[str, NDArray[Any]]:
    scan = read_case(table, case, wanted_channels(plan.data))
    truth, parts = label_parts(scan, table.home_of(case), plan)
    found = segment(network, scan.image, scan.affine, plan)
    spacing = np.linalg.norm(scan.affine[:3, :3], axis=0)
    depths = (parts == INSIDE).sum(axis=1, dtype=np.uint16)
    areas = depths[truth].sum(axis=(0, 1))
    if not areas.any():
        # The ground truth is empty, so show the largest false positive.
        for index, is_annotated in enumerate(parts.T != UNKNOWN):
            areas = areas + (found.mask(index) & is_annotated[truth]).sum(axis=(0, 1))
    level = int(areas.argmax())
    regions = parts.T[:, truth[..., level]]
    prediction = np.stack([found.mask(index)[..., level].copy() for index in range(len(regions))])
    channels = wanted_channels(plan.data)
    planes = scan.image[..., level]
    is_drawn = np.asarray((regions == INSIDE).any(axis=0))
    view = clearest_view(planes, channels, is_drawn)
    shown = planes[views_of(channels)[view]]
    window = clearest_window(shown, is_drawn if is_drawn.any() else np.asarray(prediction.any(axis=0)))
    pixels = as_pixels(shown, window)
    return {
        **({"colours": pixels} if len(pixels) > 1 else {}),
        "image": pixels.mean(axis=0, dtype=np.float32) / 255,
        "channel": np.array(view + show_window(window) if window or len(views_of(channels)) > 1 else ""),
        "on_body_axes": np.array(has_body_axes(scan)),
        "truth": regions == INSIDE,
        "prediction": prediction & (regions != UNKNOWN),
        "spacing": spacing[:2],
        "dice": np.array(score_segmentation(found, truth, parts, spacing.tolist(), plan).get("dice", np.nan)),
    }
