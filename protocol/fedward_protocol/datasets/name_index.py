"""Find the cases that a person's table or list names. labels.csv and the opt-outs both follow these rules."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.identifiers import caseless

NUMBER = "(id|uid|no|nr|num|number|nummer|code)"
FILE = re.compile(r"(image|img|scan|picture|volume)s?(file)?(path|name|id|index)?|file(name|path)?|path")
CASE = re.compile(rf"case(name|{NUMBER})?")
UNSPECIFIC = re.compile("name|id")
PATIENT = re.compile(rf"(patient(en)?|pat|subject|participant){NUMBER}?|pid|mrn")
"""Matches the heading of a patient column. The patterns above match those of a file, a case, and a plain name or ID."""

ROUNDED = re.compile(r"\d([.,]\d+)?E\+\d+")
"""A long number of which a spreadsheet has kept only the first digits."""
_WITH_DECIMALS = re.compile(r"(\d+)[.,]00?")  # 4.000 may be four thousand


def has_role(name: str, role: re.Pattern[str]) -> bool:
    """Return whether a column's name matches the pattern `role`, ignoring case and punctuation.

    For example, "Patient-ID" and "patient_id" both match the pattern for patient columns.
    """
    return role.fullmatch(re.sub(r"[\W_]+", "", class_name(name))) is not None


def without_decimals(cell: str) -> str:
    """Return a name without the decimals that a spreadsheet adds to a number."""
    whole = _WITH_DECIMALS.fullmatch(cell)
    return whole[1] if whole else cell


@dataclass(frozen=True, slots=True)
class Named:
    """The names, patient IDs and files by which a table or an opt-out list can refer to one case.

    Attributes:
        files: the case's paths, relative to the dataset's folder, with forward slashes.
    """

    names: Sequence[str]
    patients: Sequence[str]
    files: Sequence[str]


class NameIndex:
    """Finds the cases that a cell of a table, or a line of an opt-out list, refers to.

    The text may be a case's name, one of its files with or without folders and ending, or a folder.

    Args:
        cases: the cases to search. Every result is a set of positions among them.
        stem_of: removes the ending from a file's name or path.
    """

    def __init__(self, cases: Iterable[Named], stem_of: Callable[[str], str]) -> None:
        self._stem_of = stem_of
        self._by_name: dict[str, set[int]] = defaultdict(set)
        self._by_end_of_path: dict[str, set[int]] = defaultdict(set)
        self._by_whole_path: dict[str, set[int]] = defaultdict(set)
        self._by_folder: dict[str, set[int]] = defaultdict(set)
        self._by_number: dict[str, set[int]] = defaultdict(set)
        self._by_patient: dict[str, set[int]] = defaultdict(set)
        self._by_patient_number: dict[str, set[int]] = defaultdict(set)
        for index, case in enumerate(cases):
            for name in case.names:
                self._by_name[caseless(name)].add(index)
                self._by_number[name.lstrip("0")].add(index)
            for patient in filter(None, case.patients):
                self._by_patient[caseless(patient)].add(index)
                self._by_patient_number[patient.lstrip("0")].add(index)
            for relative in map(caseless, case.files):
                for spelling in file_spellings(relative, stem_of):
                    self._by_whole_path[spelling].add(index)
                    for end in path_ends(spelling):
                        self._by_end_of_path[end].add(index)
                for end in path_ends(relative.rpartition("/")[0]):
                    self._by_folder[end].add(index)
        names = {name.rpartition("/")[2] for name in self._by_name}
        self._last_parts = names | {end for end in (*self._by_end_of_path, *self._by_folder) if "/" not in end}

    def find(self, cell: str, *, is_patient: bool = False) -> set[int]:
        """Return the positions of the cases that a table's cell refers to, by the most exact rule that finds any."""
        path = plain_path(caseless(cell))
        if not path:
            return set()
        stem = self._stem_of(path)
        last_parts = (path.rpartition("/")[2], stem.rpartition("/")[2])
        if self._last_parts.isdisjoint(last_parts) and not path.isdecimal():
            # No name or path can fit. That is the usual result for a table of a far larger collection.
            return self.find_patient(cell) if is_patient else set()
        lookups = [(self._by_patient, caseless(cell))] if is_patient else []
        for spelling in (path, stem):
            lookups += [(self._by_name, spelling), (self._by_whole_path, spelling), (self._by_end_of_path, spelling)]
            # The table may give the path that the file had on another computer.
            lookups += [(self._by_whole_path, end) for end in path_ends(spelling)]
        lookups.append((self._by_folder, path))
        if path.isdecimal():  # a spreadsheet removes leading zeros
            lookups.append((self._by_number, path.lstrip("0")))
        found = next((index[key] for index, key in lookups if key in index), set())
        return found or (self.find_patient(cell) if is_patient else set())

    def find_patient(self, cell: str) -> set[int]:
        """Return the cases whose patient has this name, or this number after leading zeros."""
        name = caseless(cell)
        by_number = self._by_patient_number.get(name.lstrip("0")) if name.isdecimal() else None
        return self._by_patient.get(name) or by_number or set()

    def find_folder(self, cell: str) -> set[int]:
        """Return the cases that have a file in a folder of this name."""
        return self._by_folder.get(plain_path(caseless(cell)), set())


def plain_path(text: str) -> str:
    """Return a path of any operating system with single forward slashes between its parts."""
    return "/".join([part for part in text.replace("\\", "/").split("/") if part not in ("", ".")])


def file_spellings(path: str, stem_of: Callable[[str], str]) -> tuple[str, str, str]:
    """Return a file's path as it is, without its ending, and also without nnU-Net's number of the first channel."""
    stem = stem_of(path)
    return path, stem, stem.removesuffix("_0000")


def path_ends(path: str) -> list[str]:
    """Return the trailing parts of a path: a/b/c gives a/b/c, b/c and c."""
    parts = path.split("/")
    return ["/".join(parts[start:]) for start in range(len(parts))]
