"""The scans that a table's rows describe, and the words in which messages name the columns that select them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from fedward_imaging.datasets.parsing.table import Row, Table
from fedward_imaging.datasets.refusals import ExplainedError, setting
from fedward_imaging.datasets.tables import scan_facts
from fedward_imaging.datasets.tables.column_matching import Aspect, aspect_of
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.reasons import Reason
from fedward_protocol.text import listed

FIELD = "selectingColumns"


class NamedRow(NamedTuple):
    """A row, the cell in which it names a patient or a study, and the positions of all their scans.

    `is_study` says that the cell is known to name one study, which no date or visit can then contradict.
    """

    row: Row
    key: str
    scans: frozenset[int]
    is_study: bool = False


@dataclass(slots=True)
class RowSelection:
    """The scans that the rows of a table describe.

    Attributes:
        scans: for each row's line, the positions of its scans.
        columns: the positions of the columns that select, each with what it selects by.
        doubts: for each column that seems meant to select, the lines of the rows in which it cannot.
        other_scans: for the column of a target such as glaucoma_left or dx_v1, the scans that it is not about.
        named: the rows with their scans before the selection.
        suspected: for each column in `doubts`, what it seems to select by.
        unshown_sides: for each column in `doubts`, those of its lines that are about one side, which the scans do not
            show.
    """

    scans: dict[int, frozenset[int]]
    columns: dict[int, Aspect] = field(default_factory=dict)
    doubts: dict[int, set[int]] = field(default_factory=lambda: defaultdict(set))
    other_scans: dict[int, frozenset[int]] = field(default_factory=dict)
    named: Sequence[NamedRow] = ()
    suspected: dict[int, Aspect] = field(default_factory=dict)
    unshown_sides: dict[int, set[int]] = field(default_factory=lambda: defaultdict(set))

    @property
    def unselected(self) -> frozenset[int]:
        """The scans whose patient or study has a row, but that no row describes."""
        named = frozenset().union(*{each.scans for each in self.named})
        return named.difference(*self.scans.values())


class UnclearSelectionError(ExplainedError):
    """A column selects among scans, but it is unclear which. Unlike `site_remedy`, `remedy` needs no dataset.json."""

    def __init__(self, table: Table, positions: Sequence[int], detail: str, remedy: str) -> None:
        names = [table.columns[position] for position in positions]
        cause = f"{table.title} has a column that {detail}"
        explanation = f"the column {quoted(names)} of {table.path.name} {detail}"
        ignoring = f"if it selects no scans, add {declaration(names[-1:], selects=False)} to dataset.json"
        super().__init__(Reason.DATASET_FORMAT_UNKNOWN, cause, explanation, remedy, f"{remedy}; {ignoring}")


class UndeclaredSelectionError(UnclearSelectionError):
    """A column's cells fit only some scans of their patients, but neither its heading nor dataset.json says why."""

    def __init__(self, table: Table, position: int, aspect: Aspect) -> None:
        heading = table.columns[position]
        if aspect_of(heading) is Aspect.NAME:
            remedy = f'if it selects among them, name it "{Aspect.IMAGE if aspect is Aspect.NAME else aspect}"'
        else:
            remedy = 'if it selects among them, give each row\'s file in a column "image"'
        super().__init__(table, [position], "fits only some scans of a patient, which may be chance", remedy)
        if heading:
            self.site_remedy = (
                f"if a row describes only those scans, add {declaration([heading], selects=True)} to dataset.json; if "
                f"it describes all, add {declaration([heading], selects=False)}"
            )


def refuse_unshown_sides(table: Table, selection: RowSelection) -> None:
    """Refuse a table whose row for one side would label several scans, of which some may show the other side."""
    for column, lines in selection.unshown_sides.items():
        if unclear := sorted(line for line in lines if len(selection.scans[line]) > 1):
            detail = f"is about one side in line {unclear[0]}, but does not fit the paths of that row's scans"
            remedy = "write sides as left or right, both in the table and in the paths, as in P01_left.png"
            raise UnclearSelectionError(table, [column], detail, remedy)


def differing_columns(
    table: Table, rows: Sequence[Row], keys: Collection[int | None], targets: Collection[int]
) -> list[str]:
    """Return the names of the columns in which contradictory rows differ, apart from their keys and classes.

    Such rows may describe different scans, so nobody may be advised to delete one. If any of the columns looks like
    one that selects, only those are returned.
    """
    likely = []
    others = []
    for column, name in enumerate(table.columns):
        cells = {class_name(row.cells[column]) for row in rows}
        if column in keys or len(cells) < 2:
            continue
        if aspect_of(name) is not Aspect.NAME or all(map(scan_facts.sides_in_cell, cells)):
            likely.append(name or f"column {column + 1}")
        elif column not in targets:
            others.append(name or f"column {column + 1}")
    return likely or others


def declaration(names: Iterable[str], *, selects: bool) -> str:
    """Return the line of dataset.json that says whether these columns select among a patient's scans."""
    return setting(FIELD, dict.fromkeys(names, selects))


def quoted(names: Iterable[str], conjunction: str = "or") -> str:
    """List the names of columns for a message."""
    return listed((f'"{name}"' for name in names), separator=f" {conjunction} ")
