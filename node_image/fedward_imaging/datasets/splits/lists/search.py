"""Search all files of a data set for those that put its cases under train, val or test."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from pathlib import Path

from fedward_imaging.datasets.cases import LISTED_FORMATS, TEST, TRAINING, VALIDATION, Folder
from fedward_imaging.datasets.description import DESCRIPTION, SPLIT, Description
from fedward_imaging.datasets.splits.lists import wording
from fedward_imaging.datasets.splits.lists.contents import (
    OTHER_ENDINGS,
    READABLE_ENDINGS,
    UnreadableError,
    format_of,
    title_of,
)
from fedward_imaging.datasets.splits.lists.listings import LEFT_OUT, Listing, read_listings
from fedward_imaging.datasets.splits.lists.matching import CaseFinder, Found
from fedward_imaging.datasets.splits.lists.wording import NOT_TEST
from fedward_imaging.datasets.splits.split_names import split_named, split_within
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.table import is_named_labels
from fedward_imaging.datasets.words import relative_path
from fedward_imaging.io.formats import ending_of
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.opt_out_files import may_be_opt_out_list
from fedward_protocol.datasets.opt_outs import SHORT_NUMBER

HELD_OUT = (VALIDATION, TEST)
WHOLE_TABLE = "meta.csv"
"""TotalSegmentator's table. Unlike other tables, it leaves out the cases for which it has no row."""

_PROSE = re.compile(r"^readme|\.md$", re.IGNORECASE)
_MOST_ALIKE = 200
"""More files than this whose paths differ only in numbers describe one case each, and are not opened."""
_PRECEDENCE = (VALIDATION, TEST, LEFT_OUT, TRAINING, NOT_TEST)
"""The order in which the lists of one source count. A case that helps to choose the model is no test case."""


class Doubt(StrEnum):
    """Why a file that looks like a split is not followed."""

    UNREADABLE = "cannot be read as lists of train, val and test"
    NO_CASE = "names no case of the data set"
    ALL_CASES = "holds out every case"
    OTHER_PURPOSE = "seems to hold results or notes"


@dataclass(frozen=True, slots=True)
class Source:
    """One statement of a split, such as train.txt with test.txt, a table's column, or one fold.

    Attributes:
        group: What tells it from other sources. The groups of folds differ only in a number.
        splits: The split of each case that it names, by the case's position.
        column: The heading of the column that holds it, if any.
        is_own: It is in split.json or dataset.json, or dataset.json names it.
        is_complete: It lists the training cases, so that a case in no list is not meant for training.
        absent: The split of each name that fits no case.
        contradicted: The cases that it puts into two splits.
        trains_all: It asks that nobody is drawn for validation.
    """

    group: str
    paths: tuple[Path, ...]
    splits: Mapping[int, str] = field(default_factory=dict)
    column: str | None = None
    is_own: bool = False
    is_complete: bool = False
    absent: Mapping[str, str] = field(default_factory=dict)
    contradicted: Found = frozenset()
    doubt: Doubt | None = None
    trains_all: bool = False

    def cases_in(self, *splits: str) -> set[int]:
        return {position for position, split in self.splits.items() if split in splits}


def documents_among(root: Path, files: Iterable[Path]) -> list[Path]:
    """Return the files that may hold a list of cases, without the opt-outs and the files of single cases."""
    alike = defaultdict(list)
    images = set()
    for path in files:
        if ending_of(path.name):
            images.add(title_of(path))
        elif format_of(path) in (*READABLE_ENDINGS, *OTHER_ENDINGS) and not path.name.startswith(("~$", "sub-")):
            alike[re.sub(r"\d+", "0", str(path))].append(path)
    paths = [path for group in alike.values() if len(group) <= _MOST_ALIKE for path in group]
    paths = [path for path in paths if title_of(path) not in images or not re.search(r"\d", path.name)]
    return [path for path in paths if not may_be_opt_out_list(relative_path(root, path))]


def find_sources(
    folder: Folder, description: Description, files: Sequence[Path], paths: Sequence[Path]
) -> list[Source]:
    """Return the splits that the documents `paths` state, and the doubtful ones. `files` has all of the data set."""
    return list(_Search(folder, description, files).sources(paths))


