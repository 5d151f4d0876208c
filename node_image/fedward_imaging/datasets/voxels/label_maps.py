"""Read a case's labels into one map of whole numbers, from a label map, masks or segments."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Set
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.datasets.cases import IGNORE, MOST_LABELS, Case, Labels, Volume
from fedward_imaging.io.alignment import align
from fedward_imaging.io.formats import JPEG, ending_of
from fedward_imaging.io.image_file import ImageFile, unreadable
from fedward_imaging.io.reading import read_file
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.datasets.notices import NoticeCode
from fedward_protocol.reasons import Reason, RefusedError

_TOLERANCE = 1e-3
"""Scaled and resampled label maps have values such as 1.00000002."""
_WHITE = frozenset({255, 65535})
_CHUNK_VOXELS = 1 << 20
_MOST_PIXELS = 1 << 26
_MOST_EXACT_VALUES = 4
"""A picture with no more values was saved without loss, so each may be a label."""


@dataclass(frozen=True, slots=True)
class LabelMap:
    """A case's labels on their file's axes.

    Attributes:
        file: with one channel of whole numbers.
        legend: those numbers by label. Where masks overlap, a number stands for several labels.
        present: the data set's values that occur, and any stray ones.
    """

    file: ImageFile
    legend: Labels
    present: frozenset[int]
    findings: frozenset[NoticeCode] = frozenset()


def read_label_map(case: Case, labels: Labels, undrawn: tuple[str, ...] = ()) -> LabelMap:
    """Read a case's labels.

    Raises:
        RefusedError: LABEL_MISSING, LABEL_CONVENTION, CASE_UNREADABLE, AFFINE_MISMATCH.
    """
    if case.fault:
        raise RefusedError(*case.fault)
    if case.masks:
        return _read_masks(case, labels)
    if case.label is None:
        detail = (
            "expected labelsTr/CASE.nii.gz for imagesTr/CASE_0000.nii.gz, the file that dataset.json lists, "
            "CASE-seg.nii.gz, or CASE/segmentations/ORGAN.nii.gz"
        )
        raise RefusedError(Reason.LABEL_MISSING, detail)
    known = frozenset({0}).union(*labels.values())
    is_binary = len(known) == 2
    stored = known | {case.label.background} | (_WHITE if is_binary else set())
    file = read_file(case.label.path, stored)
    if labels and _is_named(file, labels):
        return _read_segments(file, labels, undrawn)
    findings: set[NoticeCode] = set()
    values = _drawn_values(file, case.label, stored, findings, is_binary=is_binary)
    present = distinct_values(values)
    is_black_and_white = file.is_raster and (present - {0} <= _WHITE or present <= {0, 1})
    if is_binary and is_black_and_white and not present <= known:
        values = (values > 0) * np.uint16(max(known))
        present = distinct_values(values)
    return LabelMap(replace(file, values=values[..., None]), labels, present, frozenset(findings))


def distinct_values(values: NDArray[Any]) -> frozenset[int]:
    """Return the values of a label map. It has long runs of one value, so only their starts are sorted."""
    flat = values.ravel(order="K")
    found = set()
    for start in range(0, flat.size, _CHUNK_VOXELS):
        chunk = flat[start : start + _CHUNK_VOXELS]
        changes = chunk[1:][chunk[1:] != chunk[:-1]]
        found |= {int(chunk[0]), *map(int, np.unique(changes))}
    return frozenset(found)


def is_almost_black_and_white(values: NDArray[Any]) -> bool:
    """Return whether an 8-bit picture is a mask of 0 and 255 that was compressed or resized."""
    if values.dtype != np.uint8 or values.size > _MOST_PIXELS:
        return False
    counts = np.bincount(values.ravel(order="K"), minlength=256)
    dark, bright = counts[:64], counts[64:]
    is_blurred = np.count_nonzero(counts) > _MOST_EXACT_VALUES and bright[:-1].any()
    return bool(is_blurred and dark[:24].sum() >= 0.85 * dark.sum() and bright[-48:].sum() >= 0.7 * bright.sum())


def _drawn_values(
    file: ImageFile, volume: Volume, stored: Set[int], findings: set[NoticeCode], *, is_binary: bool
) -> NDArray[Any]:
    """Return a label map's values with the background as 0, together with those of its further masks."""
    values = _whole_numbers(file, volume, is_binary=is_binary)
    if volume.background:
        is_one_bit = file.is_raster and volume.background in _WHITE and values.max() == 1
        background = 1 if is_one_bit else volume.background
        swapped = np.arange(MOST_LABELS, dtype=np.uint16)
        swapped[[0, background]] = background, 0
        values = swapped[values]
    for path in volume.further:
        other = read_file(path, stored)
        drawn = _drawn_values(other, replace(volume, path=path, further=()), stored, findings, is_binary=is_binary)
        added = align(replace(other, values=drawn[..., None]), file, ("a mask", "another mask"), findings)[..., 0]
        if is_binary and values.any():  # one file may be of 1 bit, and the other of 8
            added = (added > 0) * values.max()
        values = np.maximum(values, added)
    return values


