"""The cases that a job uses at a site, in the splits of its cohort.

The error of a case may travel to the hub, so it never names a file.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from statistics import mode
from typing import Any, Generic

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import Case, Checked, T
from fedward_imaging.datasets.opened.dataset import CheckedDataset, PlacedCase
from fedward_imaging.datasets.splits.members import checked_candidate
from fedward_imaging.datasets.splits.patients import has_patient_id
from fedward_protocol.datasets.cohort import Cohort
from fedward_protocol.datasets.enrolment import Candidate, EarlierCases
from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.findings import SiteFinding
from fedward_protocol.plan import Data
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import USED_SPLITS, Split

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Listed(Generic[T]):
    """A case that a job uses, with its split. `kept` is its scan as the caller's function has preprocessed it."""

    table: CaseTable
    case: Case
    patient: str
    split: Split
    kept: T


@dataclass(frozen=True, slots=True)
class JobCases(Generic[T]):
    """A site's usable cases, divided into training, validation and test, each in the order of their names.

    Attributes:
        skipped: number of unusable cases.
        patients: the patient of each training case.
        notices: warnings about the dataset.
        test: the test cases; empty without `data.testFraction` or `data.fold`.
        names: for "validation" and "test", the name and the patient of each case.
        listed: the cases of all three splits.
        unclassified: by split, the cases that have none of the job's classes. They are counted, but are in no other
            list.
        set_aside: the number of cases that a person has excluded on purpose.
        skipped_patients, set_aside_patients: the numbers of patients of the `skipped` and of the `set_aside` cases.
    """

    training: list[T]
    validation: list[T]
    skipped: int
    patients: list[str] = field(default_factory=list, compare=False)
    notices: list[SiteFinding] = field(default_factory=list, compare=False)
    test: list[T] = field(default_factory=list)
    names: dict[str, list[tuple[str, str]]] = field(default_factory=dict, compare=False)
    listed: Sequence[Listed[T]] = field(default=(), compare=False)
    unclassified: dict[str, list[T]] = field(default_factory=dict, compare=False)
    set_aside: int = 0
    skipped_patients: int = field(default=0, compare=False)
    set_aside_patients: int = field(default=0, compare=False)


def reported_counts(splits: Sequence[JobCases[Any]], min_cases: int) -> tuple[int, int]:
    """Return the numbers of unusable cases and of set-aside cases that the site reports to the hub.

    A number is reported as 0 if fewer than `min_cases` patients are behind it. The gateway cannot apply this rule,
    because it does not know how many patients these cases belong to.
    """

    def reported(counts: Sequence[tuple[int, int]]) -> int:
        is_small = is_small_group(sum(patients for _, patients in counts), min_cases)
        return 0 if is_small else sum(cases for cases, _ in counts)

    skipped = reported([(each.skipped, each.skipped_patients) for each in splits])
    return skipped, reported([(each.set_aside, each.set_aside_patients) for each in splits])


def cases_of_job(checked: CheckedDataset[T]) -> JobCases[T]:
    """Return the preprocessed cases of each split, and report the job's cohort to the trainer agent.

    The cohort is the list of cases and splits that is fixed when a job first reads the data. That first read takes the
    split of `checked`; later reads keep the cohort's. A case whose preprocessed value is None is left out.

    Raises:
        RefusedError: no case is left to train on, or `data.unreadableCases` is stop and a case cannot be used.
    """
    table = checked.dataset.table
    selection = checked.dataset.selection
    notices = checked.notices()
    _log_warnings(table, checked.read, notices)
    skipped = _count_skipped(checked.read, selection.data)
    members = _members(checked)
    if not (_in_split(members, Split.TRAINING) or selection.is_external):
        detail = f"{len(checked.cases)} cases found, {skipped} of them unusable, none left to train on"
        raise RefusedError(Reason.DATASET_EMPTY, detail)
    if selection.is_external and not members and checked.dataset.enrolment.follows_other_jobs():
        raise RefusedError(
            Reason.DATASET_EMPTY, "the model has seen every usable case", "evaluate it on other patients"
        )
    listed = [each for each in members if not table.is_unclassified(each.case)]
    unclassified = [each for each in members if table.is_unclassified(each.case)]
    training = _in_split(listed, Split.TRAINING)
    # A private job goes on, because this refusal would show that the only such patient is held out.
    if not (training or selection.is_external or selection.counts_empty_targets):
        raise RefusedError(
            Reason.DATASET_EMPTY, "no training case has one of the job's classes", "add labels or classes"
        )
    held_out = [split for split in (Split.VALIDATION, Split.TEST) if _in_split(members, split)]
    return JobCases(
        training=[each.kept for each in training],
        validation=[each.kept for each in _in_split(listed, Split.VALIDATION)],
        test=[each.kept for each in _in_split(listed, Split.TEST)],
        skipped=skipped,
        patients=[each.patient for each in training],
        notices=notices,
        names={split: [(each.case.name, each.patient) for each in _in_split(listed, split)] for split in held_out},
        listed=listed,
        unclassified={split: [each.kept for each in _in_split(unclassified, split)] for split in USED_SPLITS},
        set_aside=len(checked.dataset.set_aside),
        skipped_patients=len({each.patient for each in checked.unusable}),
        set_aside_patients=len({each.patient for each in checked.cases if each.case.name in checked.dataset.set_aside}),
    )


