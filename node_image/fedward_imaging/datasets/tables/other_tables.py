"""Read the patients in the tables that give no classes."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from fedward_imaging.datasets.case_table import Suspicion
from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.description import Description, invalid
from fedward_imaging.datasets.parsing.table import Table, TableError, is_named_labels
from fedward_imaging.datasets.refusals import setting
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.layout_search import NoScanNamedError
from fedward_imaging.datasets.tables.row_index import RowIndex
from fedward_imaging.datasets.tables.rows import Authority, Rows, TablePatients
from fedward_imaging.datasets.tables.table_reading import Reading, read_rows
from fedward_imaging.datasets.tables.table_search import Candidates, are_splits, find_tables, table_split
from fedward_protocol.datasets.identifiers import caseless
from fedward_protocol.findings import Code, SiteFinding
from fedward_protocol.reasons import RefusedError


def read_beside_masks(snapshot: Snapshot, cases: Sequence[Case], case_tables: Collection[Path] = ()) -> Rows:
    """Read the patients of a segmentation dataset from the first table that names most of its scans.

    The tables before it may serve another purpose, so their patients only join cases and follow opt-outs.

    Args:
        snapshot: the dataset's files.
        cases: the cases with the patients that are declared so far, by which a row can name them.
        case_tables: the tables that list the cases, which are not read again.

    Raises:
        RefusedError: a table or a column that dataset.json names cannot be used.
    """
    description = snapshot.description
    index = RowIndex(snapshot.root, cases)
    if case_tables:
        index = RowIndex(snapshot.root, [replace(case, table_patient=case.patient) for case in cases])
        # The declared columns are those of the table of cases. Another table may have the patients that it lacks.
        lacking = {role: name for role, name in description.columns.items() if role == "patient"}
        description = replace(description, columns={} if index.has_patients else lacking)
    try:
        candidates = find_tables(snapshot, [], description, case_tables)
    except RefusedError:
        if description.tables or description.columns:
            raise
        # `read_declared_files` has refused a damaged declaration, so these tables serve another purpose.
        return Rows(index.scans)
    return _read_first_about_scans(candidates, index, description, may_name_few=False)


def read_without_labels(snapshot: Snapshot, cases: Sequence[Case]) -> Rows:
    """Read the patients of an unlabelled dataset from every table that a job with labels could take them from.

    A classifier uses the table that has its target, however few scans that names. A patient whom it gives must stay
    together here too, and be able to opt out under that name.
    """
    description = snapshot.description
    index = RowIndex(snapshot.root, cases)
    candidates = find_tables(snapshot, [])
    rows = _read_first_about_scans(candidates, index, description, may_name_few=candidates.are_chosen)
    used = {table.path for table in rows.tables.read} if rows.patients else set()
    has_patients = any(case.patient for case in rows.cases)
    stated: list[TablePatients] = []
    findings = list(rows.findings)
    for table in (table for table in candidates.tables if table.path not in used):
        try:
            stated += read_rows([table], index, {}, description, like_classes=True).patients
        except RefusedError as refused:
            if not has_patients and _has_lost_patients(table, index, refused):
                findings.append(lost_patients_finding(refused))
    patients = (*rows.patients, *_merged(stated, len(cases)))
    return replace(rows, patients=patients, findings=tuple(dict.fromkeys(findings)))


def read_beside_classes(snapshot: Snapshot, rows: Rows, candidates: Candidates) -> Rows:
    """Add the patients in the other tables of a classification dataset to the `rows` of its classes.

    Only labels.csv and the columns that dataset.json names are used. Others that look like patients are suspicions.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN if a table with the declared column of patients cannot be used.
    """
    description = snapshot.description
    own = {table.path for table in rows.tables.read}
    index = RowIndex(snapshot.root, rows.cases)
    use = rows.tables
    declared: list[TablePatients] = []
    table_patients: dict[int, str] = {}
    suspicions: list[Suspicion] = []
    faults: list[RefusedError] = []
    for table in (table for table in candidates.tables if table.path not in own):
        lacking = lacking_patient_column(use.read, description)
        is_declared = bool(lacking) and columns.has_column(table, lacking)
        try:
            reading = read_rows([table], index, {}, description)
        except RefusedError as refused:
            if is_declared:
                raise
            faults += [refused] if _has_lost_patients(table, index, refused) else []
            continue
        if is_declared:
            declared = [replace(each, authority=Authority.CLASSES) for each in reading.patients]
            use = replace(use, read=(*use.read, table))
        elif is_named_labels(table.path) and reading.table_patients:
            table_patients |= reading.table_patients
            use = replace(use, of_patients=(*use.of_patients, table.path))
        elif not index.has_patients:
            suspicions += _suspicions_in(reading)
    faults += [fault for fault in candidates.faults if columns.has_patient_column(fault.columns)]
    lost = dict.fromkeys(map(lost_patients_finding, [] if declared or index.has_patients else faults))
    return replace(
        rows,
        cases=_with_table_patients(rows.cases, table_patients),
        tables=use,
        patients=(*declared, *rows.patients),
        suspicions=(*rows.suspicions, *suspicions),
        findings=(*rows.findings, *lost),
    )


def lacking_patient_column(tables: Sequence[Table], description: Description) -> str:
    """Return the "patientColumn" of dataset.json if none of these tables has it, and otherwise ""."""
    name = description.columns.get("patient", "")
    return "" if any(columns.has_column(table, name) for table in tables) else name


def check_patient_column(rows: Rows, description: Description) -> None:
    """Refuse a declared column of patients that is in no table that was read."""
    if description.case_tables and any(case.patient for case in rows.cases):
        return
    if lacking_patient_column(rows.tables.read, description):
        raise invalid('has a "patientColumn" that no table of the scans has', "correct that name")


def _read_first_about_scans(
    candidates: Candidates, index: RowIndex, description: Description, *, may_name_few: bool
) -> Rows:
    """Return the rows of the first table that names most scans, or else only the patients that any table has."""
    faults: list[RefusedError] = [fault for fault in candidates.faults if columns.has_patient_column(fault.columns)]
    table_patients: dict[int, str] = {}
    found = None
    for tables in _choices(candidates, index.root):
        try:
            reading = read_rows(tables, index, {}, description)
        except RefusedError as refused:
            if (description.tables or description.columns) and not isinstance(refused, NoScanNamedError):
                raise
            if not faults and _has_lost_patients(tables[0], index, refused):
                faults.append(refused)
            continue
        names_most = 2 * sum(bool(case.lines) for case in reading.described.values()) > len(index.scans)
        is_useful = reading.patients or reading.suspicions or description.columns or "split" in reading.use.columns
        if (names_most or may_name_few) and is_useful:
            found = replace(reading.as_rows(), cases=_with_table_patients(reading.cases, reading.table_patients))
            break
        # However few scans it names, their patients must stay together, and be able to opt out under these names.
        given = reading.table_patients
        if candidates.are_chosen or any(name != index.scans[position].name for position, name in given.items()):
            table_patients |= given
    rows = found or Rows(_with_table_patients(index.scans, table_patients))
    if not faults or rows.patients or index.has_patients:
        return rows
    tables_with_fault = replace(rows.tables, patients_fault=faults[-1])
    return replace(rows, tables=tables_with_fault, findings=tuple(map(lost_patients_finding, faults)))


def _choices(candidates: Candidates, root: Path) -> Iterator[Sequence[Table]]:
    """Yield the tables that may be read together: the chosen ones, or one for each split, or else each by itself."""
    if candidates.are_chosen:
        yield from filter(None, [candidates.tables])
        return
    placed = [table for table in candidates.tables if table_split(root, table.path)]
    if len(placed) > 1 and are_splits(root, [table.path for table in placed]):
        yield placed
    yield from ([table] for table in candidates.tables)


def _merged(statements: Sequence[TablePatients], cases: int) -> list[TablePatients]:
    """Make one statement of successive small ones about different cases, as when each patient has a table."""
    merged: list[TablePatients] = []
    values: dict[tuple[str, tuple[Path, ...]], str] = {}
    for stated in statements:
        is_small = 2 * len(stated.values) <= cases
        if is_small and values and merged[-1].authority is stated.authority and values.keys().isdisjoint(stated.values):
            values.update(stated.values)
            merged[-1] = TablePatients("several tables", values, stated.authority)
        else:
            values = dict(stated.values) if is_small else {}
            merged.append(stated)
    return merged


def _with_table_patients(cases: Sequence[Case], patients: Mapping[int, str]) -> list[Case]:
    return [replace(case, table_patient=patients[at]) if at in patients else case for at, case in enumerate(cases)]


def _has_lost_patients(table: Table, index: RowIndex, refused: RefusedError) -> bool:
    """Return whether a table that cannot be used names scans and has patients."""
    if isinstance(refused, NoScanNamedError) or not columns.has_patient_column(table.columns):
        return False
    return any(index.find(cell) for row in table.rows for cell in row.cells)


def lost_patients_finding(refused: RefusedError) -> SiteFinding:
    """Return the warning about a table that would have given the cases their patients."""
    message = f"a table with the patients of the cases is not used, because {refused.cause}"
    remedy = f"To use it, {refused.remedy}."
    hint = ""
    if isinstance(refused, TableError) and not is_named_labels(refused.path):
        # The message may leave the site, so it lacks the file's name.
        remedy = f"To use it, {refused.remedy}:"
        hint = refused.path.name
    return SiteFinding.of(Code.PATIENT_UNKNOWN, 1, message, remedy, hint=hint, is_about_unread_file=True)


def _suspicions_in(reading: Reading) -> tuple[Suspicion, ...]:
    """Return the patients that an unused table seems to give the cases that have a class."""
    classified = [case for at, case in reading.described.items() if case.lines and reading.index.scans[at].classes]
    if not classified:
        return ()
    if "patients" not in reading.use.columns:
        return reading.suspicions
    patients = {case.image_files[0]: caseless(case.patient) for case in classified if case.patient and case.images}
    line = setting("patientColumn", reading.use.columns["patients"][0])
    return (Suspicion(patients, "a table that is not used", "To use it, add to dataset.json:", line),)