def _whole_numbers(file: ImageFile, volume: Volume, *, is_binary: bool) -> NDArray[Any]:
    count = file.values.shape[3]
    if file.is_colour and (file.values != file.values[..., :1]).any():
        raise unreadable("a label map is in colour; save it with one grey value or palette index for each label")
    if count != 1 and volume.channel is None and not file.is_colour:
        raise unreadable(f"the label map has {count} volumes instead of one; merge them, or save a mask for each")
    values: NDArray[Any] = file.values[..., volume.channel or 0]
    if ending_of(volume.path.name) in JPEG:
        if not is_binary or 0 < values.max() < 128:
            raise unreadable("JPEG changes the values of labels, and suits only black and white masks; export PNG")
        return (values >= 128) * np.uint8(255)
    if is_binary and file.is_raster and is_almost_black_and_white(values):
        return (values >= 128) * np.uint8(255)
    if values.dtype in (np.uint8, np.uint16):
        return values
    if values.dtype.kind != "f" and values.min() >= 0 and int(values.max()) < MOST_LABELS:
        return values.astype(np.uint16)
    whole = np.empty(values.shape, np.uint16, order="F")
    for index in range(values.shape[2]):
        whole[..., index] = _rounded(values[..., index])
    return whole


def _rounded(values: NDArray[Any]) -> NDArray[Any]:
    rounded: NDArray[Any] = np.rint(values.astype(np.float32)).clip(0, MOST_LABELS - 1)
    is_odd = ~(np.abs(values - rounded) <= _TOLERANCE)
    if is_odd.any():
        odd = ", ".join(f"{value:g}" for value in np.unique(values[is_odd])[:3])
        raise unreadable(
            f"a label map holds {odd}; labels are whole numbers from 0 to {MOST_LABELS - 1}, so resample them with "
            "nearest neighbours"
        )
    return rounded


def _is_named(file: ImageFile, labels: Labels) -> bool:
    """Return whether the names of segments count. Of segments that nobody has named, the values count."""
    known = set(map(label_name, labels))
    names = [label_name(segment.name) for segment in file.segments]
    return any(name in known or not re.fullmatch(r"(segment|label)? ?\d+", name) for name in names)


