"""Look at the tables that do not give the classes: they may have the patients, the split, or a misspelt target."""

from __future__ import annotations

import difflib
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import islice
from pathlib import Path

from fedward_imaging.datasets.cases import TEST, TRAINING, VALIDATION, Case, Folder, Notice, notice_about
from fedward_imaging.datasets.description import SPLIT, Description, invalid
from fedward_imaging.datasets.refusals import setting
from fedward_imaging.datasets.splits.proposals import Proposal, Rank, Topic
from fedward_imaging.datasets.splits.split_names import split_within
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.label_table import NoScanNamedError, lacks_header
from fedward_imaging.datasets.tables.row_index import RowIndex
from fedward_imaging.datasets.tables.table import Table
from fedward_imaging.datasets.tables.table_reading import Reading, read_rows
from fedward_imaging.datasets.tables.table_search import Candidates, are_splits, find_tables, table_split
from fedward_protocol.datasets.classes import Wanted, class_name
from fedward_protocol.datasets.notices import NoticeCode
from fedward_protocol.reasons import RefusedError

_MOST_LISTS = 32
_START_OF_LIST = 4096
_LONGEST_LIST = 1 << 20
"""The most characters read from a training list. `_START_OF_LIST` is the limit for validation and test lists."""


def read_beside_masks(folder: Folder, files: Sequence[Path], description: Description) -> tuple[Folder, list[Proposal]]:
    """Read patients and splits for a segmentation data set from the first table that names most of its scans.

    Other tables are not used, because they may serve another purpose.

    Returns:
        The data set with that table and with warnings about other tables, and the assignments of cases to patients and
        splits that the table gives.
    """
    root = folder.root
    assert root is not None
    index = RowIndex(root, [replace(case, side=None) for case in folder.cases])
    ignored = () if description.tables or description.columns else (RefusedError,)
    choices: list[Sequence[Table]] = []
    warned = folder
    with suppress(*ignored):
        candidates = find_tables(root, files, description, [])
        for fault in candidates.faults:
            warned = with_lost_columns(warned, fault.columns, fault)
        choices = [candidates.tables] if candidates.are_chosen else [[table] for table in candidates.tables]
        placed = [table for table in candidates.tables if table_split(root, table.path)]
        if not candidates.are_chosen and len(placed) > 1 and are_splits(root, [table.path for table in placed]):
            choices.insert(0, placed)
    for tables in choices:
        try:
            reading = read_rows(tables, index, {}, description)
        except (NoScanNamedError, *ignored) as refused:
            if warned is folder:
                warned = with_unread_table(folder, tables[0], index, refused)
            continue
        names_most = 2 * sum(bool(case.lines) for case in reading.cases) > len(folder.cases)
        if names_most and (reading.proposals or reading.notices or description.columns):
            gives_patients = any(each.topic is Topic.PATIENTS for each in reading.proposals)
            recorded = reading.record_in(folder if gives_patients else warned)
            return replace(recorded, cases=tuple(reading.cases)), list(reading.proposals)
    return warned, []


def read_beside_classes(
    folder: Folder, candidates: Candidates, wanted: Wanted, description: Description
) -> tuple[Folder, list[Proposal]]:
    """Read patients and splits for a classification data set from tables other than its table of classes.

    Only columns that dataset.json names are used. Other columns that look like patients or splits get a warning.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN if no table that names the scans has such a declared column.
    """
    assert folder.root is not None
    own = {table.path for table in folder.tables}
    index = RowIndex(folder.root, [replace(case, side=None, lines=(), table=None) for case in folder.cases])
    proposals: list[Proposal] = []
    for table in candidates.tables:
        if table.path in own:
            continue
        is_declared = any(columns.has_column(table, name) for name in _lacking(folder, description).values())
        try:
            if not folder.table:
                folder = replace(folder, notices=folder.notices + _target_notices(table, index, wanted))
            reading = read_rows([table], index, {}, description)
            if is_declared:
                proposals = _declared_columns(folder, reading, description) + proposals
                folder = replace(folder, tables=(*folder.tables, table))
            else:
                folder = _warn(folder, reading)
        except RefusedError as refused:
            if is_declared:
                raise
            folder = with_unread_table(folder, table, index, refused)
    for fault in candidates.faults:
        folder = with_lost_columns(folder, fault.columns, fault)
    check_declared_columns(folder, description)
    notices = list(dict.fromkeys(folder.notices))
    if any(each.topic is Topic.PATIENTS for each in proposals):
        notices = [each for each in notices if each.code != NoticeCode.SAME_PATIENT_SUSPECTED]
    return replace(folder, notices=tuple(notices)), proposals


