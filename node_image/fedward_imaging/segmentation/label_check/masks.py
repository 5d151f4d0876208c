"""Predict a site's cases, and compare each with its mask."""

from __future__ import annotations

import heapq
import math
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray

from fedward_imaging.datasets.job_cases import Listed
from fedward_imaging.label_check.pictures import MOST_CASES, Section
from fedward_imaging.label_check.ranking import Doubt, by_patient
from fedward_imaging.segmentation.cases import INSIDE, UNKNOWN, Item, original_parts, without_image
from fedward_imaging.segmentation.inference import Segmentation, segment_without_postprocessing
from fedward_imaging.segmentation.label_check.comparison import MaskAgreement, compare
from fedward_imaging.segmentation.label_check.single_case import doubt_of, note_of, region_doubts
from fedward_imaging.segmentation.label_check.whole_site import site_evidence
from fedward_imaging.segmentation.loading import worker_count
from fedward_imaging.segmentation.scoring_threads import Work, overlapped
from fedward_imaging.segmentation.slice_network import SliceNetwork
from fedward_imaging.segmentation.undrawn import with_undrawn_absorbed
from fedward_imaging.slice_gaps import slicing_axis
from fedward_protocol.label_check.evidence import Evidence
from fedward_protocol.plan import Plan
from fedward_protocol.scores.brats import spelt_out


def check_masks(network: torch.nn.Module, plan: Plan, cases: Iterable[Listed[Item]]) -> tuple[list[Doubt], Evidence]:
    """Return how doubtful each case's mask is, and how well the site's masks agree with the model.

    Raises:
        RefusedError: a case can no longer be read, or the network's output is not finite.
    """
    names = plan.data.region_names
    doubts: list[Doubt] = []
    compared: list[tuple[Listed[Item], MaskAgreement]] = []
    illustrated: list[tuple[float, int]] = []

    def predict(listed: Listed[Item]) -> Work[tuple[Listed[Item], MaskAgreement, Doubt]]:
        case = listed.kept()
        found = _predict(network, case, plan)
        return partial(_compare_case, listed, without_image(case), found, names), math.prod(case["origin"].shape)

    threads = worker_count(next(network.parameters()).device)
    for listed, comparison, doubt in overlapped(map(predict, cases), threads):
        compared.append((listed, comparison))
        doubts.append(doubt)

        # Only the cases that get pictures keep their slices in memory. Of equal doubts, the earlier case does.
        heapq.heappush(illustrated, (doubts[-1].value, 1 - len(doubts)))
        if len(illustrated) > MOST_CASES:
            position = -heapq.heappop(illustrated)[1]
            doubts[position] = replace(doubts[position], sections=())
    return doubts, site_evidence(by_patient(compared), names)


def _compare_case(
    listed: Listed[Item], case: dict[str, Any], found: Segmentation, names: Sequence[str]
) -> tuple[Listed[Item], MaskAgreement, Doubt]:
    truth = original_parts(case)
    parts = case["parts"].numpy()
    confidence = list(found.confidences(names).values())
    found = with_undrawn_absorbed(found, truth, parts)
    comparison = compare(truth, parts, found, case["origin"].spacing, confidence)

    region = int(region_doubts(comparison).argmax())
    membership = parts[:, region][truth]
    predicted = found.mask(region) & (membership != UNKNOWN)
    titles = spelt_out(names)
    sections = _sections(membership == INSIDE, predicted, titles[region], case["origin"].spacing)
    note = note_of(comparison, titles, is_flat=truth.shape[2] == 1)
    return listed, comparison, Doubt(listed, doubt_of(comparison), note, sections)


def _predict(network: torch.nn.Module, case: dict[str, Any], plan: Plan) -> Segmentation:
    """Segment a case quickly: with few sliding windows, and without mirroring or post-processing."""
    training = plan.training.model_copy(update={"fit_windows": True, "mirror_prediction": False})
    plan = plan.model_copy(update={"training": training})
    with _without_mirroring(network):
        return segment_without_postprocessing(network, case["image"], case["origin"], plan)


@contextmanager
def _without_mirroring(network: torch.nn.Module) -> Iterator[None]:
    axes = {each: each.mirror_axis for each in network.modules() if isinstance(each, SliceNetwork)}
    for each in axes:
        each.mirror_axis = None
    try:
        yield
    finally:
        for each, axis in axes.items():
            each.mirror_axis = axis


def _sections(
    drawn: NDArray[np.bool_], predicted: NDArray[np.bool_], label: str, spacing: Sequence[float]
) -> list[Section]:
    """Return the slices in which a person can judge a doubtful mask.

    The first has the largest drawn area. For a volume, the second is perpendicular to it, where mask and prediction
    differ most.
    """
    first = slicing_axis(spacing)
    axes = (2,) if drawn.shape[2] == 1 else (first, 1 if first == 2 else 2)
    differs = drawn != predicted
    sections = []
    for axis, wanted in zip(axes, (drawn if drawn.any() else differs, differs), strict=False):
        counts = wanted.sum(axis=tuple(other for other in range(3) if other != axis))
        position = int(counts.argmax()) if counts.any() else len(counts) // 2
        masks = tuple(np.asarray(each.take(position, axis)) for each in (drawn, predicted))
        sections.append(Section(axis, position, label, masks))
    return sections
