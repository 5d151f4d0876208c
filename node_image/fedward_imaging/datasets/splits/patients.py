"""Decide which cases belong to one patient."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from fedward_imaging.datasets.cases import Case, Checked, Folder, Notice, notice_about
from fedward_imaging.datasets.description import DESCRIPTION, Description, invalid
from fedward_imaging.datasets.names import CaseNames, normal_name
from fedward_imaging.datasets.patient_patterns import PatientPatternError, find_patient
from fedward_imaging.datasets.refusals import setting
from fedward_imaging.datasets.splits.patient_folders import is_class_of, joining_level
from fedward_imaging.datasets.splits.visits import pattern_of_visits, suspected_visits
from fedward_protocol.datasets.identifiers import caseless, loose, unseparated
from fedward_protocol.datasets.notices import NoticeCode
from fedward_protocol.plan import Data
from fedward_protocol.reasons import Reason, RefusedError

_BRATS_OR_BIDS = r"^(BraTS-\w+-\d+)-\d{3}$|^(sub-[^_]+)_"
_ROBOFLOW = r"^(.+?)(?i:_(?:jpe?g|png|bmp|tiff?))*\.rf\.[0-9A-Za-z]{16,}"
"""Roboflow names each augmented copy of NAME.jpg like NAME_jpg.rf.HASH."""
_ACROSS_SPLITS = " and end up in different splits"
_TOO_HIGH = "This data leakage would inflate the scores."
_REMEDY = (
    f'{_TOO_HIGH} Declare the patients in dataset.json, with "patientPattern" or "patients". '
    "See docs/how-to/data.md#patients."
)
_SHARED_FOLDER = f"cases that share a folder may belong to the same patient{_ACROSS_SPLITS}"


def case_patients(folder: Folder, data: Data, checked: Sequence[Checked[Any]] = ()) -> list[str]:
    """Return each case's patient, as the split uses it. With `checked`, cases with equal images are one patient's."""
    patients = group_cases(folder.cases, data.patient_pattern)
    return _join(patients, [joining_digest(case, data) for case in checked]) if checked else patients


def joining_digest(checked: Checked[Any], data: Data) -> str | None:
    """Return the value that makes cases with equal images one patient's; None if the image identifies nobody."""
    if data.classifies_patients and not checked.signature:
        # Many patients have the same blank tile or slice, and would be scored as one.
        return None
    return checked.image_digest


def group_cases(cases: Sequence[Case], pattern: str | None) -> list[str]:
    """Return each case's patient.

    Two cases get the same patient if the dataset declares that, or if the regular expression `pattern` extracts the
    same patient from their names. Letter case and spaces are ignored. A pattern never divides what the names of
    BraTS, BIDS or Roboflow group.
    """
    names = [case.name for case in cases]
    of_layout = _group(cases, [_match(_BRATS_OR_BIDS, name) for name in names], list(map(_original, names)))
    if not pattern:
        return of_layout
    return _join(_group(cases, [match_given(pattern, name) for name in names], of_layout), of_layout)


def _group(cases: Sequence[Case], matched: Sequence[str | None], defaults: Sequence[str]) -> list[str]:
    named = [case.patient or match for case, match in zip(cases, matched, strict=True)]
    patients = [name or default for name, default in zip(named, defaults, strict=True)]
    for links in (matched, named):
        patients = _join(patients, [link and caseless(link) for link in links])
    return patients


def declared_patients(folder: Folder, description: Description) -> list[str | None]:
    """Return the patient that dataset.json's map, or else its pattern, gives each case and then each test case.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN if the map and the pattern fit no case.
    """
    cases = folder.cases + folder.test_cases
    pattern = description.patient_pattern
    names = CaseNames(case.name for case in cases)
    listed = {names.resolve(name): patient for name, patient in description.patients.items()}
    found = []
    for case in cases:
        patient = listed.get(normal_name(case.name))
        if pattern and not patient:
            patient = match_given(pattern, case.name, f'"patientPattern" in {DESCRIPTION}')
        found.append(patient)
    if (pattern or listed) and not description.patient_level and not any(found[: len(folder.cases)]):
        raise invalid('has "patients" or a "patientPattern" that fit no case', "use the names of cases, without folder")
    return found


