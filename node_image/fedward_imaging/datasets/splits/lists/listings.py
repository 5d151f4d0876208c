"""Find the rows of a file that stand under a word such as train, val or test.

The word may be in a column's cells, in a column's heading, in a key, or in the file's name.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain, filterfalse
from pathlib import Path

from fedward_imaging.datasets import split_names
from fedward_imaging.datasets.description import DESCRIPTION, own_keys
from fedward_imaging.datasets.split_names import plain_split_of, split_of
from fedward_imaging.datasets.splits.lists.contents import Block, Cells, read_blocks
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.columns import is_identifier
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.name_index import has_role
from fedward_protocol.splits import Split

LEFT_OUT = ""

_CLUE = re.compile(r"train|test|val(?!ue)|h[eo]ld.?out|fold(?!er)|split|partition|\bts\b")
_OTHER_SENSES = re.compile(r"eval|dev|tun(e|ing)", re.IGNORECASE)
_FLAG = re.compile(r"^is|(set|split|cohort|out)$", re.IGNORECASE)
_FOLD = re.compile(r"(cv|k|strat|val|validation)?fold(id|no|number)?|split|partition")
_FRACTION = re.compile(r"-?\d{0,3}[.,]\d+(e-?\d+)?%?")
_YES = frozenset({"1", "true", "yes", "y", "x"})
_NO = frozenset({"0", "false", "no", "n", ""})
_FLAG_PRECEDENCE = (Split.VALIDATION, Split.TEST, Split.TRAINING, Split.UNDECIDED)
"""The order in which the columns count if a row says yes in several."""
_FIRST_ROWS = 30
_MAX_WORDS = 200
"""A column with more different cells holds no split, unless its heading says so."""
_MAX_FOLDS = 20
"""A column with more numbers holds no folds, so "validationFold" is then refused."""


@dataclass(frozen=True, slots=True)
class Listing:
    """Rows that may name cases, each with its split.

    Attributes:
        group: The listings of one group make one split together, as train.txt and test.txt do.
        splits: The split of each row; None if it has none.
        column: The heading of the column that gives the splits; None if a key or the file's name gives them.
        is_plain: It can hardly be anything but a split, unlike test_notes.txt or a column of comments.
        has_details: The table has further columns, so it may describe cases without choosing them.
        has_results: The rows hold a model's outputs or scores.
        joins_cohorts: Cells with different wordings fall into one split, and do not say "train".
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
    joins_cohorts: bool = False

    def cells(self, column: int) -> list[str]:
        return [row[column] for row in self.rows]


def read_listings(path: Path, name: Path, split_column: str = "") -> list[Listing]:
    """Return the listings in a file.

    Args:
        path: The file.
        name: Its path in the dataset, without the ending. The last part may name a split.
        split_column: The heading of the column that dataset.json names for the split.

    Raises:
        UnreadableError: the file cannot be read.
    """
    if path.name == DESCRIPTION:
        blocks = list(_blocks_of_description(path))
    elif split_of(name.name) or split_column:
        # The file's name or dataset.json says that it holds a split, so its content need not.
        blocks = read_blocks(path)
    else:
        blocks = read_blocks(path, _CLUE)
    listings: list[Listing] = []
    for block in blocks:
        if block.rows:
            listings += _listings(path, name, block, split_column)
    return listings


def _blocks_of_description(path: Path) -> Iterator[Block]:
    """Yield the blocks of a dataset.json without its settings, of which "validationFold" would look like a split."""
    settings = own_keys() | {"patients", "labels", "targets", "modality", "channel_names"}
    for block in read_blocks(path):
        if not block.keys:
            # A document without any list is one table of its keys and their values.
            yield replace(block, rows=[row for row in block.rows if settings.isdisjoint(row[:1])])
        elif block.keys[0] not in settings:
            yield block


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
    return Listing(path, "", header, body, has_results=any(map(split_names.names_metric, header)))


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
        words = [cell for cell in cells if not re.search(r"[\d.]", cell)]
        names_splits = len(_splits_among(words)) > 1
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
    return is_identifier(cell) or has_role(cell, _FOLD) or split_names.names_metric(cell)


def _looks_like_data(cells: Cells) -> bool:
    if re.search(r"\d", cells[0]):
        # A row starts with its case, whose name has a number.
        return True
    if _splits_among(cells):
        return True
    # A further heading may have a single digit, as T1 has.
    return any(re.search(r"\d\d|^\d|\.", cell) for cell in cells)


