"""Decide which cases belong to one patient."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import Case, Checked
from fedward_imaging.datasets.description import DESCRIPTION
from fedward_imaging.datasets.names import normal_name
from fedward_imaging.datasets.parsing.patient_patterns import PatientPatternError, find_patient
from fedward_imaging.datasets.refusals import ExplainedError, setting
from fedward_protocol.datasets.identifiers import caseless
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.manual import manual_command
from fedward_protocol.plan import Data
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.text import listed

_BRATS_OR_BIDS = re.compile(r"^(BraTS-\w+-\d+)-\d{3}$|^(sub-[^_]+)_")
_ROBOFLOW = re.compile(r"^(.+?)(?i:_(?:jpe?g|png|bmp|tiff?))*\.rf\.[0-9A-Za-z]{16,}")
"""Roboflow names each augmented copy of NAME.jpg like NAME_jpg.rf.HASH."""


def case_patients(table: CaseTable, data: Data, checked: Sequence[Checked[Any]] = ()) -> list[str]:
    """Return each case's patient, as the split uses it. With `checked`, cases with equal images are one patient's."""
    patients = group_cases(table.cases, data.patient_pattern)
    return merge_patients(patients, [joining_digest(case, data) for case in checked]) if checked else patients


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
    of_layout = _group(cases, [_match(_BRATS_OR_BIDS, name) for name in names], list(map(original_name, names)))
    if not pattern:
        return of_layout
    return merge_patients(_group(cases, [match_given(pattern, name) for name in names], of_layout), of_layout)


def _group(cases: Sequence[Case], matched: Sequence[str | None], defaults: Sequence[str]) -> list[str]:
    named = [case.patient or match for case, match in zip(cases, matched, strict=True)]
    patients = [name or default for name, default in zip(named, defaults, strict=True)]
    for links in (matched, named):
        patients = merge_patients(patients, [link and caseless(link) for link in links])
    return patients


def has_declared_patient(case: Case, table: CaseTable, data: Data) -> bool:
    """Return whether it is known which other cases of the dataset belong to the patient of `case`."""
    origin = table.origins.get(case.name)
    return (origin.table if origin else table).has_distinct_patients or has_patient_id(case, table, data)


def has_patient_id(case: Case, table: CaseTable, data: Data) -> bool:
    """Return whether a table, a pattern or a convention names the patient of `case`."""
    origin = table.origins.get(case.name)
    return _is_named(origin.case if origin else case, data.patient_pattern)


def _is_named(case: Case, pattern: str | None) -> bool:
    return bool(case.patient or _match(_BRATS_OR_BIDS, case.name) or (pattern and match_given(pattern, case.name)))


def patient_sources(table: CaseTable, data: Data) -> list[str]:
    """Return the names of the sources, such as dataset.json, that declare a dataset's patients; [] if none does."""
    sources = [table.sources["patients"]] if "patients" in table.sources else []
    if data.patient_pattern and any(match_given(data.patient_pattern, case.name) for case in table.cases):
        sources.append("data.patientPattern")
    if any(_match(_BRATS_OR_BIDS, case.name) for case in table.cases):
        sources.append("the BraTS or BIDS names")
    return sources


def describe_patients(table: CaseTable, data: Data) -> str:
    """Return in words where a dataset's patients come from, such as dataset.json or a table.

    Roboflow's file names keep an image's augmented copies together, but do not count as declared patients.
    """
    sources = patient_sources(table, data)
    if any(not case.patient and _match(_ROBOFLOW, case.name) for case in table.cases):
        sources.append("Roboflow's names, so each original image counts as one patient")
    return f"from {' and '.join(sources)}" if sources else "not declared, so each case counts as one patient"


def with_common_patients(cases: Sequence[Case], others: Sequence[Case]) -> list[Case]:
    """Merge patients in `cases` wherever `others`, another listing of the same image files, has them as one patient."""
    earlier = {case.image_files: case.patient for case in others if case.images}
    named = [case for case in cases if case.patient]
    joined = iter(
        merge_patients([case.patient or "" for case in named], [earlier.get(case.image_files) for case in named])
    )
    return [
        replace(case, patient=next(joined), aliases=(*case.aliases, case.patient)) if case.patient else case
        for case in cases
    ]


def check_patients_are_known(table: CaseTable, data: Data, cases: Sequence[Case]) -> None:
    """Refuse to draw the split of `cases` while a declaration of their patients is damaged, or misses some of them.

    Raises:
        RefusedError: MALFORMED. The error names a case only at the site.
    """
    missed = [case.name for case in cases if not has_declared_patient(case, table, data)]
    if not missed:
        return
    distinct = f"or add {setting('oneCasePerPatient', True)} to {DESCRIPTION} if each is another person's"
    for notice in table.notices:
        if notice.code == Code.PATIENT_UNKNOWN and notice.is_about_unread_file:
            remedy = f"repair that table, {distinct}"
            explanation = f"{notice.message}. {notice.remedy} {notice.hint}".rstrip(". ")
            raise ExplainedError(Reason.MALFORMED, notice.message, explanation, remedy, distinct)
    description = table.description
    # A map that only joins cases lists the people with several scans, and so leaves out the others on purpose.
    lists_everyone = 1 in Counter(description.patients.values()).values()
    if lists_everyone or description.patient_pattern:
        source = f'"{"patientPattern" if description.patient_pattern else "patients"}" in {DESCRIPTION}'
    elif data.patient_pattern and any(match_given(data.patient_pattern, case.name) for case in table.cases):
        source = "data.patientPattern"
    else:
        return
    cause = f"{source} misses some cases, so a patient could be in two splits"
    remedy = f"extend it to these cases, {distinct}"
    raise ExplainedError(Reason.MALFORMED, cause, f"{cause} ({listed(missed, 3)})", remedy)


def patient_notices(table: CaseTable, cases: Sequence[Case], data: Data) -> tuple[SiteFinding, ...]:
    """Warn about the `cases` without a patient, where others have one or the job has a pattern."""
    if not (data.patient_pattern or any(case.patient for case in cases)):
        return ()
    return finding_about(
        [case.name for case in cases if not has_declared_patient(case, table, data)],
        Code.PATIENT_UNKNOWN,
        "some cases have no declared patient, so each counts as a separate one",
        'Declare their patients, or set "oneCasePerPatient" in dataset.json. '
        f"See `{manual_command('docs/how-to/data.md#patients')}`.",
    )


def original_name(name: str) -> str:
    """Return a case's name without what Roboflow appends to an augmented copy."""
    return _match(_ROBOFLOW, name) or normal_name(name)


def _match(pattern: re.Pattern[str], name: str) -> str | None:
    """Match one of Fedward's own patterns."""
    match = pattern.search(normal_name(name))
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


def merge_patients(patients: list[str], links: Sequence[str | None]) -> list[str]:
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
        if link is not None and first.setdefault(link, patient) != patient:
            both = {final(patient), final(first[link])}
            kept, *others = sorted(both, key=lambda name: (len(name), name))
            merged.update(dict.fromkeys(others, kept))
    return list(map(final, patients))
