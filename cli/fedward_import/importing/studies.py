"""Decide which files are one examination, although their Study Instance UIDs differ."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence

from fedward_import.dicom.headers import Header, SeriesInfo
from fedward_import.dicom.series import Series
from fedward_protocol.datasets.identifiers import loose


def study_key(info: SeriesInfo) -> str:
    """Return the key that groups files into a study: the patient's ID and the study's UID."""
    return ascii((loose(info.patient_id), info.study_uid or info.series_uid))


def sitting_key(info: SeriesInfo) -> str:
    """Return the key that groups scans by patient, date and frame of reference; "" without a frame of reference."""
    return ascii((loose(info.patient_id), info.study_date, info.frame_of_reference)) if info.frame_of_reference else ""


def kind_key(info: SeriesInfo) -> str:
    """Return the key by which a repeated scan is recognised: its modality and description."""
    return ascii((info.modality, info.description))


def complement_each_other(kinds: Collection[Collection[str]]) -> bool:
    """Return whether studies with one patient, date and frame of reference are parts of one examination, as PET and CT.

    `kinds` has the kinds of series of each study, and no kind may occur in two. Studies that repeat a kind are separate
    visits, or even patients, to which a program has given one frame of reference.
    """
    return len(set().union(*kinds)) == sum(map(len, kinds))


def are_one_volume(parts: Collection[Sequence[Header]]) -> bool:
    """Return whether the files of one series that carry different study UIDs together form a single volume.

    `parts` has the files of each study. Parts that repeat the same slices are separate scans instead.
    """
    frames = [[frame for header in part for frame in header.frames if frame.is_cross_section] for part in parts]
    if not any(frames):
        return False
    if all(len(own) <= 1 for own in frames):
        return True
    positions = [{frame.position for frame in own} for own in frames]
    are_disjoint = len(set().union(*positions)) == sum(map(len, positions))
    return are_disjoint and len({sitting_key(header.info) for part in parts for header in part}) == 1


def group_studies(series: Iterable[Series]) -> list[list[Series]]:
    """Group series into examinations in memory: by study, and across studies that belong together, as PET and CT.

    The import's catalogue applies the same rule to exports that are too large for memory.
    """
    studies: dict[str, list[Series]] = defaultdict(list)
    sittings: dict[str, dict[str, set[str]]] = defaultdict(lambda: defaultdict(set))
    for each in series:
        sitting = sitting_key(each.info)
        study = study_key(each.info) if each.info.study_uid or not sitting else sitting
        studies[study].append(each)
        if sitting and each.info.kind == "image":
            sittings[sitting][study].add(kind_key(each.info))
    for kinds in sittings.values():
        keys = [key for key in kinds if key in studies]
        if keys and complement_each_other(kinds.values()):
            studies[keys[0]] = [each for key in keys for each in studies.pop(key)]
    return list(studies.values())
