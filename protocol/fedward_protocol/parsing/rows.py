"""Turn the text of a user's table into rows, and find its header and its delimiter.

The header decides on the delimiter. The sniffers of `csv` and CleverCSV judge by all rows, and so take the commas
within a column of coordinates for it.
"""

from __future__ import annotations

import csv
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, islice

from fedward_protocol.spreadsheets import plain_cell

MAX_TABLE_BYTES = 128 << 20
MAX_CELLS = 20_000_000
"""The most cells of a table whose file need not store the empty ones, such as a workbook."""
HEAD_LINES = 60
"""A table's header lies within so many lines."""
DELIMITERS = "\t;,|"
"""Where two fit equally well, the first counts, because cells often contain the later ones."""

NumberedRow = tuple[int, Sequence[str]]
"""The line on which a row starts, and its cells."""

_LINE = re.compile(r"[^\r\n]+(\r\n?|\n)?|\r\n?|\n")

# By default, Python refuses a cell of 131,072 characters, which the run lengths of one mask can exceed.
csv.field_size_limit(max(MAX_TABLE_BYTES, csv.field_size_limit()))


class OpenQuoteError(ValueError):
    """A quote joins several rows. It runs to the end of the text, or to the opening quote of a later cell."""

    def __init__(self, line: int) -> None:
        super().__init__(f"opens a quote in line {line} and never closes it")


def read_rows(text: str, delimiter: str, *, checks_quotes: bool = True) -> Iterator[NumberedRow]:
    """Yield the rows of a text, including the empty ones.

    Raises:
        OpenQuoteError: with `checks_quotes`, on reaching a row with such a quote.
    """
    lines = list(_lines_of(text.rstrip("\r\n")))
    # A last line of our own shows whether a quote is still open; the strict reader would also refuse `"a" ,b`.
    reader = csv.reader(chain(lines, ["\n"]), delimiter=delimiter, skipinitialspace=True)
    parsed = 0
    for cells in reader:
        if parsed == len(lines):
            return
        has_several_lines = reader.line_num > parsed + 1
        if checks_quotes and has_several_lines and not _is_one_row(lines[parsed : reader.line_num], delimiter):
            raise OpenQuoteError(parsed + 1)
        yield parsed + 1, cells
        parsed = reader.line_num


def head_of(text: str) -> str:
    """Return the lines of a text among which its header lies."""
    return "".join(islice(_lines_of(text), HEAD_LINES))


def find_delimiter(text: str, is_known: Callable[[str], bool] = lambda _: False) -> str:
    """Return the delimiter that gives the likeliest header. Commas within cells can outnumber it.

    `is_known` says whether a cell is the name of an expected column.
    """
    head = head_of(text)
    present = [delimiter for delimiter in DELIMITERS if delimiter in head] or [","]
    if len(present) == 1:
        return present[0]

    def rank(delimiter: str) -> tuple[int, ...]:
        rows = [(line, list(map(plain_cell, cells))) for line, cells in read_rows(head, delimiter, checks_quotes=False)]
        return max((key[:2] for key, _ in _ranked_as_headers(rows, is_known)), default=())

    return max(present, key=rank)


def find_header(first_rows: Iterable[NumberedRow], is_known: Callable[[str], bool]) -> NumberedRow | None:
    """Return the row that is most likely a table's header; None if no row has two filled cells.

    The row with the most column names that `is_known` accepts wins. Among equals, the row with the most common number
    of cells does.
    """
    _, header = max(_ranked_as_headers(first_rows, is_known), key=lambda each: each[0], default=((), None))
    return header


def _ranked_as_headers(
    rows: Iterable[NumberedRow], is_known: Callable[[str], bool]
) -> Iterator[tuple[tuple[int, ...], NumberedRow]]:
    wide = [(line, cells) for line, cells in rows if sum(map(bool, cells)) > 1]
    widths = Counter(len(cells) for _, cells in wide)
    for line, cells in wide:
        yield (sum(map(is_known, cells)), widths[len(cells)], sum(map(bool, cells)), -line), (line, cells)


def _is_one_row(lines: Sequence[str], delimiter: str) -> bool:
    try:
        list(csv.reader(lines, delimiter=delimiter, skipinitialspace=True, strict=True))
    except csv.Error:
        return False
    return True


def _lines_of(text: str) -> Iterator[str]:
    """Yield a text's lines with their ends. A StringIO would first copy the text, with four bytes for a character."""
    return (match[0] for match in _LINE.finditer(text))
