"""Give scans their classes, patients and sides from labels.csv."""

from __future__ import annotations

import os
import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from fedward_imaging.datasets import columns
from fedward_imaging.datasets.cases import Case, Notice, notice_about
from fedward_imaging.datasets.names import stem_of
from fedward_imaging.datasets.split_files import side_named
from fedward_imaging.datasets.tables import Row, Table, read_table
from fedward_imaging.io.formats import ending_of
from fedward_protocol.datasets.classes import LONGEST_NAME, MOST_TARGETS, class_name
from fedward_protocol.datasets.comparison import listed
from fedward_protocol.datasets.identifiers import caseless
from fedward_protocol.datasets.name_index import Named, NameIndex
from fedward_protocol.datasets.notices import NoticeCode
from fedward_protocol.reasons import Reason, RefusedError

TABLE = "labels.csv"

_TABLE_NAMES = re.compile(r"labels?(\.csv|\.tsv)+(\.txt)?", re.IGNORECASE)
_SPREADSHEET_NAMES = re.compile(r"labels?(\.csv)?\.(xlsx?|ods|numbers)", re.IGNORECASE)


def find_table(files: Sequence[Path]) -> Path | None:
    """Return the topmost table of labels among a folder's files.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN if there are several, or only a spreadsheet's own file.
    """
    paths = sorted((path for path in files if _TABLE_NAMES.fullmatch(path.name)), key=lambda path: len(path.parts))
    if len(paths) > 1 and len(paths[0].parts) == len(paths[1].parts):
        detail = f"the folder holds several tables of labels; keep one {TABLE}, or give the folder of one data set"
        raise RefusedError(Reason.DATASET_FORMAT_UNKNOWN, detail)
    if not paths and any(_SPREADSHEET_NAMES.fullmatch(path.name) for path in files):
        detail = f"the labels are in a spreadsheet's own format, which is not read; save the sheet as CSV in {TABLE}"
        raise RefusedError(Reason.DATASET_FORMAT_UNKNOWN, detail)
    return paths[0] if paths else None


def has_table(files: Sequence[Path]) -> bool:
    """Return whether a folder has a table of labels, even one that cannot be read."""
    return any(_TABLE_NAMES.fullmatch(path.name) or _SPREADSHEET_NAMES.fullmatch(path.name) for path in files)


def read_label_table(path: Path, targets: Sequence[str]) -> Table:
    """Read a table whose header names cases, patients or some of these targets."""
    wanted = set(map(class_name, targets))
    return read_table(path, lambda name: columns.is_key(name) or class_name(name) in wanted)


