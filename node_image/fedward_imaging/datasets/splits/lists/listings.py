"""Find the rows of a file that stand under a word such as train, val or test.

The word may be in a column's cells, in a column's heading, in a key, or in the file's name.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from fedward_imaging.datasets.cases import TEST, TRAINING, VALIDATION
from fedward_imaging.datasets.description import DESCRIPTION, own_keys
from fedward_imaging.datasets.splits.lists import wording
from fedward_imaging.datasets.splits.lists.contents import Block, Cells, read_blocks
from fedward_imaging.datasets.splits.lists.wording import NOT_TEST, plain_split_of, split_of
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.columns import is_identifier
from fedward_protocol.datasets.classes import class_name

LEFT_OUT = ""

_CLUE = re.compile(r"train|test|val(?!ue)|h[eo]ld.?out|fold(?!er)|split|partition|\bts\b")
_FLAG = re.compile(r"^is|(set|split|cohort|out)$", re.IGNORECASE)
_FOLD = re.compile(r"(cv|k|strat|val|validation)?fold(id|no|number)?|split|partition")
_FRACTION = re.compile(r"-?\d{0,3}[.,]\d+(e-?\d+)?%?")
_YES = frozenset({"1", "true", "yes", "y", "x"})
_NO = frozenset({"0", "false", "no", "n", ""})
_FIRST_ROWS = 30
_MOST_WORDS = 200
"""A column with more different cells holds no split, even if each site has its own words, such as train_7."""
_MOST_FOLDS = 20


@dataclass(frozen=True, slots=True)
class Listing:
    """Rows that may name cases, each with its split.

    Attributes:
        group: The listings of one group make one split together, as train.txt and test.txt do.
        splits: The split of each row; None if it has none.
        column: The heading of the column that gives the splits; None if a key or the file's name gives them.
        is_plain: The word can hardly mean anything but a split, unlike that in test_notes.txt or "val_size".
        has_details: The rows hold more than names and numbers of classes.
        has_results: The rows hold a model's outputs or scores.
    """

    path: Path
    group: str
    header: Cells
    rows: Sequence[Cells]
    splits: Sequence[str | None] = ()
    column: str | None = None
    is_plain: bool = True
    has_details: bool = False
    has_results: bool = False

    def cells(self, column: int) -> list[str]:
        return [row[column] for row in self.rows]


def read_listings(path: Path, name: Path, split_column: str = "") -> list[Listing]:
    """Return the listings in a file.

    Args:
        path: The file.
        name: Its path in the data set, without the ending. The last part may name a split.
        split_column: The heading of the column that dataset.json names for the split.

    Raises:
        UnreadableError: the file cannot be read.
    """
    if path.name == DESCRIPTION:
        other_fields = own_keys() | {"patients", "labels", "targets", "modality", "channel_names"}
        blocks = [block for block in read_blocks(path) if other_fields.isdisjoint(block.keys[:1])]
    else:
        blocks = read_blocks(path, None if split_of(name.name) or split_column else _CLUE)
    return [listing for block in blocks if block.rows for listing in _listings(path, name, block, split_column)]


def table_of(path: Path, block: Block) -> Listing:
    """Return a block's header and its other rows, all of one length, and without splits."""
    header = block.header
    rows = block.rows
    if header is None:
        start = _header_position(rows)
        header, rows = ((), rows) if start is None else (rows[start], rows[start + 1 :])
    width = max(map(len, [header, *rows]))
    header, *rows = (row if len(row) == width else [*row, *[""] * (width - len(row))] for row in [header, *rows])
    rows = [row for row in rows if row != header]
    return Listing(path, "", header, rows, has_results=any(map(wording.names_metric, header)))


