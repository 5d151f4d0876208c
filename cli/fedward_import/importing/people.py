"""Decide which cases of an export belong to one person, and where that is in doubt."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from fedward_import.dicom.headers import SeriesInfo
from fedward_import.dicom.text import repaired
from fedward_import.importing.migrations import with_misread_name
from fedward_import.importing.report import Findings
from fedward_import.importing.rules import Rules
from fedward_import.importing.state import ImportedCase
from fedward_import.importing.vocabulary import words_of
from fedward_protocol.datasets.identifiers import loose, unseparated

_PLACEHOLDER = re.compile(r"anon\w*|de ?identified|removed|unknown|none|null|n ?a|test|patient( id| name)?|id|0|x+")
_INVENTED_NAME = re.compile(rf"(^| )({_PLACEHOLDER.pattern}|doe|mustermann|subject|phantom)( |$)")
_MAX_IDS_OF_A_PERSON = 3
"""The most patient IDs of one person. A name and birth date with more IDs come from an anonymiser."""
_YEARS_OF_ERROR = 2

_SHARED = (
    "one patient ID or name seems to stand for several people, who count as one; if it is a placeholder, import "
    "into a new folder with the rule patient: study, or patient: name if the names are real"
)
_SPLIT = (
    'cases of different patients seem to be one person\'s; if so, give them one patient under "patients" in '
    "dataset.json; mapping.csv has their names"
)


def patient_of(info: SeriesInfo, rules: Rules) -> tuple[str, ...]:
    """Return what identifies a patient. The ID's issuer does not count, because only some devices write it."""
    name = " ".join(words_of(info.patient_name))
    if rules.patient == "id" and info.patient_id:
        return ("id", info.patient_id.casefold())
    if rules.patient != "study" and name:
        return ("name", name, info.birth_date)
    return ("study", info.study_uid or info.series_uid)


@dataclass(frozen=True, slots=True)
class _Traits:
    """A person's name, birth date and sex from a DICOM header; each may be unknown."""

    name: frozenset[str]
    birth_date: str = ""
    sex: str = ""
    birth_year: int = 0

    def contradicts(self, other: _Traits) -> bool:
        has_other_name = not (self.name <= other.name or other.name <= self.name)
        dates = {self.birth_date, other.birth_date} - {""}
        years = {self.birth_year, other.birth_year} - {0}
        has_other_age = bool(years) and max(years) - min(years) > _YEARS_OF_ERROR
        return has_other_name or len(dates) > 1 or has_other_age or {self.sex, other.sex} == {"M", "F"}


class People:
    """Assigns pseudonyms to a dataset's patients. A patient keeps theirs if the ID is later spelled differently.

    Args:
        rules: the import's rules, which say what identifies a patient.
        pseudonym: derives a pseudonym from identifiers.
        records: the cases that the dataset already has.
    """

    def __init__(self, rules: Rules, pseudonym: Callable[..., str], records: Iterable[ImportedCase] = ()) -> None:
        self._rules = rules
        self._derive = pseudonym
        self._pseudonyms: dict[tuple[str, ...], str] = {}
        self._by_loose_id: dict[str, dict[str, _Traits]] = defaultdict(dict)
        self._traits: dict[str, set[_Traits]] = defaultdict(set)
        self._first_study: dict[str, str] = {}
        self._namesakes: dict[tuple[frozenset[str], str], dict[str, str]] = defaultdict(dict)
        self._spellings: dict[str, set[str]] = defaultdict(set)
        self._imported: set[str] = set()
        for record in records:
            known = record.name.partition("_")[0]
            self._imported.add(known)
            patient_id, name = map(repaired, record.origin[:2])
            if rules.patient == "id" and patient_id:
                self._pseudonyms["id", patient_id.casefold()] = known
                self._by_loose_id[loose(patient_id)].setdefault(known, _Traits(_name_parts(name)))
                self._spellings[unseparated(patient_id)].add(loose(patient_id))

    def pseudonym_of(self, info: SeriesInfo) -> str:
        """Return the pseudonym of a series' patient."""
        identity = patient_of(info, self._rules)
        if identity not in self._pseudonyms:
            traits = _traits_of(info)
            spelled_alike = self._by_loose_id[loose(info.patient_id)] if identity[0] == "id" else {}
            same = (known for known, other in spelled_alike.items() if not traits.contradicts(other))
            self._pseudonyms[identity] = next(same, None) or self._own_pseudonym(info)
            spelled_alike.setdefault(self._pseudonyms[identity], traits)
        return self._pseudonyms[identity]

    def review(self, info: SeriesInfo, place: str, notes: Findings) -> None:
        """Warn in `notes` if a series' patient ID may stand for several people, or its patient has several IDs."""
        identity = patient_of(info, self._rules)
        own = self.pseudonym_of(info)
        traits = _traits_of(info)
        if identity[0] == "study":
            if self._rules.patient != "study":
                notes.add(place, "a patient has neither ID nor name, so each study counts as a patient")
            return
        if own != self._own_pseudonym(info):
            notes.add(place, "a patient ID is spelled in several ways, which count as one patient")
        is_further_study = self._first_study.setdefault(own, info.study_uid) != info.study_uid
        is_placeholder = is_further_study and _PLACEHOLDER.fullmatch(loose(identity[1]))
        if is_placeholder or any(map(traits.contradicts, self._traits[own])):
            notes.add(place, _SHARED)
        else:
            self._traits[own].add(traits)
        for known, other in self._by_loose_id[loose(info.patient_id)].items():
            is_born_alike = bool(traits.birth_date) and traits.birth_date == other.birth_date
            if known != own and (is_born_alike or not traits.contradicts(other)):
                notes.add(place, _SPLIT)
        if identity[0] == "id":
            spellings = self._spellings[unseparated(info.patient_id)]
            spellings.add(loose(info.patient_id))
            if len(spellings) > 1:
                notes.add(place, _SPLIT)
        has_full_name = sum(map(str.isalpha, traits.name)) > 1
        is_telling = has_full_name and (traits.birth_date or identity[0] == "name")
        if is_telling and not _INVENTED_NAME.search(loose(info.patient_name)):
            self._namesakes[traits.name, traits.birth_date].setdefault(own, place)

    def conclude(self, notes: Findings) -> None:
        """Add a warning to `notes` about different patients with the same name and birth date.

        Call this after `review` has seen all series.
        """
        for places in self._namesakes.values():
            if 1 < len(places) <= _MAX_IDS_OF_A_PERSON:
                for place in places.values():
                    notes.add(place, _SPLIT)

    def _own_pseudonym(self, info: SeriesInfo) -> str:
        """Derive a patient's pseudonym from their identifiers.

        If the dataset already has a pseudonym that was derived from their UTF-8 name misread as Latin-1, that one is
        kept.
        """
        own = self._derive(*patient_of(info, self._rules))
        earlier = self._derive(*patient_of(with_misread_name(info), self._rules))
        return earlier if earlier in self._imported and own not in self._imported else own


def _traits_of(info: SeriesInfo) -> _Traits:
    age = re.fullmatch(r"(\d{1,3})Y", info.age)
    year = re.match(r"\d{4}", info.study_date)
    birth_year = int(year[0]) - int(age[1]) if age and year else 0
    return _Traits(_name_parts(info.patient_name), info.birth_date, info.sex, birth_year)


def _name_parts(name: str) -> frozenset[str]:
    """Return the words of a name, in which Müller, Mueller and Muller are equal."""
    return frozenset(re.findall(r"\w+", re.sub(r"(?<=[aou])e", "", loose(name))))