def with_distinct_patients(folder: Folder, source: str) -> Folder:
    """Record that `source` declares the cases to be of different patients. Their names, and so the split, stay."""
    return replace(folder, has_distinct_patients=True).with_source("patients", folder.sources.get("patients", source))


def has_declared_patient(case: Case, folder: Folder, data: Data) -> bool:
    """Return whether it is known which other cases of the dataset belong to the patient of `case`."""
    if origin := folder.origins.get(case.name):
        folder, case = origin.folder, origin.case
    return folder.has_distinct_patients or _is_named(case, data.patient_pattern)


def _is_named(case: Case, pattern: str | None) -> bool:
    return bool(case.patient or _match(_BRATS_OR_BIDS, case.name) or (pattern and match_given(pattern, case.name)))


def patient_sources(folder: Folder, data: Data) -> list[str]:
    """Return the names of the sources, such as dataset.json, that declare a dataset's patients; [] if none does."""
    sources = [folder.sources["patients"]] if "patients" in folder.sources else []
    if data.patient_pattern and any(match_given(data.patient_pattern, case.name) for case in folder.cases):
        sources.append("data.patientPattern")
    if any(_match(_BRATS_OR_BIDS, case.name) for case in folder.cases):
        sources.append("the BraTS or BIDS names")
    return sources


def describe_patients(folder: Folder, data: Data) -> str:
    """Return in words where a dataset's patients come from, such as dataset.json or a table.

    Roboflow's file names keep an image's augmented copies together, but do not count as declared patients.
    """
    sources = patient_sources(folder, data)
    if any(not case.patient and _match(_ROBOFLOW, case.name) for case in folder.cases):
        sources.append("Roboflow's names, so each original image counts as one patient")
    return f"from {' and '.join(sources)}" if sources else "not declared, so each case counts as one patient"


def with_common_patients(cases: Sequence[Case], others: Sequence[Case]) -> list[Case]:
    """Merge patients in `cases` wherever `others`, another listing of the same image files, has them as one patient."""
    earlier = {case.image_files: case.patient for case in others if case.images}
    named = [case for case in cases if case.patient]
    joined = iter(_join([case.patient or "" for case in named], [earlier.get(case.image_files) for case in named]))
    return [
        replace(case, patient=next(joined), aliases=(*case.aliases, case.patient)) if case.patient else case
        for case in cases
    ]


def with_joined_patients(folder: Folder, names: Sequence[str | None], source: str) -> Folder:
    """Join the patients whose cases have one patient in `source`. All others keep their names, and so their split.

    `names` has the patient that the source gives each case and then each test case. If it has only one name, and gives
    it to most cases, that is a placeholder such as "anonymous", which joins nobody.
    """
    links = [caseless(name) if name else None for name in names]
    given = list(filter(None, links))
    is_placeholder = len(set(given)) == 1 and 2 * len(given) > len(folder.cases)
    if is_placeholder or len(set(given)) == len(given):
        return folder
    cases = folder.cases + folder.test_cases
    before = group_cases(cases, None)
    after = _join(before, links)
    grown = {new for old, new in zip(before, after, strict=True) if old != new}
    if not grown:
        return folder
    joined = tuple(
        replace(case, patient=new, declared_patient=case.declared_patient or old, aliases=(*case.aliases, old))
        if new in grown
        else case
        for case, old, new in zip(cases, before, after, strict=True)
    )
    followed = folder.sources.get("patients")
    folder = replace(folder, cases=joined[: len(folder.cases)], test_cases=joined[len(folder.cases) :])
    return folder.with_source("patients", f"{followed}, joined with those of {source}" if followed else source)


def patient_notices(cases: Sequence[Case], pattern: str | None) -> tuple[Notice, ...]:
    """Warn about cases without a declared patient or, if none is declared, about names that look like visits."""
    if pattern or any(case.patient for case in cases):
        missed = [case.name for case in cases if not _is_named(case, pattern)]
        message = "some cases are not covered by the patient pattern or mapping, so each counts as a separate patient"
        return notice_about(missed, NoticeCode.PATIENT_UNKNOWN, message, _REMEDY) + _spelling_notices(cases, pattern)
    names = sorted({case.name for case in cases if not _match(_BRATS_OR_BIDS, case.name)} - _counting_classes(cases))
    message = f"cases may be from the same patient{_ACROSS_SPLITS}"
    originals = {name: _match(_ROBOFLOW, name) or name for name in names}
    suspects = set(suspected_visits(sorted(set(originals.values()))))
    names = [name for name in names if originals[name] in suspects]
    if fitting := pattern_of_visits([case.name for case in cases], names):
        expression, meaning = fitting
        remedy = f"{_REMEDY} If the patient is {meaning}, add:"
        line = setting("patientPattern", expression)
        return notice_about(names, NoticeCode.SAME_PATIENT_SUSPECTED, message, remedy, line)
    return notice_about(names, NoticeCode.SAME_PATIENT_SUSPECTED, message, _REMEDY)


