"""Split the slices of a series that holds several volumes: by echo, b-value, time point and so on."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import Any, TypeAlias

import numpy as np

from fedward_import.dicom.errors import DicomError
from fedward_import.dicom.frames import Frame
from fedward_import.dicom.geometry import SAME_POSITION_MM, axes_of, depths_of, group_depths, is_even
from fedward_import.dicom.series import Slice

Parts: TypeAlias = dict[str | float, list[Slice]]


def by_position(slices: Sequence[Slice]) -> list[list[Slice]]:
    """Group parallel slices by their position, in ascending order."""
    depths = depths_of([each.frame for each in slices])
    return [[slices[index] for index in group] for group in group_depths(depths)]


def _by(slices: list[Slice], key: Callable[[Frame], Any]) -> Parts:
    parts = defaultdict(list)
    for each in slices:
        parts[key(each.frame)].append(each)
    return {value: parts[value] for value in sorted(parts, key=lambda value: (isinstance(value, str), value))}


def _numbered(parts: Parts) -> Parts:
    return dict(enumerate(parts.values(), 1))


def _orientations(slices: list[Slice]) -> Parts:
    names = {
        orientation: ("sagittal", "coronal", "axial")[int(np.abs(axes_of(orientation)[2]).round(2).argmax())]
        for orientation in {each.frame.orientation for each in slices}
    }
    return _by(slices, lambda frame: names[frame.orientation])


def _components(slices: list[Slice]) -> Parts:
    return _by(slices, lambda frame: frame.component)


def _b_values(slices: list[Slice]) -> Parts:
    stated = {each.frame.b_value for each in slices} - {None}

    def b_value(frame: Frame) -> str | int:
        if frame.b_value is not None:
            return frame.b_value
        # Toshiba and Canon state a b-value only for the weighted images.
        return 0 if stated and 0 not in stated and "DERIVED" not in frame.image_type else "none"

    return _by(slices, b_value)


def _echoes(slices: list[Slice]) -> Parts:
    times = [each.frame.echo[0] for each in slices]
    share_a_position = any(len({each.frame.echo for each in group}) > 1 for group in by_position(slices))
    if not share_a_position and max(times) <= 1.1 * min(times):  # the time of one echo may vary with the slice
        return {1: slices}
    return _numbered(_by(slices, lambda frame: frame.echo))


def _acquisitions(slices: list[Slice]) -> Parts:
    """Split slices by acquisition number if the acquisitions cover the same part of the body.

    Acquisitions that follow each other along the body, and interleaved MR slices, stay one volume.
    """
    depths = depths_of([each.frame for each in slices])
    numbers = np.array([each.frame.moment.acquisition for each in slices])
    blocks = [depths[numbers == number] for number in set(numbers)]
    extents = sorted((block.min(), block.max()) for block in blocks if len(block) > 1)
    overlap = any(start <= end + SAME_POSITION_MM for (_, end), (start, _) in pairwise(extents))
    is_interleaved_mr = slices[0].header.info.modality == "MR" and is_even(np.sort(depths))
    if not overlap or is_interleaved_mr:
        return {1: slices}
    return _numbered(_by(slices, lambda frame: frame.moment.acquisition))


def _time_points(slices: list[Slice]) -> Parts:
    positions = by_position(slices)
    counts = {len(group) for group in positions}
    if counts == {1}:
        return {1: slices}
    if len(counts) > 1:
        raise DicomError(
            f"some positions have {max(counts)} images and others {min(counts)}, so slices are missing or several "
            "scans are mixed; export the whole series again"
        )
    for group in positions:
        if len({_time(each) for each in group}) < len(group):
            raise DicomError("different images share a position, and nothing gives their order; export each scan alone")
        group.sort(key=_time)
    return {number: list(volume) for number, volume in enumerate(zip(*positions, strict=True), 1)}


def _time(each: Slice) -> tuple[Any, ...]:
    return *each.frame.moment, each.frame.index


DIMENSIONS: dict[str, Callable[[list[Slice]], Parts]] = {
    "orientation": _orientations,
    "component": _components,
    "bValue": _b_values,
    "echo": _echoes,
    "acquisition": _acquisitions,
    "timePoint": _time_points,
}
"""The functions that split a series into volumes, by dimension, in the order in which they are applied."""