def _read_segments(file: ImageFile, labels: Labels, undrawn: tuple[str, ...]) -> LabelMap:
    canvas = _Canvas(file, labels)
    absent = {name for name, values in labels.items() if len(values) == 1 and 0 not in values} - {IGNORE, *undrawn}
    described = 0
    for segment in file.segments:
        if not 0 <= segment.layer < file.values.shape[3]:
            raise unreadable("a segment lies in a layer that its file lacks; save the segmentation again")
        layer = file.values[..., segment.layer]
        mask = layer != 0 if segment.value is None else layer == segment.value
        described += int(np.count_nonzero(mask))
        if name := _label_for(segment.name, labels):
            canvas.paint(name, mask)
            absent.discard(name)
        elif label_name(segment.name) != "background" and mask.any():
            detail = 'a segment is named like none of the "labels" in dataset.json; rename it, or add the label'
            raise RefusedError(Reason.LABEL_CONVENTION, detail)
    if described < np.count_nonzero(file.values):
        raise RefusedError(Reason.LABEL_CONVENTION, "a segmentation has values of no segment; save it again")
    return canvas.finish({NoticeCode.SEGMENTS_ABSENT} if absent else set())


def _read_masks(case: Case, labels: Labels) -> LabelMap:
    named = [(_label_for(name, labels), volume) for name, volume in case.masks.items()]
    # A case without any of the wanted masks still needs a grid.
    wanted = [(name, volume) for name, volume in named if name] or named[:1]
    findings: set[NoticeCode] = set()
    canvas = None
    for name, volume in wanted:
        file = read_file(volume.path, _WHITE | {0, 1})
        canvas = canvas or _Canvas(file, labels)
        values = _drawn_values(file, volume, _WHITE | {0, 1}, findings, is_binary=True)
        if len(distinct_values(values) - {0}) > 1:
            detail = "a mask has several values besides 0; save a mask for each organ, or use a dataset.json"
            raise RefusedError(Reason.LABEL_CONVENTION, detail)
        if name:
            mask = align(replace(file, values=values[..., None]), canvas.file, ("a mask", "another mask"), findings)
            canvas.paint(name, mask[..., 0])
    assert canvas is not None
    return canvas.finish(findings)


def _label_for(name: str, labels: Labels) -> str | None:
    if name in labels:
        return name
    return next((label for label in labels if label_name(label) == label_name(name)), None)


class _Canvas:
    """Merges masks into one label map, with a number for each combination of labels that occurs."""

    def __init__(self, file: ImageFile, labels: Labels) -> None:
        self.file = replace(file, values=np.zeros((*file.grid.shape, 1), np.uint16, order="F"))
        self._labels = labels
        self._names = {min(values): frozenset({name}) for name, values in labels.items() if len(values) == 1}
        self._names[0] = frozenset()
        self._numbers = {names: number for number, names in self._names.items()}
        taken = frozenset().union(*labels.values())
        self._free = (number for number in range(1, MOST_LABELS) if number not in taken)

    def paint(self, name: str, mask: NDArray[Any]) -> None:
        for index in np.flatnonzero(mask.any(axis=(0, 1))):
            # Transposed, both are in memory order.
            plane = self.file.values[:, :, index, 0].T
            inside = mask[:, :, index].T != 0
            before = plane[inside]
            numbers = sorted(distinct_values(before))
            after = np.array([self._number(self._names[number] | {name}) for number in numbers], np.uint16)
            plane[inside] = after[np.searchsorted(numbers, before)]

    def finish(self, findings: set[NoticeCode]) -> LabelMap:
        painted = defaultdict(set)
        for number in distinct_values(self.file.values):
            for name in self._names[number]:
                painted[name].add(number)
        # A label of several values includes the labels that it is made of.
        legend = {
            label: values.union(*(numbers for name, numbers in painted.items() if self._labels[name] <= values))
            for label, values in self._labels.items()
        }
        present = frozenset({0}).union(*(self._labels[name] for name in painted))
        return LabelMap(self.file, legend, present, frozenset(findings))

    def _number(self, names: frozenset[str]) -> int:
        if names not in self._numbers:
            number = next(self._free, None)
            if number is None:
                raise unreadable(f'masks overlap in more than {MOST_LABELS - 1} ways; choose fewer "labels"')
            self._numbers[names] = number
            self._names[number] = names
        return self._numbers[names]
