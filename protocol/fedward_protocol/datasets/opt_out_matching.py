"""Decide which patient each line of the opt-out lists refers to.

A line that matches exactly one patient removes that patient for good. Every other line is reported, and the patients
that it may mean are held back, that is, left out until the line is corrected.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from functools import cached_property
from itertools import groupby

from fedward_protocol.datasets import name_index
from fedward_protocol.datasets.identifiers import caseless, loose, unseparated, without_special_letters
from fedward_protocol.datasets.name_index import Named, NameIndex
from fedward_protocol.datasets.opt_outs import SHORT_NUMBER, Line
from fedward_protocol.text import listed

_ENDING = re.compile(r"\.[a-z][a-z0-9]{1,3}(\.gz)?$", re.IGNORECASE)
DATE = re.compile(r"(?<![\w.-])(\d{4}-\d\d-\d\d|\d\d?[./]\d\d?[./](\d\d|\d{4}))(?![\w-])")
_SEPARATOR = re.compile(r"[\W_]+")
_LOOKALIKES = str.maketrans("oil", "011")
_FEW_PATIENTS = 10
"""The most patients that are left out for matching a fragment of a listed name. A commoner fragment names a study."""
_WORD = re.compile(r"[^\W\d]{4,}")
"""A word that is long enough to be recognised despite a typing error, unlike the code of a site or a study."""
_HASH = re.compile(r"p?[0-9a-f]{11,}")
"""A pseudonym such as those of a DICOM import, which may lack one character. No two patients have similar ones."""
_SCATTERED_LETTERS = re.compile(r"(\d[a-f].*){2}")
"""What tells most hashes from a serial number with a letter, such as 2019A0000017."""


class Doubt(Enum):
    """Why a person has to look at a line of the opt-outs."""

    NOBODY = auto()
    NEARLY = auto()
    SEVERAL = auto()
    NUMBERS = auto()


_EXPLANATIONS = {
    Doubt.NOBODY: (
        "no patient or case has that name, so nobody is left out for it",
        "Correct the name. A patient who is not in the dataset can stay listed.",
    ),
    Doubt.NEARLY: (
        "the name only nearly fits; the patients that it may mean are left out until it is corrected",
        "Write the name as the dataset has it, and a remark after a comma. If it is somebody else, start the line "
        "with #.",
    ),
    Doubt.SEVERAL: (
        "several patients fit; all of them are left out until it is corrected",
        'Write one name in each line, such as that of a file. A first line "patient" says that the names are not '
        "those of cases. If the cases are one patient's, declare that in the dataset.",
    ),
    Doubt.NUMBERS: (
        "numbers after the first name are also those of patients, who are left out until it is corrected",
        'Give each patient a line. If the numbers mean something else, add a header such as "patient;scans".',
    ),
}


@dataclass(frozen=True, slots=True)
class LineMatch:
    """The result of matching one line of an opt-out list.

    `leaving` is the patient who has opted out, if that is certain. `held` are the patients whom an ambiguous line may
    mean. They are left out until it is corrected.
    """

    line: Line
    leaving: str | None = None
    held: frozenset[str] = frozenset()
    doubt: Doubt | None = None

    @property
    def fits_no_case(self) -> bool:
        """Whether the line fits no case exactly, and so may mean a patient whose files have been deleted."""
        return self.doubt in (Doubt.NOBODY, Doubt.NEARLY)


@dataclass(frozen=True, slots=True)
class Objection:
    """A warning about the opt-out lines that are unclear for the same reason, with the patients whom they may mean.

    Its `message` and `remedy` name no patient.
    """

    doubt: Doubt
    lines: tuple[Line, ...]
    held: frozenset[str]

    @property
    def places(self) -> str:
        return places_of(self.lines)

    @property
    def message(self) -> str:
        return f"{self.places}: {_EXPLANATIONS[self.doubt][0]}"

    @property
    def remedy(self) -> str:
        return _EXPLANATIONS[self.doubt][1]


@dataclass(frozen=True, slots=True)
class Matches:
    """The results of matching each line of a dataset's opt-out lists with its patients."""

    verdicts: tuple[LineMatch, ...] = ()

    @property
    def leaving(self) -> frozenset[str]:
        """The patients who have opted out."""
        return frozenset(each.leaving for each in self.verdicts if each.leaving is not None)

    @property
    def excluded(self) -> frozenset[str]:
        """The patients who must not be used now: those who have opted out, and those whom an unclear line may mean."""
        return self.leaving.union(*(each.held for each in self.verdicts))

    def objections(self) -> Iterator[Objection]:
        """Yield one warning for each kind of ambiguous or unmatched line in the opt-out lists."""
        for doubt in Doubt:
            if found := [each for each in self.verdicts if each.doubt is doubt]:
                held = frozenset().union(*(each.held for each in found))
                yield Objection(doubt, tuple(each.line for each in found), held)


