"""Read a table as a spreadsheet saves it. Errors give lines and never content, which may name a patient."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path

from fedward_imaging.datasets.json_files import read_text
from fedward_imaging.datasets.refusals import ExplainedError
from fedward_protocol.datasets.unopened import why_unopened
from fedward_protocol.parsing.rows import (
    DELIMITERS,
    HEAD_LINES,
    MAX_TABLE_BYTES,
    NumberedRow,
    OpenQuoteError,
    find_delimiter,
    find_header,
    head_of,
    read_rows,
)
from fedward_protocol.parsing.text import readable_text
from fedward_protocol.parsing.workbooks import FormulaError, Sheet, WorkbookError, read_sheets
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.spreadsheets import plain_cell

READABLE_ENDINGS = (".csv", ".tsv", ".xlsx")

_LABELS = re.compile(r"labels?((\.csv|\.tsv)+(\.txt)?|(\.csv)?\.(xlsx?|ods|numbers))", re.IGNORECASE)
_HEAD_BYTES = 1 << 20


@dataclass(frozen=True, slots=True)
class Row:
    """A row's cells, without surrounding spaces, and the line on which it starts."""

    line: int
    cells: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Table:
    """A table without its title and its empty rows. Every row has a cell for each column."""

    path: Path
    header: Row
    rows: tuple[Row, ...]
    _by_cell: dict[int, dict[str, Row]] = field(default_factory=dict, init=False, repr=False, compare=False)

    @property
    def columns(self) -> tuple[str, ...]:
        return self.header.cells

    def values(self, column: int) -> list[str]:
        """Return the cells of a column that are not empty."""
        return [row.cells[column] for row in self.rows if row.cells[column]]

    def first_rows(self, column: int) -> list[Row]:
        """Return the first row for each different cell of a column."""
        if column not in self._by_cell:
            rows: dict[str, Row] = {}
            for row in self.rows:
                rows.setdefault(row.cells[column], row)
            self._by_cell[column] = rows
        return list(self._by_cell[column].values())

    @property
    def title(self) -> str:
        """The table's name in error messages."""
        return _title(self.path)

    def invalid(self, detail: str, remedy: str = "") -> TableError:
        """Return the error for a fault in this table.

        `detail` continues a sentence that begins with the table's name.
        """
        return TableError(self.path, detail, self.columns, remedy)


class TableError(ExplainedError):
    """A table is unreadable, ambiguous or contradictory.

    Attributes:
        path: the table's file.
        columns: the table's column names, if its header was read. They are kept out of the error's message, because
            that message may leave the site.
    """

    def __init__(self, path: Path, detail: str, columns: Sequence[str] = (), remedy: str = "") -> None:
        super().__init__(Reason.DATASET_FORMAT_UNKNOWN, f"{_title(path)} {detail}", f"{path.name} {detail}", remedy)
        self.path = path
        self.columns = tuple(filter(None, columns))


def is_named_labels(path: Path) -> bool:
    """Return whether a file is named labels.csv or something close to it, such as Label.tsv or labels.xlsx."""
    return _LABELS.fullmatch(path.name) is not None


def _title(path: Path) -> str:
    """Return what an error message calls a table: its file name if that is like labels.csv, else "the table of labels".

    Other file names are withheld, because they may name a person.
    """
    return path.name if is_named_labels(path) else "the table of labels"


def is_table(path: Path) -> bool:
    """Return whether a file's ending is that of a table, even of one that cannot be read."""
    return path.suffix.lower() in (*READABLE_ENDINGS, ".xls", ".ods", ".numbers")


class TableFile:
    """An Excel workbook, or a CSV file in any usual encoding and with any usual delimiter. It is opened once.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN if the file cannot be read.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self._content = _read_content(path)
        self._tables: dict[tuple[str, Row], Table] = {}

    @property
    def text(self) -> str:
        """The file's whole text; empty for a workbook."""
        return self._content if isinstance(self._content, str) else ""

    def parse(self, is_known: Callable[[str], bool]) -> Table:
        """Return the table. `is_known` accepts the names of expected columns, which tell the header from a title.

        Raises:
            RefusedError: DATASET_FORMAT_UNKNOWN, with line and cause.
        """
        path = self.path
        if not isinstance(self._content, str):
            return _best_sheet(path, self._content, is_known)
        text = self._content
        delimiter = find_delimiter(text, is_known)
        header = _header(read_rows(head_of(text), delimiter, checks_quotes=False), is_known)
        if header is None:
            if len(cells := first_cells(path)) > 1 and text.lstrip().startswith('"'):
                raise TableError(path, "has a first line whose quote hides its columns", cells, "close or remove it")
            remedy = "separate them by commas or semicolons"
            raise TableError(path, "has no header with two or more columns", remedy=remedy)
        if (delimiter, header) not in self._tables:
            rows = _rows(path, text, delimiter, header)
            self._tables[delimiter, header] = _table(path, header, rows, f"put text with {delimiter!r} in quotes, or ")
        return self._tables[delimiter, header]


