"""Look at the tables that do not give the classes: they may have the patients."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable, Suspicion
from fedward_imaging.datasets.description import Description, invalid
from fedward_imaging.datasets.refusals import setting
from fedward_imaging.datasets.splits.proposals import Proposal, Rank, Topic
from fedward_imaging.datasets.splits.table_patients import with_table_patients
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.label_table import NoScanNamedError
from fedward_imaging.datasets.tables.passed_over import with_reasons
from fedward_imaging.datasets.tables.row_index import RowIndex
from fedward_imaging.datasets.tables.table import Table, TableError, is_named_labels
from fedward_imaging.datasets.tables.table_reading import Reading, read_rows
from fedward_imaging.datasets.tables.table_search import Candidates, are_splits, find_tables, table_split
from fedward_protocol.datasets.classes import Wanted
from fedward_protocol.datasets.identifiers import caseless
from fedward_protocol.datasets.name_index import PATIENT, has_role
from fedward_protocol.findings import SEE_CHECK, Code, SiteFinding
from fedward_protocol.reasons import RefusedError
from fedward_protocol.splits import Split


def read_beside_masks(
    folder: CaseTable, files: Sequence[Path], description: Description
) -> tuple[CaseTable, list[Proposal]]:
    """Read the patients of a segmentation dataset from the first table that names most of its scans.

    The tables before it may serve another purpose, so their patients only join cases and follow opt-outs.

    Returns:
        The dataset with that table and with warnings about other tables, and the assignments of cases to patients
        that the table gives.
    """
    root = folder.root
    index = RowIndex(root, [replace(case, split=Split.UNDECIDED) for case in folder.cases])
    ignored = () if description.tables or description.columns else (RefusedError,)
    try:
        candidates = find_tables(root, files, description, [])
    except ignored:
        # `read_declared_files` has refused a damaged declaration, so these tables serve another purpose.
        return folder, []
    warned = folder
    for fault in candidates.faults:
        warned = _with_lost_patients(warned, with_lost_columns(warned, fault.columns, fault), fault)
    choices: list[Sequence[Table]] = [candidates.tables]
    if not candidates.are_chosen:
        choices = [[table] for table in candidates.tables]
        placed = [table for table in candidates.tables if table_split(root, table.path)]
        if len(placed) > 1 and are_splits(root, [table.path for table in placed]):
            choices.insert(0, placed)
    for tables in choices:
        try:
            reading = read_rows(tables, index, {}, description)
        except (NoScanNamedError, *ignored) as refused:
            if warned is folder:
                warned = _with_lost_patients(folder, with_unread_table(folder, tables[0], index, refused), refused)
            continue
        patients = _patients_in(reading)
        names_most = 2 * sum(bool(case.lines) for case in reading.cases) > len(folder.cases)
        # Without labels, the table of labels may cover only a few of the scans.
        is_about_scans = names_most or (folder.ignores_labels and candidates.are_chosen)
        is_useful = reading.proposals or reading.notices or reading.suspicions or description.columns
        if is_about_scans and (is_useful or "split" in reading.columns):
            gives_patients = any(each.topic is Topic.PATIENTS for each in reading.proposals)
            recorded = reading.record_in(folder if gives_patients else warned)
            return with_table_patients(replace(recorded, cases=tuple(reading.cases)), patients), list(reading.proposals)
        # However few scans it names, their patients must stay together, and be able to opt out under these names.
        if candidates.are_chosen or any(patient != name for name, patient in patients.items()):
            warned = with_table_patients(warned, patients)
    return warned, []


def read_without_labels(
    folder: CaseTable, files: Sequence[Path], description: Description
) -> tuple[CaseTable, list[Proposal]]:
    """Read the patients of an unlabelled dataset from every table that a job with labels could take them from.

    A classifier uses the table that has its target, however few scans that names. A patient whom it gives must stay
    together here too, and be able to opt out under that name.

    Returns:
        As `read_beside_masks`.
    """
    index = RowIndex(folder.root, [replace(case, split=Split.UNDECIDED) for case in folder.cases])
    tables = find_tables(folder.root, files, description, []).tables
    folder, proposals = read_beside_masks(folder, files, description)
    used = {table.path for table in folder.tables} if proposals else set()
    for table in tables:
        if table.path in used:
            continue
        try:
            reading = read_rows([table], index, {}, description, like_classes=True)
        except RefusedError as refused:
            folder = with_unread_table(folder, table, index, refused)
        else:
            proposals += reading.proposals
    return replace(folder, notices=tuple(dict.fromkeys(folder.notices))), proposals


def read_beside_classes(
    folder: CaseTable, candidates: Candidates, wanted: Wanted, description: Description
) -> tuple[CaseTable, list[Proposal]]:
    """Read the patients of a classification dataset from tables other than its table of classes.

    Only labels.csv and the columns that dataset.json names are used. Others that look like patients are suspicions.
    Then each table that names the scans or has the column of a `wanted` target gets the reason why it gives no classes.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN if no table that names the scans has such a declared column.
    """
    own = {table.path for table in folder.tables}
    index = RowIndex(folder.root, [replace(case, split=Split.UNDECIDED, lines=(), table=None) for case in folder.cases])
    proposals: list[Proposal] = []
    for table in candidates.tables:
        if table.path in own:
            continue
        is_declared = any(columns.has_column(table, name) for name in _lacking(folder, description).values())
        try:
            reading = read_rows([table], index, {}, description)
            if is_declared:
                proposals = [replace(each, rank=Rank.LABEL_TABLE) for each in reading.proposals] + proposals
                folder = replace(folder, tables=(*folder.tables, table))
            elif is_named_labels(table.path) and (patients := _patients_in(reading)):
                folder = with_table_patients(folder, patients)
                folder = replace(folder, patient_tables=(*folder.patient_tables, table.path))
            else:
                folder = _with_suspicions(folder, reading)
        except RefusedError as refused:
            if is_declared:
                raise
            folder = with_unread_table(folder, table, index, refused)
    for fault in candidates.faults:
        folder = with_lost_columns(folder, fault.columns, fault)
    check_declared_columns(folder, description)
    notices = list(dict.fromkeys(folder.notices))
    if any(each.topic is Topic.PATIENTS for each in proposals):
        notices = [each for each in notices if each.code != Code.PATIENT_UNKNOWN]
    return with_reasons(replace(folder, notices=tuple(notices)), candidates, wanted, description), proposals


def with_unread_table(folder: CaseTable, table: Table, index: RowIndex, refused: RefusedError) -> CaseTable:
    """Add a warning if an unusable table names scans, and has patients that the cases lack.

    `refused` says why the table cannot be used.
    """
    if isinstance(refused, NoScanNamedError) or not any(index.find(cell) for row in table.rows for cell in row.cells):
        return folder
    return with_lost_columns(folder, table.columns, refused)


def with_lost_columns(folder: CaseTable, names: Sequence[str], refused: RefusedError) -> CaseTable:
    """Return the dataset with a warning if an unreadable table would have given the cases' patients.

    `names` are the table's column names, and `refused` says why it cannot be read. There is no warning if the cases
    already have that information.
    """
    if not any(has_role(name, PATIENT) for name in names) or any(case.patient for case in folder.cases):
        return folder
    message = f"a table with the patients of the cases is not used, because {refused.cause}"
    notice = SiteFinding.of(
        Code.PATIENT_UNKNOWN, 1, message, f"To use it, {refused.remedy}.", is_about_unread_file=True
    )
    if isinstance(refused, TableError) and not is_named_labels(refused.path):
        # The message may leave the site, so it lacks the file's name.
        notice = replace(notice.changed(remedy=f"To use it, {refused.remedy}:{SEE_CHECK}"), hint=refused.path.name)
    return replace(folder, notices=(*folder.notices, notice))


def _with_lost_patients(folder: CaseTable, warned: CaseTable, refused: RefusedError) -> CaseTable:
    """Record the table's fault if `warned` has a new warning about it, because opt-outs then cannot be followed."""
    return folder if warned is folder else replace(warned, patients_fault=refused)


