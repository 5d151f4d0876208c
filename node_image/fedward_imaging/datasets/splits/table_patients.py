"""Account for the patients of a table where a segmentation takes its patients from another source.

The two are not joined, because dataset.json is also how a site overrules a column with placeholders.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace

from fedward_imaging.datasets.cases import Case, Folder, notice_about
from fedward_imaging.datasets.splits.patients import group_cases
from fedward_protocol.datasets.identifiers import caseless
from fedward_protocol.datasets.notices import NoticeCode


def with_table_patients(folder: Folder, in_table: Sequence[Case]) -> Folder:
    """Let opt-outs use a table's names of patients, and warn if the data set divides one of these patients.

    `in_table` has the cases with the patients that the table gives them.
    """
    names = {case.name: case.patient for case in in_table if case.patient}
    if not names:
        return folder
    cases = tuple(_with_alias(case, names.get(case.name)) for case in folder.cases)
    notices = notice_about(
        divided_cases(folder.cases, in_table),
        NoticeCode.SAME_PATIENT_SUSPECTED,
        "cases have one patient in a table but not in dataset.json, which is followed",
        "If the table is right, scores can be too high, and an opt-out can miss cases. "
        "Correct or remove the patients in the file that is wrong.",
    )
    return replace(folder, cases=cases, notices=folder.notices + notices)


def divided_cases(cases: Sequence[Case], in_table: Sequence[Case]) -> list[str]:
    """Return the names of the cases whose patient in a table counts as several patients in `cases`."""
    names = {case.name: caseless(case.patient) for case in in_table if case.patient}
    counted = defaultdict(set)
    for case, patient in zip(cases, group_cases(cases, None), strict=True):
        if case.name in names:
            counted[names[case.name]].add(patient)
    return [case for case, name in names.items() if len(counted[name]) > 1]


def _with_alias(case: Case, name: str | None) -> Case:
    return replace(case, aliases=(*case.aliases, name)) if name and name not in case.aliases else case
