"""Find the person whom a name means in the cohorts of one dataset.

Audits, erasures, and the opt-outs of patients whose files are gone all ask `CohortIndex.find`.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from fedward_protocol.datasets.cohort import Member
from fedward_protocol.datasets.cohort_names import NameQuery
from fedward_protocol.splits import Split

_Entry = tuple[str, str]
"""The pseudonyms of a case and of its patient."""


@dataclass(frozen=True, slots=True)
class Person:
    """The pseudonyms that one person has in the cohorts of a dataset. There are none if the name is unknown.

    Attributes:
        patients: their names in the jobs that knew the patients.
        cases: their cases, each of which any other job has taken for a patient.
        fits: the cases that have the searched name, with their patients; empty if that is exactly a case's name.
    """

    patients: frozenset[str] = frozenset()
    cases: frozenset[str] = frozenset()
    fits: frozenset[_Entry] = frozenset()

    def among(self, members: Sequence[Member]) -> set[str]:
        """Return the patients of one cohort who are this person."""
        named = _named_patients(members)
        unnamed = {each.patient for each in members} - named
        return (named & self.patients) | (unnamed & self.cases)

    def is_ambiguous(self, members: Sequence[Member]) -> bool:
        """Return whether several patients of one cohort have the searched name."""
        return len({each.patient for each in members if (each.case, each.patient) in self.fits}) > 1

    def has_namesake(self, members: Sequence[Member]) -> bool:
        """Return whether one cohort uses a case that is named like one of this person's, but under another patient."""
        own = self.among(members)
        return any(
            each.case in self.cases and each.patient not in own and each.split != Split.UNUSED for each in members
        )

    def marks(self, members: Sequence[Member], query: NameQuery) -> set[str]:
        """Return the pseudonyms whose data to erase from the files of a job, which may have no cohort."""
        # In this job, a case or a patient of such a name can be somebody else.
        taken = {mark for each in members for mark in (each.case, each.patient)}
        names = self.patients | self.cases or query.patients[0]
        return self.among(members) | (names - taken)


class CohortIndex:
    """An index of the members of one dataset's cohorts, by the pseudonyms of all their names."""

    def __init__(self, cohorts: Iterable[Sequence[Member]]) -> None:
        self._by_patient: dict[str, set[_Entry]] = defaultdict(set)
        self._by_case: dict[str, set[_Entry]] = defaultdict(set)
        self._owners: dict[str, set[str]] = defaultdict(set)
        self._cases: dict[str, set[str]] = defaultdict(set)
        for members in cohorts:
            named = _named_patients(members)
            cases = {member.case for member in members}
            for member in members:
                entry = (member.case, member.patient)
                for mark in member.patient_names:
                    self._by_patient[mark].add(entry)
                # The exact name of one case is no spelling of another.
                for mark in (member.case, *(set(member.case_names) - cases)):
                    self._by_case[mark].add(entry)
                if member.patient in named:
                    self._by_patient[member.patient].add(entry)
                    self._owners[member.case].add(member.patient)
                    self._cases[member.patient].add(member.case)

    def find(self, query: NameQuery) -> Person:
        """Return whom a name means. A patient's name comes first, because case 17 need not belong to patient 17."""
        as_patient = _first_fit(self._by_patient, query.patients)
        fits = as_patient or _first_fit(self._by_case, query.cases)
        patients: set[str] = set()
        for case, patient in fits:
            patients |= {patient} if as_patient and patient in self._owners[case] else self._owners[case]
        patients = self._with_other_names(patients, frozenset().union(*query.patients))
        cases = {case for case, _ in fits}.union(*(self._cases[patient] for patient in patients))
        # A program that names no files has one case for each patient, under the patient's name.
        cases |= {patient for patient in patients if not self._owners[patient]}
        if as_patient and query.exact not in patients | cases:  # 17 can be patient 0017, or somebody else's case 17
            fits = fits | {entry for entry in self._by_case[query.exact] if entry[0] == query.exact}
        is_exact_case = not as_patient and any(case == query.exact for case, _ in fits)
        return Person(frozenset(patients), frozenset(cases), frozenset(() if is_exact_case else fits))

    def _with_other_names(self, patients: set[str], spellings: frozenset[str]) -> set[str]:
        """Add the names that other jobs had for these patients, as before two declarations were joined.

        A common case is not enough, because the cases may have been numbered anew between two jobs. The other
        name must also be recorded for the patient, or be among the `spellings` of the searched one.
        """
        found = set(patients)
        pending = list(patients)
        while pending:
            patient = pending.pop()
            others = {owner for case in self._cases[patient] for owner in self._owners[case]} - found
            same = {other for other in others if self._is_called(patient, other) or self._is_called(other, patient)}
            same |= others & spellings
            found |= same
            pending += same
        return found

    def _is_called(self, patient: str, mark: str) -> bool:
        return any(owner == patient for _, owner in self._by_patient[mark] | self._by_case[mark])


def _named_patients(members: Sequence[Member]) -> set[str]:
    """Return the patients of a cohort who are more than a single case under its own name."""
    return {each.patient for each in members if each.patient != each.case}


def _first_fit(index: dict[str, set[_Entry]], groups: Iterable[frozenset[str]]) -> set[_Entry]:
    for group in groups:
        if fits := {entry for mark in group for entry in index.get(mark, ())}:
            return fits
    return set()
