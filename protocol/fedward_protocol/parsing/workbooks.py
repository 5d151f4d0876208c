"""Read the cells of an Excel workbook as the text that a CSV file would hold."""

from __future__ import annotations

import datetime
import html
import io
import re
import warnings
import zipfile
from bisect import bisect_right
from collections.abc import Iterable
from functools import lru_cache
from itertools import chain
from pathlib import Path
from typing import Any

from fedward_protocol.parsing.rows import MAX_CELLS

MOST_UNPACKED_BYTES = 256 << 20
"""The largest unpacked size of a workbook. Its XML takes about eight times the space of CSV."""

Sheet = list[tuple[int, list[str]]]
"""The rows that are not empty, each with its number."""

_UNCALCULATED = "=\ufffd"
_WORKBOOK_PART = "xl/workbook.xml"
_PARTS_WITH_TEXT = re.compile(r"xl/sharedStrings\.xml|xl/worksheets/[^/]+\.xml|content\.xml")


class WorkbookError(Exception):
    """A workbook cannot be read. The text gives cause and remedy, and nothing of its content."""

    def __init__(self, cause: str, remedy: str) -> None:
        super().__init__(cause)
        self.cause = cause
        self.remedy = remedy


class LargeWorkbookError(WorkbookError):
    """A workbook exceeds a limit."""


class FormulaError(WorkbookError):
    """A formula has no stored value, as in a workbook that a script has saved.

    Attributes:
        sheets: The sheets with a placeholder in such cells, to show what the workbook is about.
    """

    def __init__(self, sheets: dict[str, Sheet], row: int, column: int) -> None:
        cause = f"has a formula without a stored value in row {row}, column {column}"
        super().__init__(cause, "open it in Excel and save it again, or replace its formulas by their values")
        self.sheets = sheets


def read_sheets(path: Path, *, with_hidden: bool = False) -> list[Sheet]:
    """Return the visible sheets, or all.

    A formula gives the value that it had when the file was saved. A merged cell gives its value to all of its rows.
    """
    return list(read_titled_sheets(path, with_hidden=with_hidden).values())


def read_titled_sheets(path: Path, *, with_hidden: bool = False) -> dict[str, Sheet]:
    """Return the sheets of `read_sheets` by their titles."""
    try:
        if not path.is_file():  # opening a pipe would block
            raise FileNotFoundError
        with zipfile.ZipFile(path) as archive:
            size = sum(member.file_size for member in archive.infolist())
        if max(size, path.stat().st_size) > MOST_UNPACKED_BYTES:
            raise LargeWorkbookError(f"unpacks to more than {MOST_UNPACKED_BYTES >> 20} MiB", "save the sheet as CSV")
        sheets = _parse(path.read_bytes(), with_hidden)
    except WorkbookError:
        raise
    except ModuleNotFoundError as error:  # in a researcher's own image
        raise WorkbookError(f"cannot be read without {error.name}", "save the sheet as CSV") from error
    except Exception as error:  # a damaged file makes the library raise anything
        cause = f"is damaged, protected by a password or no workbook ({type(error).__name__})"
        raise WorkbookError(cause, "save the sheet as CSV") from error
    for number, cells in chain.from_iterable(sheets.values()):
        if _UNCALCULATED in cells:
            raise FormulaError(sheets, number, cells.index(_UNCALCULATED) + 1)
    return sheets


def search_text(path: Path) -> str:
    """Return the text in a spreadsheet of any format, in no order, to search it for words without parsing it."""
    try:
        with zipfile.ZipFile(path) as archive:
            left = MOST_UNPACKED_BYTES
            parts = []
            for name in filter(_PARTS_WITH_TEXT.fullmatch, archive.namelist()):
                with archive.open(name) as part:
                    parts.append(part.read(left))
                left -= len(parts[-1])
        return html.unescape(re.sub(rb"<[^<>]*>", b" ", b" ".join(parts)).decode(errors="replace"))
    except Exception:  # noqa: BLE001 - a damaged archive raises anything
        # Excel's old format is no archive, and stores text as Latin-1 or UTF-16.
        with path.open("rb") as file:
            return file.read(MOST_UNPACKED_BYTES).replace(b"\0", b"").decode("latin-1")


