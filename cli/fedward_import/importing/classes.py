"""Join a hospital's table to the imported cases, and write it with pseudonyms and only the chosen columns."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import takewhile
from operator import attrgetter
from pathlib import Path

from fedward_imaging.datasets import Description, explain
from fedward_imaging.datasets.writing import (
    ACCESSION,
    OTHER_CLASS,
    SPLIT,
    TABLE,
    Aspect,
    NamedRow,
    Row,
    RowSelection,
    ScanFacts,
    Table,
    TableFile,
    UnclearSelectionError,
    class_columns,
    class_in,
    columns_with,
    differing_columns,
    identifier_in,
    only_column,
    quoted,
    read_label_table,
    select_scans,
    split_in,
    target_column,
    why_no_classes,
    with_class_columns,
)
from fedward_import.dicom.series import Series
from fedward_import.importing.report import CannotImportError, ImportReport
from fedward_import.importing.state import CASE_NAME
from fedward_protocol.datasets.classes import Wanted, class_name
from fedward_protocol.datasets.identifiers import caseless, loose
from fedward_protocol.datasets.name_index import PATIENT
from fedward_protocol.datasets.unopened import is_present
from fedward_protocol.files import write_file
from fedward_protocol.reasons import RefusedError
from fedward_protocol.spreadsheets import copied_csv

_CASE = "case"
_PATIENT = "patient"
_SPLIT = "split"
_MIN_TO_JUDGE = 10
"""A column is checked for identifiers and free text only if it has at least this many filled cells."""

Cells = dict[str, str]
"""A case's cells in a table of labels, by the column's name."""


@dataclass(frozen=True, slots=True)
class Subject:
    """An imported case, with the identifiers by which a row of the hospital's table of classes can refer to it.

    Attributes:
        patient: the patient's pseudonym.
        date: the study's date.
        source: the path of the case's first DICOM file.
        header: the result of `header_values`; empty if the case's last import did not record them.
    """

    case: str
    patient: str
    patient_id: str
    accession: str
    study_uid: str
    date: str = ""
    source: str = ""
    header: Mapping[str, str] = field(default_factory=dict)


def header_values(series: Series) -> dict[str, str]:
    """Return the DICOM values by which a column of a table can select a series among those of its patient."""
    info = series.info
    return {
        "side": info.laterality,
        "view": info.view,
        "description": info.description,
        "seriesNumber": info.series_number,
        "series": info.series_uid,
        "image": series.headers[0].sop_uid if len(series.headers) == 1 else "",
    }


@dataclass(frozen=True, slots=True)
class _Entry:
    """A row of the hospital's table. It is about one study if it has an accession number, else about a patient."""

    place: str
    patient_id: str
    accession: str
    cells: Cells
    row: Row


@dataclass(frozen=True, slots=True)
class Joined:
    """The result of matching a hospital's table to the imported cases.

    Attributes:
        cells: the values by column of each case that a row describes.
        unselected: for each case that no row describes although its patient or study has rows, those rows' values.
    """

    cells: dict[str, Cells]
    unselected: dict[str, list[Cells]]


