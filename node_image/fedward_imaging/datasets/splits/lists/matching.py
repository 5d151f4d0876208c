"""Find the cases that a list names, although it may have been written for other folders or another format."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from functools import cached_property
from pathlib import Path

from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.names import normal_name, stem_of
from fedward_imaging.datasets.parsing.split_names import folder_split, is_container
from fedward_imaging.datasets.parsing.words import Words, folders_of, words_of
from fedward_imaging.datasets.splits.lists.listings import Listing
from fedward_imaging.datasets.splits.patient_folders import is_class_of
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.row_index import RowIndex
from fedward_imaging.io.formats import ending_of
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.identifiers import caseless, loose, without_special_letters
from fedward_protocol.datasets.name_index import PATIENT, has_role
from fedward_protocol.datasets.opt_outs import SHORT_NUMBER
from fedward_protocol.splits import Split

Found = frozenset[int]
"""Positions among the cases."""

_ENDINGS = re.compile(r"(\.[A-Za-z]\w{1,3})+$")
_FIRST_CHANNEL = "_0000"
"""The suffix of a case's first image in nnU-Net's layout."""
_MAX_CATEGORIES = 20


class CaseFinder:
    """Looks names up as labels.csv does, and then by the end of a path, by the start of a name, and by its number.

    Args:
        root: The dataset's folder.
        cases: The cases with their patients.
        files: All files of the dataset.
    """

    def __init__(self, root: Path, cases: Sequence[Case], files: Sequence[Path]) -> None:
        self.root = root
        self.cases = cases
        self._files = files
        self._index = RowIndex(root, cases)
        self._found: dict[tuple[str, bool], Found] = {}

    def find(self, name: str, *, is_patient: bool = False) -> Found:
        """Return the cases of a file, a case, a folder or a patient."""
        if not name:
            return Found()
        key = (name, is_patient)
        if key not in self._found:
            matches = self._look_up(name, is_patient=is_patient)
            if not matches and (plain := without_special_letters(_stem(name))):
                matches = Found(self._by_plain_letters.get(plain, ()))  # one of the two files has another encoding
            if self._is_category(name, matches):
                matches = Found()
            self._found[key] = matches
        return self._found[key]

    def match(self, listing: Listing, scan_column: str = "") -> list[tuple[str, Found]]:
        """Return each row's name and cases, by the column that tells most cases apart; [] if no column holds names."""
        best_rows: list[tuple[str, Found]] = []
        best_count = -1
        for column in name_columns(listing, scan_column):
            # Numbers may only count the rows, so they are not tried once another column has matched.
            if best_count > 0 and _are_numbers(listing.cells(column)):
                break
            rows = self._match_column(listing, column)
            count = len({matches for _, matches in rows if matches})
            if count > best_count:
                best_rows = rows
                best_count = count
            if count >= min(len(self.cases), len(rows)):
                break  # every row or every case is matched
        return best_rows

    def _match_column(self, listing: Listing, column: int) -> list[tuple[str, Found]]:
        # A list without a header may be named after what it holds, as test_patients.txt is.
        heading = listing.header[column] or listing.path.stem
        is_patient = any(has_role(word.rstrip("s"), PATIENT) for word in (heading, *words_of(heading)))
        rows = []
        for name, split in zip(listing.cells(column), listing.splits, strict=True):
            matches = self.find(name, is_patient=is_patient)
            matches = self._disambiguate(matches, split, listing.path.parent)
            rows.append((name, self._without_training_namesakes(matches, name, split)))
        return rows

    def is_image(self, name: str) -> bool:
        """Return whether any image file or its folder has this name, even if it belongs to no case."""
        return _stem(name) in self._image_names

    def folder_split(self, position: int) -> Split | None:
        """Return the split that a case's folders are named after."""
        return folder_split(self._folders[position])

    def _look_up(self, name: str, *, is_patient: bool) -> Found:
        """Try the readings of a name from the strictest to the loosest, and return the first that matches."""
        if not is_patient and (positions := self._by_name.get(normal_name(name))):
            return Found(positions)
        if matches := self._index.find(name, is_patient=is_patient):
            return matches

        # The list may have been written for another format, so the file's endings are dropped.
        parts = re.split(r"[/\\]+", _ENDINGS.sub("", name).strip("/\\"))
        if len(parts) > 1:
            return self._look_up_path(parts)

        # MIMIC-CXR's tables omit the letter of a folder such as s50414267.
        is_long_number = name.isdecimal() and not SHORT_NUMBER.fullmatch(name)
        if is_long_number and (matches := self._index.find(name, is_loose=True)):
            return matches

        (stem,) = parts
        if matches := self._index.find(stem):
            return matches
        key = loose(stem.removesuffix(_FIRST_CHANNEL))
        if positions := self._by_start.get(key):
            return Found(positions)

        # The lists of Synapse have case0008 for img0008.
        title, _, number = key.partition(" ")
        if title in self._unused_titles:
            key = number
        return Found(self._by_number.get(key, ()))

    def _look_up_path(self, parts: Sequence[str]) -> Found:
        """Drop the folders of another computer from a path, until the rest names exactly one case."""
        for start in range(len(parts)):
            matches = self._find_path(parts[start:])
            if not matches:
                continue
            # The dropped folder must not be one that tells cases apart: P7/ct is not P8/ct, nor benign/1 malignant/1.
            if start > 0 and _name_pattern(parts[start - 1]) in self._telling_folders:
                return Found()
            # Likewise, test/1 is not train/1.
            stated_split = folder_split(parts[:-1])
            if stated_split is not None:
                fitting = (stated_split, None)
                matches = Found(position for position in matches if self.folder_split(position) in fitting)
            if len(matches) != 1:
                return Found()
            return matches
        # The file is unknown, but its folder may be a case.
        return Found(self._by_name.get(parts[-2], ()))

    def _find_path(self, parts: Sequence[str]) -> Found:
        """Return the cases with a file whose path ends in these parts."""
        path = "/".join(parts)
        if matches := self._index.find(path):
            return matches
        if matches := self._index.find(path.removesuffix(_FIRST_CHANNEL)):
            return matches

        # Compare as loosely as a bare name: COVID-CT lists 10%0.jpg, which a copy has renamed to 10_0.jpg.
        # The leading spaces make the comparison begin at a word.
        ending = f" {loose(path)}"
        positions = set()
        for position in self._by_start.get(loose(parts[-1]), ()):
            for file in self.cases[position].image_files:
                if f" {loose(stem_of(str(file)))}".endswith(ending):
                    positions.add(position)
        return Found(positions)

    def _is_category(self, name: str, matches: Found) -> bool:
        """Return whether a name that fits several patients is that of a class, of the study or of a general folder."""
        patients = {self.cases[position].patient or self.cases[position].name for position in matches}
        if len(patients) < 2:
            return False
        if len(matches) == len(self.cases):
            return True
        # A word without digits that fits over a quarter of all cases identifies nobody.
        if not re.search(r"\d", name) and 4 * len(matches) > len(self.cases):
            return True
        return is_class_of(self.cases[min(matches)], name)

    def _disambiguate(self, matches: Found, split: Split | None, list_folder: Path) -> Found:
        """Choose among equal names, which occur if each split or each centre numbers its scans from 1."""
        patients = {self.cases[position].patient or position for position in matches}
        if len(patients) < 2:
            return matches

        # A centre's list is about the cases in its own folder.
        if below_list := Found(position for position in matches if self._lies_below(position, list_folder)):
            matches = below_list
        if in_listed_split := Found(position for position in matches if self.folder_split(position) == split):
            return in_listed_split
        # A list usually divides only the cases outside the test folder.
        if outside_test := Found(position for position in matches if self.folder_split(position) != Split.TEST):
            return outside_test
        return matches

    def _lies_below(self, position: int, folder: Path) -> bool:
        return any(folder in path.parents for path in self.cases[position].files)

    def _without_training_namesakes(self, matches: Found, name: str, split: Split | None) -> Found:
        """Drop the training cases if a held-out name belongs to a scan in that split's folder, which is no case.

        Such a scan, for example one without a mask, is what the list means, and not train/1 of the same name.
        """
        if matches and split in (Split.VALIDATION, Split.TEST) and (split, _stem(name)) in self._unused_scans:
            return Found(position for position in matches if self.folder_split(position) != Split.TRAINING)
        return matches

    @cached_property
    def _folders(self) -> list[Words]:
        """The folders between the dataset's root and each case's first file."""
        return [folders_of(self.root, case.files[0]) if case.files else () for case in self.cases]

    @cached_property
    def _telling_folders(self) -> set[str]:
        """The patterns of the folders that only some cases lie in, such as those of patients and classes."""
        folders_of_cases = [set(folders) for folders in self._folders if folders]
        if not folders_of_cases:
            return set()
        first, *others = folders_of_cases
        not_shared = first.union(*others) - first.intersection(*others)
        return {_name_pattern(folder) for folder in not_shared if not is_container(folder)}

    @cached_property
    def _unused_titles(self) -> set[str]:
        """The words that a list may put before a number, and with which no name of this dataset begins."""
        first_words = {key.partition(" ")[0] for key in self._by_start}
        return {"case", "patient", "subject"} - first_words

    @cached_property
    def _by_name(self) -> dict[str, set[int]]:
        index = defaultdict(set)
        for position, case in enumerate(self.cases):
            index[normal_name(case.name)].add(position)
        return index

    @cached_property
    def _by_start(self) -> dict[str, set[int]]:
        return self._index_starts(loose)

    @cached_property
    def _by_plain_letters(self) -> dict[str, set[int]]:
        return self._index_starts(without_special_letters)

    def _index_starts(self, key: Callable[[str], str]) -> dict[str, set[int]]:
        """Index the cases by their patient, aliases and folders, and by the first words of their names and files."""
        index = defaultdict(set)
        for position, case in enumerate(self.cases):
            names = {case.patient or case.name, *case.aliases, *self._folders[position]}
            file_stems = {stem_of(path.name) for path in case.image_files}
            for full_name in {case.name, *file_stems}:
                words = words_of(full_name)
                for length in range(1, len(words) + 1):
                    names.add(" ".join(words[:length]))
            for name in names:
                index[key(name)].add(position)
        return index

    @cached_property
    def _by_number(self) -> dict[str, set[int]]:
        """The cases by the first number in which their names differ: 2 for IXI002-Guys-0828, and 7 for BraTS20_007."""
        names = [loose(case.name).split() for case in self.cases]
        start = _first_difference(names)
        index: dict[str, set[int]] = {}
        prefixes: dict[str, list[str]] = {}
        for position, words in enumerate(names):
            place = next((place for place in range(start, len(words)) if words[place].isdecimal()), None)
            if place is None:
                continue
            number = words[place]
            prefix = words[:place]
            if prefixes.setdefault(number, prefix) != prefix:
                return {}  # with benign_1 and malignant_1, the numbers identify nobody
            index.setdefault(number, set()).add(position)
        return index

    @cached_property
    def _image_names(self) -> set[str]:
        """The stems of all image files, and of the folders that hold them."""
        names: set[str] = set()
        for path in self._files:
            if ending_of(path.name):
                names.update(_stem(name) for name in path.parts[-2:])
        return names

    @cached_property
    def _unused_scans(self) -> set[tuple[Split | None, str]]:
        """The folder's split and the stem of each image file that belongs to no case."""
        used: set[Path] = set()
        for case in self.cases:
            used.update(case.files)
        scans = set()
        for path in self._files:
            if path not in used and ending_of(path.name):
                split = folder_split(folders_of(self.root, path))
                scans.add((split, _stem(path.name)))
        return scans