def possible_targets(table: Table) -> list[str]:
    """Return the columns that could be targets: those with few, short values, most of which are repeated."""
    targets: dict[str, str] = {}
    for index, name in enumerate(table.columns):
        classes = [class_name(value) for value in table.values(index) if columns.class_in(value)]
        is_repeated = len(set(classes)) < len(classes) and len(set(classes)) <= max(2, len(classes) // 2)
        is_target = 0 < len(name) <= LONGEST_NAME and not columns.is_key(name) and is_repeated
        if is_target and not columns.why_no_classes(table, index):
            targets.setdefault(class_name(name), name)
    return list(targets.values())[:MOST_TARGETS]


def _index_of(root: Path, scans: Sequence[Case]) -> NameIndex:
    def named(scan: Case) -> Named:
        files = [Path(os.path.relpath(path, root)).as_posix() for path in scan.files]
        return Named([scan.name], [scan.patient or ""], files)

    return NameIndex(map(named, scans), stem_of)


@dataclass(frozen=True, slots=True)
class _Layout:
    """The positions of a table's columns."""

    case: int
    patient: int | None
    split: int | None
    targets: Mapping[str, int]


def with_rows(root: Path, table: Table, scans: Sequence[Case], targets: Sequence[str]) -> list[Case]:
    """Return the scans with their rows' values, and then a case with a fault for each row that names no scan.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN, with the line of a row that is ambiguous or contradicts another.
    """
    index = _index_of(root, scans)
    layout = _layout(table, index, targets)
    is_by_patient = layout.case == layout.patient
    rows: dict[int, list[Row]] = defaultdict(list)
    strays = []
    for row in table.rows:
        found = index.find(columns.identifier_in(table, row, layout.case), is_patient=is_by_patient)
        if len(found) > 1 and not is_by_patient:
            detail = f"has a name in line {row.line} that fits {len(found)} scans"
            raise table.invalid(f"{detail}; give the file with its folder and ending")
        for position in found:
            rows[position].append(row)
        if not found and any(columns.class_in(row.cells[column]) for column in layout.targets.values()):
            strays.append(row)
    cases = [_described(table, layout, scan, rows[position]) for position, scan in enumerate(scans)]
    lines = listed(str(row.line) for row in strays)
    detail = f"{table.path.name} names no scan of the folder in line {lines}; correct the name, or remove the row"
    for row in strays:
        name = stem_of(re.split(r"[/\\]", row.cells[layout.case])[-1]) or f"line {row.line}"
        stray = Case(name, {}, None, fault=(Reason.CASE_UNREADABLE, detail))
        cases.append(_described(table, layout, stray, [row]))
    return cases


def unused_column_notices(table: Table, cases: Sequence[Case]) -> tuple[Notice, ...]:
    """Warn about columns that seem to give the patients or the split that the cases lack, without quoting the table."""
    names = [case.name for case in cases if case.lines]

    def has_groups(role: re.Pattern[str]) -> bool:
        sizes = (
            len({caseless(cell) for cell in table.values(each) if cell}) for each in columns.columns_with(table, role)
        )
        return any(1 < size < len(names) for size in sizes)

    notices: tuple[Notice, ...] = ()
    if not any(case.patient for case in cases) and has_groups(columns.PERHAPS_PATIENT):
        message = "cases may fall on both sides of the split, because a column that seems to name patients is not used"
        remedy = f'If a column of {TABLE} names the patients, rename it to "patient".'
        notices += notice_about(names, NoticeCode.SAME_PATIENT_SUSPECTED, message, remedy)
    if not any(case.side for case in cases) and has_groups(columns.PERHAPS_SPLIT):
        message = "cases are split by Fedward, because a column that seems to give a split or folds is not used"
        remedy = f'To keep that split, give train, val or test in a column "split" of {TABLE}.'
        notices += notice_about(names, NoticeCode.SPLIT_NOT_APPLIED, message, remedy)
    return notices


def _layout(table: Table, index: NameIndex, targets: Sequence[str]) -> _Layout:
    patient = columns.only_column(table, columns.columns_with(table, columns.PATIENT), "the patient")
    split = columns.only_column(table, columns.columns_with(table, columns.SPLIT), "the split")
    positions = {target: columns.target_column(table, target) for target in targets}
    return _Layout(_case_column(table, index, patient, {*positions.values()}), patient, split, positions)


def _case_column(table: Table, index: NameIndex, patient: int | None, targets: set[int]) -> int:
    """Choose by name and not by the number of matches: a running number would fit files named 1.png, 2.png, ..."""

    def found(column: int) -> list[set[int]]:
        cells = [columns.identifier_in(table, row, column) for row in table.rows]
        return [index.find(cell, is_patient=column == patient) for cell in cells]

    def matches(column: int) -> int:
        return len(set(map(frozenset, found(column))) - {frozenset()})

    def lies_within_patient(column: int) -> bool:
        return patient is not None and all(map(set.issubset, found(column), found(patient)))

    others = [column for column in range(len(table.columns)) if column not in targets]
    files = [column for column in others if 2 * sum(map(bool, map(ending_of, table.values(column)))) > len(table.rows)]
    named = [column for role in (columns.FILE, columns.CASE) for column in columns.columns_with(table, role)]
    # Other columns count only if none is named for cases, or they could stand in for one whose names are all wrong.
    candidates = sorted({*files, *named}, key=lambda column: (column not in files, [*named, column].index(column)))
    if not candidates:
        candidates = [column for column in others if table.columns[column] and 2 * matches(column) > len(table.rows)]
        if patient in candidates and any(lies_within_patient(column) for column in candidates if column != patient):
            candidates.remove(patient)
        if len(candidates) > 1:
            detail = f"has several columns in line {table.header.line} that could name the scans"
            raise table.invalid(f'{detail}; name the right one "image" or "case"')
        candidates = candidates or columns.columns_with(table, columns.UNSPECIFIC)
        candidates += [] if patient is None else [patient]
    column = next((column for column in candidates if matches(column)), None)
    if column is None:
        detail = f"names no scan of the folder below its header in line {table.header.line}"
        raise table.invalid(f'{detail}; give files in a column "image", or names of cases in a column "case"')
    return column


def _described(table: Table, layout: _Layout, scan: Case, rows: Sequence[Row]) -> Case:
    """Return a scan with its rows' values. The rows may repeat and complete each other."""
    if not rows:
        return scan

    def agreed(what: str, values: Mapping[int, str | None], compared: Mapping[int, str]) -> str | None:
        given = {line: value for line, value in values.items() if value}
        if len({compared[line] for line in given}) > 1:
            detail = f"gives one scan different values for {what} in the lines {listed(map(str, given))}"
            raise table.invalid(f"{detail}; keep one row for each scan")
        return next(iter(given.values()), None)

    classes = {}
    for target, column in layout.targets.items():
        cells = {row.line: columns.class_in(row.cells[column]) for row in rows}
        if name := agreed(f'"{target}"', cells, {line: class_name(cell or "") for line, cell in cells.items()}):
            classes[target] = name
    patient = side = None
    if layout.patient is not None:
        names = {row.line: columns.identifier_in(table, row, layout.patient) for row in rows}
        names = {line: name for line, name in names.items() if columns.class_in(name)}
        patient = agreed("the patient", names, {line: caseless(name) for line, name in names.items()})
    if layout.split is not None:
        sides = {row.line: side_in(table, row, layout.split) for row in rows}
        side = agreed("the split", sides, sides)
    if side and scan.side is not None and side != scan.side:
        detail = f"{table.path.name} splits differently in line {rows[0].line} than the data set's other files"
        raise RefusedError(Reason.MALFORMED, f"{detail}; keep one of the two splits")
    return replace(
        scan,
        classes=classes,
        patient=patient or scan.patient,
        side=side or scan.side,
        lines=tuple(row.line for row in rows),
        aliases=(*(row.cells[layout.case] for row in rows), *filter(None, [scan.patient])),
    )


def side_in(table: Table, row: Row, column: int) -> str:
    """Return the side in a cell of the split, or "" if it is empty."""
    cell = row.cells[column]
    side = side_named(cell) if columns.class_in(cell) else ""
    if side is None:
        detail = f'{table.path.name} must give the "split" as train, val or test, or leave it empty'
        raise RefusedError(Reason.MALFORMED, f"{detail}; correct line {row.line}")
    return side