def _read_content(path: Path) -> str | list[list[Row]]:
    """Return a file's text, or the rows of each sheet of a workbook."""
    try:
        if path.suffix.lower() == ".xlsx":
            return list(map(_sheet_rows, read_sheets(path)))
        return read_text(path, Reason.DATASET_FORMAT_UNKNOWN, MAX_TABLE_BYTES)
    except FormulaError as error:
        raise TableError(path, error.cause, _headings_in(error.sheets.values()), error.remedy) from error
    except WorkbookError as error:
        raise TableError(path, error.cause, remedy=error.remedy) from error
    except RefusedError as refused:
        # The columns show whether the table matters.
        detail = refused.cause.removeprefix(f"{path.name} ")
        raise TableError(path, detail, first_cells(path), refused.remedy) from refused


def first_cells(path: Path) -> list[str]:
    """Return the first cells of a text table that may be damaged or too large. Quotes and a title are ignored."""
    if path.suffix.lower() == ".xlsx" or why_unopened(path):
        return []
    with path.open("rb") as file:
        head = readable_text(file.read(_HEAD_BYTES))
    rows = list(map(_loose_cells, head.strip().splitlines()[:HEAD_LINES]))
    for cells in rows:
        if len(cells) > 1:
            return cells
    return rows[0] if rows else []


def all_cells(path: Path) -> set[str] | None:
    """Return the cells of a table that may be damaged; None if they cannot all be made out."""
    if path.suffix.lower() not in READABLE_ENDINGS or why_unopened(path) or path.stat().st_size > MAX_TABLE_BYTES:
        return None
    if path.suffix.lower() != ".xlsx":
        return {cell for line in readable_text(path.read_bytes()).splitlines() for cell in _loose_cells(line)}
    try:
        sheets = read_sheets(path)
    except FormulaError as error:
        sheets = list(error.sheets.values())
    except WorkbookError:
        return None
    return {_cell(cell) for sheet in sheets for _, cells in sheet for cell in cells if cell}


def _loose_cells(line: str) -> list[str]:
    cells = re.split(f"[{re.escape(DELIMITERS)}]", line.replace('"', ""))
    return list(filter(None, map(_cell, cells)))


def _headings_in(sheets: Iterable[Sheet]) -> list[str]:
    """Return the cells of each sheet's widest row near its top, which is likely its header."""
    headings: list[str] = []
    for sheet in sheets:
        rows = [list(filter(None, map(_cell, cells))) for _, cells in sheet[:HEAD_LINES]]
        widest: list[str] = max(rows, key=len, default=[])
        headings += widest
    return headings


def _sheet_rows(sheet: Sheet) -> list[Row]:
    width = max((len(cells) for _, cells in sheet), default=0)
    return [_row(line, [*cells, *[""] * (width - len(cells))]) for line, cells in sheet]


def _best_sheet(path: Path, sheets: Sequence[Sequence[Row]], is_known: Callable[[str], bool]) -> Table:
    """Return the sheet whose header has the most column names that `is_known` accepts."""
    candidates = []
    for rows in sheets:
        if header := _header(((row.line, row.cells) for row in rows[:HEAD_LINES]), is_known):
            known = sum(map(is_known, header.cells))
            candidates.append((known, header, [row for row in rows if row.line >= header.line]))
    if not candidates:
        raise TableError(path, "has no sheet with a header of two or more columns", remedy="add one above the rows")
    most, header, rows = max(candidates, key=lambda candidate: candidate[0])
    if most and sum(known == most for known, _, _ in candidates) > 1:
        cause = "has several sheets that may hold the labels"
        remedy = "hide the others, or save each as CSV"
        raise TableError(path, cause, header.cells, remedy=remedy)
    return _table(path, header, rows, "")


def _table(path: Path, header: Row, found: Sequence[Row], advice: str) -> Table:
    width = len(header.cells)
    rows = []
    for row in found:
        if any(row.cells[width:]):
            detail = f"has more cells in line {row.line} than its header in line {header.line}"
            raise TableError(path, detail, header.cells, remedy=f"{advice}name the column")
        fitted = row if len(row.cells) == width else Row(row.line, (*row.cells, *[""] * width)[:width])
        # Tables that were joined repeat their header.
        if any(fitted.cells) and fitted.cells != header.cells:
            rows.append(fitted)
    if not rows:
        raise TableError(path, f"has no row below its header in line {header.line}", remedy="add one for each case")
    return Table(path, header, tuple(rows))


def _header(first_rows: Iterable[NumberedRow], is_known: Callable[[str], bool]) -> Row | None:
    found = find_header(((line, list(map(_cell, cells))) for line, cells in first_rows), is_known)
    return Row(found[0], tuple(found[1])) if found else None


def _rows(path: Path, text: str, delimiter: str, header: Row) -> list[Row]:
    """Parse the rows of a CSV text, beginning with the row `header`. Raise TableError if its quotes are broken."""
    clean = cache(_cell)  # most cells of a long table are repetitions
    rows = []
    try:
        # Above the header, an open quote may hide the real header.
        for line, cells in read_rows(text, delimiter):
            if line >= header.line and any(cells):
                rows.append(Row(line, tuple(map(clean, cells))))
    except OpenQuoteError as error:
        raise TableError(path, str(error), [*header.cells, *first_cells(path)], remedy="close or remove it") from None
    return rows


def _row(line: int, cells: Sequence[str]) -> Row:
    return Row(line, tuple(map(_cell, cells)))


def _cell(text: str) -> str:
    return plain_cell(unicodedata.normalize("NFC", text))
