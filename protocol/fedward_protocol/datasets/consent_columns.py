"""Detect a consent column in a dataset's tables in which some patient's consent is missing or refused.

Such a column keeps the site from using the dataset. It is never used to select patients, because the meaning of an
empty cell or a "2" differs between hospitals.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path

from fedward_protocol.datasets import name_index
from fedward_protocol.datasets.opt_out_files import OPT_OUT, SIMILAR, TEXTS
from fedward_protocol.datasets.unopened import UnopenedError, open_declaration, why_unopened
from fedward_protocol.parsing.rows import (
    HEAD_LINES,
    MAX_TABLE_BYTES,
    NumberedRow,
    OpenQuoteError,
    find_delimiter,
    read_rows,
)
from fedward_protocol.parsing.text import NotTextError, decode_text, readable_text
from fedward_protocol.parsing.workbooks import FormulaError, WorkbookError, read_sheets, search_text
from fedward_protocol.spreadsheets import plain_cell

TABLES = (".csv", ".tsv")
_WORKBOOKS = (".xlsx", ".xlsm")
_UNREAD_WORKBOOKS = (".xls", ".ods")
ENDINGS = (*TEXTS, *_WORKBOOKS, *_UNREAD_WORKBOOKS)
"""The endings of the files that `find_dissent` examines."""

_AGREEMENT = re.compile(r"consent|einwillig|einverst|(?<![a-z])opt(ed)?[\W_]*in(?![a-z])", re.IGNORECASE)
_REFUSAL = re.compile(rf"{OPT_OUT.pattern}|{SIMILAR.pattern}|withdrew", re.IGNORECASE)
_NEGATION = re.compile(r"refus|declin|denied|without|missing|(?<![a-z])(not|non|un(?!ter)|kein|ohne)", re.IGNORECASE)
_YES = re.compile(
    r"y(es)?|true|1([.,]0)?|x|ja?|wahr|given|granted|signed|obtained|consented"
    r"|\d{1,4}[-./]\d\d?[-./]\d{1,4}([ T][\d:]+)?",
    re.IGNORECASE,
)
_NO = re.compile(r"no?|none|false|0([.,]0)?|nein|falsch|-|", re.IGNORECASE)
_PLAIN_NO = re.compile(
    r"no|false|nein|falsch|(consent )?(refused|declined|denied|revoked)|abgelehnt|verweigert"
    rf"|(not|nicht) (given|granted|signed|obtained|consented|erteilt)|({_REFUSAL.pattern})\w*",
    re.IGNORECASE,
)
_SHORT_NO = re.compile(r"n|0([.,]0)?", re.IGNORECASE)
_REPAIR = "repair or restore the file"
_ROLES = (name_index.PATIENT, name_index.CASE, name_index.FILE, name_index.UNSPECIFIC)
_HEAD_NBYTES = 1 << 14
"""At least so much of a table is searched for words about consent, and more if its first lines are longer."""


@dataclass(frozen=True, slots=True)
class Dissent:
    """Why a table does not show that all of its patients consent.

    Attributes:
        cause: The rest of a sentence that begins with the table's name.
        repair: The remedy if the table cannot be read to its end, so that it may hide a refusal.
    """

    cause: str
    repair: str = ""


def find_dissent(path: Path) -> Dissent | None:
    """Find the first cell of a table's consent column that does not plainly give consent.

    A file that cannot be read to its end counts too, if its name or its header shows that it is about consent. A text
    such as notes.txt is a table only if it is named for consent.
    """
    ending = path.suffix.lower()
    is_named = bool(_AGREEMENT.search(path.name))
    if ending in (*_WORKBOOKS, *_UNREAD_WORKBOOKS):
        return _find_in_workbook(path, is_named=is_named)
    if not (ending in TABLES or (ending in TEXTS and is_named)):
        return None
    try:
        head = _read_head(path)
    except UnopenedError as error:
        return Dissent(str(error), _REPAIR) if is_named else None
    if not (is_named or _mentions_consent(head)):
        return None
    if path.stat().st_size > MAX_TABLE_BYTES:
        rows, _ = _rows_before_damage(head)
        damage = f"is larger than the limit of {MAX_TABLE_BYTES >> 20} MiB"
    else:
        try:
            rows, damage = _rows_before_damage(decode_text(path.read_bytes()))
        except NotTextError as error:
            rows, _ = _rows_before_damage(head)
            damage = str(error)
    if not damage:
        cause_in_cell = dissent_in(rows, is_named=is_named)
        return Dissent(cause_in_cell) if cause_in_cell else None
    # Without a header, the damage may lie in the header itself.
    _, header = max(_top(rows), key=_rank_as_header, default=(0, [head]))
    if is_named or any(map(_answer_of_consent, header)):
        return Dissent(f"may record consent, and {damage}", _REPAIR)
    return None


def _mentions_consent(text: str) -> bool:
    return bool(_AGREEMENT.search(text) or _REFUSAL.search(text))


def _find_in_workbook(path: Path, *, is_named: bool) -> Dissent | None:
    """Search all sheets, also hidden ones. A workbook that cannot be parsed counts if it mentions consent anywhere."""
    if cause := why_unopened(path):
        return Dissent(cause, _REPAIR) if is_named else None
    status = path.stat()
    if not (is_named or _workbook_mentions_consent(path, status.st_size, status.st_mtime_ns, status.st_ctime_ns)):
        return None
    if path.suffix.lower() in _UNREAD_WORKBOOKS:
        return Dissent("may record consent in a format that is not read", "save it as .xlsx or CSV instead")
    try:
        sheets = read_sheets(path, with_hidden=True)
    except FormulaError as error:
        is_unclear = is_named or any(map(dissent_in, error.sheets.values()))
        return Dissent(error.cause, error.remedy) if is_unclear else None
    except WorkbookError as error:
        return Dissent(error.cause, error.remedy)
    causes = (dissent_in(sheet, is_named=is_named) for sheet in sheets)
    return next((Dissent(cause) for cause in causes if cause), None)


@lru_cache(maxsize=4096)
def _workbook_mentions_consent(path: Path, *_version: int) -> bool:
    """Search a workbook once for each version of its file, because the opt-outs are read before every task."""
    return _mentions_consent(search_text(path))


def _read_head(path: Path) -> str:
    """Return a table's text at least to the end of the lines among which its header lies."""
    with open_declaration(path) as file:
        content = file.read(_HEAD_NBYTES)
        while not _has_whole_head(content) and (more := file.read(len(content))):
            content += more
    return readable_text(content)


