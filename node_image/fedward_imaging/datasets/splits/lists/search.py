"""Search all files of a dataset for those that put its cases under train, val or test.

`_Search._doubt` decides whether a source is followed. Add no exception there for a new wording, because the warning
lets the user decide.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from pathlib import Path

from fedward_imaging.datasets import split_names
from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import LISTED_FORMATS
from fedward_imaging.datasets.description import DESCRIPTION, SPLIT, Description
from fedward_imaging.datasets.documents import TEXT_ENDINGS, format_of, title_of
from fedward_imaging.datasets.split_names import split_named, split_within
from fedward_imaging.datasets.splits.lists.contents import (
    UnreadableError,
    read_plain_text,
)
from fedward_imaging.datasets.splits.lists.listings import LEFT_OUT, Listing, read_listings
from fedward_imaging.datasets.splits.lists.matching import CaseFinder, Found
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.table import is_named_labels
from fedward_imaging.datasets.words import relative_path
from fedward_imaging.io.formats import ending_of
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.name_index import has_role
from fedward_protocol.datasets.opt_outs import SHORT_NUMBER
from fedward_protocol.splits import Split

HELD_OUT = (Split.VALIDATION, Split.TEST)
WHOLE_TABLE = "meta.csv"
"""TotalSegmentator's table. Unlike other tables, it leaves out the cases for which it has no row."""

_PRECEDENCE = (Split.VALIDATION, Split.TEST, LEFT_OUT, Split.TRAINING, Split.UNDECIDED)
"""The order in which the lists of one source count. A case that helps to choose the model is no test case."""


class Doubt(StrEnum):
    """Why a file that looks like a split is not followed."""

    UNREADABLE = "cannot be read as lists of train, val and test"
    NO_CASE = "names no case of the dataset"
    ALL_CASES = "holds out every case"
    OTHER_PURPOSE = "seems to hold results or notes"
    NOT_PLAIN = "may have another purpose"
    STRAY = "lies in a sub-folder and covers only some of the cases"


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
        unplaced: The cases that its files mention outside the lists as they were read, by the text that names them.
        joins_cohorts: As in `Listing`.
        has_only_numbers: All of its names are short numbers.
        is_plain: Its files, keys and headings have only words for splits and lists, as test_ids.txt has.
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
    unplaced: Mapping[str, Found] = field(default_factory=dict)
    joins_cohorts: bool = False
    has_only_numbers: bool = False
    is_plain: bool = False

    @property
    def family(self) -> str:
        """What the folds of one cross-validation have in common."""
        return re.sub(r"\d+", "0", self.group)

    def cases_in(self, *splits: str) -> set[int]:
        return {position for position, split in self.splits.items() if split in splits}


def find_sources(
    folder: CaseTable, description: Description, files: Sequence[Path], paths: Sequence[Path]
) -> list[Source]:
    """Return the splits that the documents `paths` state, and the doubtful ones. `files` has all of the dataset."""
    return list(_Search(folder, description, files).sources(paths))


