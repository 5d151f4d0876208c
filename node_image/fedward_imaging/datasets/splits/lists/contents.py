"""Turn a text, a table, a workbook, JSON or a pickle into blocks of rows, each with the keys under which it stands."""

from __future__ import annotations

import gzip
import re
import tomllib
import zlib
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from io import BufferedIOBase
from itertools import chain
from pathlib import Path
from typing import Any

from fedward_imaging.datasets.documents import PICKLES, READABLE_ENDINGS, TEXT_ENDINGS, TEXT_TABLES, format_of, title_of
from fedward_imaging.datasets.refusals import ExplainedError
from fedward_imaging.datasets.split_names import plain_split_of, split_named, split_of
from fedward_imaging.datasets.splits.lists.pickles import read_pickled_lists
from fedward_imaging.datasets.tables.columns import is_key
from fedward_imaging.datasets.tables.workbooks import WorkbookError, read_titled_sheets
from fedward_protocol.datasets.name_index import without_decimals
from fedward_protocol.parsing.json_text import JsonError, TooDeepError, parse_json
from fedward_protocol.parsing.rows import (
    HEAD_LINES,
    MAX_CELLS,
    MAX_TABLE_BYTES,
    OpenQuoteError,
    find_delimiter,
    read_rows,
)
from fedward_protocol.parsing.text import readable_text
from fedward_protocol.reasons import Reason
from fedward_protocol.spreadsheets import plain_cell

Cells = Sequence[str]

_MAX_PICKLED_BYTES = 16 << 20
_FIRST_BYTES = 512
_SPLIT_WORD = re.compile(r"([Tt]rain|[Tt]est|TRAIN|TEST|[Vv]alidation)(ing)?(?![A-Za-z0-9])(?<!latest)")
_BULLET = re.compile(r"^\s*([-*•]+|\d+[.)]\s)")
_FILE_ENDING = re.compile(r"\.[A-Za-z]\w+\W?$")
_KEY = re.compile(r"""(?:^([ \t-]*)|[{,][ \t]*)["']?(\w[\w -]{0,40}?)["']?[ \t]*(?::(?![\\/])|=)""", re.MULTILINE)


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


def read_blocks(path: Path, clue: re.Pattern[str] | None = None) -> list[Block]:
    """Return the lists and tables in a file. A text is not parsed unless its lower-case form contains `clue`.

    Raises:
        UnreadableError: the file cannot be read.
        RefusedError: MALFORMED if it is too large to read, and may hold a split.
    """
    ending = format_of(path)
    try:
        if ending == ".xlsx":
            return _in_workbook(path)
        content = _content(path)
        text = readable_text(content)
        if clue and not clue.search(text.lower()):
            return []
        if ending in PICKLES:
            return list(_in_document(read_pickled_lists(content)))
        return _in_text(text, ending)
    except _TooLargeError as error:
        # A plain table's header has already shown whether it matters.
        if path.suffix.lower() not in TEXT_TABLES and _may_hold_split(path):
            cause = f"is larger than the limit of {error.limit >> 20} MiB, and may hold a split"
            remedy = "move it out of the dataset, and write any split into split.json"
            raise ExplainedError(Reason.MALFORMED, f"a list {cause}", f"{path.name} {cause}", remedy) from None
        raise
    except (WorkbookError, ValueError, RecursionError) as error:
        raise UnreadableError from error


def read_plain_text(path: Path) -> str:
    """Return the text of a file in any usual encoding, or raise an `UnreadableError`."""
    # A remark in another encoding must not hide the names.
    return readable_text(_content(path))


def find_damage(path: Path) -> str:
    """Return why a list may have lost names, as the rest of a sentence that begins with its name; "" if it is whole."""
    ending = path.suffix.lower()
    if ending == ".xlsx":
        try:
            read_titled_sheets(path)
        except WorkbookError as error:
            return error.cause
    if ending not in TEXT_ENDINGS:
        return ""
    try:
        content = _content(path)
    except UnreadableError:
        return "cannot be read"
    if bytes(8) in content:
        # No encoding has so many zeros in a row, but an interrupted copy does.
        return "is not plain text to its end"
    return _open_quote(readable_text(content)) if ending in TEXT_TABLES else ""


