"""Keep text as text in a CSV file that a spreadsheet opens."""

from __future__ import annotations

import re

_MONTH = "(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)(uary|ruary|ch|il|e|y|ust|t|tember|ober|ember)?"
_CONVERTED = re.compile(
    rf"\s*[=+\-@'].*|[\t\r\n].*|true|false|\.?\d[\d.,:/%e+\- ]*|{_MONTH}[-/ ]?\d+|\d+[-/ ]?{_MONTH}[-/ \d]*",
    re.IGNORECASE | re.DOTALL,
)
"""What a spreadsheet takes for a formula, a truth value, a number or a date."""
_SHOWN_UNCHANGED = re.compile(r"0|[1-9]\d{0,8}")


def cell(value: object) -> object:
    """Put an apostrophe before text that a spreadsheet would run or convert; return other values unchanged."""
    if isinstance(value, str) and _CONVERTED.fullmatch(value) and not _SHOWN_UNCHANGED.fullmatch(value):
        return f"'{value}"
    return value