@lru_cache(maxsize=2)
def _parse(content: bytes, with_hidden: bool) -> dict[str, Sheet]:
    """Parse a workbook. The last results are kept, because a check searches it for patients, classes and splits."""
    import openpyxl  # takes longer to import than a small dataset to check

    with warnings.catch_warnings(action="ignore"):  # about styles and extensions
        workbook = openpyxl.load_workbook(io.BytesIO(content), read_only=True, data_only=True, keep_links=False)
        return _sheets(workbook, with_hidden)


def _sheets(workbook: Any, with_hidden: bool) -> dict[str, Sheet]:
    sheets = {}
    cells_left = MAX_CELLS
    for sheet in workbook.worksheets:
        if with_hidden or sheet.sheet_state == "visible":
            rows = sheets[sheet.title] = _rows(sheet, cells_left)
            cells_left -= len(rows) * max((len(cells) for _, cells in rows), default=0)
    return sheets


def _rows(sheet: Any, max_cells: int) -> Sheet:
    # The public reader hides merged cells, and yields every empty row and cell up to the last one that has a format.
    from openpyxl.worksheet._reader import FORMULA_TAG, VALUE_TAG, WorkSheetParser

    book = sheet.parent
    # XlsxWriter stores 0 for every formula, and asks Excel to calculate them when it opens the file.
    placeholders = ("", "0") if _awaits_calculation(book._archive) else ("",)

    class Parser(WorkSheetParser):  # type: ignore[misc]
        def parse_cell(self, element: Any) -> Any:
            cell = super().parse_cell(element)
            if element.find(FORMULA_TAG) is not None:
                stored = element.findtext(VALUE_TAG)
                # A result of the type "str" may be an empty text.
                is_missing = stored is None or (stored in placeholders and element.get("t") != "str")
                if is_missing and not cell["value"]:
                    cell["value"] = _UNCALCULATED
            return cell

    rows: dict[int, list[str]] = {}
    width = 0
    with sheet._get_source() as source:
        parser = Parser(
            source,
            sheet._shared_strings,
            data_only=True,
            epoch=book.epoch,
            date_formats=book._date_formats,
            timedelta_formats=book._timedelta_formats,
        )
        for number, cells in parser.parse():
            texts = {cell["column"]: text for cell in cells if (text := _text(cell["value"]))}
            if not texts:
                continue
            # A table's rows are filled up to the widest.
            width = max(width, *texts)
            if (len(rows) + 1) * width > max_cells:
                raise LargeWorkbookError(
                    f"has more than {MAX_CELLS:,} cells", "delete stray cells, or save the sheet as CSV"
                )
            rows[number] = [texts.get(column, "") for column in range(1, max(texts) + 1)]
    if parser.merged_cells:
        _fill_merged(rows, parser.merged_cells.mergeCell)
    return sorted(rows.items())


def _awaits_calculation(archive: zipfile.ZipFile) -> bool:
    return _WORKBOOK_PART in archive.namelist() and b'fullCalcOnLoad="1"' in archive.read(_WORKBOOK_PART)


def _fill_merged(rows: dict[int, list[str]], areas: Iterable[Any]) -> None:
    """Repeat the value of each merged area in its further rows that have any value.

    Its further columns stay empty, so that a title above a table does not look like a header.
    """
    numbers = sorted(rows)
    last_filled: dict[int, int] = {}
    for area in sorted(areas, key=lambda area: area.min_row):
        column = area.min_col - 1
        first = rows.get(area.min_row, [])
        if column >= len(first) or not first[column]:
            continue
        if area.min_row <= last_filled.get(column, 0) < area.max_row:
            raise WorkbookError(f"has merged cells that overlap in row {area.min_row}", "unmerge them")
        if area.max_row <= last_filled.get(column, 0):
            # Some programs list an area twice.
            continue
        last_filled[column] = area.max_row
        for number in numbers[bisect_right(numbers, area.min_row) : bisect_right(numbers, area.max_row)]:
            cells = rows[number]
            cells += [""] * (column + 1 - len(cells))
            cells[column] = first[column]


def _text(value: object) -> str:
    if isinstance(value, bool):
        return str(value).upper()
    if isinstance(value, int | float) and abs(value) >= 1e15:
        return f"{value:.5E}"  # Excel has kept only 15 digits
    if isinstance(value, float) and value.is_integer():
        return str(int(value))
    if isinstance(value, datetime.datetime):
        return value.isoformat(sep=" ").removesuffix(" 00:00:00")
    return "" if value is None else str(value)