def check_declared_columns(folder: CaseTable, description: Description) -> None:
    """Refuse a declared column of patients that is in no table that was read."""
    for role in _lacking(folder, description):
        raise invalid(f'has a "{role}Column" that no table of the scans has', "correct that name")


def _patients_in(reading: Reading) -> dict[str, str | None]:
    return {case.name: case.patient for case in reading.cases if case.lines and "patients" in reading.columns}


def _lacking(folder: CaseTable, description: Description) -> dict[str, str]:
    declared = {role: name for role, name in description.columns.items() if role == "patient"}
    return {
        role: name
        for role, name in declared.items()
        if not any(columns.has_column(each, name) for each in folder.tables)
    }


def _with_suspicions(folder: CaseTable, reading: Reading) -> CaseTable:
    """Return the dataset with the patients that an unused table seems to give, unless the cases already have some."""
    rows = [row for row, case in zip(reading.cases, folder.cases, strict=True) if row.lines and case.classes]
    if not rows:
        return folder
    known = {each.code for each in folder.notices}
    folder = replace(folder, notices=(*folder.notices, *(each for each in reading.notices if each.code not in known)))
    if any(case.patient for case in folder.cases):
        return folder
    suspicions = reading.suspicions
    if "patients" in reading.columns:
        patients = {row.image_files[0]: caseless(row.patient) for row in rows if row.patient and row.images}
        line = setting("patientColumn", reading.columns["patients"][0])
        suspicions = (Suspicion(patients, "a table that is not used", "To use it, add to dataset.json:", line),)
    return replace(folder, suspicions=folder.suspicions + suspicions)
