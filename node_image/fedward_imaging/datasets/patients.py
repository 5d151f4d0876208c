"""Decide which cases belong to one patient."""

from __future__ import annotations

import logging
import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from fedward_imaging.datasets.cases import Case, Checked, Folder, Notice, notice_about
from fedward_imaging.datasets.description import Description, invalid
from fedward_imaging.datasets.names import CaseNames, normal_name
from fedward_protocol.datasets.notices import NoticeCode
from fedward_protocol.plan import Data
from fedward_protocol.reasons import Reason, RefusedError

_BRATS_OR_BIDS = r"^(BraTS-\w+-\d+)-\d{3}$|^(sub-[^_]+)_"
_LAST_PART = re.compile(r"(?<=.)[-_. (]+[^-_. (]*$|(?<=\d)[A-Za-z]$")
_MOST_VISITS = 20
"""Larger groups whose common name has no number are rather centres or diagnoses than patients."""
_REMEDY = 'Give "patientPattern" or "patients" in dataset.json, or set data.patientPattern.'

_log = logging.getLogger(__name__)


def patients_of(names: Sequence[str], pattern: str | None) -> list[str]:
    """Return each case's patient: the pattern's first group, or the name without a BraTS or BIDS session.

    Raises:
        RefusedError: MALFORMED if the pattern is no regular expression.
    """
    cases = [Case(name, {}, None) for name in names]
    for notice in patient_notices(cases, pattern):
        _log.warning("%s (%d). %s", notice.message, notice.count, notice.remedy)
    return group_cases(cases, pattern)


def case_patients(folder: Folder, data: Data, checked: Sequence[Checked[Any]] = ()) -> list[str]:
    """Return each case's patient, as the split uses it. With `checked`, cases with equal images are one patient's."""
    patients = group_cases(folder.cases, data.patient_pattern)
    return _join(patients, [each.image_digest for each in checked]) if checked else patients


def group_cases(cases: Sequence[Case], pattern: str | None) -> list[str]:
    """Return each case's patient. Cases stay together if either the data set or the job's pattern joins them."""
    matched = [_match(pattern or _BRATS_OR_BIDS, case.name) for case in cases]
    patients = [case.patient or match or normal_name(case.name) for case, match in zip(cases, matched, strict=True)]
    return _join(patients, matched)


def with_patients(folder: Folder, description: Description) -> Folder:
    """Set the patients that dataset.json declares; its map takes precedence over its pattern."""
    pattern = description.patient_pattern
    if not pattern and not description.patients:
        return folder
    names = CaseNames(case.name for case in folder.cases + folder.test_cases)
    listed = {names.resolve(name): patient for name, patient in description.patients.items()}

    def assign(case: Case) -> Case:
        matched = _match(pattern, case.name) if pattern else None
        return replace(case, patient=listed.get(normal_name(case.name), matched))

    cases = tuple(map(assign, folder.cases))
    if not any(case.patient for case in cases):
        raise invalid('has "patients" or a "patientPattern" that fit no case; use the names of cases, without folder')
    return replace(folder, cases=cases, test_cases=tuple(map(assign, folder.test_cases)))


def patient_notices(cases: Sequence[Case], pattern: str | None) -> tuple[Notice, ...]:
    """Warn about cases that a declaration misses or, without any, whose names look like visits of one patient."""
    if pattern or any(case.patient for case in cases):
        missed = [case.name for case in cases if not case.patient and not _match(pattern or _BRATS_OR_BIDS, case.name)]
        message = "the pattern or map of patients misses cases, which count as one patient each"
        return notice_about(missed, NoticeCode.PATIENT_UNKNOWN, message, _REMEDY)
    names = sorted({case.name for case in cases if not _match(_BRATS_OR_BIDS, case.name)})
    suspects = sorted({*_share_all_but_last_part(names), *_share_first_number(names)})
    message = "cases may belong to the same patient and fall on both sides of the split"
    return notice_about(suspects, NoticeCode.SAME_PATIENT_SUSPECTED, message, _REMEDY)


def _match(pattern: str, name: str) -> str | None:
    try:
        match = re.search(pattern, normal_name(name))
    except (re.error, OverflowError) as error:
        raise RefusedError(Reason.MALFORMED, f"data.patientPattern is no regular expression: {error}") from error
    if match is None:
        return None
    # Of alternatives, only one group takes part.
    return next((group for group in match.groups() if group is not None), match[0]) or None


def _join(patients: list[str], links: Sequence[str | None]) -> list[str]:
    """Merge the patients of cases with equal links. The shortest name stays, since a copy's name is longer."""
    merged: dict[str, str] = {}

    def final(patient: str) -> str:
        while patient in merged:
            patient = merged[patient]
        return patient

    first: dict[str, str] = {}
    for patient, link in zip(patients, links, strict=True):
        if link is not None:
            both = {final(patient), final(first.setdefault(link, patient))}
            kept, *others = sorted(both, key=lambda name: (len(name), name))
            merged.update(dict.fromkeys(others, kept))
    return list(map(final, patients))


def _share_all_but_last_part(names: list[str]) -> list[str]:
    """Find names such as smith_1 and smith_2, P01a and P01b, or P02 and P02 (copy)."""
    stems = {name: _LAST_PART.sub("", name) for name in names}
    sizes = Counter(stems.values())
    suspects = []
    for name, stem in stems.items():
        if stem != name and stem in stems:
            suspects += [stem, name]
        elif len(sizes) > 1 and 1 < sizes[stem] <= _MOST_VISITS:
            suspects.append(name)
    return suspects


def _share_first_number(names: list[str]) -> list[str]:
    """Find names that agree up to the first number that varies, such as P01V1 and P01_2020_05_17."""
    parts = {name: tuple(re.findall(r"\D*\d+", name)) for name in names}
    for count in range(1, max(map(len, parts.values()), default=0) + 1):
        sizes = Counter(each[:count] for each in parts.values() if each)
        if len(sizes) > 1:
            # Random identifiers share a first number by chance, and differ in what precedes it.
            prefixes = {stem[-1].rstrip("0123456789") for stem in sizes}
            is_numbering = 2 * len(prefixes) <= len(sizes) and not all(map(_is_random, names))
            return [name for name in names if is_numbering and sizes[parts[name][:count]] > 1]
    return []


def _is_random(name: str) -> bool:
    return re.search(r"(?=\d*[a-f])[0-9a-f]{12}", name.replace("-", "")) is not None