def _listings(path: Path, name: Path, block: Block, split_column: str) -> Iterator[Listing]:
    """Yield the listings of a block. Plain columns take precedence over headings, and these over the block's name."""
    if block.keys == ("dataset",) and "images" in (block.header or ()):
        # This is nnU-Net's name for its training list.
        block = replace(block, keys=(Split.TRAINING,))
    keys = list(filter(None, map(split_names.without_split, block.keys)))
    table = replace(table_of(path, block), group="/".join([f"{name}{path.suffix}", *keys]))
    if not any(map(_may_be_name, chain.from_iterable(table.rows))):
        # It holds only scores, or the shares of the splits.
        return
    found = []
    doubtful = []
    for listing in [*_by_cells(table, split_column), *_by_flags(table)]:
        if listing.is_plain:
            found.append(listing)
        else:
            doubtful.append(listing)
    if not found:
        found = list(_by_headings(table, name))
    if not found:
        found = list(_by_name(table, name, block.keys))
    yield from found
    yield from doubtful
    known = found[0].splits if found else [None] * len(table.rows)
    if Split.VALIDATION not in known:
        # Nothing has said who validates, so a column of folds may.
        yield from _by_fold_numbers(table, known)


def _may_be_name(cell: str) -> bool:
    return bool(cell) and not _FRACTION.fullmatch(cell)


def _of_column(table: Listing, column: int, splits: Sequence[str | None], *, is_plain: bool) -> Listing:
    heading = table.header[column]
    return replace(table, group=f"{table.group}/{heading or column}", splits=splits, column=heading, is_plain=is_plain)


def _by_cells(table: Listing, split_column: str) -> Iterator[Listing]:
    """Yield a listing for each column with words for splits, such as "split" in MIMIC-CXR."""
    if len(table.header) < 2:
        # No other column could name the cases.
        return
    for column, heading in enumerate(table.header):
        is_declared = bool(split_column) and class_name(heading) == class_name(split_column)
        listing = _by_cells_of(table, column, is_certain=is_declared or split_names.mentions_split(heading))
        if listing:
            yield listing


def _by_cells_of(table: Listing, column: int, *, is_certain: bool) -> Listing | None:
    """Return the listing of one column, if any. `is_certain` says that its heading is that of a split."""
    heading = table.header[column]
    cells = table.cells(column)
    distinct = set(cells)
    if len(distinct) > _MAX_WORDS and not is_certain:
        return None
    if is_identifier(heading) and not is_certain:
        # Cases may have names such as test_7.
        return None
    meanings = {cell: split_names.split_of_cell(cell) for cell in distinct if columns.class_in(cell)}
    if any(meanings.values()):
        is_named = is_certain or has_role(heading, columns.PERHAPS_SPLIT)
        if is_named or _splits_among(meanings):
            return _of_words(table, column, meanings, is_named=is_named)
    if not is_certain or len(meanings) < 2:
        return None
    if _fold_numbers(heading, cells):
        # `_by_fold_numbers` reads these.
        return None
    # The column is a split in unknown words. A listing without splits brings a warning.
    return _of_column(table, column, [None] * len(cells), is_plain=True)


def _of_words(table: Listing, column: int, meanings: Mapping[str, str | None], *, is_named: bool) -> Listing:
    """Return the listing of a column whose filled cells have these `meanings`, of which None is an unknown word."""
    cells = table.cells(column)
    stated = set(filter(None, meanings.values()))
    # Beside "train", an unknown word such as "external" is no permission to train.
    unknown = LEFT_OUT if Split.TRAINING in stated else None
    split_of_cell = {cell: meaning or unknown for cell, meaning in meanings.items()}
    splits = list(map(split_of_cell.get, cells))

    has_both_sides = Split.TRAINING in stated and len(stated) > 1
    understood = sum(map(bool, splits))
    divides = has_both_sides and 2 * understood > len(cells)
    listing = _of_column(table, column, splits, is_plain=is_named or divides)
    return replace(listing, joins_cohorts=_joins_cohorts(split_of_cell))


def _joins_cohorts(split_of_cell: Mapping[str, str | None]) -> bool:
    """Return whether cells that name different cohorts fall into one split, other than the training split."""
    cohorts = defaultdict(set)
    for cell, split in split_of_cell.items():
        if split not in (Split.TRAINING, LEFT_OUT):
            cohorts[split].add(split_names.cohort_of(cell))
    return any(len(names) > 1 for names in cohorts.values())


def _by_flags(table: Listing) -> Iterator[Listing]:
    """Yield the listing of columns whose cells are yes or no, such as Imagenette's is_valid."""
    flags = {}
    for column, heading in enumerate(table.header):
        split = plain_split_of(re.sub(r"(?i)^(is|in(?=[\W_]))", "", heading))
        if split and _are_yes_or_no(table.cells(column)):
            flags[split] = column
    marks = []
    for row in table.rows:
        marks.append([split for split, column in flags.items() if row[column].lower() in _YES])
    if not any(marks):
        return
    unmarked = _split_of_unmarked(flags)
    splits = [min(marked, key=_FLAG_PRECEDENCE.index, default=unmarked) for marked in marks]
    yield _of_column(table, min(flags.values()), splits, is_plain=_are_plain_flags(table, flags, marks))


def _are_yes_or_no(cells: Iterable[str]) -> bool:
    return set(map(str.lower, cells)) <= _YES | _NO