def _header_position(rows: Sequence[Cells]) -> int | None:
    """Return the position of the header among the rows, of which the first may be a title."""
    filled = [list(filter(None, row)) for row in rows[:_FIRST_ROWS]]
    is_list = 2 * sum(len(cells) > 1 for cells in filled) <= len(filled)
    for position, cells in enumerate(filled):
        words = [cell for cell in cells if not re.search(r"[\d.]", cell)]
        if len(set(filter(None, map(plain_split_of, words)))) > 1 and (position == 0 or words == cells):
            is_data = any(map(plain_split_of, filled[-1]))
            return None if is_data else position
        if (is_list or len(cells) > 1) and any(map(_is_heading, words)):
            return position
    position, cells = next(((at, cells) for at, cells in enumerate(filled) if len(cells) > 1), (0, []))
    has_data = any(re.search(r"\d\d|^\d|\.", cell) or plain_split_of(cell) for cell in cells)
    return None if is_list or has_data or re.search(r"\d", cells[0]) else position


def _is_heading(cell: str) -> bool:
    return is_identifier(cell) or columns.has_role(cell, _FOLD) or wording.names_metric(cell)


def _listings(path: Path, name: Path, block: Block, split_column: str) -> Iterator[Listing]:
    if block.keys == ("dataset",) and "images" in (block.header or ()):  # nnU-Net's name for its training list
        block = replace(block, keys=(TRAINING,))
    keys = list(filter(None, map(wording.without_split, block.keys)))
    table = replace(table_of(path, block), group="/".join([f"{name}{path.suffix}", *keys]))
    if not any(cell and not _FRACTION.fullmatch(cell) for row in table.rows for cell in row):
        return
    found = [*_by_cells(table, split_column), *_by_flags(table)]
    found = found or list(_by_headings(table)) or list(_by_name(table, name, block.keys))
    yield from found
    known = found[0].splits if found else [None] * len(table.rows)
    if VALIDATION not in known:
        yield from _by_fold_numbers(table, known)


def _of_column(table: Listing, column: int, splits: Sequence[str | None]) -> Listing:
    heading = table.header[column]
    return replace(table, group=f"{table.group}/{heading or column}", splits=splits, column=heading)


def _by_cells(table: Listing, split_column: str) -> Iterator[Listing]:
    """Yield a listing for each column whose cells are words for splits."""
    for column, heading in enumerate(table.header if len(table.header) > 1 else ()):
        cells = table.cells(column)
        counts = Counter(cells)
        is_declared = bool(split_column) and class_name(heading) == class_name(split_column)
        is_certain = is_declared or wording.mentions_split(heading)
        if len(counts) > _MOST_WORDS or (is_identifier(heading) and not is_certain):
            continue
        is_likely = is_certain or columns.has_role(heading, columns.PERHAPS_SPLIT)
        read = wording.split_of_cell if is_likely or TRAINING in map(plain_split_of, counts) else plain_split_of
        meanings = {cell: read(cell) for cell in counts if columns.class_in(cell)}
        splits = set(filter(None, meanings.values()))
        are_most = 2 * sum(counts[cell] for cell in meanings if meanings[cell]) > sum(counts[cell] for cell in meanings)
        marks_test = list(meanings.values()) == [TEST] and "" in counts
        if marks_test or (splits and is_likely) or (len(splits) > 1 and are_most):
            # Beside "train", an unknown word such as "external" is no permission to train.
            unknown = LEFT_OUT if TRAINING in splits else None
            yield _of_column(table, column, [meanings[cell] or unknown if cell in meanings else None for cell in cells])
        elif is_certain and len(meanings) > 1 and not _fold_numbers(heading, cells):
            yield _of_column(table, column, [None] * len(cells))


