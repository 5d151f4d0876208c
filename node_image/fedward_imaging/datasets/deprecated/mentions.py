"""List the names in a file of unknown form, each with the split under which it stands.

The result only decides whether the file may be passed over. It is too uncertain to divide the cases by.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from fedward_imaging.datasets.deprecated.file_names import (
    READABLE_ENDINGS,
    is_examination,
    split_in_name,
    split_of_word,
)
from fedward_imaging.datasets.json_files import read_text
from fedward_imaging.datasets.tables.workbooks import WorkbookError, read_sheets
from fedward_protocol.datasets import name_index
from fedward_protocol.datasets.opt_outs import SHORT_NUMBER
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.spreadsheets import decode_text, plain_cell

_NAME_COLUMNS = (name_index.PATIENT, name_index.CASE, name_index.FILE, name_index.UNSPECIFIC)
_SEPARATOR = re.compile(r"[,;\t|=]|:(?![\\/])")
_COUNT = re.compile(r"\d+ +(%|(image|scan|case|patient|subject|volume|slice|sample)s\b).*", re.IGNORECASE)


class Mention(NamedTuple):
    """A text that may name a case, and the split that its key, row, column or heading gives."""

    text: str
    split: str | None


def text_of(path: Path) -> str | None:
    """Return the content of a text file, or that of a workbook with tabs between cells; None if it is unreadable."""
    with suppress(RefusedError, WorkbookError, UnicodeError):
        if path.suffix.lower() == ".xlsx":
            return "\n".join("\t".join(cells) for sheet in read_sheets(path) for _, cells in sheet)
        if path.suffix.lower() in READABLE_ENDINGS:
            return read_text(path, Reason.MALFORMED, decode_text)
    return None


def mentions_in(text: str) -> set[Mention]:
    """Return the possible names in JSON, in a table, or in a list with or without headings."""
    with suppress(ValueError, RecursionError):
        return set(_in_json(json.loads(text), None, takes_numbers=True))
    lines = (line for line in text.splitlines() if not line.startswith("#") or split_of_word(line))
    return set(_in_rows([_cell(each) for each in _SEPARATOR.split(line)] for line in lines))


def _cell(text: str) -> str:
    return name_index.without_decimals(plain_cell(text).strip("\"'[]{}-* "))


def _in_json(value: Any, split: str | None, *, takes_numbers: bool) -> Iterator[Mention]:
    if isinstance(value, list):
        for each in value:
            yield from _in_json(each, split, takes_numbers=takes_numbers)
    elif isinstance(value, dict):
        given = {key: own for key, each in value.items() if isinstance(each, str) and (own := split_of_word(each))}
        of_record = next(iter(given.values())) if len(given) == 1 else split
        for key, each in value.items():
            of_key = split_in_name(key)
            if not of_key and (key in given or not isinstance(each, dict | list) or not key.isdecimal()):
                yield Mention(key, given.get(key, of_record))
            is_list_of_names = isinstance(each, list) and bool(of_key)
            is_name = any(name_index.has_role(key, role) for role in (name_index.PATIENT, name_index.CASE))
            yield from _in_json(each, of_key or of_record, takes_numbers=is_list_of_names or is_name)
    elif takes_numbers or (isinstance(value, str) and not SHORT_NUMBER.fullmatch(value)):
        yield Mention(str(value), split)


def _in_rows(rows: Iterable[Sequence[str]]) -> Iterator[Mention]:
    """Yield the cells and their words. A short number may be a class, so it counts only where names are expected."""
    heading = None
    by_column: dict[int, str] = {}
    name_columns = {0}
    for cells in rows:
        filled = list(filter(None, cells))
        splits = {column: split for column, cell in enumerate(cells) if (split := split_of_word(cell))}
        if splits and len(splits) == len(filled):
            heading = next(iter(splits.values())) if len(splits) == 1 else None
            by_column = splits if len(splits) > 1 else {}
            continue
        if not any(map(str.isdecimal, "".join(cells))) and (named := _name_columns(cells)):
            name_columns = named
            continue
        of_row = next(filter(None, map(_split_of_phrase, filled)), None)
        for column, cell in enumerate(cells):
            of_row = splits.get(column, of_row)  # one line may hold several lists
            if _COUNT.fullmatch(cell):
                continue
            takes_numbers = column in name_columns or column in by_column or 0 in splits
            for position, text in enumerate([cell, *cell.split()]):
                if text and ((takes_numbers and position < 2) or not SHORT_NUMBER.fullmatch(text)):
                    yield Mention(text, of_row or by_column.get(column) or heading)


def _split_of_phrase(text: str) -> str | None:
    of_word = next(filter(None, map(split_of_word, text.split())), None)
    return None if of_word is None or is_examination(text) else of_word


def _name_columns(header: Sequence[str]) -> set[int]:
    return {column for column, cell in enumerate(header) for role in _NAME_COLUMNS if name_index.has_role(cell, role)}
