"""Read a further column for a dataset's cases, such as their sex or scanner, from any of its tables."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.parsing.table import Table, TableError
from fedward_imaging.datasets.refusals import explain
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.layout_search import NoScanNamedError, layout_of
from fedward_imaging.datasets.tables.row_index import RowIndex
from fedward_imaging.datasets.tables.row_joining import join_rows
from fedward_imaging.datasets.tables.table_search import readable_tables, table_in, table_split
from fedward_imaging.datasets.tables.unused_columns import selection_notices
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.findings import SiteFinding
from fedward_protocol.reasons import RefusedError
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


def find_subgroups(snapshot: Snapshot, scans: Sequence[Case], wanted: Mapping[str, Sequence[str]]) -> Subgroups:
    """Find the subgroups of some scans. A faulty table gives a warning, and training goes on without it.

    Args:
        snapshot: the dataset's files.
        scans: the cases, each with the patient by which a row can name it.
        wanted: the job's groups, by column.
    """
    index = RowIndex(snapshot.root, scans)
    of_cases: dict[str, dict[str, str]] = {}
    warnings = []
    for column, groups in wanted.items():
        try:
            cells, _ = read_cells(snapshot, index, column, list(wanted))
        except RefusedError as refused:
            warnings.append(f'there are no results by "{column}", because {explain(refused)}')
            continue
        spellings = {class_name(group): group for group in groups}
        matched = {case: spellings.get(class_name(cell)) for case, cell in cells.items()}
        of_cases[column] = {case: group for case, group in matched.items() if group is not None}
        warnings += _ungrouped(column, cells, of_cases[column], len(scans))
    return Subgroups(of_cases, warnings)


def read_cells(
    snapshot: Snapshot, index: RowIndex, column: str, headings: Sequence[str] = ()
) -> tuple[dict[str, str], list[SiteFinding]]:
    """Return the value of each case that has one in a column, and warnings about which scans the rows describe.

    All tables count that have this column and name scans. Further `headings` help to recognise their headers.

    Raises:
        RefusedError: a table with this column is invalid, or contradicts another one.
    """
    tables, faults = _tables_with(snapshot, column, headings or [column])
    description = snapshot.description
    cells: dict[str, str] = {}
    notices: list[SiteFinding] = []
    unrelated: list[RefusedError] = []
    for table in tables:
        # What dataset.json declares may be about another table.
        declared = {role: name for role, name in description.columns.items() if columns.has_column(table, name)}
        try:
            layout = layout_of(table, index, [column], replace(description, columns=declared))
        except NoScanNamedError as error:
            unrelated.append(error)
            continue
        joined = join_rows(table, replace(layout, split=None), index, description, table_split(index.root, table.path))
        notices += selection_notices(table, joined.selection, joined.described)
        for case in joined.described.values():
            cell = case.classes.get(column) if case.lines else None
            if cell is not None and class_name(cells.setdefault(case.name, cell)) != class_name(cell):
                detail = f"contradicts another table in line {case.lines[0]}"
                raise table.invalid(detail, "keep the column in one table")
    if not cells and (unrelated or faults):
        raise (*unrelated, *faults)[0]
    return cells, notices


def _tables_with(snapshot: Snapshot, column: str, headings: Sequence[str]) -> tuple[list[Table], list[TableError]]:
    """Return the tables that have a column, and the errors of the unreadable ones that do not show it."""
    tables = []
    faults = []
    for path in readable_tables(snapshot):
        try:
            table = table_in(snapshot, path, headings)
        except TableError as error:
            if class_name(column) in map(class_name, error.columns):
                raise
            faults.append(error)
        else:
            tables += [table] if columns.has_column(table, column) else []
    return tables, faults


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
