"""Aggregate the measurements of a site's cases. As in nnU-Net's fingerprint, every case has the same weight."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import compress

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.datasets import UNNAMED_CHANNEL, CaseTable
from fedward_imaging.datasets.regions import share_values
from fedward_imaging.hounsfield import Scale
from fedward_imaging.survey.measurements import Measurement
from fedward_imaging.survey.scales import find_specks, judge_image_sizes
from fedward_protocol.datasets.channels import is_ct
from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.datasets.statistics import (
    SHARE_ON_EACH_SIDE,
    ChannelStatistics,
    LabelStatistics,
    Statistics,
    TargetStatistics,
)

_DIGITS = 3
_SIMILAR_SIZE = 2.5
"""Largest ratio of the volumes of two labels that mirroring could turn into each other."""
_CONSISTENT = 0.75
"""Two labels count as a left-right pair only if they lie in the same order in this share of the patients with both."""


@dataclass(frozen=True, slots=True)
class MeasuredCase:
    """A usable case, with its labels measured in the order of `label_values`, and the channels that it lacks."""

    name: str
    patient: str
    measurement: Measurement
    lacks: tuple[str, ...] = ()


def summarise(
    table: CaseTable,
    channels: Sequence[str],
    cases: Sequence[MeasuredCase],
    min_cases: int = 0,
    targets: Sequence[TargetStatistics] = (),
) -> Statistics | None:
    """Return rounded aggregates, none of them over fewer than `min_cases` patients; None if there are fewer.

    Args:
        table: the dataset.
        channels: the names of the measured channels.
        cases: the measured cases, which are all 2D or all 3D.
        min_cases: the smallest number of patients behind a value; 0 if the statistics stay at the site.
        targets: the counts of classes.

    Raises:
        ValidationError: channels or labels are too many for a job, or their names too long.
    """
    min_holders = max(min_cases, 2) if min_cases else 0
    min_cases = max(min_cases, 1)
    if not cases or is_small_group(_patients(cases), min_cases):
        return None
    measured = []
    incomplete = []
    of_whole_scans = []
    for index, name in enumerate(channels):
        holders = [case for case in cases if name not in case.lacks]
        is_rare = _patients(holders) < min_cases
        if not is_rare:
            channel, is_foreground = _channel(table, name, index, holders, min_cases)
            measured.append(channel)
            if table.label_values and not is_foreground:
                of_whole_scans.append(name)
        if is_rare or _patients(case for case in cases if name in case.lacks) >= min_cases:
            incomplete.append(name)
    if not measured:
        return None
    spacings = [case.measurement.spacing for case in cases]
    measurements = [case.measurement for case in cases]
    specks = find_specks(measurements)
    labels = []
    for index, name in enumerate(table.label_values):
        labels.append(_label(table, name, index, cases, min_cases, specks[:, index]))
    declares_overlap = share_values(table.labels)
    # Separate masks could overlap, but often do not.
    masks_overlap = not declares_overlap and any(case.measurement.overlapping for case in cases)
    named = [label for label in labels if _may_be_named(table, label.name, cases, min_holders)]
    names = {label.name for label in named}
    # Under minCases, the warning about such labels describes too few patients to leave the site.
    has_unnamed_labels = min_cases > 1 and len(named) < len(labels)
    could_overlap = len(labels) > 1 and not declares_overlap and (masks_overlap or _has_separate_masks(table))
    if masks_overlap and not table.declares_order:
        # The largest comes first, so that an organ does not cover its tumour.
        totals = np.sum([case.measurement.voxels for case in cases], axis=0)
        labels = [labels[index] for index in np.argsort(-totals, kind="stable")]
    return Statistics(
        format=table.format,
        cases=len(cases),
        patients=_patients(cases),
        spacing=percentile(spacings, 50),
        fine_spacing=percentile(spacings, 10),
        coarse_spacing=percentile(spacings, 90),
        extent=percentile([case.measurement.extent for case in cases], 50),
        nonzero_fraction=round(float(np.median([case.measurement.nonzero_fraction for case in cases])), 2),
        channels=tuple(measured),
        incomplete_channels=tuple(incomplete),
        labels=tuple(label for label in labels if label.name in names),
        overlapping=declares_overlap or masks_overlap,
        sided_axes=_sided_axes(cases, min_cases),
        targets=tuple(targets),
        layers=tuple(label.value for label in named) if could_overlap else (),
        image_sizes=judge_image_sizes(measurements, [case.patient for case in cases], min_cases),
        whole_scan_channels=tuple(of_whole_scans),
        has_unnamed_labels=has_unnamed_labels or None,
    )


def _has_separate_masks(table: CaseTable) -> bool:
    """Return whether the kind of files lets labels overlap: a mask for each label, or 3D Slicer's segments."""
    has_segments = any(path.name.lower().endswith(".seg.nrrd") for case in table.cases for path in case.files)
    return table.overlapping or has_segments or any(case.masks for case in table.cases)


