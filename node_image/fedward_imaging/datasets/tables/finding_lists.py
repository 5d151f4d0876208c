"""Make a target of each finding in cells such as Effusion|Mass."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace

from fedward_imaging.datasets.description import Description
from fedward_imaging.datasets.parsing.table import Row, Table
from fedward_imaging.datasets.tables import columns
from fedward_protocol.datasets.classes import ABSENT, LONGEST_NAME, PRESENT, Wanted, class_name

_SEPARATORS = "|;,"
_NOTHING = re.compile(r"no (findings?|abnormality|abnormalities)|none|nothing|normal|healthy|negative")


def findings_in(table: Table, column: int) -> list[str]:
    """Return the distinct findings in a column with cells such as Effusion|Mass, the most frequent first.

    The result is empty if the column's cells are no such lists.
    """
    text = "".join(table.values(column))
    if not any(separator in text for separator in _SEPARATORS):
        return []  # this spares parsing each cell of a long column of files
    cells = Counter({cell: count for cell, count in Counter(table.values(column)).items() if columns.class_in(cell)})
    separator = _separator(list(cells))
    if not separator or columns.is_key(table.columns[column]):
        return []
    counts: Counter[str] = Counter()
    spellings: dict[str, str] = {}
    for cell, count in cells.most_common():
        for name in _parts(cell, separator):
            counts[spellings.setdefault(class_name(name), name)] += count
    return [name for name, _ in counts.most_common() if len(name) <= LONGEST_NAME]


def findings_to_predict(table: Table, column: int) -> list[str]:
    """Return a column's findings without a name such as "No Finding", which only says that a case has none of them.

    Such a name is kept if a cell lists it beside another, because it then means something else.
    """
    cells = list(set(table.values(column)))
    separator = _separator(cells)
    lists = [_parts(cell, separator) for cell in cells]
    joined = {class_name(name) for names in lists if len(names) > 1 for name in names}
    findings = findings_in(table, column)
    return [name for name in findings if class_name(name) in joined or not _NOTHING.fullmatch(class_name(name))]


def listed_targets(table: Table, wanted: Wanted) -> dict[str, int]:
    """Return, for each target without a column of its own, the column whose cells list it, as in Effusion|Mass."""
    lacking = [target for target in wanted if not columns.has_column(table, target)]
    if not lacking:
        return {}
    lists = {column: set(map(class_name, findings_in(table, column))) for column in range(len(table.columns))}
    # Only a job that lists these classes is known to mean a finding, so that its name is no typo. Then a site may
    # have no cell with several findings, or no case with this one.
    flags = [target for target in lacking if tuple(wanted[target]) == (ABSENT, PRESENT)]
    found = {}
    for target in lacking:
        holders = [column for column, names in lists.items() if class_name(target) in names]
        if not holders and target in flags and not any(lists.values()):
            holders = [column for column in lists if class_name(target) in map(class_name, table.values(column))]
            holders = [column for column in holders if not columns.is_key(table.columns[column])]
        if (column := columns.only_column(table, holders, f'"{target}"')) is not None:
            found[target] = column
    # The listed findings may also have columns of their own, as in the tables that `data split` writes.
    sources = set(found.values()) or {column for column, names in lists.items() if names & set(map(class_name, wanted))}
    if len(sources) == 1:
        found = dict.fromkeys(flags, min(sources)) | found
    return found


def are_within_cells(table: Table, names: Sequence[str]) -> bool:
    """Return whether any of the names is a finding in a table's cells, and so no heading.

    It is if a cell lists it beside another finding, or if different rows have it.
    """
    wanted = set(map(class_name, names))
    for column in range(len(table.columns)):
        cells = set(table.values(column))
        separator = _separator(list(cells))
        lists = [_parts(cell, separator) for cell in cells if separator and separator in cell]
        if any(class_name(part) in wanted for parts in lists if len(parts) > 1 for part in parts):
            return True
        alone = {cell for cell in cells if class_name(cell) in wanted}
        if len({row.cells for row in table.rows if row.cells[column] in alone}) > 1:
            return True
    return False


def with_finding_columns(table: Table, findings: Mapping[str, int], description: Description) -> Table:
    """Add a column for each finding, which is 1 in rows that list the finding and 0 in rows that list only others."""
    if not findings:
        return table
    separators = {column: _separator(list(set(table.values(column)))) for column in set(findings.values())}

    def extended(row: Row) -> Row:
        listed = {}
        for column, separator in separators.items():
            cell = columns.meaning_of(row.cells[column], table.columns[column], description)
            listed[column] = set(map(class_name, _parts(cell, separator))) if columns.class_in(cell) else None
        added = [_cell(name, listed[column], row.cells[column]) for name, column in findings.items()]
        return Row(row.line, (*row.cells, *added))

    header = Row(table.header.line, (*table.columns, *findings))
    return replace(table, header=header, rows=tuple(map(extended, table.rows)))


def _cell(finding: str, listed: set[str] | None, written: str) -> str:
    if listed is None:
        # A blank would be taken for a cell that nobody filled in, which dataset.json may declare as 0.
        return "unknown" if written else ""
    return PRESENT if class_name(finding) in listed else ABSENT


def _parts(cell: str, separator: str) -> list[str]:
    """Split a cell, which may also be a list as Python prints it."""
    parts = (part.strip(" '\"") for part in cell.removeprefix("[").removesuffix("]").split(separator or "|"))
    return list(dict.fromkeys(filter(None, parts)))


def _separator(cells: Sequence[str]) -> str:
    """Return the character that separates findings in these cells, or "".

    The findings must also occur alone, so the comma in "carcinoma, ductal" or 1,5 is no separator.
    """
    for separator in _SEPARATORS:
        lists = [
            _parts(cell, separator) for cell in cells if separator in cell and not re.fullmatch(r"-?\d+,\d+", cell)
        ]
        joined = {class_name(part) for parts in lists if len(parts) > 1 for part in parts}
        if not joined:
            continue
        alone = {class_name(part) for cell in cells if separator not in cell for part in _parts(cell, separator)}
        fewest = 1 if separator == "|" else max(2, len(joined) / 2)
        if len(joined & alone) >= fewest:
            return separator
    return ""
