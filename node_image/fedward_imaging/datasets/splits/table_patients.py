"""Account for the patients of a table where a segmentation takes its patients from another source.

The two are not joined, because dataset.json is also how a site overrules a column with placeholders.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace

from fedward_imaging.datasets.cases import Case, Folder, notice_about
from fedward_imaging.datasets.splits.patients import group_cases
from fedward_protocol.datasets.identifiers import caseless
from fedward_protocol.datasets.notices import NoticeCode


def with_table_patients(folder: Folder, patients: Mapping[str, str | None]) -> Folder:
    """Record the `patients` that a table gives the cases, by the cases' names. This does not change the split."""
    cases = (replace(case, table_patient=name) if (name := patients.get(case.name)) else case for case in folder.cases)
    return replace(folder, cases=tuple(cases))


def with_warning_of_divided_patients(folder: Folder) -> Folder:
    """Add a warning if the data set's final patients divide a patient of its table."""
    notices = notice_about(
        divided_cases(folder.cases),
        NoticeCode.SAME_PATIENT_SUSPECTED,
        "cases have one patient in a table, but a segmentation of this folder counts them as several",
        "If the table is right, scores can be too high, and an opt-out can miss cases. Give every scan a row, and "
        "remove any other patients from dataset.json. If the table is wrong, remove its column of patients.",
    )
    return replace(folder, notices=folder.notices + notices)


def divided_cases(cases: Sequence[Case]) -> list[str]:
    """Return the names of the cases whose patient in a table counts as several patients."""
    counted = defaultdict(set)
    for case, patient in zip(cases, group_cases(cases, None), strict=True):
        if case.table_patient:
            counted[caseless(case.table_patient)].add(patient)
    return [case.name for case in cases if case.table_patient and len(counted[caseless(case.table_patient)]) > 1]
