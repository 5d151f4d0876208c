"""Turn names into the pseudonyms under which a cohort stores a case, and under which it is searched.

A cohort outlives its dataset's files, and the gateway cannot read those anyway. So `PatientIndex.fitting`, which
decides whom an opt-out means, is asked when the cohort is fixed, and each member keeps the names that mean its patient.

These pseudonyms stay after an erasure, so they must not show a diagnosis to somebody who has the key. A path therefore
loses the folders that are not needed to tell patients apart, which may be classes, and no mask's name is stored.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from fedward_protocol.datasets import name_index
from fedward_protocol.datasets.cohort import Member, Pseudonym, pseudonym
from fedward_protocol.datasets.identifiers import caseless
from fedward_protocol.datasets.name_index import Named, path_ends, plain_path
from fedward_protocol.datasets.opt_out_matching import PatientIndex, without_ending
from fedward_protocol.datasets.opt_outs import names_in_line
from fedward_protocol.datasets.pools import pooled_name, unpooled_name
from fedward_protocol.plan import Frozen

_MASK_SUFFIX = re.compile(r"[_.-](mask|seg|segmentation|label|gt)$", re.IGNORECASE)
_MAX_DIGITS = 20
"""The longest number that is found without its leading zeros."""


class NameQuery(Frozen):
    """The pseudonyms of all that a written name can stand for. It can be sent to a gateway, which gets no name.

    Attributes:
        exact: the pseudonym of the text itself.
        patients: groups of equivalent spellings of a patient's name. The first group that fits anybody counts.
        cases: the same for the name of a case, a file or a folder.
    """

    exact: Pseudonym
    patients: tuple[frozenset[Pseudonym], ...]
    cases: tuple[frozenset[Pseudonym], ...]

    @classmethod
    def of(cls, key: bytes, written: str, site: str = "") -> NameQuery:
        """Return the query for a text that could be a line of the opt-outs. In a pool, `site` is the patient's."""
        names = names_in_line(written)
        patients = [{written, *_letter_cases(name)} for name in names]
        paths = dict.fromkeys([*names, without_ending(names[0]), *_paths_in(names[-1])])
        cases = [{written}, *(group for path in paths for group in ({path}, _letter_cases(path)))]
        numbers = [_with_any_zeros(name) for name in names if name.isdecimal()]
        return cls(
            exact=pseudonym(key, _at(site, written)),
            patients=tuple(_pseudonyms(key, site, group) for group in patients + numbers),
            cases=tuple(_pseudonyms(key, site, group) for group in cases + numbers),
        )

    @classmethod
    def exactly(cls, *marks: str) -> NameQuery:
        """Return the query for just the spellings that have these pseudonyms."""
        return cls(exact=min(marks, default=""), patients=(frozenset(marks),), cases=(frozenset(marks),))


@dataclass(frozen=True, slots=True)
class OtherNames:
    """The pseudonyms of the names of one case's patient, and of those of the case itself."""

    of_patient: frozenset[str]
    of_case: frozenset[str]

    def added_to(self, member: Member) -> Member:
        """Return the member with those of these names that it does not have already."""
        patient_names = tuple(sorted(self.of_patient - {member.patient}))
        case_names = tuple(sorted(self.of_case - self.of_patient - {member.case, member.patient}))
        return replace(member, patient_names=patient_names, case_names=case_names)


def other_names(key: bytes, cases: Sequence[Named], *, is_pool: bool = False) -> list[OtherNames]:
    """Return the names to store for each of a dataset's cases, whose `files` must be only their scans."""
    if not is_pool:
        return list(_names_at(key, "", cases))
    sites = [unpooled_name(case.names[0])[0] for case in cases]
    by_site: dict[str, list[Named]] = {}
    for site, case in zip(sites, cases, strict=True):
        prefix = pooled_name(site, "")
        names = [name.removeprefix(prefix) for name in case.names]
        patients = [name.removeprefix(prefix) for name in case.patients]
        by_site.setdefault(site, []).append(Named(names, patients, case.files))
    found = {site: _names_at(key, site, own) for site, own in by_site.items()}
    return [next(found[site]) for site in sites]


def _names_at(key: bytes, site: str, cases: Sequence[Named]) -> Iterator[OtherNames]:
    index = PatientIndex(cases)
    shared: set[str] = set()

    def shortest(path: str, case: Named) -> str:
        """Return the shortest end of a path that means the case's patient and nobody else, or "" if none does."""
        for spelling in reversed(list(_file_spellings(plain_path(caseless(path))))):
            meant = set() if spelling in shared else index.fitting(spelling, name_index.FILE)
            if meant == {case.patients[0]}:
                return spelling
            if len(meant) != 1:  # looking up a common folder again for each case would take quadratic time
                shared.add(spelling)
        return ""

    folders = [{shortest(path.rpartition("/")[0], case) for path in case.files} - {""} for case in cases]
    # If few patients have a folder to themselves, it may be that of a rare class.
    are_folders_patients = 2 * sum(map(bool, folders)) > len(cases)
    for case, own_folders in zip(cases, folders, strict=True):
        names = {shortest(each, case) for each in (*case.names, *case.files)}
        if are_folders_patients:
            names |= {f"{folder}/" for folder in own_folders}
        else:
            names -= own_folders
        # Another job may have had one of these as the patient's name, in exactly this spelling.
        names |= {name for name in case.names if caseless(name) in names}
        names.add(caseless(case.names[0]))
        patients = {each for name in case.patients if name != case.names[0] for each in (name, caseless(name))}
        yield OtherNames(_pseudonyms(key, site, patients), _pseudonyms(key, site, names))


def _paths_in(name: str) -> Iterator[str]:
    """Yield the cases, files and folders that a name can stand for, the most exact first. A folder ends with /."""
    path = plain_path(name)
    files = [*_file_spellings(path), *path_ends(_MASK_SUFFIX.sub("", without_ending(path)))]
    has_ending = without_ending(path) != path
    # An identifier such as 2026/17 does not mean case 17.
    yield from (each for each in files if has_ending or not each.isdecimal())
    while path:
        yield from (f"{end}/" for end in _file_spellings(path))
        path = path.rpartition("/")[0]


def _file_spellings(path: str) -> Iterator[str]:
    for end in path_ends(path):
        yield from name_index.file_spellings(end, without_ending)


def _letter_cases(name: str) -> set[str]:
    """Return a name in the form that is stored, and in the usual others, for cohorts that record only one."""
    return {caseless(name), name, name.upper(), name.capitalize(), name.title()}


def _with_any_zeros(number: str) -> set[str]:
    return {number.lstrip("0").zfill(digits) for digits in range(1, _MAX_DIGITS + 1)}


def _pseudonyms(key: bytes, site: str, names: Iterable[str]) -> frozenset[str]:
    return frozenset(pseudonym(key, _at(site, name)) for name in names if name)


def _at(site: str, name: str) -> str:
    return pooled_name(site, name) if site else name