def percentile(rows: Sequence[Sequence[float]], percent: float) -> tuple[float, ...]:
    """Return a percentile of each column of `rows`, rounded to three significant digits."""
    return tuple(_rounded(value, value) for value in np.percentile(rows, percent, axis=0).tolist())


def _rounded(value: float, scale: float) -> float:
    """Round `value` to the decimal place of the third significant digit of `scale`."""
    if scale == 0:
        return 0.0
    return round(value, _DIGITS - 1 - math.floor(math.log10(abs(scale)))) or 0.0


def _patients(cases: Iterable[MeasuredCase]) -> int:
    return len({case.patient for case in cases})


def counts_as_ct(table: CaseTable, name: str, index: int, cases: Sequence[MeasuredCase], min_cases: int) -> bool:
    """Return whether a channel is named as a CT, or has no name and is learnt from in Hounsfield units.

    Fewer than `min_cases` patients with other scans do not change the result, because it leaves the site.
    """
    if is_ct(name):
        return True
    if name != UNNAMED_CHANNEL or not (table.has_masks or table.targets):
        return False
    evident = [case for case in cases if case.measurement.channels[index].scale is Scale.HOUNSFIELD]
    others = [case for case in cases if not case.measurement.channels[index].scale.fits_ct]
    return 2 * len(evident) > len(cases) and _patients(others) < max(min_cases, 1)


def _channel(
    table: CaseTable, name: str, index: int, cases: Sequence[MeasuredCase], min_cases: int
) -> tuple[ChannelStatistics, bool]:
    """Return a channel's intensities, and whether they are those within the labels instead of those of whole scans."""
    calibrated = [case for case in cases if case.measurement.channels[index].scale.fits_ct]
    hounsfield = counts_as_ct(table, name, index, cases, min_cases) and 2 * len(calibrated) > len(cases)
    # One scan without its intercept would widen the window of all sites.
    usable = calibrated if hounsfield else cases
    labelled = [case for case in usable if case.measurement.channels[index].labelled]
    is_foreground = _patients(labelled) >= min_cases
    if _patients(usable) >= min_cases:
        cases = usable
    channels = [case.measurement.channels[index] for case in cases]
    if is_foreground:
        parts = [each.labelled for each in channels if each.labelled]
    else:
        parts = [each.whole for each in channels]
    means = [part.mean for part in parts]
    mean = float(np.mean(means))
    std = math.sqrt(np.mean([part.variance for part in parts]) + np.var(means))
    quantiles = np.concatenate([part.quantiles for part in parts], dtype=np.float64)
    lower, upper = np.percentile(quantiles, [0.5, 99.5]).tolist()
    scale = std or mean
    # Among MRI of very different ranges the lower end is far below the deviation, and would be rounded to 0.
    lower_scale = min(scale, lower) if lower > 0 else scale
    channel = ChannelStatistics(
        name=name,
        hounsfield=hounsfield,
        mean=_rounded(mean, scale),
        std=_rounded(std, scale),
        lower=min(_rounded(lower, lower_scale), _rounded(upper, scale)),
        upper=_rounded(upper, scale),
    )
    return channel, is_foreground


