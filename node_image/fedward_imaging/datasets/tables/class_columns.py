"""Read one target from a table with a column for each class, as ISIC's has with MEL, NV and BCC."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from fedward_imaging.datasets.description import Description
from fedward_imaging.datasets.parsing.table import Row, Table
from fedward_imaging.datasets.tables import columns
from fedward_protocol.datasets.classes import Wanted, class_name

OTHER_CLASS = "none of the listed classes"
"""The class of a row that marks none of the job's classes. It counts like any class that a job does not list."""

_MARKED = frozenset({"1", "true", "yes", "y", "x", "ja"})
_UNMARKED = frozenset({"0", "false", "no", "n", "nein"})


def class_columns(table: Table, wanted: Wanted) -> dict[str, list[str]]:
    """Return the classes that have a column, for each target without one. A site may lack some, but needs two."""
    found = {}
    for target, classes in wanted.items():
        present = [name for name in classes if columns.has_column(table, name) and not columns.is_key(name)]
        if len(present) > 1 and not columns.has_column(table, target):
            found[target] = present
    return found


def with_class_columns(table: Table, targets: Mapping[str, Sequence[str]], description: Description) -> Table:
    """Add a column for each of the `targets`, with the class whose column is marked in the row.

    Raises:
        RefusedError: a row marks several classes, or has a cell that is neither a mark nor its absence.
    """
    for target, classes in targets.items():
        positions = {name: columns.target_column(table, name) for name in classes}
        rows = [Row(row.line, (*row.cells, _class_of(table, row, positions, description))) for row in table.rows]
        table = replace(table, header=Row(table.header.line, (*table.columns, target)), rows=tuple(rows))
    return table


def exclusive_columns(table: Table) -> list[str]:
    """Return the names of a table's yes-or-no columns if every row marks just one of them, and otherwise none."""
    flags = [
        column
        for column, name in enumerate(table.columns)
        if name and not columns.is_key(name) and set(map(class_name, table.values(column))) <= _MARKED | _UNMARKED
    ]
    flags = [column for column in flags if table.values(column)]
    are_exclusive = all(sum(class_name(row.cells[column]) in _MARKED for column in flags) == 1 for row in table.rows)
    return [table.columns[column] for column in flags] if len(flags) > 1 and are_exclusive else []


def _class_of(table: Table, row: Row, positions: Mapping[str, int], description: Description) -> str:
    cells = {}
    for name, column in positions.items():
        if cell := columns.class_in(columns.meaning_of(row.cells[column], name, description)):
            cells[name] = class_name(cell)
    if not set(cells.values()) <= _MARKED | _UNMARKED:
        detail = f"has a cell other than 0 or 1 in line {row.line}, in the column of a class"
        raise table.invalid(detail, 'correct it, or map it with "cellValues" in dataset.json')
    marked = [name for name, cell in cells.items() if cell in _MARKED]
    if len(marked) > 1:
        detail = f"marks several classes of one target in line {row.line}"
        raise table.invalid(detail, "correct the row or, if a scan can have several, make each column a target")
    if marked:
        return marked[0]
    return OTHER_CLASS if len(cells) == len(positions) else ""
