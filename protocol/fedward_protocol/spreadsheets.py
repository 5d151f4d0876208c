"""The writer of every CSV file. It keeps text as text when a spreadsheet opens the file."""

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
_NUMBER = re.compile(r"[-+]?(0|[1-9]\d*)(\.\d+)?(e[-+]?\d+)?")


def cell(value: object) -> object:
    """Put an apostrophe before text that a spreadsheet would run or convert; return other values unchanged."""
    if isinstance(value, str) and _CONVERTED.fullmatch(value) and not _SHOWN_UNCHANGED.fullmatch(value):
        return f"'{value}"
    return value


def csv_text(rows: Iterable[Iterable[object]]) -> str:
    """Return rows as CSV. Give numbers as numbers, because every text passes through `cell`; None is left empty."""
    return _write(map(cell, row) for row in rows)


def requote(text: str) -> str:
    """Return another program's CSV with its text protected; numbers and protected cells stay as they are."""
    csv.field_size_limit(max(len(text), csv.field_size_limit()))

    def protect(value: str) -> object:
        return value if value.startswith("'") or _NUMBER.fullmatch(value) else cell(value)

    return _write(map(protect, row) for row in csv.reader(io.StringIO(text)))


def _write(rows: Iterable[Iterable[object]]) -> str:
    text = io.StringIO()
    csv.writer(text).writerows(rows)
    return text.getvalue()