class _Search:
    def __init__(self, folder: Folder, description: Description, files: Sequence[Path]) -> None:
        self._folder = folder
        self._description = description
        self._files = files
        self._root = folder.root or description.folder
        self._finder = CaseFinder(self._root, folder.cases, files)
        self._column = description.columns.get("split", "")
        self._labelled = {at for at, case in enumerate(folder.cases) if case.is_labelled}
        self._case_tables = {*folder.case_tables, *(case.table for case in folder.cases if folder.targets)}

    def sources(self, paths: Sequence[Path]) -> Iterator[Source]:
        groups = defaultdict(list)
        namesakes = Counter((path.parent.parent, path.name) for path in paths if split_named(path.parent.name))
        for path in paths:
            title = title_of(path)
            name = self._name(path, is_in_other_splits=namesakes[path.parent.parent, path.name] > 1)
            try:
                listings = read_listings(path, name, self._column)
                is_suspect = not listings and wording.mentions_split(title) and wording.is_plain(title)
            except UnreadableError:
                listings = []
                is_suspect = wording.mentions_split(title) or wording.plain_split_of(title) in HELD_OUT
            if is_suspect:
                absent = {title: wording.split_of(title) or LEFT_OUT}
                yield Source(path.name, (path,), is_own=self._is_own(path), absent=absent, doubt=Doubt.UNREADABLE)
            for listing in filter(self._is_further, list(filter(self._is_chosen, listings)) or listings):
                groups[listing.group, listing.has_results].append(listing)
        yield from filter(None, map(self._source, groups.values()))

    def _name(self, path: Path, *, is_in_other_splits: bool) -> Path:
        """Return the path that names a file's split: lists/test/ids.txt counts as lists/test_ids."""
        name = Path(relative_path(self._root, path)).with_name(title_of(path))
        may_be_list = wording.is_plain(name.name) or (is_in_other_splits and not re.search(r"\d", name.name))
        if wording.split_of(name.name) or not split_named(name.parent.name) or not may_be_list:
            return name
        has_scans = any(ending_of(each.name) and path.parent in each.parents for each in self._files)
        return name if has_scans and not is_named_labels(path) else Path(f"{name.parent}_{name.name}")

    def _is_own(self, path: Path) -> bool:
        is_on_top = path.parent in (self._root, self._description.folder)
        is_named = path.name == DESCRIPTION or path.name.lower().startswith(SPLIT)
        return bool(self._description.split_from) or (is_on_top and is_named)

    def _is_chosen(self, listing: Listing) -> bool:
        return bool(self._column) and class_name(listing.column or "") == class_name(self._column)

    def _is_further(self, listing: Listing) -> bool:
        """Return whether a listing adds to what was read together with the cases."""
        if self._description.split_from or self._is_chosen(listing):
            return True
        if listing.path in self._case_tables:
            return listing.column is not None and not columns.has_role(listing.column, columns.SPLIT)
        if listing.path == self._description.folder / DESCRIPTION and self._folder.format in LISTED_FORMATS:
            return not any(listing.header) and not re.search(r"[/\\]", listing.rows[0][0])
        return True

    def _source(self, listings: Sequence[Listing]) -> Source | None:
        first = listings[0]
        named: dict[int, set[str]] = defaultdict(set)
        names: dict[str, str] = {}
        absent: dict[str, str] = {}
        for listing in listings:
            rows = self._finder.match(listing, self._description.columns.get("scan", ""))
            for (name, found), split in zip(rows, listing.splits, strict=False):
                if name and split is not None:
                    names[name] = split
                    for position in found:
                        named[position].add(split)
                    if not found and not self._finder.is_image(name):
                        absent[name] = split
        tested = [position for position, own in named.items() if TEST in own]
        # Test scans with their own numbers repeat the names of the training folder, and may not be published.
        if all(len(named[at]) > 1 and self._finder.folder_split(at) == TRAINING for at in tested):
            for position in tested:
                named[position].remove(TEST)
        splits = {position: min(own, key=_PRECEDENCE.index) for position, own in named.items()}
        source = Source(
            first.group,
            tuple(dict.fromkeys(each.path for each in listings)),
            splits,
            first.column,
            is_own=self._is_own(first.path) or self._is_chosen(first),
            absent=absent,
            contradicted=Found(position for position, own in named.items() if len(own - {NOT_TEST}) > 1),
        )
        return self._judged(source, listings, names)

    def _judged(self, source: Source, listings: Sequence[Listing], names: Mapping[str, str]) -> Source | None:
        """Return a source with any doubt about it, or None if it is evidently no split of these cases."""
        first = listings[0]
        words = {split for each in listings for split in each.splits if split}
        is_plain = all(each.is_plain for each in listings)
        names_most = 2 * len(self._labelled & source.splits.keys()) > len(self._labelled)
        is_trusted = source.is_own or is_named_labels(first.path) or first.path.name == WHOLE_TABLE
        is_prose = not source.is_own and bool(_PROSE.search(first.path.name))
        if not words and not is_prose:
            return replace(source, doubt=Doubt.UNREADABLE)
        if first.has_results and not (is_trusted or first.path in self._case_tables):
            may_be_split = TRAINING in words and bool(source.column or wording.is_plain(title_of(first.path)))
            return replace(source, doubt=Doubt.OTHER_PURPOSE) if may_be_split else None
        if is_prose and not names_most:  # its names may be examples
            return replace(source, doubt=Doubt.OTHER_PURPOSE) if source.splits else None
        are_positions = self._are_positions(source, names)
        if not source.splits or are_positions:
            are_names = 2 * sum(bool(re.search(r"\d", name)) for name in source.absent) > len(names) or are_positions
            is_split = are_names and (is_plain or len(words) > 1) and not words.isdisjoint(HELD_OUT)
            is_declared = source.is_own and is_plain and bool(source.absent)
            return replace(source, splits={}, doubt=Doubt.NO_CASE) if is_split or is_declared else None
        has_details = any(each.has_details for each in listings)
        may_be_settings = all(map(SHORT_NUMBER.fullmatch, names)) and not names_most
        may_be_notes = has_details and (len(words) == 1 or words.issubset(HELD_OUT))
        if not (is_plain or self._description.split_from) and (may_be_settings or may_be_notes):
            return replace(source, doubt=Doubt.OTHER_PURPOSE)
        are_counts = may_be_settings and _are_counts_or_codes(listings)
        if not is_trusted and (are_counts or _is_review(listings, names_most=names_most)):
            return replace(source, doubt=Doubt.OTHER_PURPOSE)
        is_meant = is_trusted or (TRAINING in words and not source.contradicted)
        if self._labelled <= source.cases_in(*HELD_OUT) and not is_meant:
            return self._without_training(source)
        has_training = bool(source.cases_in(TRAINING, NOT_TEST)) or (source.is_own and TRAINING in words)
        is_evident = source.is_own or bool(source.cases_in(*HELD_OUT)) or (names_most and is_plain and not has_details)
        is_complete = has_training and is_evident and (source.column is None or first.path.name == WHOLE_TABLE)
        is_mere_case_list = first.path.name == DESCRIPTION and words == {TRAINING}
        source = replace(source, is_complete=is_complete, is_own=source.is_own and not is_mere_case_list)
        return self._with_labelled_held_out(source)

    def _are_positions(self, source: Source, names: Iterable[str]) -> bool:
        """Return whether a source counts rows from 0, in an order that only its author's program has."""
        if "0" not in source.absent:
            return False
        counts_all = set(filter(str.isdecimal, names)) == set(map(str, range(len(self._folder.cases))))
        return counts_all or bool(re.search(r"index|indices|idx", source.group.lower()))

    def _without_training(self, source: Source) -> Source:
        """Interpret a source that would leave nothing to train on. Of just "dev" and "test", the first trains."""
        if source.cases_in(VALIDATION) and source.cases_in(TEST):
            return replace(source, splits={**source.splits, **dict.fromkeys(source.cases_in(VALIDATION), NOT_TEST)})
        return replace(source, doubt=Doubt.ALL_CASES)

    def _with_labelled_held_out(self, source: Source) -> Source:
        """Leave out a split whose labels are withheld, so that labelled patients are drawn in its place."""
        withheld = [split for split in HELD_OUT if self._labelled.isdisjoint(source.cases_in(split))]
        if source.is_own:
            return source
        return replace(source, splits={**source.splits, **dict.fromkeys(source.cases_in(*withheld), LEFT_OUT)})


def _are_counts_or_codes(listings: Sequence[Listing]) -> bool:
    """Return whether a few small numbers are rather the sizes of the splits, or a legend, than names of cases."""
    rows = Counter(split for each in listings for split in each.splits if split)
    if len(rows) > 1:
        return rows[TRAINING] == 1
    first = listings[0]
    if rows.total() == 1 and not any(first.header) and not split_within(title_of(first.path)):
        return True
    is_table = len(first.header) > 1 and (first.has_details or any(first.header))
    return is_table and not any(map(columns.is_identifier, first.header))


def _is_review(listings: Sequence[Listing], *, names_most: bool) -> bool:
    """Return whether a lone list rather judges the scans, as valid_files.txt or a reader's evaluation.csv does."""
    if any(each.column is not None or set(each.splits) - {VALIDATION} for each in listings):
        return False
    title = title_of(listings[0].path)
    has_synonym = bool(wording.split_of(title)) and not split_within(title)
    return names_most or (has_synonym and listings[0].has_details)
