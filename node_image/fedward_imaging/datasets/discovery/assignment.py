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
from fedward_imaging.datasets.splits.proposals import Proposal, Topic, resolve
from fedward_imaging.datasets.splits.sources import declared_proposals, settle
from fedward_imaging.datasets.splits.table_patients import (
    divided_cases,
    with_table_patients,
    with_warning_of_divided_patients,
)
from fedward_imaging.datasets.tables.other_tables import check_declared_columns, read_beside_masks, read_without_labels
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
    folder, of_table = read_without_labels(resolve(folder, declared), files, description)
    check_declared_columns(folder, description)
    return settle(folder, description, declared + of_table, grouping_folders(folder.root, folder.cases), files)


def _with_patients_and_split(folder: CaseTable, description: Description, files: Sequence[Path]) -> CaseTable:
    root = folder.root
    proposals = declared_proposals(folder, description)
    if folder.format != PAIRS_FORMAT:
        return _with_label_table(folder, description, files, proposals)
    of_others = description
    if folder.case_tables:
        folder = with_table_patients(folder, {case.name: case.patient for case in folder.cases})
        # Another table may still have the patients that the table of cases lacks.
        lacks_patients = not any(case.patient for case in folder.cases)
        columns = {role: name for role, name in description.columns.items() if role == "patient" and lacks_patients}
        of_others = replace(description, columns=columns)
    others = [path for path in files if path not in folder.case_tables]
    folder, of_table = read_beside_masks(resolve(folder, proposals), others, of_others)
    check_declared_columns(folder, of_others)
    return settle(folder, description, proposals + of_table, grouping_folders(root, folder.cases), files)


def _with_label_table(
    folder: CaseTable, description: Description, files: Sequence[Path], declared: list[Proposal]
) -> CaseTable:
    """Settle the patients and splits of a dataset in a standard layout, with the patients of a labels.csv.

    These are used only if they group cases together: mere new names would change the random split, which depends on
    the patients' names.
    """
    known = resolve(folder, declared)
    read = known
    proposals: list[Proposal] = []
    is_chosen = has_table(files) or bool(description.tables)
    has_patient_column = "patient" in description.columns
    if is_chosen and has_patient_column:
        read, proposals = read_beside_masks(known, files, description)
    elif is_chosen or has_patient_column:
        with suppress(RefusedError):  # the table was parsed before, and may be meant only for a classifier
            read, proposals = read_beside_masks(known, files, description)
    of_table = resolve(known, proposals)
    before, after = (len(set(group_cases(each.cases, None))) for each in (known, of_table))
    folder = with_table_patients(folder, {case.name: case.table_patient for case in read.cases})
    folder = replace(folder, suspicions=read.suspicions)
    if read.patients_fault:
        folder = replace(folder, notices=read.notices, patients_fault=read.patients_fault)
    folder = settle(folder, description, declared + proposals if after < before else declared, files=files)
    if Topic.PATIENTS in of_table.sources and not divided_cases(folder.cases):
        folder = replace(folder, patient_tables=tuple(table.path for table in read.tables))
    names_everyone = Topic.PATIENTS in of_table.sources and all(case.patient for case in of_table.cases)
    if names_everyone and after == len(known.cases):
        return with_distinct_patients(folder, of_table.sources[Topic.PATIENTS])
    return folder
