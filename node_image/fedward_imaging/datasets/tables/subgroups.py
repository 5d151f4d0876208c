"""Read which subgroups each case belongs to, such as its sex or scanner, from the CSV or Excel tables of a dataset."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.description import Description
from fedward_imaging.datasets.refusals import explain
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.splits.patients import case_patients
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.label_table import NoScanNamedError, join_rows, layout_of, read_label_table
from fedward_imaging.datasets.tables.row_index import RowIndex
from fedward_imaging.datasets.tables.table import Table, TableError
from fedward_imaging.datasets.tables.table_search import readable_tables, table_split
from fedward_imaging.datasets.tables.unused_columns import selection_notices
from fedward_imaging.datasets.tasks import find_labelled
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.pools import pooled_folders, pooled_name
from fedward_protocol.findings import SiteFinding
from fedward_protocol.plan import Data
from fedward_protocol.reasons import RefusedError
from fedward_protocol.splits import Split
from fedward_protocol.tasks import BuiltInTask
from fedward_protocol.text import listed


@dataclass(frozen=True, slots=True)
class Subgroups:
    """What the tables say about the columns of `evaluation.subgroups`.

    Attributes:
        of_cases: for each column, the group by case name, as the job spells it. Cases in none of the job's groups are
            left out.
        warnings: why cases have no group, with the remedy. The warnings name files and values, and stay at the site.
    """

    of_cases: Mapping[str, Mapping[str, str]]
    warnings: Sequence[str]


def read_subgroups(
    root: Path, data: Data, wanted: Mapping[str, Sequence[str]], task: BuiltInTask | None = None
) -> Subgroups:
    """Find the subgroups of a dataset's cases. A faulty table gives a warning, and training goes on without it.

    Args:
        root: the dataset's folder.
        data: the job's `data` section.
        wanted: the job's groups, by column.
        task: the job's task; by default the one that `data` implies.

    Raises:
        RefusedError: the dataset itself cannot be used.
    """
    sites = pooled_folders(root)
    if not sites:
        return _read_subgroups(root, data, wanted, task)
    of_cases: dict[str, dict[str, str]] = {}
    warnings = []
    for site, folder in sites.items():
        found = _read_subgroups(folder, data, wanted, task)
        for column, groups in found.of_cases.items():
            of_cases.setdefault(column, {}).update({pooled_name(site, case): group for case, group in groups.items()})
        warnings += [f"{site}: {warning}" for warning in found.warnings]
    return Subgroups(of_cases, warnings)


def _read_subgroups(root: Path, data: Data, wanted: Mapping[str, Sequence[str]], task: BuiltInTask | None) -> Subgroups:
    folder = find_labelled(Snapshot.take(root, data.format), data.wanted_classes, task)
    index = _index(root, folder, data)
    description = folder.description
    tables, faults = _tables(root, folder.snapshot.files, list(wanted))

    of_cases: dict[str, dict[str, str]] = {}
    warnings = []
    for column, groups in wanted.items():
        try:
            cells, _ = _cells(column, tables, faults, index, description)
        except RefusedError as refused:
            warnings.append(f'there are no results by "{column}", because {explain(refused)}')
            continue
        spellings = {class_name(group): group for group in groups}
        matched = {case: spellings.get(class_name(cell)) for case, cell in cells.items()}
        of_cases[column] = {case: group for case, group in matched.items() if group is not None}
        warnings += _ungrouped(column, cells, of_cases[column], len(index.scans))
    return Subgroups(of_cases, warnings)


def column_values(folder: CaseTable, data: Data, column: str) -> dict[str, str]:
    """Return the values in one column of a dataset's tables by case name, without the cases that have none.

    Raises:
        RefusedError: a table with this column is invalid, or contradicts another one.
    """
    return read_column(folder, data, column)[0]


def read_column(folder: CaseTable, data: Data, column: str) -> tuple[dict[str, str], list[SiteFinding]]:
    """Return the result of `column_values`, and warnings about which of a patient's scans the rows describe."""
    tables, faults = _tables(folder.root, folder.snapshot.files, [column])
    return _cells(column, tables, faults, _index(folder.root, folder, data), folder.description)


def _index(root: Path, folder: CaseTable, data: Data) -> RowIndex:
    pairs = zip(folder.cases, case_patients(folder, data), strict=True)
    used = [(case, patient) for case, patient in pairs if case.images and not folder.is_unclassified(case)]
    # Patients who were joined can each have a row of their own.
    scans = [
        replace(case, patient=case.declared_patient or patient, split=Split.UNDECIDED, classes={})
        for case, patient in used
    ]
    return RowIndex(root, scans)


def _tables(root: Path, files: Sequence[Path], names: Sequence[str]) -> tuple[list[Table], list[TableError]]:
    tables = []
    faults = []
    for path in readable_tables(root, files):
        try:
            tables.append(read_label_table(path, names))
        except TableError as error:
            faults.append(error)
    return tables, faults


def _cells(
    column: str, tables: Sequence[Table], faults: Sequence[TableError], index: RowIndex, description: Description
) -> tuple[dict[str, str], list[SiteFinding]]:
    """Return each case's value in a subgroup column, from all `tables` that have this column and name scans.

    Cases without a value are left out. `faults` are the errors of the tables that could not be read. The second
    result has the warnings about the selection of scans.

    Raises:
        RefusedError: a table with this column is invalid, or contradicts another one.
    """
    for fault in faults:
        if class_name(column) in map(class_name, fault.columns):
            raise fault
    cells: dict[str, str] = {}
    notices: list[SiteFinding] = []
    unrelated: list[RefusedError] = []
    for table in (each for each in tables if columns.has_column(each, column)):
        # What dataset.json declares may be about another table.
        declared = {role: name for role, name in description.columns.items() if columns.has_column(table, name)}
        try:
            layout = layout_of(table, index, [column], replace(description, columns=declared))
        except NoScanNamedError as error:
            unrelated.append(error)
            continue
        split = table_split(index.root, table.path)
        cases, selection = join_rows(table, replace(layout, split=None), index, description, split)
        notices += selection_notices(table, selection, cases)
        for case in cases[: len(index.scans)]:
            cell = case.classes.get(column)
            if cell is not None and class_name(cells.setdefault(case.name, cell)) != class_name(cell):
                raise table.invalid(
                    f"contradicts another table in line {case.lines[0]}", "keep the column in one table"
                )
    if not cells and (unrelated or faults):
        raise (*unrelated, *faults)[0]
    return cells, notices


def _ungrouped(column: str, cells: Mapping[str, str], groups: Mapping[str, str], cases: int) -> Iterator[str]:
    if not cells:
        yield f'no table gives the "{column}" of any case; add one with the columns "case" or "patient", and "{column}"'
    elif len(cells) < cases:
        yield f'{cases - len(cells)} of {cases} cases have no "{column}", and are in no subgroup; add their rows'
    if others := [cell for case, cell in cells.items() if case not in groups]:
        yield (
            f'{len(others)} of {cases} cases are in no subgroup, because evaluation.subgroups lacks their "{column}" '
            f"({listed(sorted(set(others)))}); use the same words in the table and in the job"
        )
