"""Find the cases of a data set for classification: scans with a labels.csv, or in one folder for each class."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from fedward_imaging.datasets import columns
from fedward_imaging.datasets.cases import (
    LISTED_FORMATS,
    TEST,
    TRAINING,
    VALIDATION,
    Case,
    Folder,
    Notice,
    notice_about,
)
from fedward_imaging.datasets.class_folders import with_folder_classes
from fedward_imaging.datasets.colours import with_colours
from fedward_imaging.datasets.description import DESCRIPTION, Description, find_description, invalid
from fedward_imaging.datasets.files import count_kinds, walk
from fedward_imaging.datasets.label_table import (
    TABLE,
    find_table,
    has_table,
    possible_targets,
    read_label_table,
    unused_column_notices,
    with_rows,
)
from fedward_imaging.datasets.layouts import detect_layout, find_cases
from fedward_imaging.datasets.masks import without_numbered_masks
from fedward_imaging.datasets.patients import with_common_patients, with_patients
from fedward_imaging.datasets.split_files import with_sides
from fedward_imaging.datasets.tables import Table
from fedward_imaging.datasets.unlabelled import group_scans, guess_channels, scan_files
from fedward_protocol.datasets.classes import LONGEST_NAME, MOST_CLASSES, Wanted, class_name
from fedward_protocol.datasets.notices import NoticeCode
from fedward_protocol.reasons import Reason, RefusedError

TABLE_FORMAT = "table"
FOLDERS_FORMAT = "folders"

_FOLDER_TARGET = "class"
_FEWEST_IN_UNASKED_FOLDER = 5
"""On average. Smaller folders are rather patients than classes."""


def find_classified(root: Path, targets: Wanted | None = None, layout: str = "auto") -> Folder:
    """Find a folder's scans with their classes, without reading masks. A case may have no class at all.

    Args:
        root: the data set's folder.
        targets: by default those that dataset.json declares, or every column that could be one.
        layout: `data.format`.

    Raises:
        RefusedError: as `find_cases`, or LABEL_MISSING or LABEL_CONVENTION if no case has a class of the job.
    """
    files, unopened = walk(root)
    description = find_description(root, files)
    wanted = _allowed(targets, description)
    path = find_table(files)
    table = read_label_table(path, list(wanted)) if path else None
    folder, extras = _find_scans(root, description, files, layout, table)
    if table:
        wanted = wanted or dict.fromkeys(possible_targets(table), ())
        _check_columns(table, wanted)
        found = with_rows(root, table, [*folder.cases, *extras], list(wanted))
        cases = [case for index, case in enumerate(found) if index < len(folder.cases) or case.lines]
    else:
        wanted = wanted or {_FOLDER_TARGET: ()}
        cases = _in_folders(root, folder, wanted)
    cases, notices = _with_wanted_classes(cases, wanted)
    if table:
        notices += unused_column_notices(table, cases)
    if not any(case.side == VALIDATION for case in cases):
        cases = [replace(case, side=None) if case.side == TRAINING else case for case in cases]
    folder = folder.with_source("classes", path.name if path else "the folders")
    return replace(
        folder,
        format=TABLE_FORMAT if table else FOLDERS_FORMAT,
        cases=tuple(sorted(with_common_patients(cases, folder.cases), key=lambda case: case.name)),
        unopened=unopened,
        notices=folder.notices + notices,
        targets=tuple(wanted),
        declared_targets=description.targets,
        table=path,
        tables=(path,) if path else (),
    )


def find_any(root: Path, layout: str = "auto") -> Folder:
    """Find the cases to segment or, in a folder without masks, those to classify.

    Raises:
        RefusedError: the error of the table of labels if there is one, else that of `find_cases`.
    """
    try:
        folder = find_cases(root, layout)
    except RefusedError as refused:
        if refused.reason == Reason.DATASET_FORMAT_UNKNOWN and (classified := _unasked(root, layout)):
            return classified
        raise
    if any(case.label or case.masks for case in folder.cases):
        return folder
    return _unasked(root, layout) or folder


def _unasked(root: Path, layout: str) -> Folder | None:
    """Return the cases to classify, if the folder is evidently meant for that."""
    if has_table(walk(root)[0]):
        return find_classified(root, None, layout)
    try:
        folder = find_classified(root, None, layout)
    except RefusedError:
        return None
    classes = {name for case in folder.cases for name in case.classes.values()}
    is_evident = 1 < len(classes) <= len(folder.cases) / _FEWEST_IN_UNASKED_FOLDER
    return folder if folder.declared_targets or is_evident else None


def _allowed(targets: Wanted | None, description: Description) -> Wanted:
    declared = set(map(class_name, description.targets))
    for target in targets or ():
        if declared and class_name(target) not in declared:
            raise invalid(f'does not list "{target}" under "targets"; choose one of those, or add it')
    return targets or dict.fromkeys(description.targets, ())


def _find_scans(
    root: Path, description: Description, files: list[Path], layout: str, table: Table | None
) -> tuple[Folder, list[Case]]:
    """Return the scans of the folder's layout, and further ones that count only if the table names them."""
    # The layouts for segmentation name cases, channels and patients; their labels do not matter here.
    known = detect_layout(replace(description, document={"labels": {}} | description.document), files, layout)
    if known and known.format not in LISTED_FORMATS and not any(case.label or case.masks for case in known.cases):
        known = None
    scans = [replace(case, label=None, masks={}) for case in known.cases if case.images] if known else []
    images = without_numbered_masks(scan_files(root, files))
    if known and scans:
        tested = [replace(case, label=None, masks={}, side=TEST) for case in known.test_cases if case.images]
        used = {path for case in (*known.cases, *known.test_cases) for path in case.files}
        others = group_scans([path for path in images if path not in used], known.channels)
        folder = Folder(known.format, tuple(scans), known.channels, {}, test_cases=(*tested, *others), root=root)
    elif images:
        named = [cell for row in table.rows for cell in row.cells] if table else []
        channels = tuple(description.channels.values()) or guess_channels(images, named)
        folder = Folder(TABLE_FORMAT, tuple(group_scans(images, channels)), channels, {}, root=root)
    else:
        detail = (
            f"no scan found among {count_kinds(files)}; expected pictures or volumes with a {TABLE}, or in one folder "
            "for each class. For DICOM, run `fedward data import` first"
        )
        raise RefusedError(Reason.DATASET_FORMAT_UNKNOWN, detail)
    folder = with_patients(with_colours(folder), description)
    extras = with_colours(replace(folder, cases=folder.test_cases, channels=known.channels)).cases if known else ()
    folder = replace(
        with_sides(folder, description),
        test_cases=tuple(case for case in folder.test_cases if case.side == TEST),
        description=description.folder / DESCRIPTION if description.document else None,
    )
    return folder, list(extras)