def match_lines(lines: Sequence[Line], cases: Iterable[Named]) -> Matches:
    """Match opt-out lines with cases. The result names each patient by the first entry of `Named.patients`."""
    if not lines:
        return Matches()
    patients = PatientIndex(list(cases))
    fits = [patients.fitting(line.text, line.role) or patients.fitting(line.name, line.role) for line in lines]
    named = {patient for found in fits if len(found) == 1 for patient in found}
    verdicts = [
        _verdict(line, found, patients, named)
        for line, found in zip(lines, fits, strict=True)
        if found or not line.is_header or patients.alike(line.name)  # "Doe, patient" only looks like a header
    ]
    return Matches(tuple(verdicts))


def _verdict(line: Line, found: set[str], patients: PatientIndex, named: set[str]) -> LineMatch:
    """Decide whether an opt-out line identifies one patient, or is ambiguous or unmatched.

    `found` are the patients that it matches exactly. `named` are those that any line matches uniquely. They have opted
    out anyway, so a resemblance to one of them raises no doubt.
    """
    if len(found) > 1:
        return LineMatch(line, held=frozenset(found), doubt=Doubt.SEVERAL)
    if not found:
        held = patients.near(line.name).union(*map(patients.mentioned, line.others))
        held = held.union(*map(patients.misread, (line.text, line.name, *line.others))) - named
        return LineMatch(line, held=frozenset(held), doubt=Doubt.NEARLY if held else Doubt.NOBODY)
    (patient,) = found
    others = () if patients.fitting(line.text) else line.others
    numbers = [cell for cell in others if SHORT_NUMBER.fullmatch(cell)]
    rivals = patients.alike(line.name).union(*(patients.mentioned(cell) for cell in others if cell not in numbers))
    if not patients.is_patient(line.name) and line.role in (None, name_index.PATIENT):
        rivals |= patients.numbered(line.name) if line.name.isdecimal() else set()
    if rivals - named:
        return LineMatch(line, held=frozenset(found | rivals), doubt=Doubt.SEVERAL)
    numbered = {each for cell in numbers if patients.is_patient(cell) for each in patients.fitting(cell)} - named
    return LineMatch(line, leaving=patient, held=frozenset(numbered), doubt=Doubt.NUMBERS if numbered else None)


