"""Turn a text, a table, a workbook, JSON or a pickle into blocks of rows, each with the keys under which it stands."""

from __future__ import annotations

import gzip
import re
import zlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from io import BufferedIOBase
from itertools import chain
from pathlib import Path
from typing import Any, NamedTuple

from fedward_imaging.datasets.parsing.documents import (
    PICKLES,
    READABLE_ENDINGS,
    TEXT_ENDINGS,
    TEXT_TABLES,
    format_of,
    title_of,
)
from fedward_imaging.datasets.parsing.split_names import plain_split_of, split_of
from fedward_imaging.datasets.refusals import ExplainedError
from fedward_imaging.datasets.splits.lists.pickles import read_pickled_lists
from fedward_imaging.datasets.tables.columns import is_identifier, is_key
from fedward_protocol.datasets.name_index import without_decimals
from fedward_protocol.datasets.opt_out_files import TEXTS
from fedward_protocol.datasets.opt_outs import SHORT_NUMBER
from fedward_protocol.parsing.json_text import JsonError, TooDeepError, parse_json
from fedward_protocol.parsing.rows import (
    HEAD_LINES,
    MAX_CELLS,
    MAX_TABLE_BYTES,
    OpenQuoteError,
    find_delimiter,
    read_rows,
)
from fedward_protocol.parsing.text import SAVE_AS_UTF8, EncodingError, NotTextError, decode_text, readable_text
from fedward_protocol.parsing.workbooks import FormulaError, Sheet, WorkbookError, read_titled_sheets
from fedward_protocol.reasons import Reason
from fedward_protocol.splits import USED_SPLITS, Split
from fedward_protocol.spreadsheets import plain_cell

Cells = Sequence[str]

_MAX_PICKLED_BYTES = 16 << 20
_FIRST_BYTES = 512
_REPAIR = "repair or restore the file, or remove it if it does not apply"
_SPLIT_WORD = re.compile(r"([Tt]rain|[Tt]est|TRAIN|TEST|[Vv]alidation)(ing)?(?![A-Za-z0-9])(?<!latest)")
_PUNCTUATION = re.compile(r"""[,;:=\t\n"'\[\]{}|#]""")
_NUMBER_SETTING = re.compile(r"""\b([A-Za-z_]{1,40})["']?[ \t]*[:=][ \t]*["']?\d+\b(?![ ,]+\d)""")
_BULLET = re.compile(r"^\s*([-*•]+|\d+[.)]\s)")
_FILE_ENDING = re.compile(r"\.[A-Za-z]\w+\W?$")
_HEADING = re.compile(r"\W*([A-Za-z_ -]+)(\(.*\))?\W*")
"""Matches a line with only words, and perhaps a remark, such as "[test]" or "Test (20 cases)"."""
_SETTING = re.compile(r"(?m)^[^\w\n#]*([A-Za-z_ -]{1,40})[\"']?[:=][ \t]*[^\s\\/]")


class UnreadableError(Exception):
    """A file is damaged, too large, or in a format that is not read."""


class _TooLargeError(UnreadableError):
    """A file has more than `limit` bytes."""

    def __init__(self, limit: int) -> None:
        self.limit = limit


@dataclass(frozen=True, slots=True)
class Block:
    """A list or a table within a file.

    Attributes:
        keys: The JSON keys, the sheet's title or the heading above the rows, the outermost first.
        header: The names of the columns; None if they may be among the rows.
    """

    keys: tuple[str, ...]
    rows: Sequence[Cells]
    header: Cells | None = None


class Flaw(NamedTuple):
    """The rest of a sentence that begins with a file's name, and the remedy."""

    cause: str
    remedy: str


@dataclass(frozen=True, slots=True)
class Document:
    """The content of a file.

    Attributes:
        text: All that it says; empty for a workbook.
        is_foreign: It is YAML, TOML, broken JSON or the like. Its `blocks` are then just its lines.
        flaw: Why its names may be misread, because of its encoding or a formula.
    """

    blocks: Sequence[Block] = ()
    text: str = ""
    is_foreign: bool = False
    flaw: Flaw | None = None


