"""Search a dataset's files for those that put its cases under train, val or test, and decide which are followed.

`_Search._verdict` has the rule. Add no exception there for a new wording or format, because "splitFrom" decides those.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from pathlib import Path

from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.description import DESCRIPTION, SPLIT, own_keys
from fedward_imaging.datasets.parsing import split_names
from fedward_imaging.datasets.parsing.documents import (
    PROSE_ENDINGS,
    TEXT_TABLES,
    folders_towards,
    format_of,
    lies_near,
    title_of,
)
from fedward_imaging.datasets.parsing.split_names import plain_split_of, split_of
from fedward_imaging.datasets.parsing.table import TableFile, is_named_labels
from fedward_imaging.datasets.parsing.words import folders_of, relative_path
from fedward_imaging.datasets.refusals import ExplainedError
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.splits.lists.contents import (
    Document,
    UnreadableError,
    json_document,
    numbers_in,
    read_document,
    table_document,
    words_in,
)
from fedward_imaging.datasets.splits.lists.listings import Listing, Wording, is_plain_name, listings_in
from fedward_imaging.datasets.splits.lists.matching import CaseFinder
from fedward_imaging.datasets.tables import columns
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.name_index import has_role
from fedward_protocol.datasets.opt_outs import SHORT_NUMBER
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import HELD_OUT_SPLITS, Split

_WHOLE_TABLE = "meta.csv"
"""TotalSegmentator's table. Unlike other tables, it leaves out the cases for which it has no row."""
_CLUE = re.compile(r"train|test|val(?!ue)|h[eo]ld.?out|fold(?!er)|split|partition|\bts\b")
_NUMBERS_UNDER_KEY = re.compile(r"""\b([A-Za-z_]{1,40})["']?\s*[:=]\s*([\[-][-\d\s,"']+|\d+(?:, *\d+)+)(?![.\d])""")
"""Matches a list such as "test: [3, 4]", in which even short numbers may be cases."""
_TRAINABLE = (Split.TRAINING, Split.UNDECIDED)


class Verdict(Enum):
    """What becomes of a source. Those after the first two stop the site, and their values end the refusal's cause."""

    FOLLOWED = auto()
    INCIDENTAL = auto()
    """It has a word for a split, but may have any purpose. It gets a warning if it would hold out a training case."""
    OTHER_FORM = "is in a form that is not read"
    CODED = "has codes instead of train, val and test"
    COHORTS = "has several cohorts for one split, of which one may be meant as the test"
    NO_CASE = "names no case of the dataset"
    ALL_CASES = "holds out every case"
    STRAY = "lies in a sub-folder and covers only some of the cases"


_NEVER_FOLLOWED = {Wording.CODED: Verdict.CODED, Wording.COHORTS: Verdict.COHORTS, Wording.OUTPUT: Verdict.INCIDENTAL}
"""The verdicts on the wordings that count only if dataset.json chooses them."""


@dataclass(frozen=True, slots=True)
class Source:
    """One statement of a split, such as train.txt with test.txt, a table's column, or one fold.

    Attributes:
        group: What tells it from other sources. The groups of folds differ only in a number.
        splits: The split of each case that it names, by the case's position. UNDECIDED is "trainval".
        column: The heading of the column that holds it, if any.
        is_own: It is in split.json or dataset.json, or dataset.json names it.
        is_complete: It lists the training cases, so that a case in no list is not meant for training.
        absent: The split of each name that fits no case.
        contradicted: The cases that it puts into two splits.
        unplaced: The cases that its file names outside the lists that could be read.
        trains_all: It asks that nobody is drawn for validation.
    """

    group: str
    paths: tuple[Path, ...]
    splits: Mapping[int, Split] = field(default_factory=dict)
    verdict: Verdict = Verdict.FOLLOWED
    column: str | None = None
    is_own: bool = False
    is_complete: bool = False
    absent: Mapping[str, Split] = field(default_factory=dict)
    contradicted: frozenset[int] = frozenset()
    unplaced: frozenset[int] = frozenset()
    trains_all: bool = False

    @property
    def family(self) -> str:
        """What the folds of one cross-validation have in common."""
        return re.sub(r"\d+", "0", self.group)

    def cases_in(self, *splits: Split) -> set[int]:
        return {position for position, split in self.splits.items() if split in splits}

    def restricts(self, cases: Sequence[Case]) -> bool:
        """Return whether the source keeps any labelled case from training, or overrules those that do."""
        unlisted = Split.UNUSED if self.is_complete else Split.TRAINING
        splits = (self.splits.get(position, unlisted) for position, case in enumerate(cases) if case.is_labelled)
        return self.is_own or any(split not in _TRAINABLE for split in splits)