def _open_quote(text: str) -> str:
    try:
        list(read_rows(text, find_delimiter(text, is_key)))
    except OpenQuoteError as error:
        return str(error)
    return ""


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


def _in_workbook(path: Path) -> list[Block]:
    blocks = []
    for title, sheet in read_titled_sheets(path).items():
        rows = [list(map(_cell, cells)) for _, cells in sheet]
        blocks.append(Block((title,), rows))
    return blocks


def _in_text(text: str, ending: str) -> list[Block]:
    """Return the blocks of a text by the first reading that fits: a parser's, by keys, or by headings."""
    lines = [line for line in text.splitlines() if line.strip()]
    parsed = _by_parser(text, lines, ending)
    if parsed is not None:
        return parsed
    if ending in TEXT_TABLES:
        return list(_under_headings(lines, is_table=True))
    blocks = list(_under_keys("\n".join(lines)))
    for block in blocks:
        if any(map(plain_split_of, block.keys)):
            return blocks
    return list(_under_headings(lines, is_table=False))


def _by_parser(text: str, lines: Sequence[str], ending: str) -> list[Block] | None:
    """Return the blocks of JSON, JSON Lines, TOML or YAML, or None if the text is none of these."""
    if text.lstrip().startswith(("{", "[")):
        if whole := _parse_all([text]):
            return list(_in_document(whole[0]))
        if records := _parse_all(lines):
            return list(_in_document(records))
    if ending == ".toml":
        with suppress(tomllib.TOMLDecodeError):
            return list(_in_document(tomllib.loads(text)))
    # Only lists of records need a parser, which would lose repeated keys and headings such as "# test".
    if ending in (".yaml", ".yml") and re.search(r"(?m)^ *- \w+:", text):
        from fedward_protocol.parsing import yaml_text  # few datasets need it, and its import is slow

        with suppress(yaml_text.InvalidYamlError):
            return list(_in_document(yaml_text.load_texts(text)))
    return None


def _parse_all(texts: Sequence[str]) -> list[Any]:
    """Parse JSON texts. After a mistake there are no values, and another reading may fit; past a limit none does."""
    try:
        return [parse_json(text, allows_repeats=True) for text in texts]
    except TooDeepError:
        raise
    except JsonError:
        return []


def _in_document(value: Any, keys: tuple[str, ...] = ()) -> Iterator[Block]:
    if isinstance(value, dict):
        yield from _in_mapping(value, keys)
    elif isinstance(value, list) and value:
        yield from _in_list(value, keys)


def _in_list(items: Sequence[Any], keys: tuple[str, ...]) -> Iterator[Block]:
    if any(map(_has_lists, items)):
        # Each item is a whole split, as in nnU-Net's splits_final.json.
        for number, fold in enumerate(items):
            yield from _in_document(fold, (*keys, f"fold {number}"))
    elif any(isinstance(item, dict) for item in items):
        yield _of_records(keys, list(map(_as_record, items)))
    else:
        yield Block(keys, list(map(_as_row, items)), ())


def _as_record(item: Any) -> Mapping[str, Any]:
    if isinstance(item, dict):
        return item
    return {"image": item}


def _as_row(item: Any) -> Cells:
    if isinstance(item, list):
        return list(map(_text, item))
    return [_text(item)]


def _in_mapping(mapping: Mapping[str, Any], keys: tuple[str, ...]) -> Iterator[Block]:
    if mapping.keys() >= {"images", "annotations"}:
        # COCO's annotations refer to its images by number.
        mapping = {"images": mapping["images"]}
    are_records = _are_records(mapping)
    if are_records:
        yield _of_records(keys, [{"key_id": key, **record} for key, record in mapping.items()])
    elif not _is_nested(mapping):
        # A mapping such as {"case_1": "train"} is a table of two columns.
        yield Block(keys, [[key, _text(value)] for key, value in mapping.items()], ())
    for key, value in mapping.items():
        if are_records and not _is_nested(value):
            # Its row already holds all of this record.
            continue
        if isinstance(value, str) and _is_key_of_split(key):
            # One text may list several names, as in {"test": "a, b"}.
            yield from _in_document(_names_in(value), (*keys, key))
        else:
            yield from _in_document(value, (*keys, key))


