"""Find the level of folders that stand for patients. Level 1 lies directly in the dataset's folder."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Sequence
from pathlib import Path

from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.parsing.split_names import OF_IMAGES, split_within
from fedward_imaging.datasets.parsing.words import Words, folder_words, folders_of, pieces_of
from fedward_imaging.datasets.tables.columns import PERHAPS_SPLIT
from fedward_protocol.datasets.classes import class_name

_MIN_PATIENTS = 3
MANY_PATIENTS = 10
HANDFUL = 5
"""So few scans may be taken for one patient's, however small the site is."""
_MIN_NAMED = 6
"""The fewest folders without numbers that can be patients. Fewer are more likely classes or centres."""
_FEW_SCANS = 20
_MAX_SCANS = 1000
"""Folders with more scans on average may as well be portions of a dataset. With few folders, `_FEW_SCANS` applies."""
_PART = re.compile("part|batch|chunk")
_PATIENT = re.compile(r"(p|pt|pat|patient|sub|subj|subject|participant|case)[\W_]*\d.*", re.IGNORECASE)
_SUBJECT = re.compile(r"sub-[a-z\d]+|(patient|subject|participant)[\W_]*\d+", re.IGNORECASE)
"""Matches a folder that can only be one person's, unlike case_1, which may be a visit."""
_BIDS_FILE = re.compile(r"sub-[^_]+(?=_)")
_PERIOD = re.compile(r"([^\W\d_]+[\W_]*)?(19[89]|20[0-3])\d([\W_]?(0[1-9]|1[0-2]|q[1-4])|[\W_]\D+)?", re.IGNORECASE)
_PLACE = re.compile(r"(site|cent(er|re)|hospital|clinic|scanner|vendor|cohort)(?=[\W_\d])\D*\d*\D*", re.IGNORECASE)
"""Matches the folder of a centre, such as site1. A name with a second number, such as site1_007, is a patient."""


def is_too_large(group: int, site: int) -> bool:
    """Return whether a guess may not take `group` of a `site`'s cases for one patient.

    A wrong guess about a small group only makes the split coarser. A large one may be a centre or a class, which would
    then be missing from training, or be all that is tested.
    """
    return group > max(HANDFUL, site / MANY_PATIENTS)


def are_parts(names: Sequence[str]) -> bool:
    """Return whether all folder names look like numbered portions of a dataset, such as fold_0 or images_part_1.

    Such folders do not stand for patients.
    """

    def is_part(name: str) -> bool:
        pieces = [piece for word in folder_words(name) for piece in pieces_of(word)]
        is_named = any(each.fullmatch(piece) for piece in pieces for each in (OF_IMAGES, PERHAPS_SPLIT, _PART))
        return is_named and pieces[-1].isdecimal()

    return all(map(is_part, names))


def are_named_patients(names: Collection[str]) -> bool:
    """Return whether folders are named like P01 or patient_7."""
    return all(map(_PATIENT.fullmatch, names))


def are_collections(names: Collection[str]) -> bool:
    """Return whether folders are named like years, months or centres, which usually hold many patients."""
    return not are_named_patients(names) and all(_PERIOD.fullmatch(name) or _PLACE.fullmatch(name) for name in names)


def are_surely_patients(members: Sequence[tuple[Case, str]]) -> bool:
    """Return whether it is safe to assume that each folder holds one patient. `members` pairs cases with folder names.

    It is safe if there are many folders or one for each case, if they are named like P01, or if each case's file name
    contains the name of its folder.
    """
    names = {name for _, name in members}
    are_repeated = all(name in case.files[0].name for case, name in members)
    return len(names) >= min(MANY_PATIENTS, len(members)) or are_named_patients(names) or are_repeated


def may_be_portions(root: Path, members: Sequence[tuple[Case, str]]) -> bool:
    """Return whether folders hold so many scans that each may hold many patients, and nothing rules that out.

    `members` pairs cases with the names of their folders. A patient's tiles are as many.
    """
    count = len({name for _, name in members})
    if not _are_large(count, len(members) / count):
        return False
    if not are_surely_patients(members):
        return True
    # In p10/p10000032/ the inner folder is the patient, and in P01/slide_1/ the outer one.
    inner = _patient_counts(root, [case for case, _ in members], may_be_named=False)
    return any(other > count for other in inner.values())


def _are_large(folders: int, mean_scans: float) -> bool:
    return mean_scans > (_MAX_SCANS if folders >= MANY_PATIENTS else _FEW_SCANS)