def find_sources(
    snapshot: Snapshot, cases: Sequence[Case], paths: Sequence[Path], read_with_cases: Collection[Path]
) -> list[Source]:
    """Return what the documents `paths` say about the split, each source with its verdict.

    `read_with_cases` are the tables, and perhaps dataset.json, that have already given the cases their splits.

    Raises:
        RefusedError: MALFORMED if the names in a list may be misread, because of its encoding or a formula.
    """
    return _Search(snapshot, cases, read_with_cases).sources(paths)


def _read(path: Path, needs_clue: bool) -> Document | None:
    try:
        return read_document(path, _CLUE if needs_clue else None)
    except UnreadableError:
        return None


def _refuse_flaw(path: Path, document: Document | None) -> None:
    if document and document.flaw:
        cause, remedy = document.flaw
        raise ExplainedError(Reason.MALFORMED, f"a list of a split {cause}", f"{path.name} {cause}", remedy)


class _Search:
    def __init__(self, snapshot: Snapshot, cases: Sequence[Case], read_with_cases: Collection[Path]) -> None:
        self._snapshot = snapshot
        self._root = snapshot.root
        self._description = snapshot.description
        self._cases = cases
        self._read_with_cases = read_with_cases
        self._finder = CaseFinder(snapshot.root, cases, snapshot.files)
        self._column = self._description.columns.get("split", "")
        self._labelled = {position for position, case in enumerate(cases) if case.is_labelled}
        self._way = folders_towards(snapshot.root, (path for case in cases for path in case.image_files))

    def sources(self, paths: Sequence[Path]) -> list[Source]:
        documents = {path: self._document(path) for path in paths}
        groups = defaultdict(list)
        for path, document in documents.items():
            for listing in self._listings(path, document):
                groups[listing.group, listing.wording is Wording.OUTPUT].append(listing)
        found = list(map(self._source, groups.values()))
        sources = []
        of_file = defaultdict(list)
        for source, listings in zip(found, groups.values(), strict=True):
            if verdict := self._verdict(source, listings, found):
                sources.append(replace(self._without_withheld_labels(source), verdict=verdict))
                for listing in listings:
                    if verdict is not Verdict.INCIDENTAL or (
                        listing.wording is Wording.PLAIN and self._is_near(listing.path)
                    ):
                        _refuse_flaw(listing.path, documents[listing.path])
                    of_file[listing.path].append((sources[-1], listing))
        for path, document in documents.items():
            if document is None:
                sources += self._unreadable(path)
            elif document.text:
                sources += self._unread_part(path, document, of_file[path])
        return sources

    def _document(self, path: Path) -> Document | None:
        """Return a file's content, or None if it cannot be read."""
        if path == self._description.path:
            # "validationFold" and a label that is named "test" are no lists.
            settings = own_keys() | {"patients", "labels", "targets", "modality", "channel_names"}
            return json_document({key: own for key, own in self._description.document.items() if key not in settings})
        name = self._name(path).name
        is_named = split_of(name) or split_names.mentions_split(name) or self._column or self._description.split_from
        if path.suffix.lower() in TEXT_TABLES:
            with suppress(RefusedError, UnreadableError):  # a damaged table is still searched as far as it goes
                text = self._snapshot.read(TableFile, path).text
                return table_document(text, format_of(path), None if is_named else _CLUE)
        return self._snapshot.read(_read, path, not is_named)

    def _name(self, path: Path) -> Path:
        """Return the path that names a file's split: lists/test/ids.txt counts as lists/test_ids."""
        name = Path(relative_path(self._root, path)).with_name(title_of(path))
        if split_of(name.name) or not split_names.split_named(name.parent.name):
            return name
        if re.search(r"\d", name.name) and not split_names.is_plain(name.name):
            # A file such as test/case_7.txt describes one case.
            return name
        if not is_named_labels(path) and any(path.parent in image.parents for image in self._snapshot.images):
            # The folder already gives its scans their split, and its other files may be about anything.
            return name
        return Path(f"{name.parent}_{name.name}")

    def _listings(self, path: Path, document: Document | None) -> list[Listing]:
        if not (document and document.blocks) or document.is_foreign:
            return []
        name = self._name(path)
        listings = [each for block in document.blocks for each in listings_in(block, path, name, self._column)]
        if chosen := list(filter(self._is_chosen, listings)):
            return chosen
        if self._is_own(path):
            # A column of comments in a declared file counts only if the file holds nothing else.
            listings = [
                each for each in listings if each.wording is not Wording.MIXED or each.column is None
            ] or listings
        return list(filter(self._is_new, listings))

    def _is_own(self, path: Path) -> bool:
        """Return whether a file is the dataset's split.json or dataset.json, or "splitFrom" names it."""
        is_at_top = path.parent in (self._root, self._description.folder)
        is_named = path.name == DESCRIPTION or path.name.lower().startswith(SPLIT)
        return bool(self._description.split_from) or (is_at_top and is_named)

    def _is_near(self, path: Path) -> bool:
        """Return whether a file may stop the site even if it names no case."""
        return self._is_own(path) or lies_near(path, self._way)

    def _is_chosen(self, listing: Listing) -> bool:
        """Return whether a listing is the column that dataset.json names in "splitColumn"."""
        return bool(self._column) and class_name(listing.column or "") == class_name(self._column)

    def _is_new(self, listing: Listing) -> bool:
        """Return whether a listing adds to what was read together with the cases."""
        if self._description.split_from or listing.path not in self._read_with_cases:
            return True
        if listing.path == self._description.path:
            # Its records and paths are the cases themselves, so only a list of bare names is new.
            return not (any(listing.header) or re.search(r"[/\\]", listing.rows[0][0]))
        if listing.column is None:
            return False
        return listing.wording is Wording.COHORTS or not has_role(listing.column, columns.SPLIT)

    def _source(self, listings: Sequence[Listing]) -> Source:
        """Match the listings of one group with the cases."""
        first = listings[0]
        named: dict[int, set[Split]] = defaultdict(set)
        absent: dict[str, Split] = {}
        for listing in listings:
            for (name, found), split in zip(self._match(listing), listing.splits, strict=False):
                if name and split:
                    for position in found:
                        named[position].add(split)
                    if not (found or self._finder.is_image(name)):
                        absent[name] = split
        self._drop_repeated_test_numbers(named)
        if "0" in absent and self._counts_rows(listings):
            named.clear()
            absent = {"0": Split.TEST}
        source = Source(
            first.group,
            tuple(dict.fromkeys(listing.path for listing in listings)),
            # "trainval" stands beside the lists that divide it.
            {position: min(own - {Split.UNDECIDED}, default=Split.UNDECIDED) for position, own in named.items()},
            column=first.column,
            is_own=self._is_own(first.path) or self._is_chosen(first),
            absent=absent,
            contradicted=frozenset(position for position, own in named.items() if _are_contradictory(own)),
        )
        source = replace(source, is_complete=self._lists_training(source, listings))
        if first.path.name == DESCRIPTION and source.splits and _stated(listings) == {Split.TRAINING}:
            # The Decathlon lists all labelled cases under "training", which must not overrule a list of test cases.
            return replace(source, is_own=False)
        return source

    def _drop_repeated_test_numbers(self, named: dict[int, set[Split]]) -> None:
        """Ignore a list of test cases that only fits cases of the training folder, which another list names too.

        TN3K's test scans repeat the numbers of its training folder, and a site may lack them.
        """
        tested = [position for position, own in named.items() if Split.TEST in own]
        if all(len(named[at]) > 1 and self._finder.folder_split(at) is Split.TRAINING for at in tested):
            for position in tested:
                named[position].remove(Split.TEST)

    def _counts_rows(self, listings: Sequence[Listing]) -> bool:
        """Return whether the names count the rows of another table from 0, as in Derm7pt's test_indexes.csv."""
        if re.search(r"index|indices|idx", listings[0].group.lower()):
            return True
        cells = {cell for listing in listings for row in listing.rows for cell in row}
        return cells >= set(map(str, range(len(self._cases))))

    def _lists_training(self, source: Source, listings: Sequence[Listing]) -> bool:
        """Return whether a source lists all training cases, so that a case which it omits must not be trained on."""
        if source.column is not None and listings[0].path.name != _WHOLE_TABLE:
            # A case without a row has no split, like one with an empty cell.
            return False
        if source.is_own and Split.TRAINING in _stated(listings):
            return True
        if not source.cases_in(*_TRAINABLE):
            return False
        if source.is_own or source.cases_in(*HELD_OUT_SPLITS):
            return True
        return self._are_most(source.splits) and not listings[0].has_details

    def _verdict(self, source: Source, listings: Sequence[Listing], found: Sequence[Source]) -> Verdict | None:
        """Follow a source that is plainly named as a split, or divides most cases. Return None to ignore it."""
        wording = max(listing.wording for listing in listings)
        path = source.paths[0]
        is_declared = source.is_own or is_named_labels(path) or path.name == _WHOLE_TABLE
        if wording is Wording.OUTPUT and (is_declared or path in self._read_with_cases):
            # The table of the cases may have a score among its columns.
            wording = Wording.PLAIN if _has_both_sides(source, listings) or source.is_own else Wording.MIXED
        if not source.splits:
            return self._verdict_without_cases(source, listings, wording)
        if source.is_own and (self._description.split_from or wording is not Wording.MIXED):
            return Verdict.FOLLOWED
        if wording in _NEVER_FOLLOWED:
            return _NEVER_FOLLOWED[wording]
        is_plain = wording is Wording.PLAIN
        if self._labelled <= source.cases_in(*HELD_OUT_SPLITS):
            # The lists of a whole study may have their training cases at other sites.
            if (is_declared and is_plain) or _has_both_sides(source, listings):
                return Verdict.FOLLOWED
            return Verdict.ALL_CASES if is_plain or source.cases_in(Split.TEST) else Verdict.INCIDENTAL
        is_named = (is_plain or source.is_own or listings[0].is_headed) and not self._is_ambiguous(source, listings)
        is_chosen_fold = self._is_among_chosen_folds(source, found)
        if not (is_named or is_chosen_fold or self._divides_dataset(source, listings, found)):
            return Verdict.INCIDENTAL
        if is_declared or is_chosen_fold or path in self._read_with_cases or not self._is_stray(source, found):
            return Verdict.FOLLOWED
        return Verdict.STRAY

    def _verdict_without_cases(self, source: Source, listings: Sequence[Listing], wording: Wording) -> Verdict | None:
        """Judge a source that gives no case a split, because it has only codes, or its names fit no case."""
        names: Collection[str] = source.absent
        verdict = Verdict.NO_CASE
        if not _stated(listings):
            rows = [row for listing in listings for row in self._match(listing)]
            if source.is_own or any(found for _, found in rows):
                return Verdict.CODED
            names = [name for name, _ in rows if name]
            verdict = Verdict.CODED
        elif not names or (set(source.absent.values()).isdisjoint(HELD_OUT_SPLITS) and not source.is_own):
            # It was to keep nobody from training, so nothing is lost.
            return None
        # A test.txt with a few words is a note.
        are_identifiers = 2 * sum(bool(re.search(r"\d", name)) for name in names) > len(names)
        path = source.paths[0]
        if self._is_prose(path):
            return None
        is_split = wording is Wording.PLAIN or verdict is Verdict.CODED
        if is_split and are_identifiers and self._is_near(path):
            return verdict
        if wording is Wording.PLAIN or (are_identifiers and len(_stated(listings)) > 1):
            return Verdict.INCIDENTAL
        return None

    def _match(self, listing: Listing) -> list[tuple[str, frozenset[int]]]:
        return self._finder.match(listing, self._description.columns.get("scan", ""))

    def _is_ambiguous(self, source: Source, listings: Sequence[Listing]) -> bool:
        """Return whether a source may rather call most scans "valid", or give a few counts or codes."""
        if self._are_most(source.splits):
            return not source.cases_in(*_TRAINABLE) and self._are_most(source.cases_in(Split.VALIDATION))
        first = listings[0]
        if any(map(columns.is_identifier, first.header)):
            return False
        if len(first.header) == 1 and split_names.split_within(title_of(first.path)):
            # A file such as test.txt with one number on each line is a list of cases.
            return False
        names = [name for listing in listings for name, _ in self._match(listing) if name]
        return all(map(SHORT_NUMBER.fullmatch, names))

    def _divides_dataset(self, source: Source, listings: Sequence[Listing], found: Sequence[Source]) -> bool:
        """Return whether lists divide most cases into training and held-out ones, perhaps with further lists."""
        if source.column is not None or not _has_both_sides(source, listings):
            return False
        covered = set(source.splits)
        # COVID-CT divides each class by itself, in lists such as trainCT_NonCOVID.txt and testCT_NonCOVID.txt.
        for other in found:
            if other.is_complete and source.splits.keys().isdisjoint(other.splits):
                covered.update(other.splits)
        return self._are_most(covered)

    def _is_among_chosen_folds(self, source: Source, found: Sequence[Source]) -> bool:
        fold = self._description.fold
        if fold is None:
            return False
        return any(fold in map(int, re.findall(r"\d+", each.group)) for each in found if each.family == source.family)

    def _is_stray(self, source: Source, found: Sequence[Source]) -> bool:
        """Return whether a list in a sub-folder may be left over from an experiment, as runs/debug/val.txt is."""
        home = source.paths[0].parent
        if home in (self._root, self._description.folder):
            return False
        if any(home in path.parents for case in self._cases for path in case.image_files):
            return False
        covered: set[int] = set()
        for other in found:
            # The lists of a published split may each cover one class, one centre or one fold.
            if other.paths[0].parent.parent == home.parent:
                covered.update(other.splits)
        if self._are_most(covered):
            return False
        return source.is_complete or not split_names.is_place_of_lists(folders_of(self._root, source.paths[0]))

    def _are_most(self, positions: Iterable[int]) -> bool:
        return 2 * len(self._labelled.intersection(positions)) > len(self._labelled)

    def _without_withheld_labels(self, source: Source) -> Source:
        """Leave out a split whose labels are withheld, as in BraTS, so that labelled patients are drawn instead."""
        if source.is_own:
            return source
        splits = dict(source.splits)
        for cases in map(source.cases_in, HELD_OUT_SPLITS):
            if self._labelled.isdisjoint(cases):
                splits.update(dict.fromkeys(cases, Split.UNUSED))
        return replace(source, splits=splits)

    def _is_prose(self, path: Path, text: str = "") -> bool:
        """Return whether a file is a README, a paper or a script, which never stops a site."""
        is_note = format_of(path) in PROSE_ENDINGS or path.name.lower().startswith("readme") or text.startswith("#!")
        return is_note and not self._is_own(path)

    def _unreadable(self, path: Path) -> Iterator[Source]:
        """Yield a source for a file that cannot be read, if its name promises a split."""
        title = title_of(path)
        is_prose = self._is_prose(path)
        # A page such as evaluation.md is a part of many manuals.
        is_held_out = plain_split_of(title) in HELD_OUT_SPLITS and (is_plain_name(title) or not is_prose)
        if split_names.mentions_split(title) or is_held_out:
            is_split = split_names.is_plain(title) and self._is_near(path) and not is_prose
            verdict = Verdict.OTHER_FORM if is_split else Verdict.INCIDENTAL
            promised = {title: split_of(title) or Split.UNUSED}
            yield Source(path.name, (path,), verdict=verdict, is_own=self._is_own(path), absent=promised)

    def _unread_part(self, path: Path, document: Document, read: Sequence[tuple[Source, Listing]]) -> Iterator[Source]:
        """Yield a source for a file that holds a split, and names cases outside the lists that were `read` in it."""
        name = self._name(path)
        verdict: Verdict | None = Verdict.OTHER_FORM
        if read and not any(_may_miss_names(*each) for each in read):
            return
        if not (read or self._description.split_from):
            verdict = None if format_of(path) in TEXT_TABLES else _verdict_of_text(name.name, document)
        if verdict is None:
            return
        words = words_in(re.sub(r"(?m)#.*", "", document.text) if read else document.text)
        if document.is_foreign:
            words |= self._listed_numbers(name.name, document.text)
        placed = {position for source, _ in read for position in source.splits}
        named = [found for found in map(self._cases_called, words) if placed.isdisjoint(found)]
        unplaced = frozenset().union(*named) & self._labelled
        is_prose = self._is_prose(path, document.text)
        is_output = any(map(split_names.names_output, name.parts)) and not (read or self._is_own(path))
        if is_prose and not self._are_most(unplaced):
            # A note may name a few cases as examples, so only a line such as "test: a, b" counts.
            unplaced &= self._held_out_by_lines(document.text)
        if unplaced:
            verdict = Verdict.INCIDENTAL if is_prose or is_output else verdict
            yield Source(path.name, (path,), verdict=verdict, is_own=self._is_own(path), unplaced=unplaced)

    def _held_out_by_lines(self, text: str) -> frozenset[int]:
        lines = (line.partition(":") for line in text.splitlines())
        lists = [names for key, _, names in lines if plain_split_of(key.strip("-*• \t")) in HELD_OUT_SPLITS]
        return frozenset().union(*map(self._cases_called, words_in("\n".join(lists))))

    def _listed_numbers(self, title: str, text: str) -> set[str]:
        """Return the short numbers in a file that are more likely cases than sizes or counts."""
        numbers = numbers_in(text)
        named = frozenset().union(*map(self._finder.find, numbers))
        # A file such as train_config.yaml has keys for its settings.
        is_list = plain_split_of(title) or (split_of(title) and not re.search(r"[:=]", text))
        if is_list or split_names.mentions_split(title) or self._are_most(named):
            return numbers
        listed: set[str] = set()
        for key, items in _NUMBERS_UNDER_KEY.findall(text):
            own = re.findall(r"\d+", items)
            is_size = len(own) > 1 and len(set(own)) == 1
            is_about_cases = plain_split_of(key) in HELD_OUT_SPLITS or (split_of(title) and columns.is_identifier(key))
            if is_about_cases and not is_size:
                listed.update(own)
        return listed

    def _cases_called(self, word: str) -> frozenset[int]:
        """Return the cases of a word in a text of unknown form, unless it only names a folder such as valid/images."""
        name = re.split(r"[/\\]", word.rstrip("/\\"))[-1]
        found = frozenset() if split_names.is_container(name) else self._finder.find(word)
        return found if len(found) == 1 or re.search(r"\d", name) else frozenset()


