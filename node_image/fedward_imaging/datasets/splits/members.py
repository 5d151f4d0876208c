"""Read only the cases that a job may use, and place them as its cohort has them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import compress
from typing import Any, cast

from fedward_imaging.datasets.cases import Case, Checked, Folder, Notice, T
from fedward_imaging.datasets.splits.patients import case_patients
from fedward_imaging.datasets.splits.set_aside import set_aside
from fedward_protocol.datasets.cohort import Part
from fedward_protocol.datasets.consent_columns import TABLES, dissent_in
from fedward_protocol.datasets.enrolment import Candidate, Enrolment
from fedward_protocol.datasets.notices import NoticeCode
from fedward_protocol.datasets.opt_out_matching import Doubt, Matches
from fedward_protocol.datasets.opt_outs import unconsented
from fedward_protocol.plan import Data
from fedward_protocol.reasons import Reason, RefusedError

_NOT_READ = RefusedError(Reason.CASE_UNREADABLE, "the case is not in the job's cohort")


def check_members(
    folder: Folder, data: Data, enrolment: Enrolment, check: Callable[[Folder], list[Checked[T]]]
) -> list[Checked[T]]:
    """Check the wanted cases. The others count as unusable, so that they keep their rank in the split.

    Raises:
        RefusedError: DATASET_EMPTY if no case is wanted.
    """
    _check_consent_in_workbooks(folder)
    wanted = enrolment.wanted(_candidates(folder, data))
    if not any(wanted):
        unclear = next((each for each in enrolment.matches.objections() if each.held), None)
        if unclear:
            raise RefusedError(Reason.DATASET_EMPTY, f"no case can be used because of {unclear.message}")
        detail = (
            f"none of {len(wanted)} cases can be used: their patients have opted out, or they were added or renamed "
            "after the job began; restore the data, or start a new job"
        )
        raise RefusedError(Reason.DATASET_EMPTY, detail)
    counted = [case.is_counted or not folder.is_unclassified(case) for case in folder.cases]
    wanted = [is_wanted and is_counted for is_wanted, is_counted in zip(wanted, counted, strict=True)]
    if not any(wanted):
        raise RefusedError(Reason.DATASET_EMPTY, "no case of the job has a class; restore the labels, or add some")
    aside = set_aside(folder)
    wanted = [each and case.name not in aside for case, each in zip(folder.cases, wanted, strict=True)]
    if not any(wanted):
        raise RefusedError(Reason.DATASET_EMPTY, 'all cases are set aside; shorten "setAside" in dataset.json')
    checked = iter(check(replace(folder, cases=tuple(compress(folder.cases, wanted)))))
    return [
        next(checked) if is_wanted else Checked(case, problem=_NOT_READ)
        for case, is_wanted in zip(folder.cases, wanted, strict=True)
    ]


def match_opt_outs(folder: Folder, data: Data) -> Matches:
    """Find whom a data set's opt-outs mean, without reading a scan.

    Raises:
        UnreadableOptOutsError: a file may be a list, and cannot be read as one.
    """
    assert folder.root is not None
    _check_consent_in_workbooks(folder)
    enrolment = Enrolment(folder.root, has_test=False, is_external=False)
    enrolment.wanted(_candidates(folder, data))
    return enrolment.matches


def without_opt_outs(folder: Folder, data: Data) -> Folder:
    """Return a data set without the patients who have opted out or are held back."""
    excluded = match_opt_outs(folder, data).excluded
    allowed = [patient not in excluded for patient in case_patients(folder, data)]
    return replace(folder, cases=tuple(compress(folder.cases, allowed)))


def opt_out_notices(folder: Folder, data: Data, matches: Matches) -> list[Notice]:
    """Warn about the lines that do not name exactly one patient. A notice counts lines, and names the held cases."""
    notices = []
    for each in matches.objections():
        pairs = zip(folder.cases, case_patients(folder, data), strict=True)
        held = tuple(case.name for case, patient in pairs if patient in each.held)
        code = NoticeCode.OPT_OUT_UNKNOWN if each.doubt is Doubt.NOBODY else NoticeCode.OPT_OUT_UNCLEAR
        notices.append(Notice(code, len(each.lines), each.message, each.remedy, held))
    return notices


def only_read(checked: Sequence[Checked[T]]) -> list[Checked[T]]:
    """Return the results of `check_members` without the cases that it left out."""
    return [each for each in checked if each.problem is not _NOT_READ]


def place_members(
    enrolment: Enrolment, checked: Sequence[Checked[Any]], patients: Sequence[str], sides: Sequence[str]
) -> list[str]:
    """Return each case's side in the cohort, or "". A new cohort takes these `sides`."""
    candidates = [
        replace(
            _candidate(each.case, patient),
            part=cast("Part", side or "unused"),
            is_usable=each.is_usable,
            image=each.image_digest or "",
            label=each.label_digest or "",
        )
        for each, patient, side in zip(checked, patients, sides, strict=True)
    ]
    return ["" if part == "unused" else part for part in enrolment.place(candidates)]


def _check_consent_in_workbooks(folder: Folder) -> None:
    """Refuse a workbook in use that denies consent. Text tables are checked with the opt-outs, for every program."""
    for table in folder.tables:
        is_workbook = table.path.suffix.lower() not in TABLES
        if is_workbook and (dissent := dissent_in([(row.line, row.cells) for row in (table.header, *table.rows)])):
            raise unconsented(table.path, dissent)


def _candidates(folder: Folder, data: Data) -> list[Candidate]:
    return [_candidate(case, patient) for case, patient in zip(folder.cases, case_patients(folder, data), strict=True)]


def _candidate(case: Case, patient: str) -> Candidate:
    return Candidate(case.name, patient, "unused", aliases=(case.patient or "", *case.aliases), files=case.files)
