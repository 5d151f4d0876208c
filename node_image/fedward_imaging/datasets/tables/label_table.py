"""Read a table of labels: find its header, and the columns that could be targets."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress

from fedward_imaging.datasets.parsing.table import Table, TableFile
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.finding_lists import are_within_cells
from fedward_imaging.datasets.tables.fold_columns import repeating_fold_column
from fedward_imaging.datasets.tables.row_index import RowIndex
from fedward_protocol.datasets.classes import LONGEST_NAME, MOST_CLASSES, MOST_TARGETS, class_name
from fedward_protocol.reasons import RefusedError

TABLE = "labels.csv"


def read_label_table(file: TableFile, targets: Sequence[str]) -> Table:
    """Read a table of labels. Its header is recognised by usual column names for cases or patients, or by `targets`."""
    # A target may be a finding within cells, such as Effusion|Mass, whose row must not be taken for the header.
    with suppress(RefusedError):
        table = file.parse(columns.is_key)
        lacking = [target for target in targets if not columns.has_column(table, target)]
        if not lacking or are_within_cells(table, lacking):
            return table
    wanted = set(map(class_name, targets))
    return file.parse(lambda name: columns.is_key(name) or class_name(name) in wanted)


def possible_targets(table: Table) -> list[str]:
    """Return the columns that could be targets: those with few, short values, most of which are repeated."""
    targets: dict[str, str] = {}
    folds = repeating_fold_column(table.columns, [row.cells for row in table.rows])
    for column, name in enumerate(table.columns):
        if not 0 < len(name) <= LONGEST_NAME:
            continue
        if columns.is_key(name) or column == folds:
            continue
        if not _repeats_its_values(table, column):
            continue
        if columns.why_no_classes(table, column):
            continue
        targets.setdefault(class_name(name), name)
    return list(targets.values())[:MOST_TARGETS]


def _repeats_its_values(table: Table, column: int) -> bool:
    classes = set()
    filled = 0
    for cell, count in Counter(table.values(column)).items():
        if columns.class_in(cell):
            classes.add(class_name(cell))
            filled += count
        if len(classes) > MOST_CLASSES:
            return False  # no target has more, so the rest of a long column need not be read
    if len(classes) == filled:
        return False
    # Even a table of three rows may have two classes.
    return len(classes) <= max(2, filled // 2)


def lacks_header(table: Table, index: RowIndex) -> bool:
    """Return whether a table has no header row, which shows in a first row that already names one of the scans."""
    if any(map(columns.is_key, table.columns)):
        return False
    for column, heading in enumerate(table.columns):
        scans = index.find(heading)
        if not scans:
            continue
        if 2 * len(scans) >= len(index.scans):
            # A true heading, such as "images", can be the name of the scans' folder.
            continue
        naming_rows = sum(bool(index.find(cell)) for cell in table.values(column))
        if 2 * naming_rows > len(table.rows):
            return True
    return False


def check_header(table: Table, index: RowIndex) -> None:
    """Refuse a table without a header."""
    if lacks_header(table, index):
        detail = f"has no header, since line {table.header.line} names a scan"
        raise table.invalid(detail, "add a first line that names the columns, such as image,diagnosis")