def _are_records(mapping: Mapping[str, Any]) -> bool:
    """Return whether a mapping has a record for each case, as {"case_1": {"split": "train"}} has."""
    if not all(isinstance(value, dict) for value in mapping.values()):
        return False
    return not _has_lists(mapping)


def _is_key_of_split(key: str) -> bool:
    if re.search(r"\d", key):
        # A key such as test_7 is the name of a case.
        return False
    return bool(plain_split_of(key))


def _is_nested(value: Any) -> bool:
    if not isinstance(value, dict):
        return False
    return any(isinstance(inner, dict | list) for inner in value.values())


def _has_lists(value: Any) -> bool:
    """Return whether a JSON value is an object with a list under a key such as "train", at any depth."""
    if not isinstance(value, dict):
        return False
    for key, inner in value.items():
        if not isinstance(inner, dict | list):
            continue
        if split_of(key) or _has_lists(inner):
            return True
    return False


def _of_records(keys: tuple[str, ...], records: Sequence[Mapping[str, Any]]) -> Block:
    records = list(map(_with_inner_splits, records))
    header = list(dict.fromkeys(chain.from_iterable(records)))
    if len(header) * len(records) > MAX_CELLS:
        raise UnreadableError
    rows = []
    for record in records:
        rows.append([_text(record.get(key)) for key in header])
    return Block(keys, rows, header)


def _with_inner_splits(record: Mapping[str, Any]) -> Mapping[str, Any]:
    """Add the fields that name a split one level further down, as in {"meta": {"subset": "test"}}."""
    added = {}
    for inner in record.values():
        if not isinstance(inner, dict):
            continue
        for key, value in inner.items():
            if isinstance(value, str) and split_named(value):
                added[key] = value
    return {**added, **record}


def _text(value: Any) -> str:
    if value is None or isinstance(value, dict):
        return ""
    if isinstance(value, list):
        # These are the channels of one scan, and the first is enough to name it.
        return _text(value[0]) if value else ""
    return without_decimals(str(value).strip())


def _under_keys(text: str) -> Iterator[Block]:
    """Yield the lists of a text such as "test: a, b". That covers simple YAML, and JSON with a mistake."""
    without_comments = re.sub(r"(?m)(^|\s)(#|// ).*", "", text)
    _, *parts = _KEY.split(without_comments)
    open_keys: dict[int, str] = {}
    lists: dict[tuple[str, ...], list[Cells]] = defaultdict(list)
    for indent, key, value in zip(parts[::3], parts[1::3], parts[2::3], strict=True):
        if indent is None:
            # A key within a line, as in {train: a, test: b}, is as deep as the one before it.
            depth = max(open_keys, default=0)
        else:
            depth = len(indent)
        open_keys = {level: name for level, name in open_keys.items() if level < depth}
        open_keys[depth] = key
        lists[tuple(open_keys.values())] += [[name] for name in _names_in(value)]
    for keys, rows in lists.items():
        if rows:
            yield Block(keys, rows, ())


def _are_alike(names: Sequence[str]) -> bool:
    """Return whether names differ only in their numbers."""
    return len({re.sub(r"\d+", "0", name) for name in names if name}) == 1


def _names_in(text: str) -> list[str]:
    """Return the names in the text after a key; none if it is a count, such as "12 images"."""
    if re.fullmatch(r"\s*\d[\d.]*(,?\s*|\s*%.*| +[(a-zA-Z].*)", text.partition("\n")[0]):
        return []
    if _are_alike(text.split()):
        parts = re.split(r"[,;\s]", text)
    else:
        # The spaces may belong to names, such as "Patient 7".
        parts = re.split(r"[,;\n]", text)
    names = [part.strip("\"'[]{}-* \t") for part in parts]
    return list(filter(None, names))