def _are_contradictory(splits: Collection[Split]) -> bool:
    """Return whether one case cannot have all these splits. "trainval" agrees with training and with validation."""
    agreeing = {Split.UNUSED} if Split.TEST in splits else {Split.UNUSED, Split.UNDECIDED}
    return len(set(splits) - agreeing) > 1


def splits_by_case(sources: Iterable[Source]) -> dict[int, set[Split]]:
    """Return the splits that the sources give each case."""
    given = defaultdict(set)
    for source in sources:
        # A source without validation cases leaves their choice among its training cases to others.
        training = Split.TRAINING if source.cases_in(Split.VALIDATION) else Split.UNDECIDED
        for position, split in source.splits.items():
            given[position].add(training if split is Split.TRAINING else split)
    return dict(given)


def disputed_cases(sources: Iterable[Source]) -> set[int]:
    """Return the cases that the sources put into different splits."""
    return {position for position, splits in splits_by_case(sources).items() if _are_contradictory(splits)}


def _stated(listings: Iterable[Listing]) -> set[Split]:
    """Return the splits under which the listings have rows, whether or not these name a case."""
    return {split for listing in listings for split in listing.splits if split and split is not Split.UNUSED}


def _has_both_sides(source: Source, listings: Sequence[Listing]) -> bool:
    """Return whether a source has rows for training, and rows that it holds out."""
    stated = _stated(listings)
    has_training = Split.TRAINING in stated or bool(source.cases_in(Split.UNDECIDED))
    return has_training and not stated.isdisjoint(HELD_OUT_SPLITS)


