"""Give the cases that a layout has found their rows, their patients and their declared splits, in that order."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable, TableUse
from fedward_imaging.datasets.cases import LISTED_FORMATS, PAIRS_FORMAT, Case
from fedward_imaging.datasets.declarations.nested_descriptions import nested_description_notices
from fedward_imaging.datasets.declarations.unread import unread_description_notices
from fedward_imaging.datasets.description import DESCRIPTION, NO_SPLIT
from fedward_imaging.datasets.splits.declared import OwnSplit, find_split, with_open_training
from fedward_imaging.datasets.splits.patient_folders import grouping_folders
from fedward_imaging.datasets.splits.patient_sources import declared_patients, find_patients, with_patients
from fedward_imaging.datasets.tables.columns import has_column
from fedward_imaging.datasets.tables.given import Given
from fedward_imaging.datasets.tables.other_tables import check_patient_column, read_beside_masks, read_without_labels
from fedward_imaging.datasets.tables.rows import Rows
from fedward_imaging.datasets.tables.table_search import has_table
from fedward_protocol.reasons import RefusedError
from fedward_protocol.splits import Split

RowReader = Callable[[Sequence[Case], Sequence[Case]], Rows]
"""Joins a dataset's tables with its cases and its test cases, which have their declared patients."""


def assign(folder: CaseTable, read_rows: RowReader, *, is_standard: bool = False) -> tuple[CaseTable, Rows]:
    """Return the table with the patients and the splits of its cases, and the rows that were read for them.

    `is_standard` says that the cases have masks in a standard layout, where a table can only join their patients.
    """
    snapshot = folder.snapshot
    description = folder.description
    listed_in = folder.sources.get("cases", DESCRIPTION)
    declared = declared_patients(description, folder.cases, folder.test_cases, listed_in)
    test_cases = with_patients(folder.test_cases, declared)
    rows = read_rows(with_open_training(with_patients(folder.cases, declared)), test_cases)
    reads_folders = not _lists_cases(folder, rows)

    patients = find_patients(
        snapshot,
        rows,
        test_cases,
        declared,
        reads_folders=reads_folders,
        keeps_names=is_standard,
        suspicions=folder.suspicions,
        of_case_table=next((each for each in declared if folder.case_tables and each.source == listed_in), None),
    )

    scans = [*folder.cases, *folder.test_cases]
    given = [rows.split] if rows.split else []
    given.append(Given.by(listed_in, scans, [None if case.split is Split.UNDECIDED else case.split for case in scans]))
    column = description.columns.get("split", "")
    # In a standard layout, the column may belong to a table that only classification reads.
    needs_column = bool(column) and not is_standard
    split = find_split(
        snapshot,
        patients.cases,
        given,
        _read_with_cases(folder, rows),
        reads_folders=reads_folders,
        lacks_split_column=needs_column and not any(has_column(table, column) for table in rows.tables.read),
    )

    tables = rows.tables
    if is_standard:
        of_patients = tuple(table.path for table in tables.read) if patients.follows_tables else ()
        tables = TableUse(of_patients=of_patients, patients_fault=tables.patients_fault)
    # A segmentation reads its table only for the patients.
    classes_source = rows.classes_source if rows.targets else ""
    sources = {**folder.sources, "classes": classes_source, "patients": patients.source, "split": split.source}
    unread = unread_description_notices(snapshot) + nested_description_notices(folder)
    assigned = replace(
        folder,
        cases=tuple(split.cases),
        test_cases=tuple(patients.test_cases),
        targets=tuple(rows.targets),
        tables=replace(
            tables, columns=_with_split_columns(tables, split, is_ignored=description.split_from == NO_SPLIT)
        ),
        has_distinct_patients=patients.are_distinct,
        suspicions=patients.suspicions,
        split_files=split.files,
        split_fault=split.fault,
        absent_names=split.absent_names,
        sources={topic: source for topic, source in sources.items() if source},
        notices=(*folder.notices, *rows.findings, *unread, *split.findings, *patients.findings),
    )
    return assigned, rows


def assign_beside_masks(table: CaseTable) -> CaseTable:
    """Give the cases of a segmentation dataset their patients and splits."""
    if table.format != PAIRS_FORMAT:
        return assign(table, lambda cases, _: _rows_of_standard_layout(table, cases), is_standard=True)[0]

    def read_rows(cases: Sequence[Case], _: Sequence[Case]) -> Rows:
        rows = read_beside_masks(table.snapshot, cases, table.case_tables)
        check_patient_column(rows, table.description)
        return replace(rows, patient_folders=grouping_folders(table.root, cases))

    return assign(table, read_rows)[0]


def assign_without_labels(table: CaseTable) -> CaseTable:
    """Give the scans of an unlabelled dataset their patients and splits."""

    def read_rows(cases: Sequence[Case], _: Sequence[Case]) -> Rows:
        rows = read_without_labels(table.snapshot, cases)
        check_patient_column(rows, table.description)
        return replace(rows, patient_folders=grouping_folders(table.root, cases))

    return assign(table, read_rows)[0]


def _rows_of_standard_layout(table: CaseTable, cases: Sequence[Case]) -> Rows:
    """Return the patients of a labels.csv, or of the column that dataset.json names. The cases get nothing else."""
    is_chosen = has_table(table.snapshot.files) or bool(table.description.tables)
    has_patient_column = "patient" in table.description.columns
    if not (is_chosen or has_patient_column):
        return Rows(cases)
    try:
        rows = read_beside_masks(table.snapshot, cases)
    except RefusedError:
        if is_chosen and has_patient_column:
            raise
        # The table was parsed before, and may be meant only for a classifier.
        return Rows(cases)
    pairs = zip(cases, rows.cases, strict=True)
    return replace(rows, cases=[replace(case, table_patient=read.table_patient) for case, read in pairs])


def _lists_cases(table: CaseTable, rows: Rows) -> bool:
    """Return whether dataset.json lists the cases, in which case folder names are not taken for patients or splits.

    A labels.csv counts as part of that list, because the DICOM import puts scans that have a class but no mask in
    imagesTs.
    """
    has_own_table = rows.tables.is_chosen and not table.description.tables
    return table.description.lists_cases or (table.format in LISTED_FORMATS and (has_own_table or not rows.targets))


def _read_with_cases(table: CaseTable, rows: Rows) -> set[Path]:
    """Return the files whose splits the cases already have."""
    paths: set[Path | None] = set(table.case_tables)
    if rows.targets:
        paths.update(case.table for case in rows.cases)
    if table.format in LISTED_FORMATS:
        paths.add(table.description.path)
    return set(filter(None, paths))


def _with_split_columns(tables: TableUse, split: OwnSplit, *, is_ignored: bool) -> Mapping[str, tuple[str, ...]]:
    """Return the uses of the table's columns, among which only the followed ones count as its split."""
    uses = dict(tables.columns)
    followed = [*uses.get("split", ()), *(heading for path, heading in split.columns if path == tables.main)]
    others = (*uses.pop("split", ()), *uses.pop("unused", ()))
    uses["split"] = tuple(name for name in others if name in followed and not is_ignored)
    uses["unused"] = tuple(name for name in others if name not in uses["split"])
    return {use: names for use, names in uses.items() if names}