class PatientIndex:
    """An index of a dataset's patients, which finds them by an exact name or by a similar one."""

    def __init__(self, cases: Sequence[Named]) -> None:
        self._cases = cases
        self._index = NameIndex(cases, without_ending)
        self._everybody = {case.patients[0] for case in cases}
        self._by_spelling: dict[str, set[str]] = defaultdict(set)
        self._by_number: dict[str, set[str]] = defaultdict(set)
        for patient in self._everybody:
            for spelling in _spellings(patient):
                self._by_spelling[spelling].add(patient)
            if numbers := re.findall(r"\d+", patient):
                self._by_number[loose(max(reversed(numbers), key=len))].add(patient)

    def is_patient(self, name: str) -> bool:
        return bool(self._index.find_patient(name))

    def fitting(self, name: str, role: re.Pattern[str] | None = None) -> set[str]:
        """Return the patients who have this name, or who have a case, file or folder with this name.

        `role` says whether the heading of the name's column in the opt-out list stands for patients, cases or files.
        Matches of that kind take precedence.
        """
        as_patient = self._patients_of(self._index.find_patient(name))
        as_case = self._unless_everybody(self._patients_of(self._index.find(name)))
        if role in (name_index.CASE, name_index.FILE):
            return as_case or as_patient
        # Beside a patient's name, what several have in common is the number of a slice or of a class.
        if as_patient and (role is name_index.PATIENT or len(as_case) > 1):
            return as_patient
        return as_patient | as_case

    def alike(self, name: str) -> set[str]:
        """Return the patients whose name differs only in zeros, separators, accents or letters that look alike."""
        return _look_up(self._by_spelling, name)

    def numbered(self, name: str) -> set[str]:
        """Return the patients with the same number as `name`: 17 fits P17, but Q17 does not."""
        numbers = re.findall(r"\d+", name)
        found = self._by_number.get(loose(numbers[0]), set()) if len(numbers) == 1 else set()
        is_bare = any(word.isdecimal() for word in name.split())
        return self._unless_everybody({patient for patient in found if is_bare or patient.isdecimal()})

    def mentioned(self, cell: str) -> set[str]:
        """Return the patients whom a free-text cell of an opt-out line names, by its whole text or one of its words."""
        text = DATE.sub("", cell)
        words = [word for word in re.split(r"[\s,;|/]+", text) if word and not SHORT_NUMBER.fullmatch(word)]
        fits = [self.fitting(each) or self.alike(each) for each in (text.strip(), *words) if each]
        # What several patients share is a class or a folder.
        return {patient for found in fits if len(found) == 1 for patient in found}

    def misread(self, name: str) -> set[str]:
        """Return the patients with a name that differs only in its special letters, as after a wrong encoding."""
        plain = without_special_letters(without_ending(name))
        return self._by_plain_letters.get(plain, set()) if plain else set()

    def near(self, written: str) -> set[str]:
        """Return the patients whose names resemble a name that fits nobody exactly."""
        name = DATE.sub("", written).strip()
        wholes, parts = self._similar
        spellings = [name, *map(without_ending, re.split(r"[/\\]", name)[-1:])]
        found = self.numbered(spellings[-1]) | self.mentioned(name)
        for spelling in filter(None, spellings):
            found |= self._unless_everybody(_look_up(wholes, spelling) | _look_up(parts, spelling))
        for part in name_parts(name):
            fits = self._unless_everybody(_look_up(wholes, part) or _look_up(parts, part))
            found |= fits if len(fits) <= _FEW_PATIENTS else set()
        for shortened in _without_one_character(name, may_be_hash=self._has_hashes):
            # A letter in which many patients differ numbers them, as in PatientA and PatientB.
            fits = self._unless_everybody(self._by_shortened_name.get(shortened, set()))
            found |= fits if len(fits) <= _FEW_PATIENTS else set()
        return found

    @cached_property
    def _by_plain_letters(self) -> dict[str, set[str]]:
        index: dict[str, set[str]] = defaultdict(set)
        for case in self._cases:
            for name in filter(None, (*case.names, *case.patients)):
                index[without_special_letters(name)].add(case.patients[0])
        return index

    @cached_property
    def _has_hashes(self) -> bool:
        return any(_HASH.fullmatch(name) and _SCATTERED_LETTERS.search(name) for name in map(caseless, self._everybody))

    @cached_property
    def _by_shortened_name(self) -> dict[str, set[str]]:
        index: dict[str, set[str]] = defaultdict(set)
        for patient in self._everybody:
            for shortened in _without_one_character(patient, may_be_hash=self._has_hashes):
                index[shortened].add(patient)
        return index

    @cached_property
    def _similar(self) -> tuple[dict[str, set[str]], dict[str, set[str]]]:
        """Two indexes for finding patients by a similar name, each from a normalised spelling to a set of patients.

        The first has the whole names of patients, cases, files and folders. The second has fragments of these names.
        """
        wholes: dict[str, set[str]] = defaultdict(set)
        parts: dict[str, set[str]] = defaultdict(set)
        for case in self._cases:
            in_paths = [each for path in case.files for each in without_ending(path).split("/")]
            names = {*case.names, *case.patients, *(each for each in in_paths if not SHORT_NUMBER.fullmatch(each))}
            for spelling in {each for name in names if name for each in _spellings(name)}:
                wholes[spelling].add(case.patients[0])
            for spelling in {each for name in names for part in name_parts(name) for each in _spellings(part)}:
                parts[spelling].add(case.patients[0])
            for folder in {each for path in case.files for each in path.split("/")[:-1] if each.isdecimal()}:
                parts[loose(folder)].add(case.patients[0])
        return wholes, parts

    def _patients_of(self, positions: Iterable[int]) -> set[str]:
        return {self._cases[position].patients[0] for position in positions}

    def _unless_everybody(self, patients: set[str]) -> set[str]:
        """Return the matched patients, or none if all match, as they do for a common folder such as `images`."""
        return set() if 1 < len(patients) == len(self._everybody) else patients