def read_document(path: Path, clue: re.Pattern[str] | None = None) -> Document:
    """Return the lists and tables in a file. It counts as empty unless its lower-case form contains `clue`.

    Raises:
        UnreadableError: the file cannot be read.
        RefusedError: MALFORMED if it is too large to read, and may hold a split.
    """
    ending = format_of(path)
    try:
        if ending == ".xlsx":
            return Document(_in_sheets(read_titled_sheets(path)))
        content = _content(path)
        text, flaw = _decoded(content)
        if clue and not clue.search(text.lower()):
            return Document()
        if ending in PICKLES:
            lists = read_pickled_lists(content)
            return Document(list(_in_json(lists)), repr(lists))
        return replace(_in_text(text, ending), flaw=flaw)
    except FormulaError as error:
        return Document(_in_sheets(error.sheets), flaw=Flaw(error.cause, error.remedy))
    except _TooLargeError as error:
        # A plain table's header has already shown whether it matters.
        if path.suffix.lower() not in TEXT_TABLES and _may_hold_split(path):
            cause = f"is larger than the limit of {error.limit >> 20} MiB, and may hold a split"
            remedy = "move it out of the dataset, and write any split into split.json"
            raise ExplainedError(Reason.MALFORMED, f"a list {cause}", f"{path.name} {cause}", remedy) from None
        raise
    except (WorkbookError, ValueError, RecursionError) as error:
        raise UnreadableError from error


def table_document(text: str, ending: str, clue: re.Pattern[str] | None = None) -> Document:
    """Return the result of `read_document` for a plain table whose text is known."""
    if clue and not clue.search(text.lower()):
        return Document()
    try:
        return _in_text(text, ending)
    except (ValueError, RecursionError) as error:
        raise UnreadableError from error


def read_plain_text(path: Path) -> str:
    """Return the text of a file in any usual encoding, or raise an `UnreadableError`."""
    # A remark in another encoding must not hide the names.
    return readable_text(_content(path))


def words_in(text: str) -> set[str]:
    """Return all that could be the name of a case in a text of any form. Short numbers are too common for that."""
    phrases = {phrase.strip("-*• \t\r") for phrase in _PUNCTUATION.split(text)}
    words = phrases.union(re.findall(r"\w[\w.%/\\-]*\w", text))
    return {word for word in words if word and not SHORT_NUMBER.fullmatch(word)}


def numbers_in(text: str) -> set[str]:
    """Return the whole numbers in a text of any form, except for the values of settings such as "seed: 42"."""
    lists = _NUMBER_SETTING.sub(lambda setting: setting[0] if is_identifier(setting[1]) else "", text)
    return set(re.findall(r"(?<![\w.])\d+(?![\w%]|\.\d)", lists))


def find_damage(path: Path) -> Flaw | None:
    """Return why a list may have lost names; None if it is whole."""
    ending = path.suffix.lower()
    if ending == ".xlsx":
        try:
            read_titled_sheets(path)
        except WorkbookError as error:
            return Flaw(error.cause, error.remedy)
    if ending not in TEXT_ENDINGS:
        return None
    try:
        content = _content(path)
    except UnreadableError:
        return Flaw("cannot be read", _REPAIR)
    if bytes(8) in content:
        # No encoding has so many zeros in a row, but an interrupted copy does.
        return Flaw("is not plain text to its end", _REPAIR)
    text, flaw = _decoded(content)
    if ending in TEXT_TABLES:
        try:
            list(read_rows(text, find_delimiter(text, is_key)))
        except OpenQuoteError as error:
            return Flaw(str(error), _REPAIR)
    return flaw


def _decoded(content: bytes) -> tuple[str, Flaw | None]:
    try:
        return decode_text(content), None
    except EncodingError as error:
        return error.readable, Flaw(str(error), SAVE_AS_UTF8)
    except NotTextError as error:
        return error.readable, None


def _content(path: Path) -> bytes:
    ending = format_of(path)
    if ending not in READABLE_ENDINGS:
        raise UnreadableError
    limit = _MAX_PICKLED_BYTES if ending in PICKLES else MAX_TABLE_BYTES
    try:
        if not path.is_file():
            raise UnreadableError
        with _open(path) as file:
            content = file.read(_FIRST_BYTES)
            if not ending and b"\0" in content:
                # DICOM files often have no ending.
                raise UnreadableError
            if path.stat().st_size > limit:
                raise _TooLargeError(limit)
            content += file.read(limit)
    except (OSError, EOFError, zlib.error) as error:
        raise UnreadableError from error
    if len(content) > limit:
        # A compressed file shows its size only now.
        raise _TooLargeError(limit)
    return content


