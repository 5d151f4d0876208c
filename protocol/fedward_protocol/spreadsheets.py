"""Write every CSV file so that a spreadsheet keeps its text as text, and undo that."""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Iterable

_MONTH = "(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)(uary|ruary|ch|il|e|y|ust|t|tember|ober|ember)?"
_CONVERTED = re.compile(
    rf"\s*[=+\-@'].*|[\t\r\n].*|true|false|\.?\d[\d.,:/%e+\- ]*|{_MONTH}[-/ ]?\d+|\d+[-/ ]?{_MONTH}[-/ \d]*",
    re.IGNORECASE | re.DOTALL,
)
"""What a spreadsheet takes for a formula, a truth value, a number or a date."""
_UID = r"(?!\d{1,3}(\.\d{3})+( |$))\d+(\.\d+){3,}|2\.25\.\d{7,}"
"""A DICOM UID, unless it reads as a number with separators of thousands."""
_SHOWN_UNCHANGED = re.compile(rf"0|[1-9]\d{{0,8}}|({_UID})( ({_UID}))*")
_FORMULA = re.compile(r"\s*[=+\-@].|[\t\r\n]", re.DOTALL)
_NUMBER = re.compile(r"[-+]?(0|[1-9]\d*)(\.\d+)?(e[-+]?\d+)?")


def cell(value: object) -> object:
    """Put an apostrophe before text that a spreadsheet would run or convert; return other values unchanged."""
    if isinstance(value, str) and _CONVERTED.fullmatch(value) and not _SHOWN_UNCHANGED.fullmatch(value):
        return f"'{value}"
    return value


def plain_cell(text: str) -> str:
    """Return a cell without surrounding or invisible spaces, and without the apostrophe or ="..." that keep it text."""
    text = text.replace("\N{ZERO WIDTH SPACE}", "").replace("\N{ZERO WIDTH NO-BREAK SPACE}", "").strip()
    formula = re.fullmatch(r'="(.*)"', text) if text.startswith("=") else None
    return (formula[1] if formula else text.removeprefix("'")).strip()


def csv_text(rows: Iterable[Iterable[object]]) -> str:
    """Return rows as CSV, with an apostrophe before text that a spreadsheet would run or convert.

    Pass numbers as numbers, so that they get no apostrophe. None becomes an empty cell.
    """
    return _write(map(cell, row) for row in rows)


def exact_csv_text(rows: Iterable[Iterable[object]]) -> str:
    """Return rows as CSV for other programs. Only text that could run as a formula gets a leading apostrophe."""

    def protected(value: object) -> object:
        is_formula = isinstance(value, str) and _FORMULA.match(value) and not _NUMBER.fullmatch(value)
        return f"'{value}" if is_formula else value

    return _write(map(protected, row) for row in rows)


def requote(text: str) -> str:
    """Rewrite another program's CSV with an apostrophe before text that a spreadsheet would run or convert.

    Numbers, and cells that already begin with an apostrophe, stay unchanged.
    """
    csv.field_size_limit(max(len(text), csv.field_size_limit()))
    return copied_csv(csv.reader(io.StringIO(text)))


def copied_csv(rows: Iterable[Iterable[str]]) -> str:
    """Return rows that were read from a CSV file as CSV, with an apostrophe before text that a spreadsheet would alter.

    Numbers, and cells that already begin with an apostrophe, stay unchanged.
    """

    def protect(value: str) -> object:
        return value if value.startswith("'") or _NUMBER.fullmatch(value) else cell(value)

    return _write(map(protect, row) for row in rows)


def _write(rows: Iterable[Iterable[object]]) -> str:
    text = io.StringIO()
    csv.writer(text).writerows(rows)
    return text.getvalue()