def _split_of_unmarked(flags: Mapping[str, int]) -> str | None:
    """Return the split of a row that says no in all columns. Only a single column has an opposite."""
    if len(flags) > 1:
        return None
    if Split.TRAINING in flags:
        return Split.TEST
    return Split.TRAINING


def _are_plain_flags(table: Listing, flags: Mapping[str, int], marks: Sequence[list[str]]) -> bool:
    """Return whether the columns `flags` can only be a split. `marks` has the splits to which each row says yes."""
    has_both_sides = Split.TRAINING in flags and len(flags) > 1
    if has_both_sides and max(map(len, marks)) == 1:
        return True
    if 2 * marks.count([Split.VALIDATION]) > len(marks):
        # If most rows are "valid", that rather means usable.
        return False
    # A column that is only called "test" may hold the result of a medical test.
    return all(_FLAG.search(table.header[column]) for column in flags.values())


def _by_headings(table: Listing, name: Path) -> Iterator[Listing]:
    """Yield a listing for each column of names under a heading such as "test"."""
    if len(table.header) > 1 and len(_splits_among(table.header)) < 2:
        # Beside other columns, a single heading such as "test" may mean anything.
        return
    for column, heading in enumerate(table.header):
        split = plain_split_of(heading)
        if not split:
            continue
        names = list(filter(_may_be_name, table.cells(column)))
        if _are_yes_or_no(names):
            # `_by_flags` reads these.
            continue
        group = f"{table.group}/{split_names.without_split(heading)}"
        rows = [[cell] for cell in names]
        yield Listing(table.path, group, [""], rows, [split] * len(rows), is_plain=_is_plain_name(name.name))


def _by_name(table: Listing, name: Path, keys: Sequence[str]) -> Iterator[Listing]:
    """Yield the listing of rows whose key or file is named after a split, as ChestX-ray14's test_list.txt is."""
    names = [name.name, *keys]
    naming = [position for position, text in enumerate(names) if split_of(text)]
    if not naming:
        return
    # The innermost name counts, so that "test" in train.json holds test cases.
    position = naming[-1]
    if position == 0:
        # The files of one folder make one split together.
        outer = [str(name.parent)]
    else:
        outer = [f"{name}{table.path.suffix}", *keys[: position - 1]]
    inner = list(filterfalse(_is_default_title, names[position:]))
    has_plain_names = all(map(_is_plain_name, [name.name, *inner]))
    yield replace(
        table,
        group="/".join([*outer, split_names.without_split(names[position])]),
        splits=[split_of(names[position])] * len(table.rows),
        is_plain=has_plain_names and not _may_be_output(table, name),
        has_details=any(map(_is_detail, table.header)),
        has_results=table.has_results or any(map(split_names.names_output, inner)),
    )


def _is_default_title(name: str) -> bool:
    """Return whether a name is one that a spreadsheet gives its first sheet, such as Sheet1 or Tabelle1."""
    if split_of(name):
        return False
    return re.fullmatch(r"\D+1|Sheet", name) is not None


def _may_be_output(table: Listing, name: Path) -> bool:
    """Return whether a table lies in a folder of results, or has mostly fractions beside its names."""
    if any(map(split_names.names_output, name.parent.parts)):
        return True
    details: list[str] = []
    for row in table.rows[:_FIRST_ROWS]:
        details += filter(None, row[1:])
    fractions = list(filter(_FRACTION.fullmatch, details))
    return 2 * len(fractions) > len(details)


def _is_detail(heading: str) -> bool:
    return not (is_identifier(heading) or split_names.is_plain(heading))


def _is_plain_name(name: str) -> bool:
    if split_names.mentions_split(name):
        return True
    if _OTHER_SENSES.search(name):
        return False
    return split_names.is_plain(name)


def _by_fold_numbers(table: Listing, known: Sequence[str | None]) -> Iterator[Listing]:
    """Yield a listing for each number in a column such as PTB-XL's strat_fold. `known` has the rows' splits."""
    for column, heading in enumerate(table.header):
        cells = table.cells(column)
        for fold in _fold_numbers(heading, cells):
            splits: list[str | None] = []
            for cell, split in zip(cells, known, strict=True):
                if split not in (None, Split.TRAINING, Split.UNDECIDED):
                    # A row that is tested or left out belongs to no fold.
                    splits.append(None)
                elif cell == fold:
                    splits.append(Split.VALIDATION)
                else:
                    splits.append(Split.TRAINING)
            yield replace(table, group=f"{table.group}/{heading} {fold}", splits=splits, column=heading)


def _fold_numbers(heading: str, cells: Sequence[str]) -> list[str]:
    if not has_role(heading, _FOLD):
        return []
    numbers = sorted(cell for cell in set(cells) if re.fullmatch(r"(?i)(fold[\W_]?)?\d+", cell))
    if not 1 < len(numbers) <= _MAX_FOLDS:
        return []
    return numbers
