"""Join a hospital's table to the imported cases, and write it with pseudonyms and only the chosen columns."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from operator import attrgetter
from pathlib import Path

from fedward_imaging.datasets.refusals import explain
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.label_table import TABLE, read_label_table, split_in
from fedward_imaging.datasets.tables.table import Row, Table
from fedward_imaging.importing.report import CannotImportError, ImportReport
from fedward_imaging.importing.state import CASE_NAME
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.identifiers import caseless, loose
from fedward_protocol.files import write_file
from fedward_protocol.reasons import RefusedError
from fedward_protocol.spreadsheets import copied_csv

_CASE = "case"
_PATIENT = "patient"
_SPLIT = "split"
_FEWEST_TO_JUDGE = 10
"""A column is checked for identifiers and free text only if it has at least this many filled cells."""

Cells = dict[str, str]
"""A case's cells in a table of labels, by the column's name."""


@dataclass(frozen=True, slots=True)
class Subject:
    """An imported case, with the identifiers by which a row of the hospital's table of classes can refer to it.

    Attributes:
        patient: the patient's pseudonym.
    """

    case: str
    patient: str
    patient_id: str
    accession: str
    study_uid: str


@dataclass(frozen=True, slots=True)
class _Entry:
    """A row of the hospital's table. It is about one study if it has an accession number, else about a patient."""

    place: str
    patient_id: str
    accession: str
    cells: Cells


@dataclass(frozen=True, slots=True)
class HospitalTable:
    """A hospital's table of classes by patient ID or accession number, reduced to the columns that are imported."""

    path: Path
    targets: tuple[str, ...]
    entries: tuple[_Entry, ...]

    def join(self, subjects: Sequence[Subject], report: ImportReport) -> dict[str, Cells]:
        """Match the table's rows to the imported cases, and return each matched case's values by column.

        Rows that match no case, match several patients, or contradict each other are added to `report`.
        """
        by_accession = _Lookup(subjects, self.entries, attrgetter("accession"))
        by_patient = _Lookup(subjects, self.entries, attrgetter("patient_id"))
        rows: dict[str, list[_Entry]] = defaultdict(list)
        for entry in self.entries:
            found = by_accession.find(entry.accession) if entry.accession else by_patient.find(entry.patient_id)
            if not found:
                report.notes.add(entry.place, "a row names no imported study; check its patient ID or accession number")
                continue
            if entry.accession and entry.patient_id:
                found = [each for each in found if loose(each.patient_id) == loose(entry.patient_id)]
            if not found:
                report.problems.add(entry.place, "a row's accession number belongs to another patient ID; correct it")
            elif len({each.patient for each in found}) > 1:
                report.problems.add(entry.place, "a row fits several patients; give both ID and accession number")
            else:
                for each in found:
                    rows[each.case].append(entry)
                if not entry.accession and len({each.study_uid for each in found}) > 1:
                    message = "a row labels all studies of its patient; to label one, add a column accession_number"
                    report.notes.add(entry.place, message)
        if not rows:
            report.problems.add(str(self.path), "no row names an imported study; compare its IDs with mapping.csv")
        return {case: _agreed(entries, report) for case, entries in rows.items()}


class _Lookup:
    """Finds cases by an identifier, also one that has lost its leading zeros or separators."""

    def __init__(
        self, subjects: Sequence[Subject], entries: Sequence[_Entry], identify: Callable[[object], str]
    ) -> None:
        self._exact = defaultdict(list)
        self._alike = defaultdict(list)
        spelt_exactly = {caseless(identify(entry)) for entry in entries}
        for subject in subjects:
            identifier = identify(subject)
            self._exact[caseless(identifier)].append(subject)
            if identifier and caseless(identifier) not in spelt_exactly:
                self._alike[loose(identifier)].append(subject)

    def find(self, identifier: str) -> list[Subject]:
        exact = self._exact.get(caseless(identifier), [])
        patients = {each.patient for each in exact}
        alike = self._alike.get(loose(identifier), [])
        return exact + [each for each in alike if not exact or each.patient in patients]


def _agreed(entries: Sequence[_Entry], report: ImportReport) -> Cells:
    """Merge the table rows that belong to one case into one value for each column.

    If the rows contradict each other in any column, report that, and return empty values for all columns.
    """
    cells: Cells = {}
    for entry in entries:
        for column, value in entry.cells.items():
            if value and cells.get(column) and class_name(value) != class_name(cells[column]):
                for each in entries:
                    report.problems.add(each.place, f"rows give one study different values for {column}; keep one")
                return dict.fromkeys(entry.cells, "")
            cells[column] = cells.get(column) or value
    return cells


def read_hospital_table(path: Path, targets: Sequence[str]) -> HospitalTable:
    """Read a table's identifiers, its targets and its split.

    Raises:
        CannotImportError: the table cannot be read or lacks a column; the message gives line and cause.
    """
    try:
        table = read_label_table(path, targets)
        patient = columns.only_column(table, columns.columns_with(table, columns.PATIENT), "the patient")
        accession = columns.only_column(table, columns.columns_with(table, columns.ACCESSION), "the accession number")
        if patient is None and accession is None:
            detail = f'has no column "patient_id" or "accession_number" in line {table.header.line}'
            raise table.invalid(f"{detail}; give the column with that DICOM attribute one of these names")
        chosen = {target: _column_of_classes(table, target) for target in targets}
        split = columns.only_column(table, columns.columns_with(table, columns.SPLIT), "the split")
        entries = [_entry(table, row, (patient, accession), chosen, split) for row in table.rows]
    except RefusedError as refused:
        raise CannotImportError(explain(refused)) from None
    return HospitalTable(path, tuple(targets), tuple(each for each in entries if each))


