"""Account for the patients of a table where a dataset takes its patients' names from another source."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.splits.patients import group_cases
from fedward_protocol.datasets.identifiers import caseless
from fedward_protocol.findings import Code, finding_about


def with_warning_of_divided_patients(folder: CaseTable) -> CaseTable:
    """Add a warning if a patient of the table was taken for a placeholder, and so counts as several."""
    notices = finding_about(
        divided_cases(folder.cases),
        Code.SAME_PATIENT_SUSPECTED,
        "a table gives all its cases the same patient, which is taken for a placeholder",
        "If they are one person's, declare that in dataset.json. Otherwise remove the table's column of patients.",
    )
    return replace(folder, notices=folder.notices + notices)


def divided_cases(cases: Sequence[Case]) -> list[str]:
    """Return the names of the cases whose patient in a table counts as several patients."""
    counted = defaultdict(set)
    for case, patient in zip(cases, group_cases(cases, None), strict=True):
        if case.table_patient:
            counted[caseless(case.table_patient)].add(patient)
    return [case.name for case in cases if case.table_patient and len(counted[caseless(case.table_patient)]) > 1]