def _may_miss_names(source: Source, listing: Listing) -> bool:
    """Return whether a further name in the file of a followed listing would show that the file was misread."""
    if source.verdict is not Verdict.FOLLOWED:
        return False
    if not any(listing.header) and len(listing.header) > 1:
        # A line may hold several names.
        return True
    # A table names cases for other purposes too. Beside a list for training, an overlooked case does not train.
    return listing.column is None and not source.cases_in(*_TRAINABLE)


def _verdict_of_text(title: str, document: Document) -> Verdict | None:
    """Judge a file in which no list was read by its name, and by the keys or cells that are just a word for a split."""
    words = [word for word in words_in(document.text) if word.replace("_", "").replace(" ", "").isalpha()]
    splits = set(filter(None, map(plain_split_of, words)))
    if split_names.mentions_split(title) or (document.is_foreign and split_of(title) in HELD_OUT_SPLITS):
        return Verdict.OTHER_FORM
    if plain_split_of(title) and (document.is_foreign or plain_split_of(title) in HELD_OUT_SPLITS):
        return Verdict.OTHER_FORM
    if splits.isdisjoint(HELD_OUT_SPLITS):
        # A list for training alone would leave out the other cases.
        return Verdict.OTHER_FORM if splits and document.is_foreign and is_plain_name(title) else None
    has_split_key = any(has_role(word, columns.SPLIT) or has_role(word, columns.PERHAPS_SPLIT) for word in words)
    is_plain = len(splits) > 1 or has_split_key or is_plain_name(title)
    return Verdict.OTHER_FORM if is_plain else Verdict.INCIDENTAL
