"""Read only the part of a new scan that a classifier of lesions sees, so that memory does not grow with the rest.

This is a shortcut for `read_lesion` and `unlike_training`, with the same crop and the same warnings. It refuses
nothing: a case that is unusual in any way is left to them. Training has no such shortcut, because it compares whole
scans to find copies.
"""

from __future__ import annotations

import math
from contextlib import suppress
from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.classification.lesion_crop import window_around
from fedward_imaging.damage.extreme_values import coarse_planes, is_padded_by_sample
from fedward_imaging.damage.faults import Fault
from fedward_imaging.damage.missing_slices import may_have_gap
from fedward_imaging.datasets.cases import Case, LesionLabels, Volume
from fedward_imaging.datasets.names import wanted_channels
from fedward_imaging.datasets.voxels.lesion_box import Lesion, largest_among, planes_around
from fedward_imaging.datasets.voxels.scans import Scan
from fedward_imaging.datasets.voxels.shades import distinct_values, numbers_of
from fedward_imaging.io.grids import coincide
from fedward_imaging.io.streaming import Slice, StreamedVolume, stream_volume
from fedward_imaging.survey.measurements import sampled_points
from fedward_imaging.training.plausibility import unlike_training_by_sample
from fedward_protocol.datasets.notices import NoticeCode
from fedward_protocol.plan import Plan
from fedward_protocol.plan.scaling import normalization_of
from fedward_protocol.reasons import RefusedError


def read_window(case: Case, plan: Plan) -> tuple[Scan, list[str]] | None:
    """Return the part of a scan around its lesion, without labels, and `unlike_training` of the whole scan.

    The result is None if the case must be read whole.
    """
    if not (case.label and case.lesion and (volumes := _open(case, case.label, plan))):
        return None
    image, mask = volumes
    with suppress(RefusedError), np.errstate(over="ignore"):
        lesion = _find_lesion(mask, case.label, case.lesion)
        if lesion is None:
            return None
        affine = image.header.affine
        window = window_around(lesion.box, image.shape, affine)
        if found := _read_and_check(image, window, plan):
            values, warnings = found
            corner = [int(planes[0]) for planes in window]
            box = tuple(slice(span.start - at, span.stop - at) for span, at in zip(lesion.box, corner, strict=True))
            affine[:, 3] = affine @ [*corner, 1]
            findings = image.header.findings | mask.header.findings
            if lesion.has_others:
                findings |= {NoticeCode.SEVERAL_LESIONS}
            labels = np.zeros(values.shape, np.uint16)
            return Scan(values[None], labels, affine, findings=findings, lesion=lesion._replace(box=box)), warnings
    return None


def _open(case: Case, label: Volume, plan: Plan) -> tuple[StreamedVolume, StreamedVolume] | None:
    """Open a scan of one channel and its label map, if they share a grid and their values count as they are stored."""
    channel, *further = wanted_channels(plan.data)
    volume = case.images.get(channel)
    if further or volume is None or volume.channel or normalization_of(plan)[0].method == "window":
        return None
    if case.fault or case.masks or case.is_blank or case.skips_slices or label != Volume(label.path):
        return None
    image = stream_volume(volume.path)
    mask = stream_volume(label.path)
    if not (image and mask and mask.header.grid.lies_on(image.header.grid)):
        return None
    # At 45 degrees, two files on one grid can have different closest axes.
    return (image, mask) if coincide(mask.header.affine, image.header.affine, image.shape) else None


def _find_lesion(mask: StreamedVolume, volume: Volume, meaning: LesionLabels) -> Lesion | None:
    """Return the largest lesion. The result is None if there is none, or if the mask may be inverted or mislabelled."""
    known = frozenset({0}).union(*meaning.labels.values())
    wanted = [value for name in meaning.names for value in meaning.labels[name]]

    def labels_of(piece: Slice) -> NDArray[np.uint16]:
        return numbers_of(replace(mask.header, values=piece.values[..., None]), volume)

    drawn = 0
    has_lesion = [np.zeros(size, bool) for size in mask.shape]
    for piece in (each for each in mask if each.values.any()):
        labels = labels_of(piece)
        drawn += int(np.count_nonzero(labels))
        if 2 * drawn > math.prod(mask.shape) or not distinct_values(labels) <= known:
            return None
        is_lesion = np.isin(labels, wanted)
        for axis, span, others in piece.spans():
            has_lesion[axis][span] |= is_lesion.any(axis=others)
    if not has_lesion[0].any():
        return None
    planes = planes_around(has_lesion)
    kept = np.zeros([len(each) for each in planes], bool)
    for piece in (each for each in mask if has_lesion[each.axis][each.position]):
        replace(piece, values=np.isin(labels_of(piece), wanted)).copy_planes(planes, kept)
    return largest_among(kept, planes)


def _read_and_check(
    image: StreamedVolume, window: list[NDArray[np.intp]], plan: Plan
) -> tuple[NDArray[np.float32], list[str]] | None:
    """Return the voxels of a window and the scan's warnings, or None if only the whole scan can decide about these.

    The first pass measures each plane. The second takes the same samples as the checks take of a whole scan.
    """
    lowest = [np.full(size, np.inf, np.float32) for size in image.shape]
    highest = [-each for each in lowest]
    nonzero = 0
    for piece in image:
        values = piece.values.astype(np.float32)
        nonzero += int(np.count_nonzero(values))
        for axis, span, others in piece.spans():
            lowest[axis][span] = np.minimum(lowest[axis][span], values.min(axis=others))
            highest[axis][span] = np.maximum(highest[axis][span], values.max(axis=others))
    extremes = np.array([lowest[0].min(), highest[0].max()])
    if not (nonzero and np.isfinite(extremes).all()):
        return None

    ends = [np.flatnonzero((low != 0) | (high != 0))[[0, -1]] for low, high in zip(lowest, highest, strict=True)]
    grids = [window, coarse_planes(image.shape, nonzero), ends]
    parts = [np.empty([len(each) for each in planes], np.float32, order="F") for planes in grids]
    points = sampled_points(image.shape)
    sample = np.empty(len(points[0]), np.float32)
    has_third_value = [np.zeros(size, bool) for size in image.shape]
    for piece in image:
        piece.copy_points(points, sample)
        for planes, part in zip(grids, parts, strict=True):
            piece.copy_planes(planes, part)
        values = piece.values.astype(np.float32)
        for axis, span, others in piece.spans():
            low, high = (np.expand_dims(each[axis][span], others) for each in (lowest, highest))
            has_third_value[axis][span] |= ((values > low) & (values < high)).any(axis=others)

    inside, coarse, corners = parts
    is_padded = is_padded_by_sample(coarse, corners, extremes)
    if is_padded is None or sample.min() == sample.max() or any(map(may_have_gap, lowest, highest, has_third_value)):
        return None
    return inside, unlike_training_by_sample(sample, [Fault.PADDING] if is_padded else [], plan)