def _has_whole_head(content: bytes) -> bool:
    # No encoding has so many zeros in a row, but an interrupted copy does.
    if len(content) >= MAX_TABLE_BYTES or bytes(8) in content:
        return True
    return max(content.count(b"\n"), content.count(b"\r")) >= HEAD_LINES


def _rows_before_damage(text: str) -> tuple[list[NumberedRow], str]:
    """Return the rows before the first damage, and a description of that damage; "" if there is none."""
    rows = []
    try:
        for row in read_rows(text, find_delimiter(text, _is_key)):
            rows.append(row)  # noqa: PERF402 - the rows before an error are needed
    except OpenQuoteError as error:
        return rows, str(error)
    return rows, ""


def _is_key(heading: str) -> bool:
    return any(name_index.has_role(heading, role) for role in _ROLES)


def dissent_in(rows: Sequence[NumberedRow], *, is_named: bool = False) -> str | None:
    """Describe the first cell of a consent column that does not plainly give consent; None if there is none.

    If the file `is_named` for consent and has no such column, a plain no counts in any column.
    """
    first_line, header = max(_top(rows), key=_rank_as_header, default=(0, ()))
    if is_named and not any(map(_answer_of_consent, header)):
        # The heading "No" of a column of numbers is no refusal.
        lines = (line for line, cells in rows if not any(map(_is_key, cells)) and _has_plain_no(cells))
        return next((f"is named for consent, and line {line} may refuse it" for line in lines), None)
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


def _has_plain_no(cells: Sequence[str]) -> bool:
    filled = list(filter(None, map(plain_cell, cells)))
    # Among further columns, a 0 may be any count or class.
    is_only_answer = len(filled) == 2 and bool(_SHORT_NO.fullmatch(filled[1]))
    return is_only_answer or any(map(_PLAIN_NO.fullmatch, filled))


def _has_shifted_refusal(cells: Sequence[str], column: int, width: int, consenting: re.Pattern[str]) -> bool:
    """Return whether a row is longer than its header, and a stray delimiter may have moved a refusal to the right."""
    filled = [position for position, cell in enumerate(cells) if plain_cell(cell)]
    surplus = max(filled, default=0) + 1 - width
    if surplus <= 0:
        return False
    moved = plain_cell(cells[column + surplus])
    refusing = _NO if consenting is _YES else _YES
    return bool(moved and refusing.fullmatch(moved))


def _top(rows: Sequence[NumberedRow]) -> list[NumberedRow]:
    return [(line, cells) for line, cells in rows[:HEAD_LINES] if sum(map(bool, cells)) > 1]


def _rank_as_header(row: NumberedRow) -> tuple[int, ...]:
    """Return a sort key that is highest for the row that is most likely a table's header.

    A row with a column name for patients or cases ranks first, then an earlier row, then one with more cells.
    """
    line, cells = row
    return any(map(_is_key, cells)), -line, len(cells)


def _answer_of_consent(heading: str) -> re.Pattern[str] | None:
    """Return the pattern of the cells that give consent under a heading; None if it is not about consent."""
    if _REFUSAL.search(heading):
        return _NO
    if _AGREEMENT.search(heading):
        return _NO if _NEGATION.search(heading) else _YES
    return None