def _column_of_classes(table: Table, target: str) -> int:
    """Return the position of a target's column in a hospital's table.

    Raise an error if the column seems to hold identifiers or free text, which must not be copied into the dataset.
    """
    column = columns.target_column(table, target)
    counts = Counter(class_name(cell) for cell in table.values(column) if columns.class_in(cell))
    cause = columns.why_no_classes(table, column)
    if counts.total() >= _FEWEST_TO_JUDGE and 2 * list(counts.values()).count(1) > counts.total():
        cause = "has mostly values that occur once, as identifiers and free text do"
    if cause:
        raise table.invalid(f'{cause}, in its column "{target}"; choose a column of classes')
    return column


def _entry(
    table: Table, row: Row, keys: tuple[int | None, int | None], targets: Mapping[str, int], split: int | None
) -> _Entry | None:
    patient_id, accession = ("" if key is None else columns.identifier_in(table, row, key) for key in keys)
    cells = {target: columns.class_in(row.cells[column]) or "" for target, column in targets.items()}
    if not patient_id and not accession:
        if any(cells.values()):
            raise table.invalid(f"has a class but no patient ID or accession number in line {row.line}; add one")
        return None
    if split is not None:
        cells[_SPLIT] = split_in(table, row, split)
    return _Entry(f"{table.path} line {row.line}", patient_id, accession, cells)


def read_written(folder: Path, targets: Sequence[str]) -> dict[str, Cells]:
    """Return the cells of each case in the table of an earlier import, which somebody may have corrected since.

    Raises:
        CannotImportError: the table cannot be read, so its classes would be lost.
    """
    if not (folder / TABLE).exists():
        return {}
    try:
        table = read_label_table(folder / TABLE, targets)
    except RefusedError as refused:
        raise CannotImportError(f"{folder}: {refused.detail}, or delete the file") from None
    if _CASE not in table.columns:
        raise CannotImportError(f'{folder / TABLE} has no column "{_CASE}", and would be overwritten; move it away')
    rows = [dict(zip(table.columns, row.cells, strict=True)) for row in table.rows]
    filled = [class_name(name) for column, name in enumerate(table.columns) if name or table.values(column)]
    if len({row[_CASE] for row in rows}) < len(rows) or len(set(filled) - {""}) < len(filled):
        raise CannotImportError(
            f"{folder / TABLE} cannot be extended without loss; give each case one row, and each column its own name"
        )
    return {row.pop(_CASE): {name: cell for name, cell in row.items() if name} for row in rows}


def merge_cells(case: str, present: Cells, earlier: Cells, given: Cells, report: ImportReport) -> tuple[Cells, Cells]:
    """Update a case's row in the dataset's labels.csv from the hospital's table, but keep a person's edits.

    Args:
        case: the case's name.
        present: the case's current cells in labels.csv.
        earlier: the cells that the hospital's tables gave the case in earlier imports.
        given: the cells that the hospital's table gives the case now.
        report: receives each replaced class and each conflict.

    Returns:
        The new `present` and the new `earlier`.
    """
    taken = {}
    for column, value in given.items():
        own, before, now = (class_name(_in_column(each, column)) for each in (present, earlier, given))
        place = f"{case}: {column}"
        if own in (before, now):
            taken[column] = value
            if own not in ("", now):
                report.notes.add(f"{place} was {own}", f"the table replaces a cell of {TABLE}")
        elif now == before:
            report.notes.add(place, f"a cell was changed in {TABLE}, and stays although the table differs")
        else:
            report.problems.add(
                place, f"a cell was changed both in {TABLE} and in the table, and stays; make them agree"
            )
    return _with_cells(present, taken), _with_cells(earlier, taken)


def _with_cells(cells: Cells, new: Cells) -> Cells:
    spellings = {class_name(name): name for name in cells}
    return cells | {spellings.get(class_name(name), name): cell for name, cell in new.items()}


def write_table(folder: Path, subjects: Sequence[Subject], cells: Mapping[str, Cells], targets: Sequence[str]) -> None:
    """Write the dataset's labels.csv, with a row for each case that has any value; delete it if there is no such case.

    `cells` holds each case's values by column. Columns and cases in it that a person has added are written too.
    """
    filled = [name for own in cells.values() for name, cell in own.items() if cell or name != _SPLIT]
    spellings: dict[str, str] = {}
    for name in (_PATIENT, *targets, *filled):
        spellings.setdefault(class_name(name), name)
    _, *names = spellings.values()
    patients = {each.case: each.patient for each in subjects}
    patients |= {case: "" for case in cells if not CASE_NAME.fullmatch(case)}
    rows = []
    for case, pseudonym in patients.items():
        own = cells.get(case, {})
        patient = _in_column(own, _PATIENT) or pseudonym
        values = [_in_column(own, name) for name in names]
        if any(values) or patient != pseudonym:
            rows.append([case, patient, *values])
    if rows:
        write_file(folder / TABLE, copied_csv([[_CASE, _PATIENT, *names], *rows]).encode())
    else:
        (folder / TABLE).unlink(missing_ok=True)


def count_classes(
    subjects: Sequence[Subject], cells: Mapping[str, Cells], targets: Sequence[str]
) -> dict[str, Counter[str]]:
    """Return the number of cases of each class of each target; "" is unknown."""
    return {
        target: Counter(_in_column(cells.get(subject.case, {}), target) for subject in subjects) for target in targets
    }


def _in_column(cells: Cells, column: str) -> str:
    """Return a row's value in `column`, however the column's name is spelt; "" if it has none."""
    return {class_name(name): cell for name, cell in cells.items()}.get(class_name(column), "")