def with_unread_table(folder: Folder, table: Table, index: RowIndex, refused: RefusedError) -> Folder:
    """Add a warning if an unusable table names scans, and has patients or splits that the cases lack.

    `refused` says why the table cannot be used.
    """
    if isinstance(refused, NoScanNamedError) or not any(index.find(cell) for row in table.rows for cell in row.cells):
        return folder
    return with_lost_columns(folder, table.columns, refused)


def with_lost_columns(folder: Folder, names: Sequence[str], refused: RefusedError) -> Folder:
    """Return the data set with a warning if an unreadable table would have given the cases' patients or split.

    `names` are the table's column names, and `refused` says why it cannot be read. There is no warning if the cases
    already have that information.
    """

    def has(role: re.Pattern[str]) -> bool:
        return any(columns.has_role(name, role) for name in names)

    if has(columns.PATIENT) and not any(case.patient for case in folder.cases):
        code, lost = NoticeCode.SAME_PATIENT_SUSPECTED, "patients"
    elif has(columns.SPLIT) and not any(case.side for case in folder.cases):
        code, lost = NoticeCode.SPLIT_NOT_APPLIED, "split"
    else:
        return folder
    message = f"a table with the {lost} of the cases is not used, because {refused.cause}"
    return replace(folder, notices=(*folder.notices, Notice(code, 1, message, f"To use it, {refused.remedy}.")))


def with_unread_lists(folder: Folder, files: Sequence[Path]) -> Folder:
    """Warn if files such as train.txt and val.txt list scans, and nothing gives a split."""
    assert folder.root is not None
    if any(case.side for case in folder.cases) or any(path.name == SPLIT for path in files):
        return folder
    index = RowIndex(folder.root, folder.cases)
    read = {table.path for table in folder.tables}
    texts = [path for path in files if path.suffix.lower() in (".txt", ".csv")]
    held_out = (path for path in texts if path not in read and split_within(path.stem) in (VALIDATION, TEST))
    is_warned = any(each.code == NoticeCode.SPLIT_NOT_APPLIED for each in folder.notices)
    classified = {position for position, case in enumerate(folder.cases) if case.classes or not folder.targets}

    def holds_out(path: Path) -> bool:
        scans = classified & _listed_scans(path, index, _START_OF_LIST)
        if scans and split_within(path.stem) == TEST:
            # A test set with its own numbering repeats names of the training list, and means other files.
            for other in islice((each for each in texts if split_within(each.stem) == TRAINING), _MOST_LISTS):
                scans -= _listed_scans(other, index, _LONGEST_LIST)
        return bool(scans)

    if is_warned or not any(map(holds_out, islice(held_out, _MOST_LISTS))):
        return folder
    message = "cases are split by Fedward, although a file that is named like a split lists some of them"
    remedy = f'To keep that split, list the cases under "training", "validation" and "test" in a {SPLIT}.'
    return replace(folder, notices=(*folder.notices, Notice(NoticeCode.SPLIT_NOT_APPLIED, 1, message, remedy)))