@dataclass(frozen=True, slots=True)
class HospitalTable:
    """A hospital's table of classes by patient ID or accession number.

    Attributes:
        entries: the rows, with the cells that are imported.
        table: the whole table, whose other columns may select among a patient's scans.
        keys: the positions of the columns of patients, accession numbers and the split.
    """

    path: Path
    targets: tuple[str, ...]
    entries: tuple[_Entry, ...]
    table: Table | None = None
    keys: tuple[int | None, ...] = ()

    def join(self, subjects: Sequence[Subject], report: ImportReport) -> dict[str, Cells]:
        """Match the table's rows to the imported cases, and return each matched case's values by column."""
        return self.match(subjects, report).cells

    def match(self, subjects: Sequence[Subject], report: ImportReport) -> Joined:
        """Give each imported case the values of the rows that describe it.

        Rows that match no case, match several patients, or contradict each other are added to `report`, and so are the
        columns that select among a patient's scans.
        """
        named = self._find_cases(subjects, report)
        if not named:
            report.problems.add(str(self.path), "no row names an imported study; compare its IDs with mapping.csv")
            return Joined({}, {})
        try:
            selection = self._select(named, subjects, report)
        except UnclearSelectionError as unclear:
            advice = f"{unclear.remedy}, or remove the column if it selects no scans"
            report.problems.add(str(self.path), f"{unclear.site_cause}; {advice}")
            return Joined({}, {})
        entries = {entry.row.line: entry for entry in self.entries}
        without_row = selection.unselected
        targets = self._target_columns.values()
        rows: dict[int, list[_Entry]] = defaultdict(list)
        unselected: dict[str, list[Cells]] = defaultdict(list)
        for row, _, scans, _ in named:
            entry = entries[row.line]
            selected = selection.scans[row.line]
            for scan in selected:
                rows[scan].append(self._for_scan(entry, scan, selection))
            for scan in scans & without_row:
                # Without its header, nothing shows that a row does not describe a scan.
                unselected[subjects[scan].case] += [entry.cells] if subjects[scan].header else []
            if not entry.accession and len({subjects[scan].study_uid for scan in selected}) > 1:
                message = "a row labels all studies of its patient; to label one, add a column accession_number"
                report.notes.add(entry.place, message)
        cells = {subjects[scan].case: self._agreed(own, targets, report) for scan, own in rows.items()}
        return Joined(cells, unselected)

    @property
    def _whole(self) -> Table:
        assert self.table is not None
        return self.table

    @property
    def _target_columns(self) -> dict[str, int]:
        return {target: target_column(self._whole, target) for target in self.targets}

    def _find_cases(self, subjects: Sequence[Subject], report: ImportReport) -> list[NamedRow]:
        """Return the rows that name one imported patient, each with the positions of their or their study's cases."""
        by_accession = _Lookup(subjects, self.entries, attrgetter("accession"))
        by_patient = _Lookup(subjects, self.entries, attrgetter("patient_id"))
        positions = {id(subject): position for position, subject in enumerate(subjects)}
        named = []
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
                key = f"{found[0].patient_id}/{entry.accession}"
                scans = frozenset(positions[id(each)] for each in found)
                named.append(NamedRow(entry.row, key, scans, is_study=bool(entry.accession)))
        return named

    def _select(self, named: Sequence[NamedRow], subjects: Sequence[Subject], report: ImportReport) -> RowSelection:
        """Narrow each row to the cases that it describes, and report which columns did so, or could not."""
        table = self._whole
        targets = list(self._target_columns.values())
        selection = select_scans(table, named, _facts(subjects).__getitem__, self.keys, targets, Description(Path()))
        selecting = quoted((table.columns[column] for column in selection.columns), "and")
        for column, aspect in selection.columns.items():
            message = f'the column "{table.columns[column]}" selects by {aspect} which scans a row labels'
            remedy = "rename" if column in selection.other_scans else "remove"
            report.notes.add(str(self.path), f"{message}; {remedy} it if a row describes all scans of its patient")
        for line in (line for line, scans in selection.scans.items() if not scans):
            message = f"a row labels nothing, because no imported scan of its patient fits its {selecting}"
            report.notes.add(f"{self.path} line {line}", message)
        for scan in selection.unselected:
            report.notes.add(subjects[scan].case, f"no row labels a scan, because none fits it in {selecting}")
        for column, lines in selection.doubts.items():
            name = table.columns[column]
            # Every release has kept the study and its date.
            needs_header = selection.suspected[column] not in (Aspect.DATE, Aspect.VISIT)
            for line in lines:
                scans = selection.scans[line]
                if needs_header and not all(subjects[scan].header for scan in scans):
                    message = f'an earlier release kept no "{name}" of a row\'s scans; add their files to the source'
                elif line in selection.unshown_sides[column] and len(scans) > 1:
                    message = (
                        f'a row is about one side in "{name}", which the DICOM files of its scans do not show; give '
                        "each scan's Series Instance UID, or remove the column if a row describes all of them"
                    )
                else:
                    message = (
                        f'a row labels all scans of its patient or study, because its "{name}" is blank, or the DICOM '
                        f"files do not show it; if that is wrong, correct the table, or the classes in {TABLE}"
                    )
                    report.notes.add(f"{self.path} line {line}", message)
                    continue
                report.problems.add(f"{self.path} line {line}", message)
                selection.scans[line] = frozenset()
        return selection

    def _for_scan(self, entry: _Entry, scan: int, selection: RowSelection) -> _Entry:
        """Return a row without its classes for other scans, such as cancer_left for a right breast."""
        others = [self._whole.columns[column] for column, scans in selection.other_scans.items() if scan in scans]
        return replace(entry, cells=_with_cells(entry.cells, dict.fromkeys(others, ""))) if others else entry

    def _agreed(self, entries: Sequence[_Entry], targets: Collection[int], report: ImportReport) -> Cells:
        """Merge the table rows that belong to one case into one value for each column.

        If the rows contradict each other in any column, report that, and return empty values for all columns.
        """
        cells: Cells = {}
        for entry in entries:
            for column, value in entry.cells.items():
                if value and cells.get(column) and class_name(value) != class_name(cells[column]):
                    message = f"rows give one study different values for {column}{self._advice(entries, targets)}"
                    for each in entries:
                        report.problems.add(each.place, message)
                    return dict.fromkeys(entry.cells, "")
                cells[column] = cells.get(column) or value
        return cells

    def _advice(self, entries: Sequence[_Entry], targets: Collection[int]) -> str:
        """Return the end of the message about contradictory rows."""
        rows = [entry.row for entry in entries]
        names = differing_columns(self._whole, rows, self.keys, targets)
        if not names:
            return "; keep one"
        return (
            f", and also differ in {quoted(names)}, which does not tell its scans apart; if they describe different "
            "scans, add a column accession_number, series_uid or sop_instance_uid, and otherwise make them agree"
        )