def without_splits(notice: Notice) -> Notice:
    """Reword a warning about patients for a dataset whose cases are all tested. Other warnings stay as they are."""
    remedy = notice.remedy.replace(_TOO_HIGH, "Confidence intervals would then be too narrow.")
    return replace(notice, message=notice.message.removesuffix(_ACROSS_SPLITS), remedy=remedy)


def _counting_classes(cases: Sequence[Case]) -> set[str]:
    """Return the names that are just a class and a number, such as benign_7, and so suggest no patient.

    A name such as gg (7) counts too if all cases in its class folder have that prefix.
    """
    stems = {case.name: match[1] for case in cases if (match := re.fullmatch(r"(\D+?)[\W_]+\d+\)?", case.name))}
    names = set()
    by_folder = defaultdict(list)
    for case in cases:
        if case.name in stems and is_class_of(case, stems[case.name]):
            names.add(case.name)
        elif case.files and is_class_of(case, case.files[0].parent.name):
            by_folder[case.files[0].parent].append(case.name)
    for members in by_folder.values():
        if members[0] in stems and len(set(map(stems.get, members))) == 1:
            names.update(members)
    return names


def is_about_folders(notice: Notice) -> bool:
    """Return whether a warning says that cases share a patient-like folder but count as different patients."""
    return notice.message == _SHARED_FOLDER


def shared_folder_notices(base: Path, cases: Sequence[Case]) -> tuple[Notice, ...]:
    """Return a warning if cases that count as different patients share a folder that looks like one patient's.

    The warning suggests a "patientFolder" for dataset.json, which is the depth of those folders below `base`.
    """
    level = joining_level(base, cases, group_cases(cases, None))
    return notice_about(
        [case.name for case in cases] if level else [],
        NoticeCode.SAME_PATIENT_SUSPECTED,
        _SHARED_FOLDER,
        "If these folders are patients, add to dataset.json:",
        setting("patientFolder", level),
    )


def _spelling_notices(cases: Sequence[Case], pattern: str | None) -> tuple[Notice, ...]:
    """Warn about patients such as 007 and 7, or P-1 and P1, which a spreadsheet or a typist may have made of one."""
    patients = group_cases(cases, pattern)
    spellings = defaultdict(set)
    for patient in patients:
        spellings[loose(patient)].add(patient)
        spellings[unseparated(patient)].add(patient)
    alike = {patient for group in spellings.values() if len(group) > 1 for patient in group}
    suspects = [case.name for case, patient in zip(cases, patients, strict=True) if patient in alike]
    message = "patient IDs differ only in leading zeros, separators or accents, and count as different people"
    remedy = 'If they are the same person, use the same ID for their cases under "patients" in dataset.json.'
    return notice_about(suspects, NoticeCode.SAME_PATIENT_SUSPECTED, message, remedy)


def _original(name: str) -> str:
    return _match(_ROBOFLOW, name) or normal_name(name)


def _match(pattern: str, name: str) -> str | None:
    """Match one of Fedward's own patterns."""
    match = re.search(pattern, normal_name(name))
    # Of alternatives, only one group takes part.
    return next(filter(None, match.groups())) if match else None


def match_given(pattern: str, name: str, field: str = "data.patientPattern") -> str | None:
    """Return the patient that a user's pattern finds in a case's name.

    Raises:
        RefusedError: MALFORMED if the pattern, which the user has given in `field`, cannot be used.
    """
    try:
        return find_patient(pattern, normal_name(name))
    except PatientPatternError as error:
        raise RefusedError(Reason.MALFORMED, f"{field} {error}") from None


def _join(patients: list[str], links: Sequence[str | None]) -> list[str]:
    """Return each case's patient after merging the patients of all cases that have the same value in `links`.

    A merged patient keeps the shortest name, because the name of a copied file is usually longer.
    """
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