class _Search:
    def __init__(self, folder: CaseTable, description: Description, files: Sequence[Path]) -> None:
        self._folder = folder
        self._description = description
        self._files = files
        self._root = folder.root
        self._finder = CaseFinder(self._root, folder.cases, files)
        self._column = description.columns.get("split", "")
        self._labelled = {position for position, case in enumerate(folder.cases) if case.is_labelled}
        self._case_tables: set[Path | None] = set(folder.case_tables)
        if folder.targets:
            self._case_tables.update(case.table for case in folder.cases)

    def sources(self, paths: Sequence[Path]) -> Iterator[Source]:
        groups = defaultdict(list)
        for path in paths:
            listings, is_suspect = self._read(path)
            if is_suspect:
                yield self._unreadable(path)
            for listing in self._preferred(path, listings):
                if self._is_further(listing):
                    groups[listing.group, listing.has_results].append(listing)
        found = list(map(self._source, groups.values()))
        for source, listings in zip(found, groups.values(), strict=True):
            doubt = self._doubt(source, listings, found)
            if doubt:
                yield self._without_withheld_labels(replace(source, doubt=doubt))
            elif source.splits:
                yield self._without_withheld_labels(replace(source, unplaced=self._unplaced(source, listings)))

    def _read(self, path: Path) -> tuple[list[Listing], bool]:
        """Return a file's listings, and whether it has none although its name promises a split."""
        title = title_of(path)
        try:
            listings = read_listings(path, self._name(path), self._column)
        except UnreadableError:
            return [], split_names.mentions_split(title) or split_names.plain_split_of(title) in HELD_OUT
        if listings:
            return listings, False
        return [], split_names.mentions_split(title) and split_names.is_plain(title)

    def _unreadable(self, path: Path) -> Source:
        title = title_of(path)
        absent = {title: split_names.split_of(title) or LEFT_OUT}
        source = Source(path.name, (path,), is_own=self._is_own(path), absent=absent, doubt=Doubt.UNREADABLE)
        if not split_names.is_plain(title):
            return source
        return replace(source, is_plain=True, unplaced=self._mentioned(source, ()))

    def _preferred(self, path: Path, listings: list[Listing]) -> list[Listing]:
        """Return those of a file's listings that make its others irrelevant, or else all."""
        chosen = list(filter(self._is_chosen, listings))
        if chosen:
            return chosen
        if not self._is_own(path):
            return listings
        # The doubtful columns of a declared file count only if it holds nothing else.
        certain = [listing for listing in listings if listing.is_plain or listing.column is None]
        return certain or listings

    def _doubt(self, source: Source, listings: Sequence[Listing], found: Sequence[Source]) -> Doubt | None:
        """Decide on one of three outcomes, and return the doubt, if any.

        A source is followed if it is named as a split, or divides the dataset into training and held-out cases.
        It is ignored if it names no case, and does not look like a split. Any other gets a warning.
        """
        if not _stated_splits(listings):
            return Doubt.UNREADABLE
        if not source.splits:
            return _doubt_without_cases(source, listings)
        if self._description.split_from:
            # The user has chosen this file.
            return None
        if source.is_own and _are_plain(listings):
            return None
        if self._holds_results(source, listings[0]):
            return Doubt.OTHER_PURPOSE
        if self._labelled <= source.cases_in(*HELD_OUT):
            return _doubt_without_training(source, listings)
        if not self._is_evident(source, listings, found):
            return Doubt.NOT_PLAIN
        return Doubt.STRAY if self._is_stray(source, found) else None

    def _is_stray(self, source: Source, found: Sequence[Source]) -> bool:
        """Return whether a list in a sub-folder may be left over from an experiment, as runs/debug/val.txt is."""
        home = source.paths[0].parent
        if _is_declared(source) or source.paths[0] in self._case_tables or self._is_among_chosen_folds(source, found):
            return False
        if home in (self._root, self._description.folder) or self._has_cases(home):
            return False
        covered = set(source.splits)
        for other in found:
            # The lists of a published split may each cover one class, one centre or one fold.
            if other.paths[0].parent.parent == home.parent or other.paths[0].parent == home:
                covered.update(other.splits)
        if self._are_most(covered):
            return False
        if source.is_complete:
            # It would leave most cases out.
            return True
        return not split_names.is_place_of_lists(Path(relative_path(self._root, home)).parts)

    def _has_cases(self, folder: Path) -> bool:
        return any(folder in path.parents for case in self._folder.cases for path in case.image_files)

    def _holds_results(self, source: Source, listing: Listing) -> bool:
        if _is_declared(source):
            return False
        if listing.path in self._case_tables:
            # The table of the cases may have a score among its columns.
            return False
        return listing.has_results

    def _is_evident(self, source: Source, listings: Sequence[Listing], found: Sequence[Source]) -> bool:
        """Return whether a source's name or its content shows that it is a split."""
        is_named = source.is_own or _are_plain(listings)
        if is_named and not self._is_ambiguous(source, listings):
            return True
        if self._divides_dataset(source, listings, found):
            return True
        return self._is_among_chosen_folds(source, found)

    def _divides_dataset(self, source: Source, listings: Sequence[Listing], found: Sequence[Source]) -> bool:
        """Return whether lists divide most cases into training and held-out ones, perhaps with further lists."""
        if source.column is not None:
            return False
        if not _has_both_sides(source, listings):
            return False
        covered = set(source.splits)
        # COVID-CT divides each class by itself, in lists such as trainCT_NonCOVID.txt and testCT_NonCOVID.txt.
        for other in found:
            if other.is_complete and source.splits.keys().isdisjoint(other.splits):
                covered.update(other.splits)
        return self._are_most(covered)

    def _is_ambiguous(self, source: Source, listings: Sequence[Listing]) -> bool:
        """Return whether a source may rather call most scans "valid", or give a few counts or codes."""
        if self._are_most(source.splits):
            if source.cases_in(Split.TRAINING, Split.UNDECIDED):
                return False
            return self._are_most(source.cases_in(Split.VALIDATION))
        if not source.has_only_numbers:
            return False
        first = listings[0]
        if len(first.header) == 1 and split_within(title_of(first.path)):
            # A file such as test.txt with one number on each line is a list of cases.
            return False
        return not any(map(columns.is_identifier, first.header))

    def _is_among_chosen_folds(self, source: Source, found: Sequence[Source]) -> bool:
        if self._description.fold is None:
            return False
        numbers: set[int] = set()
        for other in found:
            if other.family == source.family:
                numbers.update(map(int, re.findall(r"\d+", other.group)))
        return self._description.fold in numbers

    def _name(self, path: Path) -> Path:
        """Return the path that names a file's split: lists/test/ids.txt counts as lists/test_ids."""
        name = Path(relative_path(self._root, path)).with_name(title_of(path))
        if split_names.split_of(name.name):
            # The file's own name takes precedence over its folder's.
            return name
        if not split_named(name.parent.name):
            return name
        if re.search(r"\d", name.name) and not split_names.is_plain(name.name):
            # A file such as test/case_7.txt describes one case.
            return name
        if self._has_scans(path.parent) and not is_named_labels(path):
            # The folder already gives its scans their split, and its other files may be about anything.
            return name
        return Path(f"{name.parent}_{name.name}")

    def _has_scans(self, folder: Path) -> bool:
        return any(ending_of(path.name) and folder in path.parents for path in self._files)

    def _is_own(self, path: Path) -> bool:
        """Return whether a file is the dataset's split.json or dataset.json, or dataset.json names it."""
        if self._description.split_from:
            # Only the files that "splitFrom" names are searched.
            return True
        if path.parent not in (self._root, self._description.folder):
            return False
        return path.name == DESCRIPTION or path.name.lower().startswith(SPLIT)

    def _is_chosen(self, listing: Listing) -> bool:
        """Return whether a listing is the column that dataset.json names in "splitColumn"."""
        if not self._column:
            return False
        return class_name(listing.column or "") == class_name(self._column)

    def _is_further(self, listing: Listing) -> bool:
        """Return whether a listing adds to what was read together with the cases."""
        if self._description.split_from or self._is_chosen(listing):
            return True
        if listing.joins_cohorts:
            # It needs a warning, which reading the cases does not give.
            return True
        if listing.path in self._case_tables:
            # The table's name, and a column that is named "split", were read with its cases.
            if listing.column is None:
                return False
            return not has_role(listing.column, columns.SPLIT)
        is_description = listing.path == self._description.folder / DESCRIPTION
        if is_description and self._folder.format in LISTED_FORMATS:
            # Its records and paths are the cases themselves, so only a list of bare names is new.
            if any(listing.header):
                return False
            return not re.search(r"[/\\]", listing.rows[0][0])
        return True

    def _source(self, listings: Sequence[Listing]) -> Source:
        """Match the listings of one group with the cases."""
        first = listings[0]
        named, names, absent = self._match(listings)
        self._drop_repeated_test_numbers(named)
        splits = {}
        contradicted = set()
        for position, own in named.items():
            splits[position] = min(own, key=_PRECEDENCE.index)
            if len(own - {Split.UNDECIDED}) > 1:
                contradicted.add(position)
        if self._counts_rows(first, names, absent):
            splits = {}
            absent = dict.fromkeys(names, Split.TEST)
        source = Source(
            first.group,
            tuple(dict.fromkeys(listing.path for listing in listings)),
            splits,
            first.column,
            is_own=self._is_own(first.path) or self._is_chosen(first),
            absent=absent,
            contradicted=Found(contradicted),
            joins_cohorts=any(listing.joins_cohorts for listing in listings),
            has_only_numbers=all(map(SHORT_NUMBER.fullmatch, names)),
            is_plain=_are_plain(listings),
        )
        return self._with_training(source, listings)

    def _match(self, listings: Sequence[Listing]) -> tuple[dict[int, set[str]], set[str], dict[str, str]]:
        """Return the splits of each case that is named, all names, and the split of each name that fits no case."""
        named: dict[int, set[str]] = defaultdict(set)
        names: set[str] = set()
        absent: dict[str, str] = {}
        for listing in listings:
            rows = self._finder.match(listing, self._description.columns.get("scan", ""))
            for (name, found), split in zip(rows, listing.splits, strict=False):
                if not name or split is None:
                    continue
                names.add(name)
                for position in found:
                    named[position].add(split)
                if not found and not self._finder.is_image(name):
                    absent[name] = split
        return named, names, absent

    def _drop_repeated_test_numbers(self, named: dict[int, set[str]]) -> None:
        """Ignore a list of test cases that only fits cases of the training folder, which another list names too.

        TN3K's test scans repeat the numbers of its training folder, and a site may lack them.
        """
        tested = [position for position, own in named.items() if Split.TEST in own]
        for position in tested:
            if len(named[position]) == 1:
                return
            if self._finder.folder_split(position) != Split.TRAINING:
                return
        for position in tested:
            named[position].remove(Split.TEST)

    def _counts_rows(self, listing: Listing, names: set[str], absent: Mapping[str, str]) -> bool:
        """Return whether the names count the rows of another table from 0, as in Derm7pt's test_indexes.csv."""
        if "0" not in absent:
            return False
        if re.search(r"index|indices|idx", listing.group.lower()):
            return True
        return set(filter(str.isdecimal, names)) == set(map(str, range(len(self._folder.cases))))

    def _with_training(self, source: Source, listings: Sequence[Listing]) -> Source:
        """Record who trains: only the cases that a source lists for that, or all that it does not hold out."""
        if self._trains_on_validation(source, listings):
            training = dict.fromkeys(source.cases_in(Split.VALIDATION), Split.UNDECIDED)
            source = replace(source, splits={**source.splits, **training})
        if self._lists_training(source, listings):
            source = replace(source, is_complete=True)
        has_only_training = bool(source.splits) and _stated_splits(listings) == {Split.TRAINING}
        if has_only_training and listings[0].path.name == DESCRIPTION:
            # The Decathlon lists all labelled cases under "training", which must not overrule a list of test cases.
            source = replace(source, is_own=False)
        return source

    def _trains_on_validation(self, source: Source, listings: Sequence[Listing]) -> bool:
        """Return whether a source divides all cases into just "dev" and "test", of which the first trains."""
        if source.is_own or is_named_labels(listings[0].path):
            # A declaration is taken at its word.
            return False
        if Split.TRAINING in _stated_splits(listings):
            return False
        if not all(map(source.cases_in, HELD_OUT)):
            return False
        return self._labelled <= source.cases_in(*HELD_OUT)

    def _lists_training(self, source: Source, listings: Sequence[Listing]) -> bool:
        """Return whether a source lists all training cases, so that a case which it omits must not be trained on."""
        first = listings[0]
        if source.column is not None and first.path.name != WHOLE_TABLE:
            # A case without a row has no split, like one with an empty cell.
            return False
        if source.is_own and Split.TRAINING in _stated_splits(listings):
            return True
        if not source.cases_in(Split.TRAINING, Split.UNDECIDED):
            return False
        if source.is_own or source.cases_in(*HELD_OUT):
            return True
        if first.has_details:
            # A lone train.csv with further columns may describe cases without choosing them.
            return False
        return self._are_most(source.splits)

    def _are_most(self, positions: Iterable[int]) -> bool:
        return 2 * len(self._labelled.intersection(positions)) > len(self._labelled)

    def _unplaced(self, source: Source, listings: Sequence[Listing]) -> dict[str, Found]:
        """Search a source's whole text for further cases, so that no misread list goes unnoticed."""
        if source.cases_in(Split.TRAINING, Split.UNDECIDED):
            # It says who trains, so an overlooked name is not among them.
            return {}
        if source.column is not None or source.paths[0].name == DESCRIPTION:
            # A table and dataset.json name cases for other purposes too.
            return {}
        return self._mentioned(source, listings)

    def _mentioned(self, source: Source, listings: Sequence[Listing]) -> dict[str, Found]:
        """Return the cases that a source's files mention, and that it does not place, by the text that names them."""
        unplaced = {}
        for text in sorted(_possible_names(source, listings)):
            found = self._finder.find(text)
            if found and source.splits.keys().isdisjoint(found):
                unplaced[text] = found
        return unplaced

    def _without_withheld_labels(self, source: Source) -> Source:
        """Leave out a split whose labels are withheld, as in BraTS, so that labelled patients are drawn instead."""
        if source.is_own:
            return source
        splits = dict(source.splits)
        for split in HELD_OUT:
            cases = source.cases_in(split)
            if self._labelled.isdisjoint(cases):
                splits.update(dict.fromkeys(cases, LEFT_OUT))
        return replace(source, splits=splits)