def name_columns(listing: Listing, scan_column: str = "") -> list[int]:
    """Return the columns that may name cases, the likeliest first. Row numbers, ages and classes are not among them."""
    header = listing.header
    if scan_column:
        declared = [column for column, heading in enumerate(header) if class_name(heading) == class_name(scan_column)]
        if declared:
            return declared

    # The distinct values of each column, except for empty columns and the one that gives the splits.
    values = {}
    for column, heading in enumerate(header):
        distinct = set(listing.cells(column)) - {""}
        if distinct and heading != (listing.column or None):
            values[column] = distinct

    # A column with few distinct values holds classes, unless its heading says that it names cases or patients.
    max_categories = min(len(listing.rows) / 2, _MAX_CATEGORIES)
    varied = [column for column in values if len(values[column]) > max_categories]
    identifiers = []
    for column in values:
        if columns.is_identifier(header[column]) and (column in varied or columns.is_key(header[column])):
            identifiers.append(column)

    # A list of one column holds names, however few.
    others = list(values) if len(values) == 1 else varied
    numeric = {column for column in values if _are_numbers(values[column])}
    texts = [column for column in dict.fromkeys(identifiers + others) if column not in numeric]
    numbers = [column for column in identifiers if column in numeric]
    if any(column in identifiers or ending_of(min(values[column])) for column in texts):
        # Beside a column of names or files, a numeric ID may only count the rows, unless it is the patient's.
        numbers = [column for column in numbers if has_role(header[column], PATIENT)]
    elif not numbers:
        # Without any identifier, the first varied column is tried. Later ones hold ages and other measurements.
        first = next((column for column in varied if not _is_row_index(header, column)), None)
        if first is not None and first in numeric:
            numbers = [first]
    return sorted(texts + numbers, key=lambda column: (column in numeric, -len(values[column])))


def _is_row_index(header: Sequence[str], column: int) -> bool:
    """Return whether a table has headings, and this column's is one that pandas gives its index."""
    return any(header) and re.fullmatch(r"(?i)|index|idx|unnamed.*", header[column]) is not None


def _first_difference(names: Sequence[Sequence[str]]) -> int:
    """Return the place of the first word in which names differ; 0 if they agree as far as the shortest goes."""
    for place, words in enumerate(zip(*names, strict=False)):
        if len(set(words)) > 1:
            return place
    return 0


def _are_numbers(cells: Iterable[str]) -> bool:
    """Return whether all cells are empty, decimal fractions, or integers that are too short to be surely an ID."""
    return all(re.fullmatch(r"-?\d{0,4}|-?\d*[.,]\d+", cell) for cell in cells)


def _stem(name: str) -> str:
    """Return the last part of a path without its endings, its case, and nnU-Net's suffix."""
    file_name = re.split(r"[/\\]", name)[-1]
    return caseless(_ENDINGS.sub("", file_name)).removesuffix(_FIRST_CHANNEL)


def _name_pattern(name: str) -> str:
    """Return a name with each number replaced by 0, so that P7 and P8 have the same pattern."""
    return re.sub(r"\d+", "0", caseless(name))
