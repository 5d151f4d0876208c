"""Detect a consent column in a dataset's tables in which some patient's consent is missing or refused.

Such a column keeps the site from using the dataset. It is never used to select patients, because the meaning of an
empty cell or a "2" differs between hospitals.
"""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from fedward_protocol.datasets import name_index
from fedward_protocol.datasets.opt_out_files import OPT_OUT, SIMILAR
from fedward_protocol.datasets.unopened import why_unopened
from fedward_protocol.spreadsheets import decode_text, has_stray_quote, plain_cell

TABLES = (".csv", ".tsv")

Row = tuple[int, Sequence[str]]
"""A line's number and its cells."""

_AGREEMENT = re.compile(r"consent|einwillig|einverst|(?<![a-z])opt(ed)?[\W_]*in(?![a-z])", re.IGNORECASE)
_REFUSAL = re.compile(rf"{OPT_OUT.pattern}|{SIMILAR.pattern}|withdrew", re.IGNORECASE)
_NEGATION = re.compile(r"refus|declin|denied|without|missing|(?<![a-z])(not|non|un(?!ter)|kein|ohne)", re.IGNORECASE)
_YES = re.compile(
    r"y(es)?|true|1([.,]0)?|x|ja?|wahr|given|granted|signed|obtained|consented"
    r"|\d{1,4}[-./]\d\d?[-./]\d{1,4}([ T][\d:]+)?",
    re.IGNORECASE,
)
_NO = re.compile(r"no?|none|false|0([.,]0)?|nein|falsch|-|", re.IGNORECASE)
_ROLES = (name_index.PATIENT, name_index.CASE, name_index.FILE, name_index.UNSPECIFIC)
_DELIMITERS = ",;\t|"
_HEAD_NBYTES = 1 << 14
_MAX_LINES_ABOVE_HEADER = 30


@dataclass(frozen=True, slots=True)
class Dissent:
    """Why a table does not show that all of its patients consent.

    Attributes:
        cause: The rest of a sentence that begins with the table's name.
        is_damage: The table cannot be read to its end, so it may hide a refusal.
    """

    cause: str
    is_damage: bool = False


def is_named_for_consent(path: Path) -> bool:
    return bool(_AGREEMENT.search(path.name))


def dissent_in_file(path: Path) -> str | None:
    """Return the cause that `find_dissent` gives, if any."""
    dissent = find_dissent(path)
    return dissent.cause if dissent else None


def find_dissent(path: Path) -> Dissent | None:
    """Find the first cell of a CSV or TSV file's consent column that does not plainly give consent.

    A file that cannot be read to its end counts too, if its name or its header shows that it is about consent.
    """
    is_named = is_named_for_consent(path)
    if cause := why_unopened(path):
        return Dissent(cause, is_damage=True) if is_named else None
    with path.open("rb") as file:
        head = file.read(_HEAD_NBYTES).replace(b"\0", b"").decode(errors="replace")
    if not (_AGREEMENT.search(head) or _REFUSAL.search(head)):
        return None
    try:
        text = decode_text(path.read_bytes())
    except UnicodeError:
        rows, _ = _best_reading(head)
        damage = "is not plain text to its end"
    else:
        rows, damage = _best_reading(text)
    if not damage:
        cause_in_cell = dissent_in(rows)
        return Dissent(cause_in_cell) if cause_in_cell else None
    # Without a header, the damage may lie in the header itself.
    _, header = max(_top(rows), key=_rank_as_header, default=(0, [head]))
    if is_named or any(map(_answer_of_consent, header)):
        return Dissent(f"may record consent, and {damage}", is_damage=True)
    return None


def _best_reading(text: str) -> tuple[list[Row], str]:
    """Parse a text with the delimiter that gives the likeliest header. Commas within cells can outnumber it."""
    # A last line of our own shows whether a quote is still open.
    lines = [*io.StringIO(text, newline="").readlines(), "\n"]
    readings = [_read_rows(lines, delimiter) for delimiter in _DELIMITERS]
    return max(readings, key=lambda each: (max(map(_rank_as_header, _top(each[0])), default=()), bool(each[1])))


def _read_rows(lines: Sequence[str], delimiter: str) -> tuple[list[Row], str]:
    """Return the rows before the first damage, and a description of that damage; "" if there is none."""
    reader = csv.reader(lines, delimiter=delimiter)
    rows: list[Row] = []
    parsed = 0
    try:
        for cells in reader:
            if has_stray_quote(lines[parsed : reader.line_num], delimiter):
                return rows, f"opens a quote in line {parsed + 1} that is never closed"
            parsed = reader.line_num
            rows.append((parsed, cells))
    except csv.Error:
        return rows, f"cannot be read from line {parsed + 1} on"
    return rows, ""


def dissent_in(rows: Sequence[Row]) -> str | None:
    """Describe the first cell of a consent column that does not plainly give consent; None if there is none."""
    first_line, header = max(_top(rows), key=_rank_as_header, default=(0, ()))
    below = [
        (line, cells) for line, cells in rows if line > first_line and any(map(plain_cell, cells)) and cells != header
    ]
    for column, heading in enumerate(header):
        if (consenting := _answer_of_consent(heading)) is None:
            continue
        for line, cells in below:
            if not consenting.fullmatch(plain_cell(cells[column]) if column < len(cells) else ""):
                return f"records consent in column {column + 1}, and line {line} does not give it"
            if _has_shifted_refusal(cells, column, len(header), consenting):
                return f"records consent in column {column + 1}, and line {line} has a refusal in a later cell"
    return None


def _has_shifted_refusal(cells: Sequence[str], column: int, width: int, consenting: re.Pattern[str]) -> bool:
    """Return whether a row is longer than its header, and a stray delimiter may have moved a refusal to the right."""
    filled = [position for position, cell in enumerate(cells) if plain_cell(cell)]
    surplus = max(filled, default=0) + 1 - width
    if surplus <= 0:
        return False
    moved = plain_cell(cells[column + surplus])
    refusing = _NO if consenting is _YES else _YES
    return bool(moved and refusing.fullmatch(moved))


def _top(rows: Sequence[Row]) -> list[Row]:
    return [(line, cells) for line, cells in rows[:_MAX_LINES_ABOVE_HEADER] if sum(map(bool, cells)) > 1]


def _rank_as_header(row: Row) -> tuple[int, ...]:
    """Return a sort key that is highest for the row that is most likely a table's header.

    A row with a column name for patients or cases ranks first, then an earlier row, then one with more cells.
    """
    line, cells = row
    has_names = any(name_index.has_role(cell, role) for cell in cells for role in _ROLES)
    return has_names, -line, len(cells)


def _answer_of_consent(heading: str) -> re.Pattern[str] | None:
    """Return the pattern of the cells that give consent under a heading; None if it is not about consent."""
    if _REFUSAL.search(heading):
        return _NO
    if _AGREEMENT.search(heading):
        return _NO if _NEGATION.search(heading) else _YES
    return None
