"""Find the rows of a file that stand under a word such as train, val or test.

The word may be in a column's cells, in a heading, in a key, in a sheet's title, or in the file's name.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import IntEnum, auto
from itertools import chain, compress
from pathlib import Path

from fedward_imaging.datasets.parsing import split_names
from fedward_imaging.datasets.parsing.split_names import plain_split_of, split_of
from fedward_imaging.datasets.splits.lists.contents import Block, Cells
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.columns import is_identifier
from fedward_imaging.datasets.tables.fold_columns import FOLD, fold_numbers, repeating_fold_column
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.name_index import has_role
from fedward_protocol.splits import Split

_OTHER_SENSES = re.compile(r"eval|dev|tun(e|ing)", re.IGNORECASE)
_FLAG = re.compile(r"^is|(set|split|cohort|out)$", re.IGNORECASE)
_NUMBERED_FOLD = re.compile(r"fold[\W_]?\d+", re.IGNORECASE)
_OF_LABELS = re.compile(r"label(?!l?ed)", re.IGNORECASE)
_FRACTION = re.compile(r"-?\d{0,3}[.,]\d+(e-?\d+)?%?")
_YES = frozenset({"1", "true", "yes", "y", "x"})
_NO = frozenset({"0", "false", "no", "n", ""})
_FIRST_ROWS = 30
_MAX_WORDS = 200
"""A column with more different cells holds no split, unless its heading says so."""


class Wording(IntEnum):
    """How a listing names its splits. Of several listings that make one split, the highest value counts."""

    PLAIN = auto()
    """It can hardly be anything but a split, as test_ids.txt."""
    MIXED = auto()
    """The word stands among others, as in needs_validation.txt, or in a column of comments."""
    CODED = auto()
    """It is a split in other terms, such as a column is_test of 0 and 1."""
    COHORTS = auto()
    """Two cohorts fall into one split, as "internal validation" and "temporal validation" do."""
    OUTPUT = auto()
    """The rows hold a model's outputs or scores."""


@dataclass(frozen=True, slots=True)
class Listing:
    """Rows that may name cases, each with its split.

    Attributes:
        group: The listings of one group make one split together, as train.txt and test.txt do.
        splits: The split of each row; None if it has none.
        column: The heading of the column that gives the splits; None if a key or the file's name gives them.
        is_headed: It is one of a table's columns of names for each split.
    """

    path: Path
    group: str
    header: Cells
    rows: Sequence[Cells]
    splits: Sequence[Split | None] = ()
    column: str | None = None
    wording: Wording = Wording.PLAIN
    is_headed: bool = False

    def cells(self, column: int) -> list[str]:
        return [row[column] for row in self.rows]

    @property
    def has_details(self) -> bool:
        """Whether the table has further columns, so that it may describe cases without choosing them."""
        return not all(is_identifier(heading) or split_names.is_plain(heading) for heading in self.header)


def listings_in(block: Block, path: Path, name: Path, split_column: str) -> Iterator[Listing]:
    """Yield the listings of a block. Plain columns take precedence over headings, and these over the block's name.

    Args:
        block: A list or a table.
        path: Its file.
        name: That file's path in the dataset, without the ending. The last part may name a split.
        split_column: The heading of the column that dataset.json names for the split.
    """
    keys = filter(None, map(split_names.without_split, block.keys))
    table = replace(table_of(path, block), group="/".join([f"{name}{path.suffix}", *keys]))
    if not any(map(_may_be_name, chain.from_iterable(table.rows))):
        # It holds only scores, or the shares of the splits.
        return
    headed = list(_by_headings(table, name, plain_split_of))
    # Beside columns of names, a column such as test_label has their classes.
    of_columns = [*_by_cells(table, split_column), *(() if headed else _by_flags(table))]
    found = [listing for listing in of_columns if listing.wording is not Wording.MIXED]
    found = found or headed or list(_by_name(table, name, block.keys)) or list(_by_headings(table, name, split_of))
    known = found[0].splits if found else [None] * len(table.rows)
    found += [listing for listing in of_columns if listing.wording is Wording.MIXED]
    if found and (column := repeating_fold_column(table.header, table.rows)) is not None and found[0].column:
        found = [fold for listing in found for fold in _by_fold(listing, column)]
    elif Split.VALIDATION not in known and len(known) == len(table.rows):
        # Nothing has said who validates, so a column of folds may.
        found += _by_fold_numbers(table, known)
    has_scores = any(map(split_names.names_metric, table.header))
    for listing in found:
        yield (replace(listing, wording=Wording.OUTPUT) if has_scores and listing.wording < Wording.CODED else listing)