def _open(path: Path) -> BufferedIOBase:
    return gzip.open(path) if path.suffix == ".gz" else path.open("rb")


def _may_hold_split(path: Path) -> bool:
    """Return whether a file that is too large to parse has a word such as "test" in its name or its first 128 MiB."""
    if plain_split_of(title_of(path)):
        return True
    try:
        with _open(path) as file:
            start = file.read(MAX_TABLE_BYTES)
    except (OSError, EOFError, zlib.error) as error:
        raise UnreadableError from error
    return _SPLIT_WORD.search(readable_text(start)) is not None


def _in_sheets(sheets: Mapping[str, Sheet]) -> list[Block]:
    blocks = []
    for title, sheet in sheets.items():
        rows = [list(map(_cell, cells)) for _, cells in sheet]
        blocks.append(Block((title,), rows))
    return blocks


def _in_text(text: str, ending: str) -> Document:
    if text.lstrip().startswith(("{", "[")):
        try:
            return json_document(parse_json(text, allows_repeats=True), text)
        except TooDeepError:
            raise
        except JsonError:
            pass  # a text may begin with a heading such as [train]
    is_table = ending in TEXT_TABLES
    has_settings = not is_table and any(map(plain_split_of, _SETTING.findall(text)))
    is_foreign = has_settings or ending not in (*TEXTS, "")
    return Document(list(_under_headings(text, is_table=is_table)), text, is_foreign)


def json_document(value: Any, text: str = "") -> Document:
    """Return the lists in parsed JSON."""
    return Document(list(_in_json(value)), text)


def _in_json(value: Any, keys: tuple[str, ...] = ()) -> Iterator[Block]:
    if isinstance(value, dict):
        yield from _in_object(value, keys)
    elif not isinstance(value, list):
        return
    elif any(map(_has_splits, value)):
        # Each item is a whole split, as in nnU-Net's splits_final.json.
        for number, fold in enumerate(value):
            yield from _in_json(fold, (*keys, f"fold {number}"))
    elif any(isinstance(item, dict) for item in value):
        yield _of_records(keys, [item if isinstance(item, dict) else {"image": item} for item in value])
    else:
        yield Block(keys, [list(map(_text, item)) if isinstance(item, list) else [_text(item)] for item in value], ())


def _in_object(mapping: Mapping[str, Any], keys: tuple[str, ...]) -> Iterator[Block]:
    if mapping.keys() >= {"images", "annotations"}:
        # COCO's annotations refer to its images by number.
        mapping = {"images": mapping["images"]}
    values = list(mapping.values())
    if all(isinstance(value, dict) for value in values) and not _has_splits(mapping):
        # Each case has a record. nnU-Net lists its training cases like this.
        is_training = keys == ("dataset",) and any("images" in record for record in values)
        records = [{"key_id": key, **record} for key, record in mapping.items()]
        yield _of_records((Split.TRAINING,) if is_training else keys, records)
        mapping = {key: record for key, record in mapping.items() if _is_nested(record.values())}
    elif not _is_nested(values):
        # A mapping such as {"case_1": "train"} is a table of two columns.
        yield Block(keys, [[key, _text(value)] for key, value in mapping.items()], ())
    for key, value in mapping.items():
        if isinstance(value, str) and plain_split_of(key) and not re.search(r"\d", key):
            yield from _in_json(_names_in(value), (*keys, key))
        else:
            yield from _in_json(value, (*keys, key))


def _is_nested(values: Iterable[Any]) -> bool:
    return any(isinstance(value, dict | list) for value in values)


def _has_splits(value: Any) -> bool:
    """Return whether a JSON value is an object with a list under a key such as "train", at any depth."""
    if not isinstance(value, dict):
        return False
    return any(split_of(key) or _has_splits(own) for key, own in value.items() if isinstance(own, dict | list))