def places_of(lines: Iterable[Line]) -> str:
    """Return the files and numbers of some lines, for a message that names no patient."""
    ordered = sorted(lines, key=lambda line: (line.file, line.number))
    by_file = [(file, [str(line.number) for line in own]) for file, own in groupby(ordered, lambda line: line.file)]
    places = (f"{file}, line{'s' * (len(numbers) > 1)} {listed(numbers, 10)}" for file, numbers in by_file)
    return listed(places, 3, " and ")


def without_ending(name: str) -> str:
    """Remove a file extension of any format from a name, because a researcher's program may read other formats too."""
    return _ENDING.sub("", name)


def _look_up(index: dict[str, set[str]], name: str) -> set[str]:
    return {patient for spelling in _spellings(name) for patient in index.get(spelling, ())}


def _spellings(name: str) -> set[str]:
    """Return normalised spellings of a name, which it shares with its mistyped or reformatted variants."""
    with_digits = re.sub(r"[oil]+(?=\d)", lambda letters: letters[0].translate(_LOOKALIKES), caseless(name))
    with_umlauts = re.sub(r"([aou])e", r"\1", loose(name))
    return {loose(name), unseparated(name), loose(with_digits), with_umlauts}


def _without_one_character(name: str, *, may_be_hash: bool) -> Iterator[str]:
    """Yield a name's spelling, whole and without each character that could be mistyped.

    Two names share a result if they differ by a missing, surplus, wrong or swapped character. Numbers stay whole,
    because a hospital's list has many numbers of other people that differ from a patient's in one digit.
    """
    spelling = caseless(name)
    if may_be_hash and _HASH.fullmatch(spelling):
        places = list(range(len(spelling)))
    else:
        spelling = loose(name)
        places = [place for word in _WORD.finditer(spelling) for place in range(*word.span())]
    yield spelling
    for place in places:
        yield spelling[:place] + spelling[place + 1 :]


def name_parts(name: str) -> Iterator[str]:
    """Yield the beginnings and the words of a name that can stand for a patient: P17 for scan_P17 and P17_left."""
    beginnings = [name[: separator.start()] for separator in _SEPARATOR.finditer(name)]
    words = [word for word in _SEPARATOR.split(name) if not SHORT_NUMBER.fullmatch(word)]
    yield from (part for part in {*beginnings, *words} if part != name and re.search(r"\d", part))