def table_of(path: Path, block: Block) -> Listing:
    """Return a block's header and its other rows, all of one length, and without splits."""
    header = block.header
    rows = block.rows
    if header is None:
        start = _header_position(rows)
        if start is None:
            header = ()
        else:
            header = rows[start]
            rows = rows[start + 1 :]
    width = max(map(len, [header, *rows]))
    header = _padded(header, width)
    body = []
    for row in rows:
        padded = _padded(row, width)
        # Tables that were joined repeat their header.
        if padded != header:
            body.append(padded)
    return Listing(path, "", header, body)


def _padded(row: Cells, width: int) -> Cells:
    if len(row) == width:
        return row
    return [*row, *[""] * (width - len(row))]


def _header_position(rows: Sequence[Cells]) -> int | None:
    """Return the position of the header among the rows, of which the first may be a title."""
    filled = [list(filter(None, row)) for row in rows[:_FIRST_ROWS]]
    wide = [position for position, cells in enumerate(filled) if len(cells) > 1]
    is_list = 2 * len(wide) <= len(filled)
    for position, cells in enumerate(filled):
        # Unlike a case's name, a heading has no number, apart from that of a fold.
        words = [cell for cell in cells if not re.search(r"[\d.]", _NUMBERED_FOLD.sub("", cell))]
        is_row_of_splits = words == cells and all(map(split_of, words)) and len(set(map(split_of, words))) > 1
        names_splits = is_row_of_splits or len(_splits_among(words)) > 1
        if names_splits and (position == 0 or words == cells):
            if _splits_among(filled[-1]):
                # The last row names splits too, so they are values and no headings.
                return None
            return position
        if len(cells) < 2 and not is_list:
            # A single cell above a table is its title.
            continue
        if any(map(_is_heading, words)):
            return position
    if is_list:
        return None
    # No heading is a known one, so the table's first row is its header unless it looks like data.
    if _looks_like_data(filled[wide[0]]):
        return None
    return wide[0]


def _splits_among(texts: Iterable[str]) -> set[str]:
    return set(filter(None, map(plain_split_of, texts)))


def _is_heading(cell: str) -> bool:
    return is_identifier(cell) or has_role(cell, FOLD) or split_names.names_metric(cell)


def _looks_like_data(cells: Cells) -> bool:
    if re.search(r"\d", cells[0]):
        # A row starts with its case, whose name has a number.
        return True
    if _splits_among(cells):
        return True
    # A further heading may have a single digit, as T1 has.
    return any(re.search(r"\d\d|^\d|\.", cell) for cell in cells)


def _may_be_name(cell: str) -> bool:
    return bool(cell) and not _FRACTION.fullmatch(cell)


def _of_column(table: Listing, column: int, splits: Sequence[Split | None], wording: Wording) -> Listing:
    heading = table.header[column]
    return replace(table, group=f"{table.group}/{heading or column}", splits=splits, column=heading, wording=wording)


