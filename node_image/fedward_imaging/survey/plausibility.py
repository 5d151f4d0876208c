"""Warn of data that can be read, but is probably not what it is declared to be."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import compress

import numpy as np

from fedward_imaging.damage.faults import Fault
from fedward_imaging.datasets import CaseTable
from fedward_imaging.hounsfield import Scale
from fedward_imaging.survey.copied_channels import describe_copies
from fedward_imaging.survey.mask_faults import mask_faults
from fedward_imaging.survey.measurements import Measurement
from fedward_imaging.survey.scales import SPECK_RATIO, find_specks, size_in_voxels
from fedward_imaging.survey.statistics import MeasuredCase, counts_as_ct, lies_before
from fedward_protocol.datasets.channels import is_ct
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.text import any_of, listed

_NOT_HOUNSFIELD = {
    Scale.RAISED: "tissue lies near 1000 instead of 0, as if the intercept of -1024 was not applied",
    Scale.LOWERED: "tissue lies near -1000 instead of 0, as if the intercept of -1024 was applied twice",
    Scale.UNSIGNED: "almost no values are negative, which suggests a missing intercept, windowing or another modality",
    Scale.NARROW: "the values span less than 50, which suggests that they were normalised",
    Scale.WIDE: "many values lie beyond ±3100",
}
_MIN_EDGE_MM = 2.0
_MAX_EDGE_MM = 3000.0
"""The largest plausible edge of a volume in millimetres. A header with the wrong unit falls outside the limits."""
_MIN_TO_COMPARE = 4
_FAR_MORE = 5
_MAX_COVERAGE = 2 / 3
"""The share of a scan above which a label counts as covering most of it.

