"""The layout of a table of labels, and the scans that each row names under it."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from fedward_imaging.datasets.description import Description
from fedward_imaging.datasets.parsing.split_names import folder_split
from fedward_imaging.datasets.parsing.table import Table
from fedward_imaging.datasets.parsing.words import folders_of
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.column_matching import Aspect, aspect_of
from fedward_imaging.datasets.tables.row_index import RowIndex
from fedward_imaging.datasets.tables.row_selection import select_scans
from fedward_imaging.datasets.tables.selected_scans import (
    NamedRow,
    RowSelection,
)
from fedward_protocol.datasets.name_index import FILE, has_role
from fedward_protocol.splits import Split


@dataclass(frozen=True, slots=True)
class Layout:
    """The positions of a table's columns.

    Attributes:
        is_loose: a cell in the column `case` need only match the start of a scan's name, or the number in that name.
        level: the level of the folders that the cells name, if the scans lie deeper, as in P01/left/1.png.
    """

    case: int
    patient: int | None
    split: int | None
    targets: Mapping[str, int]
    is_loose: bool = False
    level: int | None = None


def named_rows(table: Table, layout: Layout, index: RowIndex, split: str | None) -> list[NamedRow]:
    """Return each row with all scans that its cell for the case names."""
    named = []
    for row in table.rows:
        cell = columns.identifier_in(table, row, layout.case)
        if layout.level is None:
            found = index.find(cell, is_patient=layout.case == layout.patient, is_loose=layout.is_loose)
        else:
            found = index.find_at_level(cell, layout.level)
        named.append(NamedRow(row, cell, _in_split(index, found, split)))
    return named


def select_among_scans(
    table: Table, layout: Layout, index: RowIndex, named: Sequence[NamedRow], description: Description
) -> RowSelection:
    groups = [match for match in named if _names_group(layout, index, match)]
    if groups and _names_single_files(table, layout, named, description):
        # A row that gives the start of one file's name, as INbreast's do, describes that file like its whole name.
        groups = [match for match in groups if len(match.scans) > 1]
    keys = (layout.case, layout.patient, layout.split)
    return select_scans(table, groups, index.facts_of, keys, list(layout.targets.values()), description)


def _names_single_files(table: Table, layout: Layout, named: Sequence[NamedRow], description: Description) -> bool:
    """Return whether the column of the scans names files, and not patients or studies that happen to have only one."""
    if layout.case == layout.patient:
        return False
    heading = table.columns[layout.case]
    is_of_files = has_role(heading, FILE) or aspect_of(heading) is Aspect.IMAGE
    if not is_of_files and "scan" not in description.columns:
        return False
    selecting = [column for column, name in enumerate(table.columns) if aspect_of(name) is not Aspect.NAME]
    described = defaultdict(set)
    for row, _, scans, _ in named:
        if scans:
            described[scans].add(tuple(row.cells[column] for column in selecting))
    single = 0
    for scans, descriptions in described.items():
        # A cell with a row for each side names a patient, even if only one side was scanned.
        if len(scans) == 1 and len(descriptions) == 1:
            single += 1
    return 2 * single > len(described)


def _names_group(layout: Layout, index: RowIndex, named: NamedRow) -> bool:
    """Return whether a row names a patient or a study, among whose scans its other columns may select."""
    if not named.scans:
        return False
    if len(named.scans) > 1:
        return True
    if layout.case == layout.patient:
        # A patient's only scan can still be of another side than the row.
        return True
    return not index.names_file(named.key, min(named.scans))


def _in_split(index: RowIndex, found: frozenset[int], split: str | None) -> frozenset[int]:
    """Narrow `found`, the positions of the scans that match a table's cell, to those in the folder of `split`.

    If none lies there, return those outside the test folder. If `split` is None, return them all.
    """
    if split is None:
        return found
    in_split = set()
    outside_test = set()
    for position in found:
        own = folder_split(folders_of(index.root, index.scans[position].files[0]))
        if own == split:
            in_split.add(position)
        if own != Split.TEST:
            outside_test.add(position)
    return frozenset(in_split or outside_test)