def _under_headings(lines: Sequence[str], *, is_table: bool) -> Iterator[Block]:
    """Yield the rows of a text, divided at lines such as "[test]" or "# Validation"."""
    section: list[str] = []
    sections: list[tuple[tuple[str, ...], list[str]]] = [((), section)]
    for line in lines:
        # A heading may end in a remark, as "Test (20 cases)" does.
        heading = line.partition("(")[0]
        has_only_words = re.fullmatch(r"\W*[A-Za-z_ -]+(\(.*\))?\W*", line)
        if has_only_words and plain_split_of(heading):
            section = []
            sections.append(((heading,), section))
            continue
        if line.lstrip().startswith("#") and not is_table:
            # This is a comment. In a table, "#" may be the heading of a column.
            continue
        section.append(line)
    for keys, section in sections:
        if section:
            yield Block(keys, _rows(section, is_table=is_table))


def _rows(lines: Sequence[str], *, is_table: bool) -> Sequence[Cells]:
    """Return the rows of a text, with one name in each even if a line has several."""
    rows = []
    cells: list[str] = []
    for parts in _split_lines(lines, is_table=is_table):
        row = list(map(_cell, parts))
        if any(row):
            rows.append(row)
            cells += filter(None, row)
    if _are_all_names(cells, rows, lines[0]):
        return [[cell] for cell in cells]
    if not _has_line_for_each_split(rows):
        return rows
    pairs = []
    for word, *names in rows:
        pairs += [[word, name] for name in names]
    return pairs


def _split_lines(lines: Sequence[str], *, is_table: bool) -> Iterable[Cells]:
    """Split the lines at their commonest delimiter, or at spaces if most lines of a plain text have none."""
    sample = lines[:HEAD_LINES]
    delimiter = find_delimiter("\n".join(sample), is_key)
    if is_table or 2 * sum(delimiter in line for line in sample) > len(sample):
        return (cells for _, cells in read_rows("\n".join(lines), delimiter, checks_quotes=False))
    return map(_spaced_cells, lines)


def _are_all_names(cells: Sequence[str], rows: Sequence[Cells], first_line: str) -> bool:
    """Return whether every cell of the rows is the name of a case."""
    if not _are_alike(cells):
        return False
    if len(rows) == 1 or first_line.startswith("["):
        return True
    # Several rows of bare numbers may be names with their classes.
    return re.search(r"[A-Za-z]", cells[0]) is not None


def _has_line_for_each_split(rows: Sequence[Cells]) -> bool:
    """Return whether each row starts with another split, followed by its names, as "test,P01,P02" does."""
    words = {row[0] for row in rows[:HEAD_LINES] if _is_word_for_split(row[0])}
    if len(words) != len(rows):
        return False
    return all(_are_alike(row[1:]) for row in rows)


def _is_word_for_split(text: str) -> bool:
    return text.isalpha() and bool(plain_split_of(text))


def _spaced_cells(line: str) -> list[str]:
    """Split a line at its spaces, but keep a name such as "benign (1).png" or "Patient 7" whole."""
    words = []
    for word in _BULLET.sub("", line).split():
        if word == "#":
            break
        words.append(word.rstrip(",;:"))
    if not words or _is_word_for_split(words[0]):
        # The line does not start with a name.
        return words
    end = _end_of_name(words)
    if end < len(words) and re.match(r"\(\d+\)", words[end]):
        # Windows numbers files of one name like this.
        end += 1
    return [" ".join(words[:end]), *words[end:]]


def _end_of_name(words: Sequence[str]) -> int:
    """Return how many of a line's first words make up a name, which ends with a number or a file's ending."""
    longest = len(words)
    if plain_split_of(words[-1]):
        # The last word is the name's split.
        longest -= 1
    for position, word in enumerate(words[:longest]):
        if re.search(r"\d", word) or _FILE_ENDING.search(word):
            return position + 1
    # A last word such as test_7.png has both a number and an ending, and so is a name after all.
    if re.search(r"\d", words[-1]) and _FILE_ENDING.search(words[-1]):
        return len(words)
    return longest


def _cell(text: str) -> str:
    return without_decimals(plain_cell(text).strip("\"'[] "))
