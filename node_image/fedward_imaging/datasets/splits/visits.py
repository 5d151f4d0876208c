"""Guess from their names which cases are visits of one patient. The guess only keeps them in one split."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence

from fedward_imaging.datasets.parsing.split_names import split_named
from fedward_imaging.datasets.splits.patient_folders import HANDFUL, MANY_PATIENTS, are_named_patients

_LAST_PART = re.compile(r"(?<=.)(?i:[-_ ](?:l|r|left|right))?[-_. (]+[^-_. (]*$|(?<=\d)[A-Za-z]$")
"""What follows the last separator, with a side before it as in smith_L_CC, or one letter after a number."""
_LETTERS_AFTER_NUMBER = re.compile(r"(?<=\d)[A-Za-z]{1,2}(?![A-Za-z\d])")
_VISIT_LETTERS = ("a", "b", "c", "l", "r")
"""The letters after a patient's number that count visits, or stand for left and right."""
_SERIAL_NUMBER = re.compile(r"(?!(19|20)\d\d(\d{4})?$)[A-Z]*\d[A-Z\d]{2,}")
"""A serial number has three characters or more, and is no year or date."""
_TCGA_PATIENT = re.compile(r"TCGA[-_]\w{2}[-_][A-Z\d]{4}")
"""A barcode of The Cancer Genome Atlas begins with the centre and the patient."""
_PATIENT_AFTER_SLICE = re.compile(r"(?i)^(?:slice|frame|tile|patch)[-_ ]?\d+[-_ ]((?:p|pat|patient|case)[-_ ]?\d+)")
_BEFORE_PATIENT = re.compile(r"(?i)(?<![a-z])(pt|pat|patient|sub|subj|subject|participant)$")
"""Matches the beginning of a name such as north_patient_7, which says that the patient's number is still to come."""
_CATEGORY = re.compile(
    r"(?<![a-z])(?:(?:site|cent(?:er|re)|hospital|clinic|scanner|vendor|cohort|batch|fold|class|grade)"
    r"[\W_]?(?:[a-z]+|\d{1,2}(?!\d))?"
    r"|(?:benign|malignant|normal|abnormal|healthy|control|tumou?r|cancer|lesion|positive|negative|pos|neg"
    r"|siemens|philips|ge|canon|toshiba|hologic|ct|mri?|pet|us|img|image|scan|case|train|training)(?![a-z]))"
)
"""Matches the words of a name that stand for a centre, a scanner or a diagnosis."""


def suspected_visits(names: Sequence[str]) -> list[set[str]]:
    """Return the groups of names that begin alike, and so may be one patient's."""
    patients = {name: patient for name in names if (patient := _evident_patient(name))}
    groups = list(_by_stem(patients).values())
    names = [name for name in names if name not in patients]
    originals = {_code_as_number(name, letters): name for name, letters in _code_letters(names).items()}
    numbered = list(originals)
    readings = _without_last_part(numbered)
    if not _are_first_visits(names):
        readings.append(_up_to_first_number(numbered))
    for stems in readings:
        for stem, group in _by_stem(stems).items():
            # What most names begin with, as ISIC does, names the collection, and so does a word such as "test".
            is_collection = (2 * len(group) > len(names) and not are_named_patients([stem])) or split_named(stem)
            if not (is_category(stem) or _BEFORE_PATIENT.search(stem) or (is_collection and len(group) > HANDFUL)):
                groups.append({originals[name] for name in group})
    return [set(group) for group in dict.fromkeys(map(frozenset, groups)) if len(group) > 1]


def is_category(name: str) -> bool:
    """Return whether a prefix or a folder only names a centre, a scanner or a diagnosis, as siteA_benign does."""
    return not re.search(r"[^\W_]", _CATEGORY.sub("", name.lower()))


def _evident_patient(name: str) -> str | None:
    """Return the patient in a name whose form shows where they stand."""
    if barcode := _TCGA_PATIENT.search(name):
        return barcode[0]
    match = _PATIENT_AFTER_SLICE.match(name)
    return match[1] if match else None


def _by_stem(stems: Mapping[str, str]) -> dict[str, set[str]]:
    groups = defaultdict(set)
    for name, stem in stems.items():
        groups[stem].add(name)
    return groups