def _stated_splits(listings: Iterable[Listing]) -> set[str]:
    """Return the splits under which the listings have rows, whether or not these name a case."""
    splits: set[str] = set()
    for listing in listings:
        splits.update(filter(None, listing.splits))
    return splits


def _are_plain(listings: Iterable[Listing]) -> bool:
    return all(listing.is_plain for listing in listings)


def _is_declared(source: Source) -> bool:
    """Return whether a source stands in a file whose purpose is known."""
    if source.is_own:
        return True
    path = source.paths[0]
    return is_named_labels(path) or path.name == WHOLE_TABLE


def _has_both_sides(source: Source, listings: Sequence[Listing]) -> bool:
    """Return whether a source has rows for training, and rows that it holds out."""
    stated = _stated_splits(listings)
    if stated.isdisjoint(HELD_OUT):
        return False
    return Split.TRAINING in stated or bool(source.cases_in(Split.UNDECIDED))


def _doubt_without_cases(source: Source, listings: Sequence[Listing]) -> Doubt | None:
    """Return the doubt about a source that names no case, or None if it can be ignored."""
    if not source.absent:
        return None
    holds_out = not set(source.absent.values()).isdisjoint(HELD_OUT)
    if not holds_out and not source.is_own:
        # It was to keep nobody from training, so nothing is lost.
        return None
    if _are_plain(listings):
        return Doubt.NO_CASE
    identifiers = [name for name in source.absent if re.search(r"\d", name)]
    are_identifiers = 2 * len(identifiers) > len(source.absent)
    if are_identifiers and len(_stated_splits(listings)) > 1:
        # Identifiers under several splits look like a split, whatever the file is called.
        return Doubt.NO_CASE
    return None


def _doubt_without_training(source: Source, listings: Sequence[Listing]) -> Doubt | None:
    """Return the doubt about a source that holds out every case, or None if the site is plainly meant for tests."""
    if _is_declared(source) and _are_plain(listings):
        return None
    if _has_both_sides(source, listings) and not source.contradicted:
        # The lists cover a whole study, whose training cases are at other sites.
        return None
    return Doubt.ALL_CASES


def _possible_names(source: Source, listings: Sequence[Listing]) -> set[str]:
    """Return the cells and words of a source's files that could be further names of cases."""
    cells: Counter[str] = Counter()
    for listing in listings:
        if listing.header[-1]:
            # The header says what the further cells are.
            continue
        for row in listing.rows:
            cells.update(row[1:])
    # A repeated cell is a class.
    texts = {cell for cell, count in cells.items() if count == 1}
    for path in source.paths:
        if format_of(path) in TEXT_ENDINGS:
            words = re.findall(r"\w[\w.%/\\-]*\w", read_plain_text(path))
            texts.update(word for word in words if not SHORT_NUMBER.fullmatch(word))
    return texts