def _names_in(text: str) -> list[str]:
    """Return the names in a text such as "a, b"; none if it is a count, such as "12 images"."""
    if re.fullmatch(r"[\d.]+(\s*%.*| +[(a-zA-Z].*)?", text):
        return []
    # Otherwise the spaces may belong to names, such as "Patient 7".
    return re.split(r"[,;\s]+" if _are_alike(text.replace(",", " ").split()) else "[,;]", text)


def _are_alike(names: Iterable[str]) -> bool:
    """Return whether names differ only in their numbers."""
    return len({re.sub(r"\d+", "0", name) for name in names if name}) == 1


def _of_records(keys: tuple[str, ...], records: Sequence[Mapping[str, Any]]) -> Block:
    header = list(dict.fromkeys(chain.from_iterable(records)))
    if len(header) * len(records) > MAX_CELLS:
        raise UnreadableError
    return Block(keys, [[_text(record.get(key)) for key in header] for record in records], header)


def _text(value: Any) -> str:
    if value is None or isinstance(value, dict):
        return ""
    if isinstance(value, list):
        # These are the channels of one scan, and the first is enough to name it.
        return _text(value[0]) if value else ""
    return without_decimals(str(value).strip())


def _under_headings(text: str, *, is_table: bool) -> Iterator[Block]:
    """Yield the rows of a text, divided at lines such as "[test]" or "# Validation"."""
    sections: list[tuple[tuple[str, ...], list[str]]] = [((), [])]
    for line in filter(str.strip, text.splitlines()):
        heading = _HEADING.fullmatch(line)
        if heading and (plain_split_of(heading[1]) or (line.rstrip().endswith(":") and len(sections) > 1)):
            sections.append(((heading[1],), []))
        elif is_table or not line.lstrip().startswith("#"):
            # In a table, "#" starts no comment, because it may be the heading of a column.
            sections[-1][1].append(line)
    for keys, lines in sections:
        if lines:
            yield Block(keys, _rows(lines, is_table=is_table))


def _rows(lines: Sequence[str], *, is_table: bool) -> Sequence[Cells]:
    """Split the lines at their commonest delimiter, or at spaces if most lines of a plain text have none."""
    sample = lines[:HEAD_LINES]
    delimiter = find_delimiter("\n".join(sample), is_key)
    parsed: Iterable[Cells] = map(_spaced_cells, lines)
    if is_table or 2 * sum(delimiter in line for line in sample) > len(sample):
        parsed = (cells for _, cells in read_rows("\n".join(lines), delimiter, checks_quotes=False))
    rows = list(filter(any, (list(map(_cell, cells)) for cells in parsed)))
    cells = [cell for row in rows for cell in row if cell]
    # Several rows of bare numbers may be names with their classes.
    may_be_names = len(rows) == 1 or lines[0].startswith("[") or any(map(str.isalpha, "".join(cells[:1])))
    if may_be_names and _are_alike(cells):
        return [[cell] for cell in cells]
    if len(rows) <= len(USED_SPLITS) and all(_is_split(first) and _are_alike(names) for first, *names in rows):
        # Each line is a heading with its names, as in "test,P01,P02".
        return [[first, name] for first, *names in rows for name in names]
    return rows


def _is_split(cell: str) -> bool:
    return cell.isalpha() and bool(plain_split_of(cell))


def _spaced_cells(line: str) -> list[str]:
    """Split a line at its spaces, but keep a name such as "benign (1).png" or "Patient 7" whole."""
    words = [word.rstrip(",;:") for word in re.split(r"(?:^|\s)#(?:\s|$)", _BULLET.sub("", line))[0].split()]
    if not words or _is_split(words[0]):
        # The line does not start with a name.
        return words
    ends = (position for position, word in enumerate(words, 1) if re.search(r"\d", word) or _FILE_ENDING.search(word))
    # Without a number or a file's ending, the name is the whole line, except for a last word such as "test".
    end = next(ends, len(words) - bool(plain_split_of(words[-1])))
    if end < len(words) and re.match(r"\(\d+\)", words[end]):
        # Windows numbers files of one name like this.
        end += 1
    return [" ".join(words[:end]), *words[end:]]


def _cell(text: str) -> str:
    return without_decimals(plain_cell(text).strip("\"'[] "))