def _listed_scans(path: Path, index: RowIndex, length: int) -> set[int]:
    """Return the indices of the scans that a text file lists, one at the start of each line.

    Only the first `length` characters are read.
    """
    with suppress(OSError), path.open(encoding="utf-8-sig", errors="replace") as file:
        lines = file.read(length).splitlines()
        names = {name for line in lines for name in (line.strip(), re.split(r"[,;\s]", line)[0]) if name}
        return {position for name in names for position in index.find(name)}
    return set()


def check_declared_columns(folder: Folder, description: Description) -> None:
    """Refuse a declared column of patients or splits that is in no table that was read."""
    for role in _lacking(folder, description):
        raise invalid(f'has a "{role}Column" that no table of the scans has', "correct that name")


def _lacking(folder: Folder, description: Description) -> dict[str, str]:
    declared = {role: name for role, name in description.columns.items() if role != "scan"}
    return {
        role: name
        for role, name in declared.items()
        if not any(columns.has_column(each, name) for each in folder.tables)
    }


def _declared_columns(folder: Folder, reading: Reading, description: Description) -> list[Proposal]:
    [table] = reading.tables
    roles = {role for role, name in _lacking(folder, description).items() if columns.has_column(table, name)}
    topics = {Topic.PATIENTS if role == "patient" else Topic.SPLIT for role in roles}
    return [replace(each, rank=Rank.LABEL_TABLE) for each in reading.proposals if each.topic in topics]


def _warn(folder: Folder, reading: Reading) -> Folder:
    """Return the data set with warnings that the patient or split column of the table in `reading` is not used.

    A warning is skipped if the cases already have patients or splits, or if the data set already has that warning.
    """
    rows = [row for row, case in zip(reading.cases, folder.cases, strict=True) if row.lines and case.classes]
    found = {each.code: each for each in reading.notices} if rows else {}
    patients = [row.patient for row in rows if row.patient]
    if "patients" in reading.columns and len(set(patients)) < len(patients):
        message = "a patient may end up in two splits, because a table that names the patients is not used"
        line = setting("patientColumn", reading.columns["patients"][0])
        found[NoticeCode.SAME_PATIENT_SUSPECTED] = _about(rows, NoticeCode.SAME_PATIENT_SUSPECTED, message, line)
    if "split" in reading.columns and len({row.side for row in rows}) > 1:
        message = "cases are split by Fedward, because a table that gives a split is not used"
        line = setting("splitColumn", reading.columns["split"][0])
        found[NoticeCode.SPLIT_NOT_APPLIED] = _about(rows, NoticeCode.SPLIT_NOT_APPLIED, message, line)
    settled = {each.code for each in folder.notices}
    if any(case.patient for case in folder.cases):
        settled.add(NoticeCode.SAME_PATIENT_SUSPECTED)
    if any(case.side for case in folder.cases):
        settled.add(NoticeCode.SPLIT_NOT_APPLIED)
    return replace(folder, notices=(*folder.notices, *(each for code, each in found.items() if code not in settled)))


def _about(cases: Sequence[Case], code: NoticeCode, message: str, line: str) -> Notice:
    return notice_about([case.name for case in cases], code, message, "To use it, add to dataset.json:", line)[0]


def _target_notices(table: Table, index: RowIndex, wanted: Wanted) -> tuple[Notice, ...]:
    """Return a warning if the classes come from folder names, although `table` may have been meant to give them.

    That is suspected if the table lacks a header, or has a column whose name is nearly that of a wanted target.
    """
    names = list(map(class_name, table.columns))
    near = [difflib.get_close_matches(key, names, cutoff=0.8) for key in map(class_name, wanted) if key not in names]
    if lacks_header(table, index):
        cause, remedy = "has no header", "If it has the classes, add a first line that names its columns."
    elif any(near) and any(index.find(cell) for row in table.rows for cell in row.cells):
        cause, remedy = "has a column whose name is nearly the target's", "If it is meant, correct the target."
    else:
        return ()
    return (
        Notice(NoticeCode.FILES_UNUSED, 1, f"the folders give the classes, but a table of the scans {cause}", remedy),
    )