A large lesion can fill over half of an ultrasound image, at ten times the median.
"""

_Cases = Sequence[MeasuredCase]


def implausible(
    table: CaseTable, channels: Sequence[str], targets: Sequence[str], cases: _Cases, min_cases: int
) -> list[SiteFinding]:
    """Return warnings about implausible intensities, masks, spacings and sizes of a dataset's cases.

    The cases must be all 2D or all 3D. `targets` are the labels that the model is to learn.
    """
    if not cases:
        return []
    notices: list[SiteFinding] = []
    for index, name in enumerate(channels):
        notices += _intensities(table, name, index, cases, min_cases)
    notices += _damage(channels, cases)
    notices += _copied_channels(channels, cases)
    if table.has_masks:
        notices += _labels(table, targets, cases)
        notices += _coverage(cases)
        notices += _specks(list(table.label_values), targets, cases)
        notices += mask_faults(table, targets, channels, cases)
    notices += _masks_among_scans(cases)
    if len(cases[0].measurement.spacing) == 3:  # 2D formats store no orientation, and often no unit
        notices += _size(cases)
        notices += _sides(list(table.label_values), cases)
    return notices


def _about(cases: _Cases, code: Code, message: str, remedy: str) -> tuple[SiteFinding, ...]:
    return finding_about([case.name for case in cases], code, message, remedy)


def _intensities(table: CaseTable, name: str, index: int, cases: _Cases, min_cases: int) -> Iterator[SiteFinding]:
    cases = [case for case in cases if name not in case.lacks]
    scales = {scale: [case for case in cases if case.measurement.channels[index].scale is scale] for scale in Scale}
    message = f"channel {name} has the same value in every voxel"
    remedy = "Export it again, or leave the channel out of data.modalities."
    yield from _about(scales[Scale.CONSTANT], Code.CHANNEL_CONSTANT, message, remedy)
    if counts_as_ct(table, name, index, cases, min_cases):
        remedy = (
            "If it is a CT, convert it again with RescaleSlope and RescaleIntercept and without a window; "
            "otherwise rename the channel, so that it is not clipped like one."
        )
        for scale, evidence in _NOT_HOUNSFIELD.items():
            message = f"channel {name} is read as a CT, but does not look like Hounsfield units: {evidence}"
            yield from _about(scales[scale], Code.NOT_HOUNSFIELD, message, remedy)
    else:
        message = (
            f"channel {name} looks like Hounsfield units, but is not named as a CT; it is normalised per scan like "
            "MRI, so padding and field of view change its contrast"
        )
        remedy = (
            'Name the channel CT in dataset.json, as in {"channel_names": {"0": "CT"}}, or set the '
            "job's training.normalization to a window. If only some scans are CT, check them."
        )
        yield from _about(scales[Scale.HOUNSFIELD], Code.CT_NOT_DECLARED, message, remedy)


def _damage(channels: Sequence[str], cases: _Cases) -> Iterator[SiteFinding]:
    for fault in Fault:
        found = [
            (case.name, name)
            for case in cases
            for name, channel in zip(channels, case.measurement.channels, strict=False)
            if fault in channel.faults and (fault is Fault.GAP or not is_ct(name))
        ]
        code = Code.SLICES_BLANK if fault is Fault.GAP else Code.VALUES_EXTREME
        message = f"a channel {fault}: {listed(sorted({name for _, name in found}))}"
        remedy = "Export these scans again, or set them aside."
        if fault.is_repairable:
            remedy = (
                "Automatically configured jobs on whole scans correct this (training.robustScaling). For other jobs, "
                "export these scans again."
            )
        yield from finding_about(sorted({case for case, _ in found}), code, message, remedy)


def _copied_channels(channels: Sequence[str], cases: _Cases) -> Iterator[SiteFinding]:
    copies = [describe_copies(channels, case.measurement.equal_channels) for case in cases]
    pairs = tuple(sorted(set().union(*copies)))
    remedy = (
        "Export the missing sequence. If it was not acquired, delete the copy: a segmentation job can handle a "
        "missing channel."
    )
    for notice in _about(list(compress(cases, copies)), Code.CHANNEL_COPIED, any_of(pairs), remedy):
        yield notice.changed(alternatives=pairs)


def _labels(table: CaseTable, targets: Sequence[str], cases: _Cases) -> Iterator[SiteFinding]:
    expected = set(targets) - set(table.undrawn)
    absent = [
        name
        for index, name in enumerate(table.label_values)
        if name in expected and not any(case.measurement.voxels[index] for case in cases)
    ]
    empty = [case for case in cases if not case.measurement.voxels.any()]
    # In a pool, each case follows the declarations of its own site.
    may_be_healthy = {case.name for case in table.cases if table.home_of(case).description.missing_is_empty}
    is_healthy_cohort = len(empty) == len(cases) and all(case.name in may_be_healthy for case in cases)
    if absent and not is_healthy_cohort:
        message = f"no case has these declared labels: {listed(absent)}"
        remedy = (
            'If these structures are visible but not annotated, list them under "undrawn" in dataset.json. '
            "Otherwise the model learns to miss them."
        )
        yield SiteFinding.of(Code.LABEL_NEVER_DRAWN, len(cases), message, remedy, ())
    is_volume = len(cases[0].measurement.spacing) == 3
    skipping = {case.name for case in table.cases if case.skips_slices and is_volume}
    empty = [case for case in empty if case.name in skipping or case.name not in may_be_healthy]
    remedy = "Keep the cases that have nothing to segment, and remove those that have not been annotated yet."
    if skipping:
        # A scan without a mask file is declared to show nothing, so all of its slices are learnt and scored.
        blank = {case.name for case in table.cases if case.is_blank}
        healthy = [case for case in empty if case.name in blank]
        message = "scans without a mask are treated as all background in training and evaluation"
        yield from _about(healthy, Code.LABEL_MAP_EMPTY, message, remedy)
        empty = [case for case in empty if case.name not in blank]
        remedy = (
            'Because of "emptySlices": "undrawn", empty masks are not used for training or evaluation. Annotate '
            "or remove them."
        )
    yield from _about(empty, Code.LABEL_MAP_EMPTY, "the label map contains only background", remedy)
    if table.skips_slices and not any(case.measurement.has_gaps for case in cases):
        message = 'dataset.json has "emptySlices": "undrawn", but no mask has an empty slice between two annotated ones'
        remedy = "If the masks are complete, remove that line. If not, annotate several parallel slices of each scan."
        yield SiteFinding.of(Code.FIELDS_NOT_APPLIED, 1, message, remedy)


def _coverage(cases: _Cases) -> Iterator[SiteFinding]:
    """Warn about cases in which a label covers most of the scan, although it is small in the other cases."""
    if len(cases) < _MIN_TO_COMPARE or not len(cases[0].measurement.voxels):
        return
    shares = np.array([case.measurement.voxels / size_in_voxels(case.measurement) for case in cases])
    drawn = [label[label > 0] for label in shares.T]
    usual = np.array([np.percentile(each, 75, method="lower") if len(each) >= _MIN_TO_COMPARE else 1 for each in drawn])
    is_outlier = [row.any() for row in (shares > _MAX_COVERAGE) & (shares > _FAR_MORE * usual)]
    message = f"a label covers most of the scan, over {_FAR_MORE} times as much as it usually does"
    remedy = "View these masks with fedward data check --html. They may be inverted, or belong to another label."
    yield from _about(list(compress(cases, is_outlier)), Code.LABEL_COVERS_MOST, message, remedy)


def _specks(labels: Sequence[str], targets: Sequence[str], cases: _Cases) -> Iterator[SiteFinding]:
    specks = find_specks([case.measurement for case in cases]) & np.isin(labels, targets)
    names = listed(compress(labels, map(np.any, specks.T)))
    message = f"a mask is over {SPECK_RATIO} times smaller than its label's usual one: {names}"
    remedy = "View these masks with fedward data check --html. If one is a stray click, correct it."
    yield from _about(list(compress(cases, map(np.any, specks))), Code.LABEL_IS_SPECK, message, remedy)


def _masks_among_scans(cases: _Cases) -> Iterator[SiteFinding]:
    """Warn about scans that have only two or three values, as masks do, unless all scans are like that."""
    suspects = [case for case in cases if all(each.is_like_a_mask for each in case.measurement.channels)]
    message = "images are read as scans, but look like masks because they have only two or three values"
    remedy = 'Move them out of the folder, or set "scanPath" in dataset.json to a pattern that matches only the scans.'
    yield from _about(suspects if len(suspects) < len(cases) else [], Code.MASK_SUSPECTED, message, remedy)


def lost_geometry(measurements: Mapping[str, Measurement]) -> tuple[SiteFinding, ...]:
    """Warn about the volumes whose header has no position, if others have one. `measurements` are by case."""
    volumes = {name: each for name, each in measurements.items() if len(each.spacing) == 3}
    lost = [name for name, each in volumes.items() if not each.has_position]
    if len(lost) == len(volumes):
        # A dataset of bare arrays is consistent in itself.
        return ()
    message = "headers have no geometry, unlike those of the other scans, so their spacing and axes may be wrong"
    remedy = "Convert these scans again from their DICOM, and give their masks the same header."
    return finding_about(lost, Code.GEOMETRY_MISSING, message, remedy)


def _size(cases: _Cases) -> Iterator[SiteFinding]:
    odd = [case for case in cases if not _MIN_EDGE_MM <= max(case.measurement.extent) <= _MAX_EDGE_MM]
    message = (
        f"according to its header, the scan is smaller than {_MIN_EDGE_MM:g} mm or larger than {_MAX_EDGE_MM:g} mm"
    )
    remedy = "Unless this is microscopy, correct the spacing or its unit in the header."
    yield from _about(odd, Code.SPACING_IMPLAUSIBLE, message, remedy)


def _sides(labels: Sequence[str], cases: _Cases) -> Iterator[SiteFinding]:
    pairs = _right_and_left(labels)
    swapped = []
    for case in cases:
        present = [pair for pair in pairs if case.measurement.voxels[pair].all()]
        # The first axis runs towards the patient's right.
        wrong = sum(bool(lies_before(case.measurement, pair)[0, 1, 0]) for pair in present)
        if 2 * wrong > len(present):
            swapped.append(case)
    message = "according to the header, labels named left are on the patient's right, and vice versa"
    remedy = "View the scans with fedward data check --html, and correct their orientation or the labels."
    yield from _about(swapped, Code.SIDES_SWAPPED, message, remedy)


def _right_and_left(labels: Sequence[str]) -> list[list[int]]:
    """Return the indices of labels whose names differ only in the side, such as Kidney_R and Kidney_L."""
    opposite = {"right": "left", "r": "l", "rt": "lt"}
    spaced = [re.sub(r"(?<=[a-z])(?=[A-Z])", " ", name) for name in labels]
    indices = {tuple(re.split(r"[\W_]+", name.lower())): index for index, name in enumerate(spaced)}
    pairs = []
    for words, index in indices.items():
        mirrored = tuple(opposite.get(word, word) for word in words)
        if mirrored != words and mirrored in indices:
            pairs.append([index, indices[mirrored]])
    return pairs
