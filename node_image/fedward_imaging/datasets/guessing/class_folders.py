"""Give each scan the class that one of its folders is named after, usually as in [SPLIT/]CLASS/[PATIENT/]FILE."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Sequence
from dataclasses import replace
from pathlib import Path

from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.description import Description, invalid
from fedward_imaging.datasets.parsing.split_names import is_container, split_within
from fedward_imaging.datasets.parsing.words import differ_only_in_numbers, folders_of, words_of
from fedward_imaging.datasets.reading.named_masks import is_modality
from fedward_imaging.datasets.refusals import competing, setting
from fedward_imaging.datasets.splits.patient_folders import MANY_PATIENTS, are_parts
from fedward_imaging.datasets.tables.columns import class_in
from fedward_protocol.datasets.channels import channel_name
from fedward_protocol.datasets.classes import class_name

_UNLABELLED = re.compile(r"unlabell?ed", re.IGNORECASE)
_FEW_CLASSES = 5
_MAX_DEEP_CLASSES = 20
_NEARLY_ALL = 0.9
_ACQUISITION = re.compile(
    r"left|right|[lr]|o[ds]|[lr]?(cc|mlo)|ap|pa|frontal|lat(eral)?|ax(ial)?|cor(onal)?|sag(ittal)?|\d+x|\d{4,}"
    r"|pre|post|baseline|follow|up|followup|arterial|venous|native|anat|func|(study|visit|series|session|ses)\d*"
    r"|eye|side|view|phase|window"
)
_DATE = re.compile(r"\d{4}([-_.]\d\d){1,2}|(\d\d[-_.]){2}\d{4}")

_Folders = list[str]


def with_folder_classes(
    root: Path, scans: Sequence[Case], target: str, classes: Sequence[str], description: Description
) -> tuple[list[Case], list[str | None]]:
    """Give each scan the class that its folder is named after.

    Also return for each scan the name of the folder, inside or around its class folder, that may be its patient.

    Args:
        root: the dataset's folder.
        scans: all scans of the dataset.
        target: the name of the target whose classes the folders give.
        classes: the job's classes of this target, if it lists them.
        description: the parsed dataset.json, which may name the folders that are classes.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN if two levels of folders may be the classes.
    """
    declared = set(map(class_name, description.class_folders))
    paths = [list(folders_of(root, scan.files[0])) if scan.files else [] for scan in scans]
    paths = [[name for name in path if class_name(name) in declared or not is_container(name)] for path in paths]
    if declared:
        levels = [
            next((level for level, name in enumerate(path) if class_name(name) in declared), len(path))
            for path in paths
        ]
        if all(level == len(path) for level, path in zip(levels, paths, strict=True)):
            raise invalid('has "classFolders" in which no scan lies', "give the names of the folders of classes")
    else:
        paths = _without_outer_folders(paths, classes)
        levels = [_class_level(paths, classes)] * len(paths)
    patients = _patients(paths, levels, is_plain=not declared and not any(levels))
    cases = []
    for scan, path, level in zip(scans, paths, levels, strict=True):
        name = class_in(path[level]) if level < len(path) and not _UNLABELLED.fullmatch(path[level]) else None
        cases.append(replace(scan, classes={target: name} if name else {}))
    return cases, patients


def _without_outer_folders(paths: Sequence[_Folders], classes: Sequence[str]) -> list[_Folders]:
    """Remove from each path the leading folders that do not stand for classes.

    These are the single top folder of an unpacked archive, folders of splits such as train and test, and numbered
    portions of a dataset such as fold_0.
    """
    while names := sorted({path[0] for path in paths if path}):
        is_archive = len(names) == 1 and all(len(path) > 1 for path in paths)
        are_splits = len({split_within(name) for name in names} - {None}) == len(names) > 1
        are_classes = not set(map(class_name, classes)).isdisjoint(map(class_name, names))
        if not (is_archive or (not are_classes and (are_splits or (len(names) > 1 and are_parts(names))))):
            break
        paths = [path[1:] for path in paths]
    return list(paths)


def _class_level(paths: Sequence[_Folders], classes: Sequence[str]) -> int:
    """Return the folder level of the classes: 0, or a deeper one whose few names recur inside the outer folders."""
    if _has_inner_classes(paths, 1, classes):
        return 1
    # Folders of patients may lie between the two levels, as in wrist/patient7/fractured.
    for level in range(2, max(map(len, paths), default=0)):
        if _may_be_findings(paths, level) and _has_inner_classes(paths, level, classes):
            return level
    return 0


def _may_be_findings(paths: Sequence[_Folders], level: int) -> bool:
    """Return whether the folders at `level` have a few names, which differ from one patient to another.

    Folders that nearly every patient has all of are views or sequences, whatever their names.
    """
    deep = [tuple(path[: level + 1]) for path in paths if len(path) > level]
    names = {path[-1] for path in deep}
    if 2 * len(deep) <= len(paths) or len(names) > _MAX_DEEP_CLASSES or all(map(_is_acquisition, names)):
        return False
    parents = {path[:-1] for path in deep}
    return len(set(deep)) < _NEARLY_ALL * len(parents) * len(names)


def _is_acquisition(name: str) -> bool:
    """Return whether a folder is named after a view, a side, a sequence or a visit."""
    if _DATE.fullmatch(name):
        return True
    return all(_ACQUISITION.fullmatch(word) or is_modality(channel_name(word)) for word in words_of(name))


def _has_inner_classes(paths: Sequence[_Folders], level: int, classes: Sequence[str]) -> bool:
    """Return whether the folders at `level` are the classes instead of the outermost ones. Refuse if both may be."""
    pairs = {(path[0], path[level]) for path in paths if len(path) > level}
    outer = sorted({first for first, _ in pairs})
    inner = Counter(second for _, second in pairs)
    # Each patient may have scans of only one class.
    recur = len(outer) > 1 and len(inner) > 1 and 2 * sum(count > 1 for count in inner.values()) > len(inner)
    if not recur:
        return False
    wanted = set(map(class_name, classes))
    for names in (outer, inner):
        if not wanted.isdisjoint(map(class_name, names)):
            return names is inner
    are_many_in_few = len(inner) >= MANY_PATIENTS > len(outer)
    if _are_numbered_patients(inner) and (are_many_in_few or not differ_only_in_numbers(outer)):
        return False
    if differ_only_in_numbers(outer) and len(outer) >= MANY_PATIENTS > len(inner):
        return True
    choices = [setting("classFolders", sorted(names)) for names in (outer, inner) if len(names) <= 4 * MANY_PATIENTS]
    raise competing("the folders of two levels may be the classes", choices or [setting("classFolders", ["NAME"])])


def _are_numbered_patients(names: Collection[str]) -> bool:
    """Return whether folder names that differ only in a number stand for patients rather than classes.

    They do if they start with a letter, like P1 and P2, or if there are too many of them to be classes.
    """
    return differ_only_in_numbers(names) and (len(names) > _FEW_CLASSES or all(name[0].isalpha() for name in names))


def _patients(paths: Sequence[_Folders], levels: Sequence[int], *, is_plain: bool) -> list[str | None]:
    """Return for each scan the name of the folder that may be its patient, or None.

    That is the sub-folder of its class folder. If many numbered folders each contain class folders, those numbered
    folders are the patients instead. `levels` has the depth of each scan's class folder.
    """
    inside = [path[level + 1] if len(path) > level + 1 else None for path, level in zip(paths, levels, strict=True)]
    around = [path[level - 1] if 0 < level < len(path) else None for path, level in zip(paths, levels, strict=True)]
    names = set(filter(None, around))
    if len(names) >= MANY_PATIENTS and differ_only_in_numbers(names) and not are_parts(sorted(names)):
        return around
    by_class = defaultdict(set)
    for path, level, name in zip(paths, levels, inside, strict=True):
        if name:
            by_class[path[level]].add(name)
    are_several = any(len(each) > 1 for each in by_class.values())
    are_own = len(set().union(*by_class.values())) == sum(map(len, by_class.values()))
    return inside if are_several and (is_plain or are_own) else [None] * len(paths)
