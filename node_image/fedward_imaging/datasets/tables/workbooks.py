"""Read the cells of an Excel workbook as the text that a CSV file would hold."""

from __future__ import annotations

import datetime
import warnings
import zipfile
from pathlib import Path
from typing import Any

from fedward_imaging.datasets.json_files import MOST_BYTES

MOST_UNPACKED_BYTES = 8 * MOST_BYTES
"""The largest unpacked size of a workbook. Its XML takes about eight times the space of CSV."""

Sheet = list[tuple[int, list[str]]]
"""The rows that are not empty, each with its number."""


class WorkbookError(Exception):
    """A workbook cannot be read. The text gives cause and remedy, and nothing of its content."""

    def __init__(self, cause: str, remedy: str) -> None:
        super().__init__(cause)
        self.cause = cause
        self.remedy = remedy


def read_sheets(path: Path) -> list[Sheet]:
    """Return the visible sheets. A formula gives the value that it had when the file was saved."""
    return list(read_titled_sheets(path).values())


def read_titled_sheets(path: Path) -> dict[str, Sheet]:
    """Return the visible sheets by their titles."""
    import openpyxl  # takes longer to import than a small dataset to check

    try:
        if not path.is_file():  # opening a pipe would block
            raise FileNotFoundError
        with zipfile.ZipFile(path) as archive:
            size = sum(member.file_size for member in archive.infolist())
        if size > MOST_UNPACKED_BYTES:
            raise WorkbookError(f"unpacks to more than {MOST_UNPACKED_BYTES >> 20} MiB", "save the sheet as CSV")
        with warnings.catch_warnings(), path.open("rb") as stream:
            warnings.simplefilter("ignore")  # about styles and extensions
            workbook = openpyxl.load_workbook(stream, read_only=True, data_only=True, keep_links=False)
            return {sheet.title: _rows(sheet) for sheet in workbook.worksheets if sheet.sheet_state == "visible"}
    except WorkbookError:
        raise
    except Exception as error:  # a damaged file makes the library raise anything
        cause = f"is damaged, protected by a password or no workbook ({type(error).__name__})"
        raise WorkbookError(cause, "save the sheet as CSV") from error


def _rows(sheet: Any) -> Sheet:
    sheet.reset_dimensions()  # some programs declare too few rows
    rows = ((number, _texts(cells)) for number, cells in enumerate(sheet.iter_rows(values_only=True), 1))
    return [(number, cells) for number, cells in rows if any(cells)]


def _texts(cells: tuple[object, ...]) -> list[str]:
    """Return a row up to its last value. One formatted cell can add 16,000 empty ones to it."""
    left = len(cells) - cells.count(None)
    texts = []
    for cell in cells:
        if not left:
            break
        texts.append(_text(cell))
        left -= cell is not None
    return texts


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