def _facts(subjects: Sequence[Subject]) -> list[ScanFacts]:
    """Return what tells each case apart from others. The folders that hold the whole export tell nothing."""
    paths = [Path(each.source.removesuffix(".dcm")).parts for each in subjects]
    levels = zip(*(path[:-1] for path in paths), strict=False)
    shared = len(list(takewhile(lambda names: len(set(names)) == 1, levels)))
    facts = []
    for subject, path in zip(subjects, paths, strict=True):
        header = defaultdict(str, subject.header)
        # The name of one slice says nothing about its volume.
        names = path[shared:] if header["image"] or not subject.header else path[shared:-1]
        facts.append(
            ScanFacts(
                names,
                side=header["side"],
                view=header["view"],
                date=subject.date,
                study=subject.study_uid,
                series_number=header["seriesNumber"],
                description=header["description"],
                identifiers=tuple(filter(None, (subject.study_uid, header["series"], header["image"]))),
            )
        )
    return facts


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


def read_hospital_table(path: Path, targets: Sequence[str], classes: Wanted | None = None) -> HospitalTable:
    """Read a table's identifiers, its targets and its split.

    `classes` lists the classes of the targets for which the table has a column for each class.

    Raises:
        CannotImportError: the table cannot be read or lacks a column; the message gives line and cause.
    """
    try:
        table = read_label_table(TableFile(path), targets)
        patient = only_column(table, columns_with(table, PATIENT), "the patient")
        accession = only_column(table, columns_with(table, ACCESSION), "the accession number")
        if patient is None and accession is None:
            detail = f'has no column "patient_id" or "accession_number" in line {table.header.line}'
            raise table.invalid(f"{detail}; give the column with that DICOM attribute one of these names")
        marked = class_columns(table, classes or {})
        if unmarked := [target for target, names in (classes or {}).items() if marked.get(target, []) != list(names)]:
            raise CannotImportError(
                f"--target {unmarked[0]}: an import takes every class, so give only the column; list the classes only "
                "if the table has a column for each instead"
            )
        table = with_class_columns(table, marked, Description(Path()))
        chosen = {target: _column_of_classes(table, target) for target in targets}
        split = only_column(table, columns_with(table, SPLIT), "the split")
        entries = [_entry(table, row, (patient, accession), chosen, split) for row in table.rows]
    except RefusedError as refused:
        raise CannotImportError(explain(refused)) from None
    return HospitalTable(
        path, tuple(targets), tuple(each for each in entries if each), table, (patient, accession, split)
    )


