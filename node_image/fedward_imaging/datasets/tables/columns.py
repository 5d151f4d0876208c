"""Recognise what the columns of a table of labels hold, and read their cells."""

from __future__ import annotations

import re
from collections.abc import Sequence

from fedward_imaging.datasets.description import Description
from fedward_imaging.datasets.parsing.table import Row, Table, TableError
from fedward_protocol.datasets.classes import LONGEST_NAME, MOST_CLASSES, class_name, written_class
from fedward_protocol.datasets.name_index import CASE, FILE, PATIENT, ROUNDED, UNSPECIFIC, has_role, without_decimals
from fedward_protocol.datasets.name_index import NUMBER as _NUMBER
from fedward_protocol.text import listed

ACCESSION = re.compile(rf"(accession|acc){_NUMBER}?")
SPLIT = re.compile("split")
_ROLES = (FILE, CASE, UNSPECIFIC, PATIENT, ACCESSION, SPLIT)
PERHAPS_PATIENT = re.compile(
    rf"(patient(en)?|pat|subject|participant|person|proband|pseudonym|case)(s?name|{_NUMBER})?"
)
PERHAPS_SPLIT = re.compile(r"(data|sub)?set|k?fold|partition|traintest|(data|traintest)split")
"""Columns that match this or `PERHAPS_PATIENT` can also mean something else."""

CLASS_USES = ("classes", "one for each class", "several findings in a cell, with a target for each")
"""What `data check` calls the columns from which classes come."""

_UNKNOWN = re.compile(r"n/?a|nan|<na>|null|unknown|\?+|#(n/?[a-z]|[a-z/0]+[!?])", re.IGNORECASE)
"""What people, R, pandas, databases and spreadsheets write for a missing value."""


class ColumnMissingError(TableError):
    """A table lacks a column. The explanation lists those that it has."""

    def __init__(self, table: Table, detail: str, remedy: str = "") -> None:
        super().__init__(table.path, detail, table.columns, remedy)
        self.site_cause += f", only {listed(self.columns, 20)}"


def is_key(name: str) -> bool:
    """Return whether a column's name stands for cases, patients or the split, and so for no target."""
    return any(has_role(name, role) for role in _ROLES)


def is_identifier(name: str) -> bool:
    """Return whether a column's name stands for files, cases or patients, or is like record_id."""
    is_usual = any(has_role(name.removesuffix("s"), role) for role in (FILE, CASE, PATIENT, UNSPECIFIC))
    return is_usual or bool(re.search(r"([\W_](?i:u?id)|[a-z](U?ID|Id))s?$", name))


def has_patient_column(headings: Sequence[str]) -> bool:
    """Return whether one of a table's headings stands for patients."""
    return any(has_role(name, PATIENT) for name in headings)


def columns_with(table: Table, role: re.Pattern[str]) -> list[int]:
    """Return the positions of the columns whose heading fits `role`, such as the pattern of headings for patients."""
    return [index for index, name in enumerate(table.columns) if has_role(name, role)]


def only_column(table: Table, found: Sequence[int], what: str) -> int | None:
    """Return the single column among the positions `found`, or None if there is none.

    Columns with identical cells count as one. `what` names their content in the error.

    Raises:
        RefusedError: several of the columns differ in their cells.
    """
    if len({tuple(row.cells[index] for row in table.rows) for index in found}) > 1:
        positions = " and ".join(str(index + 1) for index in found)
        raise table.invalid(f"names {what} in the columns {positions} of line {table.header.line}", "keep one of them")
    return found[0] if found else None


def has_column(table: Table, name: str) -> bool:
    """Return whether a table has a column of this name, in any spelling."""
    return class_name(name) in map(class_name, table.columns)


def position_of(table: Table, name: str) -> int | None:
    """Return the position of the first column of this name, in any spelling."""
    return next((index for index, own in enumerate(table.columns) if class_name(own) == class_name(name)), None)


def declared_column(table: Table, name: str, role: str) -> int:
    """Return the position of the column that dataset.json names for the scan, the patient or the split.

    Raises:
        RefusedError: the table has no such column.
    """
    found = [index for index, own in enumerate(table.columns) if class_name(own) == class_name(name)]
    column = only_column(table, found, f"the {role}")
    if column is None:
        raise ColumnMissingError(table, f'lacks the "{role}Column" of dataset.json', "correct that name")
    return column


def column_for(table: Table, role: str, usual: re.Pattern[str], description: Description) -> int | None:
    """Return the position of the column for `role`, which is "patient" or "split"; None if there is none.

    This is the column that dataset.json names if the table has it, and otherwise the one whose heading fits `usual`.
    """
    name = description.columns.get(role)
    if name and has_column(table, name):
        return declared_column(table, name, role)
    return only_column(table, columns_with(table, usual), f"the {role}")


def target_column(table: Table, target: str) -> int:
    """Return the position of a target's column.

    Raises:
        RefusedError: the table has no such column, or the column names cases, patients or the split.
    """
    found = [index for index, name in enumerate(table.columns) if class_name(name) == class_name(target)]
    column = only_column(table, found, f'"{target}"')
    if column is None:
        detail = f'has no column "{target}" in line {table.header.line}'
        raise ColumnMissingError(table, detail, "correct the target, or give the column that name")
    if is_key(target):
        raise table.invalid(
            f'names cases, patients or the split in its column "{target}"', "choose a column of classes"
        )
    return column


def class_in(cell: str) -> str | None:
    """Return the class in a cell, or None if it is unknown."""
    return written_class(cell) if cell and not _UNKNOWN.fullmatch(cell) else None


def meanings(column: str, description: Description) -> dict[str, str]:
    """Return the mapping from a column's normalised cell texts to class names that dataset.json declares."""
    return description.cell_values.get("", {}) | description.cell_values.get(class_name(column), {})


def meaning_of(cell: str, column: str, description: Description) -> str:
    """Return the class name to which dataset.json maps a cell's text, or the text itself if it is not mapped."""
    return meanings(column, description).get(class_name(cell), cell) if description.cell_values else cell


def why_no_classes(table: Table, column: int) -> str | None:
    """Return why a column's values cannot serve as classes (too long or too many), or None if they can."""
    classes = {row.line: name for row in table.first_rows(column) if (name := class_in(row.cells[column]))}
    if line := next((line for line, name in classes.items() if len(name) > LONGEST_NAME), None):
        return f"has more than {LONGEST_NAME} characters in line {line}"
    if (count := len(set(map(class_name, classes.values())))) > MOST_CLASSES:
        return f"has {count} different values, and a target has at most {MOST_CLASSES} classes"
    return None


def identifier_in(table: Table, row: Row, column: int) -> str:
    """Return the name of a case or a patient, without the decimals that a spreadsheet adds to a number.

    Raises:
        RefusedError: a spreadsheet has rounded the identifier to a number such as 1.2E+11.
    """
    cell = row.cells[column]
    if ROUNDED.fullmatch(cell):
        detail = f"has a name in line {row.line} that a spreadsheet has rounded to a number such as 1.2E+11"
        raise table.invalid(detail, f"format column {column + 1} as text, and fill it again")
    return without_decimals(cell)