def _label(
    table: CaseTable, name: str, index: int, cases: Sequence[MeasuredCase], min_cases: int, specks: NDArray[np.bool_]
) -> LabelStatistics:
    containing = [case for case in cases if case.measurement.voxels[index]]
    lacking = [case for case in cases if not case.measurement.voxels[index]]
    # One stray click would lower the mean Dice enough to change the plan's resolution.
    usual = [case for case in compress(cases, ~specks) if case.measurement.voxels[index]]
    is_rare = is_small_group(_patients(usual), min_cases)
    # The number of all cases is shared, so the count would also reveal how many lack the label.
    hides_count = is_small_group(_patients(containing), min_cases, others=_patients(lacking))
    in_pieces = [case for case in containing if _has_pieces(case, index)]
    hides_pieces = is_small_group(_patients(in_pieces), min_cases)
    shapes = [shape for case in usual for shape in case.measurement.shapes[index : index + 1] if shape]
    is_described = bool(shapes) and not is_rare
    thickness = float(np.median([shape.thickness for shape in shapes])) if is_described else None
    kept_dice = np.mean([shape.kept_dice for shape in shapes], axis=0).round(2).tolist() if is_described else None
    return LabelStatistics(
        name=name,
        value=table.label_values[name],
        drawn=name not in table.undrawn,
        cases=None if hides_count else len(containing),
        one_piece=not in_pieces if is_described and not hides_pieces else None,
        thickness=float(f"{thickness:.1g}") if thickness else None,
        kept_dice=kept_dice,
        two_sided_axes=_two_sided_axes(usual, index, min_cases) if is_described else None,
    )


def _two_sided_axes(cases: Sequence[MeasuredCase], index: int, min_cases: int) -> tuple[int, ...]:
    """Return the axes along which enough patients have a label on each side of the scan's middle.

    A label that lies across the middle is on both sides. Fewer than `min_cases` patients on a side change nothing, so
    the result does not show a patient whose organs lie the other way round.
    """
    needed = max(SHARE_ON_EACH_SIDE * _patients(cases), min_cases)
    axes = []
    for axis, _ in enumerate(cases[0].measurement.spacing):
        below, above = set(), set()
        for case in cases:
            measured = case.measurement
            offset = measured.centres[index, axis] - measured.middle[axis]
            reach = max(measured.spreads[index, axis], measured.spacing[axis] / 2)
            if offset <= reach:
                below.add(case.patient)
            if offset >= -reach:
                above.add(case.patient)
        if min(len(below), len(above)) >= needed:
            axes.append(axis)
    return tuple(axes)


def _has_pieces(case: MeasuredCase, index: int) -> bool:
    return any(shape and not shape.is_one_piece for shape in case.measurement.shapes[index : index + 1])


def _may_be_named(table: CaseTable, name: str, cases: Sequence[MeasuredCase], min_cases: int) -> bool:
    """Return whether a label's name may leave the site.

    A name that was taken from the files of fewer than `min_cases` patients may not, because it could be a patient's
    name.
    """
    holders = table.named_by.get(name)
    return holders is None or _patients(case for case in cases if case.name in holders) >= min_cases


def _sided_axes(cases: Sequence[MeasuredCase], min_cases: int) -> tuple[int, ...]:
    """Return the axes along which two labels of similar size lie side by side, in one order for most patients."""
    count = len(cases[0].measurement.voxels)
    together = np.zeros((count, count, 1), np.int32)
    similar = np.zeros((count, count, 1), np.int32)
    ordered = np.zeros((count, count, 3), np.int32)
    # Each patient counts once, with the case that shows most labels.
    ranked = sorted(cases, key=lambda case: int(np.count_nonzero(case.measurement.voxels)))
    for each in {case.patient: case.measurement for case in ranked}.values():
        present = np.flatnonzero(each.voxels)
        pairs = np.ix_(present, present)
        ratios = np.divide.outer(each.voxels[present], each.voxels[present])
        together[pairs] += 1
        similar[pairs] += (np.maximum(ratios, ratios.T) <= _SIMILAR_SIZE)[..., None]
        ordered[pairs] += lies_before(each, present.tolist())
    is_sided = (ordered >= min_cases) & (ordered >= _CONSISTENT * together) & (2 * similar >= together)
    return tuple(np.flatnonzero(is_sided.any(axis=(0, 1))).tolist())


def lies_before(measurement: Measurement, labels: list[int]) -> NDArray[np.bool_]:
    """Return a boolean array (labels, labels, axes) that says which labels lie before which, along each axis.

    The entry [a, b, axis] is True if the centre of label b has a higher coordinate than that of label a, by more than
    the two labels' spreads together, and if they are offset mainly along that axis.
    """
    centres = measurement.centres[labels]
    spreads = measurement.spreads[labels]
    offsets = centres[None] - centres[:, None]
    is_clear = offsets > spreads[None] + spreads[:, None]
    is_main = offsets >= 0.8 * np.abs(offsets).max(axis=2, keepdims=True)
    return np.asarray(is_clear & is_main)