def _by_flags(table: Listing) -> Iterator[Listing]:
    """Yield the listing of columns such as is_test, whose cells say yes or no."""
    flags = {}
    for column, heading in enumerate(table.header):
        split = plain_split_of(re.sub(r"(?i)^is[\W_]?", "", heading))
        if split and {cell.lower() for cell in table.cells(column)} <= _YES | _NO:
            flags[split] = column
    splits = [next((split for split, at in flags.items() if row[at].lower() in _YES), None) for row in table.rows]
    if len(flags) > 1:
        yield _of_column(table, min(flags.values()), splits)
    elif any(splits):
        [(split, column)] = flags.items()
        # A lone "test" may be a laboratory's, and an "is_valid" that most rows have is a check of quality.
        is_quality = split == VALIDATION and 2 * splits.count(split) > len(splits)
        if split == TRAINING or (_FLAG.search(table.header[column]) and not is_quality):
            yield _of_column(table, column, [each or (TEST if split == TRAINING else TRAINING) for each in splits])


def _by_headings(table: Listing) -> Iterator[Listing]:
    """Yield a listing for each column of names under a heading such as "test"."""
    splits = list(map(plain_split_of, table.header))
    if len(set(filter(None, splits))) < 2 and len(splits) > 1:
        return
    has_other_columns = any(heading and not split for heading, split in zip(table.header, splits, strict=True))
    for column, split in enumerate(splits):
        rows = [[cell] for cell in table.cells(column) if cell and not _FRACTION.fullmatch(cell)]
        if split and rows:
            group = f"{table.group}/{wording.without_split(table.header[column])}"
            yield Listing(table.path, group, [""], rows, [split] * len(rows), is_plain=not has_other_columns)


def _by_name(table: Listing, name: Path, keys: Sequence[str]) -> Iterator[Listing]:
    """Yield the listing of rows whose key, or else whose file, is named after a split."""
    names = [name.name, *keys]
    position = next((at for at in reversed(range(len(names))) if split_of(names[at])), None)
    if position is None:
        return
    outer = [f"{name}{table.path.suffix}", *keys][:position] or [str(name.parent)]
    inner = [each for each in names[position:] if not re.fullmatch(r"\D+1|Sheet", each) or split_of(each)]
    details = [cell for row in table.rows[:_FIRST_ROWS] for cell in row[1:] if cell]
    has_header = any(table.header)
    has_measures = 2 * sum(bool(_FRACTION.fullmatch(cell)) for cell in details) > len(details)
    has_scores = has_measures and (not has_header or "score" in map(class_name, table.header))
    may_be_output = has_measures or (bool(details) and any(map(wording.names_output, name.parent.parts)))
    has_words = not all(re.search(r"[\d/\\]", cell) for cell in details)
    other_columns = [each for each in table.header if not (is_identifier(each) or wording.is_plain(each))]
    yield replace(
        table,
        group="/".join([*outer, wording.without_split(names[position])]),
        splits=[split_of(names[position])] * len(table.rows),
        is_plain=all(map(wording.is_plain, inner)) and not may_be_output,
        has_details=may_be_output or (bool(details) and (bool(other_columns) if has_header else has_words)),
        has_results=table.has_results or has_scores or any(map(wording.names_output, inner)),
    )


def _by_fold_numbers(table: Listing, known: Sequence[str | None]) -> Iterator[Listing]:
    """Yield a listing for each number in a column such as "fold". `known` has the splits that the rows have besides."""
    for column, heading in enumerate(table.header):
        cells = table.cells(column)
        for fold in _fold_numbers(heading, cells):
            own = (VALIDATION if cell == fold else TRAINING for cell in cells)
            pairs = zip(own, known, strict=True)
            splits = [split if other in (None, TRAINING, NOT_TEST) else None for split, other in pairs]
            yield replace(table, group=f"{table.group}/{heading} {fold}", splits=splits, column=heading)


def _fold_numbers(heading: str, cells: Sequence[str]) -> list[str]:
    if not columns.has_role(heading, _FOLD):
        return []
    numbers = sorted(cell for cell in set(cells) if re.fullmatch(r"(?i)(fold[\W_]?)?\d+", cell))
    return numbers if 1 < len(numbers) <= _MOST_FOLDS else []
