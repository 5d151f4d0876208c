"""Read a table as a spreadsheet saves it. Errors give lines and never content, which may name a patient."""

from __future__ import annotations

import csv
import io
import unicodedata
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from fedward_imaging.datasets.json_files import read_text
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.spreadsheets import decode_text, plain_cell

READABLE_ENDINGS = (".csv", ".tsv", ".xlsx")

_DELIMITERS = ",;\t|"
_MOST_LINES_ABOVE_HEADER = 30


@dataclass(frozen=True, slots=True)
class Row:
    """A row's cells, without surrounding spaces, and the line on which it starts."""

    line: int
    cells: tuple[str, ...]

    @property
    def filled(self) -> int:
        return sum(map(bool, self.cells))


@dataclass(frozen=True, slots=True)
class Table:
    """A table without its title and its empty rows. Every row has a cell for each column."""

    path: Path
    header: Row
    rows: tuple[Row, ...]

    @property
    def columns(self) -> tuple[str, ...]:
        return self.header.cells

    def values(self, column: int) -> list[str]:
        """Return the cells of a column that are not empty."""
        return [row.cells[column] for row in self.rows if row.cells[column]]

    def invalid(self, detail: str) -> RefusedError:
        """Return the error for a table that cannot be followed."""
        return _invalid(self.path, detail)


def is_table(path: Path) -> bool:
    """Return whether a file's ending is that of a table, even of one that cannot be read."""
    return path.suffix.lower() in (*READABLE_ENDINGS, ".xls", ".ods", ".numbers")


def read_table(path: Path, is_known: Callable[[str], bool]) -> Table:
    """Read a CSV file in any usual encoding and with any usual delimiter.

    Args:
        path: the file.
        is_known: whether a cell is the name of an expected column. It tells the header from a title above it.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN, with line and cause.
    """
    text = read_text(path, Reason.DATASET_FORMAT_UNKNOWN, decode_text)
    delimiter, header = _find_header(path, text, is_known)
    width = len(header.cells)
    rows = []
    for row in _rows(path, text, delimiter, header.line):
        if any(row.cells[width:]):
            detail = f"has more cells in line {row.line} than its header in line {header.line}"
            raise _invalid(path, f"{detail}; put text with {delimiter!r} in quotes, or name the column")
        cells = (*row.cells, *[""] * width)[:width]
        # Tables that were joined repeat their header.
        if any(cells) and cells != header.cells:
            rows.append(Row(row.line, cells))
    if not rows:
        raise _invalid(path, f"has no row below its header in line {header.line}; add one for each case")
    return Table(path, header, tuple(rows))


def _invalid(path: Path, detail: str) -> RefusedError:
    return RefusedError(Reason.DATASET_FORMAT_UNKNOWN, f"{path.name} {detail}")


def _find_header(path: Path, text: str, is_known: Callable[[str], bool]) -> tuple[str, Row]:
    """Return the delimiter and the row with most known names or, without any, the first of the usual width."""
    candidates = []
    for delimiter in _DELIMITERS:
        rows = [row for row in _first_rows(text, delimiter) if row.filled > 1]
        widths = Counter(len(row.cells) for row in rows)
        for row in rows:
            known = sum(map(is_known, row.cells))
            candidates.append(((known, widths[len(row.cells)], row.filled, -row.line), delimiter, row))
    if not candidates:
        raise _invalid(path, "has no header with two or more columns; separate them by commas or semicolons")
    _, delimiter, header = max(candidates, key=lambda candidate: candidate[0])
    return delimiter, header


def _first_rows(text: str, delimiter: str) -> list[Row]:
    """Read the start of a file, whose delimiter is not known yet."""
    start = "".join(io.StringIO(text, newline="").readlines()[: 2 * _MOST_LINES_ABOVE_HEADER])
    reader = csv.reader(io.StringIO(start, newline=""), delimiter=delimiter, skipinitialspace=True)
    rows = []
    line = 1
    try:
        for cells in reader:
            rows.append(_row(line, cells))
            line = reader.line_num + 1
    except csv.Error:
        pass  # reported when the whole file is read
    return rows


def _rows(path: Path, text: str, delimiter: str, first_line: int) -> list[Row]:
    """Read the rows from a line on."""
    lines = io.StringIO(text, newline="").readlines()[first_line - 1 :]
    # A last line of our own shows whether a quote is still open; the strict reader would also refuse `"a" ,b`.
    reader = csv.reader([*lines, "\n", "end"], delimiter=delimiter, skipinitialspace=True)
    rows = []
    line = first_line
    try:
        for cells in reader:
            rows.append(_row(line, cells))
            line = first_line + reader.line_num
    except csv.Error:
        raise _invalid(path, f"cannot be read from line {line} on; check its quotes") from None
    if rows[-1].cells != ("end",):
        raise _invalid(path, f"opens a quote in line {rows[-1].line} and never closes it; close or remove it")
    return rows[:-1]


def _row(line: int, cells: Sequence[str]) -> Row:
    return Row(line, tuple(plain_cell(unicodedata.normalize("NFC", cell)) for cell in cells))