def preview_splits(checked: CheckedDataset[T]) -> dict[str, Split]:
    """Return the split that `cases_of_job` would give each case, by the case's name. No cohort is reported."""
    splits = checked.dataset.enrolment.preview(_candidates(checked))
    return {each.case.name: split for each, split in zip(checked.cases, splits, strict=True) if split.is_used}


def used_after(checked: CheckedDataset[T], earlier: EarlierCases) -> list[PlacedCase[T]]:
    """Return the cases that a new job would use if it continued the `earlier` ones, each with its split in that job."""
    splits = checked.dataset.enrolment.predict(_candidates(checked), earlier)
    return [replace(each, split=split) for each, split in zip(checked.cases, splits, strict=True) if split.is_used]


def count_differences(checked: CheckedDataset[T], key: bytes, cohort: Cohort) -> int:
    """Return how many cases differ from those that a job with this cohort has last read. Nothing is reported."""
    return checked.dataset.enrolment.count_differences(_candidates(checked), key, cohort)


def _candidates(checked: CheckedDataset[T]) -> list[Candidate]:
    dataset = checked.dataset
    candidates = []
    for each, own in zip(checked.cases, dataset.declared(), strict=True):
        candidate = checked_candidate(
            each.checked, each.patient, each.split, is_listed_for_test=own.split == Split.TEST
        )
        has_id = has_patient_id(each.case, dataset.table, dataset.selection.data)
        candidates.append(replace(candidate, drawn_with=checked.drawn_with.get(each.patient), has_patient_id=has_id))
    return candidates


def _members(checked: CheckedDataset[T]) -> list[Listed[T]]:
    dataset = checked.dataset
    return [
        Listed(dataset.table, each.case, each.patient, split, each.checked.kept)
        for each, split in zip(checked.cases, dataset.enrolment.place(_candidates(checked)), strict=True)
        if split.is_used and each.checked.kept is not None
    ]


def _in_split(cases: Sequence[Listed[T]], split: Split) -> list[Listed[T]]:
    return [each for each in cases if each.split == split]


def _count_skipped(read: Sequence[Checked[Any]], data: Data) -> int:
    """Return the number of unusable cases, or refuse if the job cannot go on without them."""
    problems = [each.problem for each in read if each.problem is not None]
    if problems and data.unreadable_cases == "stop":
        raise problems[0]
    if len(problems) == len(read):
        reason, cause, remedy = mode((each.reason, each.cause, each.remedy) for each in problems)
        raise RefusedError(reason, f"none of {len(read)} cases can be used: {cause}", remedy)
    return len(problems)


def _log_warnings(table: CaseTable, found: list[Checked[T]], notices: list[SiteFinding]) -> None:
    if table.snapshot.unopened:
        _log.warning("%d folders cannot be opened and are left out", table.snapshot.unopened)
    for each in found:
        if each.problem is not None:
            _log.warning("case %s cannot be used: %s", each.case.name, each.problem)
    log_notices(notices)


def log_notices(notices: Sequence[SiteFinding]) -> None:
    """Write warnings about a dataset to the site's log."""
    for notice in notices:
        _log.warning("%s (%d): %s. %s", notice.code, notice.count, notice.message, notice.finding.remedy)