def _by_cells(table: Listing, split_column: str) -> Iterator[Listing]:
    """Yield a listing for each column with words for splits, such as "split" in MIMIC-CXR."""
    if len(table.header) < 2:
        # No other column could name the cases.
        return
    for column, heading in enumerate(table.header):
        is_declared = bool(split_column) and class_name(heading) == class_name(split_column)
        is_certain = is_declared or split_names.mentions_split(heading)
        cells = table.cells(column)
        distinct = set(cells)
        # Cases may have names such as test_7.
        if not is_certain and (len(distinct) > _MAX_WORDS or is_identifier(heading)):
            continue
        meanings = {cell: split_names.split_of_cell(cell) for cell in distinct if columns.class_in(cell)}
        is_named = is_certain or has_role(heading, columns.PERHAPS_SPLIT)
        if any(meanings.values()) and (is_named or _splits_among(meanings)):
            yield _of_words(table, column, meanings, is_named=is_named)
        elif is_certain and len(meanings) > 1 and not fold_numbers(heading, cells):
            yield _of_column(table, column, [None] * len(cells), Wording.CODED)


def _of_words(table: Listing, column: int, meanings: Mapping[str, Split | None], *, is_named: bool) -> Listing:
    """Return the listing of a column whose filled cells have these `meanings`, of which None is an unknown word."""
    cells = table.cells(column)
    stated = set(filter(None, meanings.values()))
    # Beside "train", an unknown word such as "external" is no permission to train.
    unknown = Split.UNUSED if Split.TRAINING in stated else None
    split_of_cell = {cell: meaning or unknown for cell, meaning in meanings.items()}
    understood = sum(bool(meanings.get(cell)) for cell in cells)
    divides = Split.TRAINING in stated and len(stated) > 1 and 2 * understood > len(cells)
    cohorts = defaultdict(set)
    for cell, split in split_of_cell.items():
        if split not in (Split.TRAINING, Split.UNUSED):
            cohorts[split].add(split_names.cohort_of(cell))
    wording = Wording.PLAIN
    if not (is_named or divides):
        wording = Wording.MIXED
    elif any(len(names) > 1 for names in cohorts.values()):
        wording = Wording.COHORTS
    return _of_column(table, column, list(map(split_of_cell.get, cells)), wording)


def _by_flags(table: Listing) -> Iterator[Listing]:
    """Yield the listing of columns whose cells are yes or no, such as is_valid. It is never plain."""
    flags = {}
    for column, heading in enumerate(table.header):
        split = plain_split_of(re.sub(r"(?i)^(is|in(?=[\W_]))", "", heading))
        if split and _are_yes_or_no(table.cells(column)):
            flags[split] = column
    marked: dict[int, Split] = {}
    for split in (Split.UNDECIDED, Split.TRAINING, Split.TEST, Split.VALIDATION):
        if split in flags:
            marked |= {row: split for row, cell in enumerate(table.cells(flags[split])) if cell.lower() in _YES}
    if not marked:
        return
    opposite = Split.TEST if Split.TRAINING in flags else Split.TRAINING
    splits = [marked.get(row, opposite if len(flags) == 1 else None) for row in range(len(table.rows))]
    # A column that is only called "test" may hold the result of a medical test, and "valid" may mean usable.
    is_split = len(flags) > 1 or all(_FLAG.search(table.header[column]) for column in flags.values())
    is_split = is_split and 2 * splits.count(Split.VALIDATION) <= len(splits)
    yield _of_column(table, min(flags.values()), splits, Wording.CODED if is_split else Wording.MIXED)


def _are_yes_or_no(cells: Iterable[str]) -> bool:
    return set(map(str.lower, cells)) <= _YES | _NO


def _by_headings(table: Listing, name: Path, read: Callable[[str], Split | None]) -> Iterator[Listing]:
    """Yield a listing for each column of names under a heading in which `read` finds a split, such as "test"."""
    splits = set(filter(None, map(read, table.header)))
    if len(splits) < 2 and not (len(table.header) == 1 and _splits_among(table.header)):
        # Beside other columns, a single heading such as "test" may mean anything.
        return
    for column, heading in enumerate(table.header):
        names = list(filter(_may_be_name, table.cells(column)))
        split = read(heading)
        if split is None or _are_yes_or_no(names) or _OF_LABELS.search(heading):
            continue
        group = f"{table.group}/{split_names.without_split(heading)}"
        is_plain = split_names.is_plain(heading)
        wording = Wording.PLAIN if is_plain and is_plain_name(name.name) else Wording.MIXED
        rows = [[cell] for cell in names]
        is_headed = is_plain and len(splits) > 1 and not _may_be_output(table, name)
        yield Listing(table.path, group, [""], rows, [split] * len(rows), wording=wording, is_headed=is_headed)


