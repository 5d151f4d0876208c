"""Find volumes whose slices are filed as series of their own, by a cardiac scanner or by an anonymiser."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Hashable, Sequence
from pathlib import PurePath

import numpy as np

from fedward_import.dicom.errors import DicomError
from fedward_import.dicom.geometry import depths_of, group_depths
from fedward_import.dicom.headers import Header
from fedward_protocol.datasets.identifiers import loose

_MIN_SLICES = 3
_WIDEST_GAP = 1.5
"""The widest gap within a volume, in slice thicknesses.

Slices further apart are single images, such as maps of the heart's base and apex.
"""

_CLUES: tuple[Callable[[Header], Hashable], ...] = (
    lambda header: (header.info.study_uid, header.info.description, header.info.series_number),
    lambda header: (header.info.study_uid, header.info.description),
    lambda header: (header.info.study_uid, re.sub(r"\d+\W*$", "", header.info.description)),
    lambda header: (PurePath(str(header.source)).parent, header.info.description, header.info.series_number),
)
"""Functions that give the header values which the slices of one volume may share, the most reliable first.

One ignores a number at the end of the description, because Siemens names slices like sax_b1 and sax_b2.
"""


def is_one_slice(headers: Sequence[Header]) -> bool:
    """Return whether some files show one cross-section, once or over time."""
    frames = [frame for header in headers for frame in header.frames]
    if any(not header.frames for header in headers):
        return False
    return all(frame.is_cross_section and frame.position == frames[0].position for frame in frames)


def join_scattered(series: dict[str, list[Header]]) -> dict[str, list[Header]]:
    """Merge single-slice series that together form one volume. The merged series keeps the first of their keys."""
    joined = dict(series)
    single = sorted(key for key, headers in series.items() if is_one_slice(headers))
    for clue in _CLUES:
        groups = defaultdict(list)
        for key in single:
            groups[clue(series[key][0]), _likeness(series[key][0])].append(key)
        for keys in groups.values():
            if _form_a_stack([series[key][0] for key in keys]):
                joined[keys[0]] = [header for key in keys for header in joined.pop(key)]
                single = sorted(set(single) - set(keys))
    return joined


def _likeness(header: Header) -> Hashable:
    info = header.info
    frame = header.frames[0]
    patient = (loose(info.patient_id), loose(info.patient_name), info.birth_date, info.sex, info.age, info.study_date)
    geometry = tuple(round(value, 2) for value in (*frame.orientation, *frame.spacing))
    return patient, info.modality, info.image_type, header.format.rows, header.format.columns, geometry


def _form_a_stack(headers: list[Header]) -> bool:
    """Return whether slices lie next to each other along one line, although some may be missing."""
    if len(headers) < _MIN_SLICES:
        return False
    frames = [header.frames[0] for header in headers]
    try:
        depths = depths_of(frames)
    except DicomError:  # reported for each series
        return False
    firsts = [group[0] for group in group_depths(depths)]
    if len(firsts) < _MIN_SLICES:
        return False
    offsets = np.array([frame.position for frame in frames]) - frames[firsts[0]].position
    direction = offsets[firsts[-1]] / np.linalg.norm(offsets[firsts[-1]])
    is_in_line = np.linalg.norm(np.cross(offsets, direction), axis=1).max() <= max(frames[0].spacing, default=1)
    thickness = max(frames[0].thickness, frames[0].declared_gap)
    are_adjacent = not thickness or np.median(np.diff(depths[firsts])) <= _WIDEST_GAP * thickness
    return bool(is_in_line and are_adjacent)