def _check_columns(table: Table, wanted: Wanted) -> None:
    if not wanted:
        raise table.invalid(f"has no column of classes in line {table.header.line}; add one, such as diagnosis")
    for target, classes in wanted.items():
        column = columns.target_column(table, target)
        if not classes and (cause := columns.why_no_classes(table, column)):
            raise table.invalid(f'{cause}, in its column "{target}"; choose a column of classes')


def _in_folders(root: Path, folder: Folder, wanted: Wanted) -> list[Case]:
    target, *others = wanted
    cases = with_folder_classes(root, folder.cases, target)
    sizes = Counter(class_name(case.classes[target]) for case in cases if case.classes)
    # CASE/ct.nii.gz has a folder for each case.
    are_classes = 0 < len(sizes) <= MOST_CLASSES and (max(sizes.values()) > 1 or bool(wanted[target]))
    if not are_classes or max(map(len, sizes)) > LONGEST_NAME:
        detail = f'the folder has no {TABLE}, and no folder for each class; add a {TABLE} with "image" and "{target}"'
        raise RefusedError(Reason.LABEL_MISSING, detail)
    if others:
        detail = f"folders give one target, and the job has {len(wanted)}; add a {TABLE} with a column for each"
        raise RefusedError(Reason.LABEL_MISSING, detail)
    return cases


def _with_wanted_classes(cases: Sequence[Case], wanted: Wanted) -> tuple[list[Case], tuple[Notice, ...]]:
    """Spell classes as the job does, or else as most cases do. A class that the job lacks counts as unknown."""
    spellings = {target: _spellings(cases, target, classes) for target, classes in wanted.items()}
    notices: tuple[Notice, ...] = ()
    for target, known in spellings.items():
        given = [case for case in cases if target in case.classes]
        foreign = [case.name for case in given if class_name(case.classes[target]) not in known]
        if given and len(foreign) == len(given):
            detail = f'no case has one of the job\'s classes of "{target}": {", ".join(wanted[target])}'
            raise RefusedError(Reason.LABEL_CONVENTION, f"{detail}; use these names at every site")
        message = f'cases have a class of "{target}" that the job does not name, which counts as unknown'
        remedy = "Correct its spelling, or add the class to data.targets."
        notices += notice_about(foreign, NoticeCode.CLASS_NOT_IN_JOB, message, remedy)
    notices += notice_about(
        [case.name for case in cases if not case.classes],
        NoticeCode.CLASS_UNKNOWN,
        "scans have no class, and are left out",
        f"If their classes are known, add them to {TABLE}, or move the scans into the folders of their classes.",
    )
    spelt = []
    for case in cases:
        names = {target: spellings[target].get(class_name(name)) for target, name in case.classes.items()}
        spelt.append(replace(case, classes={target: name for target, name in names.items() if name}))
    if not any(case.classes for case in spelt):
        detail = f"no scan has a class of {', '.join(wanted)}; fill in the column, or choose another target"
        raise RefusedError(Reason.LABEL_MISSING, detail)
    return spelt, notices


def _spellings(cases: Sequence[Case], target: str, classes: Sequence[str]) -> dict[str, str]:
    if classes:
        return {class_name(name): name for name in classes}
    counts: dict[str, Counter[str]] = defaultdict(Counter)
    for name in sorted(case.classes[target] for case in cases if target in case.classes):
        counts[class_name(name)][name] += 1
    return {key: count.most_common(1)[0][0] for key, count in counts.items()}
