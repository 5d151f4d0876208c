"""Read only the part of a new scan that a classifier of lesions sees, so that memory does not grow with the rest.

This is a shortcut for `read_lesion` and `unlike_training`, with the same crop and the same warnings. It refuses
nothing: a case that is unusual in any way is left to them. Training has no such shortcut, because it compares whole
scans to find copies.
"""

from __future__ import annotations

import math
from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.classification.lesion_crop import window_around
from fedward_imaging.classification.pictures import crop_of_lesion
from fedward_imaging.damage.faults import has_blank_slices
from fedward_imaging.datasets import Case, LesionLabels, Volume, wanted_channels
from fedward_imaging.datasets.checking import Lesion, Scan, distinct_values, largest_among, numbers_of, planes_around
from fedward_imaging.hounsfield import sampled_points
from fedward_imaging.io.grids import coincide
from fedward_imaging.io.streaming import Slice, StreamedVolume, stream_volume
from fedward_imaging.training.plausibility import unlike_training
from fedward_protocol.findings import Code, Finding
from fedward_protocol.plan import Plan
from fedward_protocol.plan.scaling import normalization_of
from fedward_protocol.reasons import RefusedError


def read_window(case: Case, plan: Plan) -> tuple[Scan, list[Finding]] | None:
    """Return the part of a scan around its lesion, without labels, and `unlike_training` of the whole scan.

    The result is None if the case must be read whole.
    """
    if not (case.label and case.lesion and (volumes := _open(case, case.label, plan))):
        return None
    image, mask = volumes
    try:
        lesion = _find_lesion(mask, case.label, case.lesion)
        found = _read_around(lesion, image) if lesion else None
    except RefusedError:
        return None
    if found is None:
        return None
    scan, sample = found
    crop = crop_of_lesion(scan, plan)
    if sample.min() == sample.max() or has_blank_slices(crop[0]):
        return None
    warnings = unlike_training(sample.reshape(1, -1, 1, 1), None, plan, crop)
    if warnings and normalization_of(plan)[0].method == "window":  # they quote the range of all voxels
        return None
    return replace(scan, findings=scan.findings | mask.header.findings), warnings


def _open(case: Case, label: Volume, plan: Plan) -> tuple[StreamedVolume, StreamedVolume] | None:
    """Open a scan of one channel and its label map, if they share a grid and their values count as they are stored."""
    channel, *further = wanted_channels(plan.data)
    volume = case.images.get(channel)
    if further or volume is None or volume.channel:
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
        return numbers_of(mask.as_file(piece), volume).reshape(piece.values.shape)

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


def _read_around(lesion: Lesion, image: StreamedVolume) -> tuple[Scan, NDArray[np.float32]] | None:
    """Return the window around a lesion and the scan's values at its `sampled_points`, unless any is not finite."""
    affine = image.header.affine.copy()
    window = window_around(lesion.box, image.shape, affine)
    values = np.empty([len(planes) for planes in window], np.float32, order="F")
    points = sampled_points(image.shape)
    sample = np.empty(len(points[0]), np.float32)
    with np.errstate(over="ignore"):
        for piece in image:
            if not np.isfinite(piece.values.astype(np.float32)).all():
                return None
            piece.copy_planes(window, values)
            piece.copy_points(points, sample)

    corner = [int(planes[0]) for planes in window]
    box = tuple(slice(span.start - at, span.stop - at) for span, at in zip(lesion.box, corner, strict=True))
    affine[:, 3] = affine @ [*corner, 1]
    findings = image.header.findings
    if lesion.has_others:
        findings |= {Code.SEVERAL_LESIONS}
    labels = np.zeros(values.shape, np.uint16)
    scan = Scan(values[None], labels, affine, findings=findings, lesion=lesion._replace(box=box))
    return replace(scan, has_position=image.header.has_position), sample