def hold_several_subjects(root: Path, cases: Sequence[Case], names: Sequence[str | None]) -> bool:
    """Return whether folders are centres, because they hold several people such as sub-01 and sub-02.

    `names` has the name of each case's folder. The result is False unless the people's own names tell them apart.
    """
    members = set()
    are_in_file_names = True
    for case, name in zip(cases, names, strict=False):
        if not name or not case.files:
            continue
        in_file = _BIDS_FILE.match(case.files[0].name)
        subject = in_file or next(filter(None, map(_SUBJECT.fullmatch, folders_of(root, case.files[0]))), None)
        if subject is None or _SUBJECT.fullmatch(name):
            return False
        members.add((name, subject[0]))
        are_in_file_names = are_in_file_names and in_file is not None
    are_distinct = are_in_file_names or len({subject for _, subject in members}) == len(members)
    return are_distinct and len({name for name, _ in members}) < len(members)


def grouping_folders(root: Path, cases: Sequence[Case]) -> list[str | None]:
    """Return for each case the name of the folder that seems to be its patient.

    The result is empty if no level of folders looks like patients.
    """
    counts = _patient_counts(root, cases, may_be_named=False)
    # Among the levels of patients and of their studies, the first keeps more together.
    ample = [level for level, count in counts.items() if count >= MANY_PATIENTS]
    level = min(ample) if ample else max(counts, key=counts.__getitem__, default=None)
    return folders_at(root, cases, level) if level else []


def joining_level(root: Path, cases: Sequence[Case], patients: Sequence[str]) -> int | None:
    """Return a folder depth at which folders look like patients, although `patients` puts several patients in one.

    `patients` has the patient that each case is assigned to now. The result is None if there is no such depth.
    """
    counts = _patient_counts(root, cases, may_be_named=True)
    paths = [(folders_of(root, case.files[0]), name) for case, name in zip(cases, patients, strict=True) if case.files]
    for level in sorted(counts, key=lambda level: (counts[level] < MANY_PATIENTS, level)):
        members = {(folders[level - 1], patient) for folders, patient in paths if len(folders) >= level}
        if len(members) > len({name for name, _ in members}):
            return level
    return None


def _patient_counts(root: Path, cases: Sequence[Case], *, may_be_named: bool) -> dict[int, int]:
    """Return, for each depth below `root` whose folders look like one folder per patient, the number of these folders.

    With `may_be_named`, folders can count as patients even if their names have no digits.
    """
    paths = [(folders_of(root, case.files[0]), case) for case in cases if case.files]
    counts = {}
    for level in range(1, max((len(folders) for folders, _ in paths), default=0) + 1):
        places = [
            folders[:level]
            for folders, case in paths
            if len(folders) >= level and not is_class_of(case, folders[level - 1])
        ]
        if 2 * len(places) > len(paths) and (count := _count_patients(places, may_be_named=may_be_named)):
            counts[level] = count
    return {
        level: count
        for level, count in counts.items()
        if not hold_several_subjects(root, cases, folders_at(root, cases, level))
    }


def folders_at(root: Path, cases: Sequence[Case], level: int) -> list[str | None]:
    """Return for each case the name of its folder at depth `level`, or None if the case's file is not nested so deeply.

    Depth 1 lies directly in `root`.
    """
    paths = [folders_of(root, case.files[0]) if case.files else () for case in cases]
    return [folders[level - 1] if len(folders) >= level else None for folders in paths]


def is_class_of(case: Case, name: str) -> bool:
    """Return whether a folder is named after one of a case's classes."""
    return class_name(name) in map(class_name, case.classes.values())


def _count_patients(places: Sequence[Words], *, may_be_named: bool) -> int:
    """Return the number of distinct folder names in `places` if the folders look like patients, and otherwise 0.

    `places` has a folder path for each scan. Folders look like patients if most names have a digit, few names recur
    under another parent, and some folders hold several scans. With `may_be_named`, names need no digit if there are
    enough of them.
    """
    sizes = Counter(places)
    names = sorted({place[-1] for place in sizes})
    if len(set(map(split_within, names)) - {None}) == len(names):
        return 0  # such as Task1_Training and Task1_Test
    are_numbered = sum(bool(re.search(r"\d", name)) for name in names) >= 0.8 * len(names)
    is_large = _are_large(len(names), len(places) / max(len(sizes), 1))
    if is_large and not are_named_patients(names) and all(map(_PLACE.fullmatch, names)):
        return 0  # such as site1 and site2; small ones are refused as ambiguous
    are_named = may_be_named and len(names) >= _MIN_NAMED and not is_large
    are_distinct = len(names) >= 0.8 * len(sizes)
    are_groups = len(names) >= _MIN_PATIENTS and len(sizes) < len(places)
    return len(names) if (are_numbered or are_named) and are_distinct and are_groups and not are_parts(names) else 0