def _by_name(table: Listing, name: Path, keys: Sequence[str]) -> Iterator[Listing]:
    """Yield the listing of rows whose key or file is named after a split, as ChestX-ray14's test_list.txt is."""
    names = [name.name, *keys]
    # The innermost name counts, so that "test" in train.json holds test cases.
    position = max((position for position, text in enumerate(names) if split_of(text)), default=None)
    if position is None:
        return
    # The files of one folder make one split together, and so do the keys of one file.
    outer = [f"{name}{table.path.suffix}", *keys[: position - 1]] if position else [str(name.parent)]
    group = "/".join([*outer, split_names.without_split(names[position])])
    # A spreadsheet calls its first sheet Sheet1 or Tabelle1.
    inner = [text for text in names[position:] if split_of(text) or not re.fullmatch(r"\D+1|Sheet", text)]
    wording = Wording.PLAIN
    if any(map(split_names.names_output, inner)):
        wording = Wording.OUTPUT
    elif _may_be_output(table, name) or not all(map(is_plain_name, [name.name, *inner])):
        wording = Wording.MIXED
    yield replace(table, group=group, splits=[split_of(names[position])] * len(table.rows), wording=wording)


def _may_be_output(table: Listing, name: Path) -> bool:
    """Return whether a table lies in a folder of results, or has mostly fractions beside its names."""
    if any(map(split_names.names_output, name.parent.parts)):
        return True
    details = [cell for row in table.rows[:_FIRST_ROWS] for cell in row[1:] if cell]
    return 2 * len(list(filter(_FRACTION.fullmatch, details))) > len(details)


def is_plain_name(name: str) -> bool:
    """Return whether the name of a file or a key allows no other purpose than that of a split or a list."""
    return split_names.mentions_split(name) or (split_names.is_plain(name) and not _OTHER_SENSES.search(name))


def _by_fold_numbers(table: Listing, known: Sequence[Split | None]) -> Iterator[Listing]:
    """Yield a listing for each number in a column such as PTB-XL's strat_fold. `known` has the rows' splits."""
    for column, heading in enumerate(table.header):
        cells = table.cells(column)
        for fold in fold_numbers(heading, cells):
            splits: list[Split | None] = []
            for cell, split in zip(cells, known, strict=True):
                if split not in (None, Split.TRAINING, Split.UNDECIDED):
                    # A row that is tested or left out belongs to no fold.
                    splits.append(None)
                elif cell == fold:
                    splits.append(Split.VALIDATION)
                else:
                    splits.append(Split.TRAINING)
            yield replace(table, group=f"{table.group}/{heading} {fold}", splits=splits, column=heading)


def _by_fold(listing: Listing, column: int) -> Iterator[Listing]:
    """Divide the listing of a table that has a row for each case and fold, whose number is in `column`."""
    heading = listing.header[column]
    cells = listing.cells(column)
    untested = [cell for cell, split in zip(cells, listing.splits, strict=True) if split is not Split.TEST]
    folds = fold_numbers(heading, untested) or fold_numbers(heading, cells)

    def part(title: str, is_own: Sequence[bool]) -> Listing:
        rows = list(compress(listing.rows, is_own))
        splits = list(compress(listing.splits, is_own))
        return replace(listing, group=f"{listing.group}/{title}", rows=rows, splits=splits, column=heading)

    # A test set beside the folds has a blank, -1 or a number of its own. It holds whichever fold is chosen, if any.
    is_tested = [cell not in folds and split is Split.TEST for cell, split in zip(cells, listing.splits, strict=True)]
    if any(is_tested):
        yield part("test", is_tested)
    for fold in folds:
        yield part(f"fold {fold}", [cell == fold or cell not in folds for cell in cells])
