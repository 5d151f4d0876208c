"""Give the cases of a dataset without targets their patients and their declared splits."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import PAIRS_FORMAT
from fedward_imaging.datasets.description import (
    Description,
)
from fedward_imaging.datasets.splits.patient_folders import grouping_folders
from fedward_imaging.datasets.splits.patients import group_cases, with_distinct_patients
from fedward_imaging.datasets.splits.proposals import Proposal, Rank, Topic, resolve
from fedward_imaging.datasets.splits.sources import declared_proposals, settle
from fedward_imaging.datasets.splits.table_patients import (
    divided_cases,
    with_warning_of_divided_patients,
)
from fedward_imaging.datasets.tables.other_tables import check_patient_column, read_beside_masks, read_without_labels
from fedward_imaging.datasets.tables.rows import Authority, Rows
from fedward_imaging.datasets.tables.table_search import has_table
from fedward_protocol.reasons import RefusedError


def assign_beside_masks(folder: CaseTable) -> CaseTable:
    """Give the cases of a segmentation dataset their patients and splits."""
    return with_warning_of_divided_patients(_with_patients_and_split(folder, folder.description, folder.snapshot.files))


def assign_without_labels(folder: CaseTable) -> CaseTable:
    """Give the scans of an unlabelled dataset their patients and splits."""
    description = folder.description
    files = folder.snapshot.files
    declared = declared_proposals(folder, description)
    folder = resolve(folder, declared)
    rows = read_without_labels(folder.snapshot, folder.cases)
    check_patient_column(rows, description)
    grouping = grouping_folders(folder.root, folder.cases)
    return settle(with_rows(folder, rows), description, declared + proposals_of(rows), grouping, files)


def with_rows(folder: CaseTable, rows: Rows) -> CaseTable:
    """Return the dataset with the cases, the tables and the warnings of its rows."""
    return replace(
        folder,
        cases=tuple(rows.cases),
        targets=tuple(rows.targets),
        table=rows.tables.main,
        tables=rows.tables.read,
        is_table_chosen=rows.tables.is_chosen,
        columns=rows.tables.columns,
        findings=rows.tables.listed_in,
        patient_tables=rows.tables.of_patients,
        patients_fault=rows.tables.patients_fault,
        suspicions=folder.suspicions + rows.suspicions,
        notices=folder.notices + rows.findings,
    )


def proposals_of(rows: Rows) -> list[Proposal]:
    ranks = {Authority.STUDY: Rank.STUDY, Authority.BESIDE: Rank.FOUND_TABLE, Authority.CLASSES: Rank.LABEL_TABLE}
    proposals = [Proposal(Topic.PATIENTS, ranks[each.authority], each.source, each.values) for each in rows.patients]
    if rows.split:
        proposals.append(Proposal(Topic.SPLIT, Rank.LABEL_TABLE, rows.split.source, rows.split.values))
    return proposals


def _with_patients_and_split(folder: CaseTable, description: Description, files: Sequence[Path]) -> CaseTable:
    root = folder.root
    proposals = declared_proposals(folder, description)
    if folder.format != PAIRS_FORMAT:
        return _with_label_table(folder, description, files, proposals)
    folder = resolve(folder, proposals)
    rows = read_beside_masks(folder.snapshot, folder.cases, folder.case_tables)
    if not (folder.case_tables and any(case.patient for case in folder.cases)):
        check_patient_column(rows, description)
    grouping = grouping_folders(root, folder.cases)
    return settle(with_rows(folder, rows), description, proposals + proposals_of(rows), grouping, files)


def _with_label_table(
    folder: CaseTable, description: Description, files: Sequence[Path], declared: list[Proposal]
) -> CaseTable:
    """Settle the patients and splits of a dataset in a standard layout, with the patients of a labels.csv.

    These are used only if they group cases together: mere new names would change the random split, which depends on
    the patients' names.
    """
    known = resolve(folder, declared)
    rows = Rows(known.cases)
    is_chosen = has_table(files) or bool(description.tables)
    has_patient_column = "patient" in description.columns
    if is_chosen and has_patient_column:
        rows = read_beside_masks(known.snapshot, known.cases)
    elif is_chosen or has_patient_column:
        with suppress(RefusedError):  # the table was parsed before, and may be meant only for a classifier
            rows = read_beside_masks(known.snapshot, known.cases)
    proposals = proposals_of(rows)
    of_table = resolve(known, proposals)
    before, after = (len(set(group_cases(each.cases, None))) for each in (known, of_table))
    pairs = zip(folder.cases, rows.cases, strict=True)
    folder = replace(
        folder,
        cases=tuple(replace(case, table_patient=read.table_patient) for case, read in pairs),
        suspicions=folder.suspicions + rows.suspicions,
        notices=folder.notices + rows.findings,
        patients_fault=rows.tables.patients_fault,
    )
    folder = settle(folder, description, declared + proposals if after < before else declared, files=files)
    if Topic.PATIENTS in of_table.sources and not divided_cases(folder.cases):
        folder = replace(folder, patient_tables=tuple(table.path for table in rows.tables.read))
    names_everyone = Topic.PATIENTS in of_table.sources and all(case.patient for case in of_table.cases)
    if names_everyone and after == len(known.cases):
        return with_distinct_patients(folder, of_table.sources[Topic.PATIENTS])
    return folder