def _column_of_classes(table: Table, target: str) -> int:
    """Return the position of a target's column in a hospital's table.

    Raise an error if the column seems to hold identifiers or free text, which must not be copied into the dataset.
    """
    column = target_column(table, target)
    counts = Counter(class_name(cell) for cell in table.values(column) if class_in(cell))
    cause = why_no_classes(table, column)
    if counts.total() >= _MIN_TO_JUDGE and 2 * list(counts.values()).count(1) > counts.total():
        cause = "has mostly values that occur once, as identifiers and free text do"
    if cause:
        raise table.invalid(f'{cause}, in its column "{target}"; choose a column of classes')
    return column


def _entry(
    table: Table, row: Row, keys: tuple[int | None, int | None], targets: Mapping[str, int], split: int | None
) -> _Entry | None:
    patient_id, accession = ("" if key is None else identifier_in(table, row, key) for key in keys)
    cells = {target: class_in(row.cells[column]) or "" for target, column in targets.items()}
    cells = {target: "" if cell == OTHER_CLASS else cell for target, cell in cells.items()}
    if not patient_id and not accession:
        if any(cells.values()):
            raise table.invalid(f"has a class but no patient ID or accession number in line {row.line}; add one")
        return None
    if split is not None:
        cells[_SPLIT] = split_in(table, row, split)
    return _Entry(f"{table.path} line {row.line}", patient_id, accession, cells, row)


def read_written(folder: Path, targets: Sequence[str]) -> dict[str, Cells]:
    """Return the cells of each case in the table of an earlier import, which somebody may have corrected since.

    Raises:
        CannotImportError: the table cannot be read, so its classes would be lost.
    """
    if not is_present(folder / TABLE):
        return {}
    try:
        table = read_label_table(TableFile(folder / TABLE), targets)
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


def revised_origins(joined: Joined, subjects: Sequence[Subject], origins: Mapping[str, str]) -> set[str]:
    """Return the earlier tables of which the `joined` table is a new version, and no supplement.

    `origins` gives the table that each case has a class from. A new version describes such a case again for most of
    the patients that both tables name. A table with only new rows describes none.
    """
    named: dict[str, set[str]] = defaultdict(set)
    repeated: dict[str, set[str]] = defaultdict(set)
    for subject in (subject for subject in subjects if subject.case in origins):
        origin = origins[subject.case]
        if subject.case in joined.cells:
            repeated[origin].add(subject.patient)
        if subject.case in joined.cells or subject.case in joined.unselected:
            named[origin].add(subject.patient)
    return {origin for origin, patients in named.items() if 2 * len(repeated[origin]) > len(patients)}


def has_class(cells: Cells, targets: Sequence[str]) -> bool:
    """Return whether a case's cells give a class for any of the `targets`."""
    return any(_in_column(cells, target) for target in targets)


def withdrawn_cells(earlier: Cells, rows: Sequence[Cells], *, is_same_table: bool) -> Cells:
    """Return the cells to change for a case whose patient has `rows`, none of which describes it.

    A class that it has from an `earlier` import is emptied if one of these rows may have given it: either an earlier
    release ignored the column that selects, or that column was corrected since. The split holds for the whole patient.
    """
    cells = {}
    for row in rows if is_same_table else ():
        for column, value in row.items():
            if value and column != _SPLIT and class_name(value) == class_name(_in_column(earlier, column)):
                cells[column] = ""
    splits = {row.get(_SPLIT, "") for row in rows} - {""}
    return cells | {_SPLIT: splits.pop()} if len(splits) == 1 and not earlier.get(_SPLIT) else cells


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