def _has_number(text: str) -> bool:
    return any(map(str.isdecimal, text))


def _are_first_visits(names: Sequence[str]) -> bool:
    """Return whether all names end in a patient's code and the same visit number, as C1_201_1 and C1_202_1 do."""
    endings = [re.search(r"[-_.]([A-Za-z\d]{1,5})[-_.](\d{1,2})$", name) for name in names]
    if not all(endings) or len({ending[2] for ending in endings if ending}) != 1:
        return False
    codes = [ending[1] for ending in endings if ending]
    # Visits and years recur from patient to patient.
    return len(set(codes)) >= 0.8 * len(codes) and not any(re.fullmatch(r"(19|20)\d\d", code) for code in codes)


def _code_letters(names: Sequence[str]) -> dict[str, re.Match[str] | None]:
    """Map each case name to the letters after its number if they are part of the patient's ID, or else to None.

    The TR in DUA5TR is part of an ID. The letters at the end of P01b or P01ED name a visit instead.
    """
    found = {name: _LETTERS_AFTER_NUMBER.search(name) for name in names}
    stems = defaultdict(set)
    for name, letters in found.items():
        if letters:
            stems[letters[0]].add(name[: letters.start()])
    of_length = Counter(map(len, names))
    digits = Counter((len(name), place) for name in names for place, sign in enumerate(name) if sign.isdecimal())

    def end_a_code(name: str, letters: re.Match[str]) -> bool:
        stand_for_digits = 2 * digits[len(name), letters.end() - 1] > of_length[len(name)]
        name_a_visit = letters[0].lower() in _VISIT_LETTERS or len(stems[letters[0]]) > 1
        return stand_for_digits or not name_a_visit

    return {name: letters if letters and end_a_code(name, letters) else None for name, letters in found.items()}


def _code_as_number(name: str, letters: re.Match[str] | None) -> str:
    """Replace the matched `letters` of a case name by digits, so that an ID such as DUA5TR is compared as a number."""
    if letters is None:
        return name
    return name[: letters.start()] + "".join(f"{ord(letter):03}" for letter in letters[0]) + name[letters.end() :]


def _without_last_part(names: list[str]) -> list[dict[str, str]]:
    """Return the names without their last part, as for smith_1, P01a or P02 (copy).

    Words and numbers are returned apart, because a dataset may have centres among the first and patients among the
    second.
    """
    stems = {name: _LAST_PART.sub("", name) for name in names}
    extended = set(stems.values()).intersection(names)
    stems |= {name: name for name in extended}
    of_numbers = {name: stem for name, stem in stems.items() if _has_number(stem) or stem in extended}
    of_words = {name: stem for name, stem in stems.items() if name not in of_numbers}
    last_parts = Counter(name[len(stem) :].lstrip("-_. (") for name, stem in of_words.items())
    serial_numbers = sum(count == 1 for part, count in last_parts.items() if _SERIAL_NUMBER.fullmatch(part))
    if serial_numbers >= 0.8 * len(of_words) and len(set(of_words.values())) < MANY_PATIENTS:
        # In CS_4941, the word is a centre, and the last part is the patient.
        of_words = {}
    if len(set(stems.values())) < 2 and not extended:
        return []
    return [of_numbers, of_words]


def _up_to_first_number(names: list[str]) -> dict[str, str]:
    """Return the names up to the first number that varies, such as P01 for P01V1 and P01_2020_05_17."""
    parts = {name: tuple(re.findall(r"\D*\d+", name)) for name in names}  # each ends with a number
    for count in range(1, max(map(len, parts.values()), default=0) + 1):
        stems = {each[:count] for each in parts.values() if each}
        if len(stems) > 1:
            # Random identifiers share a first number by chance, and differ in what precedes it.
            prefixes = {stem[-1].rstrip("0123456789") for stem in stems}
            is_numbering = 2 * len(prefixes) <= len(stems) and not all(map(_is_random, names))
            return {name: "".join(each[:count]) for name, each in parts.items() if each and is_numbering}
    return {}


def _is_random(name: str) -> bool:
    """Return whether a name holds a hash or a UUID."""
    return re.search(r"(?=\d*[a-f])[0-9a-f]{12}", name.replace("-", "")) is not None
