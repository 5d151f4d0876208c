"""Divide a program's cases by patient into training, validation and test, respecting the hospital's own split."""

from __future__ import annotations

import functools
import logging
import os
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from itertools import compress
from pathlib import Path
from typing import Any

from fedward.declarations import Declarations
from fedward.given_cases import GivenCase, groups_of, joined_groups, recognise, with_all_names, with_contents
from fedward.job_file import Job
from fedward.withdrawals import check_enforced, check_own_numbering, match_withdrawals
from fedward_protocol.datasets.enrolment import Candidate, CohortFolder, Enrolment
from fedward_protocol.datasets.file_digests import FILE_DIGESTS
from fedward_protocol.datasets.fitted_split import DrawnPatient, fit_split
from fedward_protocol.datasets.lots import choose_lots, choose_lots_of_folds
from fedward_protocol.datasets.patient_split import seed_of_split
from fedward_protocol.datasets.pools import is_pool
from fedward_protocol.plan import Data, Plan
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import Split, draw

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Placement:
    """For each case, its split and its patient's name in the cohort."""

    splits: list[Split]
    patients: list[str]


def has_test(job: Job) -> bool:
    """Return whether the job tests some patients of each site that trains."""
    data = job.plan["data"]
    return bool(data.get("testFraction") or data.get("fold"))


def is_external(job: Job) -> bool:
    """Return whether this site does not train, and only tests the final model."""
    return job.site in job.plan["evaluation"].get("externalSites", ())


def identifiers(values: Iterable[Any], what: str) -> list[str]:
    """Convert the names of cases or patients that a training program gives into strings.

    `what` is what an error message calls `values`.

    Raises:
        RefusedError: a name is missing, or has a type whose text may differ after a restart.
    """
    plain = [each.tolist() if hasattr(each, "tolist") else each for each in values]
    if isinstance(values, str) or not all(isinstance(each, str | int | os.PathLike) and each != "" for each in plain):
        raise RefusedError(Reason.TRAINING_FAILED, f"{what} must be a list with a name or whole number for each case")
    return [str(each) for each in plain]


def place(cases: Sequence[object], patients: list[str] | None, job: Job, proposed: Sequence[Split] = ()) -> Placement:
    """Assign a split and a patient to each case that a training program has listed by itself.

    The hospital's own patients, splits and exclusions apply. So does the job's cohort, which is the set of patients
    that was fixed when the job first started.

    Args:
        cases: objects of any type. One that contains the path of a hospital's scan is treated as that scan's case.
        patients: the program's name for each case's patient; None if every case has files and no such name.
        job: the job as this site runs it.
        proposed: the program's own split. It is kept unless the hospital has one, or it divides a patient.

    Raises:
        RefusedError: there is no case, not one patient for each, or an opt-out or a held-out case that cannot be
            enforced.
    """
    if patients is not None and len(cases) != len(patients):
        detail = "federation.split() got different numbers of cases and patients; pass each case's patient"
        raise RefusedError(Reason.TRAINING_FAILED, detail)
    if not cases:
        raise RefusedError(Reason.DATASET_EMPTY, "federation.split() got no cases; check where the program looks")
    if job.data is None or len(job.folders) > 1:
        return _place_pooled(cases, patients or list(map(str, cases)), job)
    declarations = _declarations(job.data, job)
    given = recognise(cases, patients, declarations)
    enrolment = _enrolment(job.data, has_test(job), is_external(job), bool(job.plan["data"].get("fold")))
    # A stored cohort that has the program's names keeps its split.
    members = enrolment.count_members(each.named for each in given)
    is_earlier = enrolment.count_members(each.own for each in given) > members
    if is_earlier:
        given = [replace(each, named=each.own) for each in given]
    withdrawals = match_withdrawals(given, declarations)
    unsettled = enrolment.lines_without_patient(withdrawals)
    check_enforced(given, declarations, unsettled)
    check_own_numbering(given, declarations, withdrawals, unsettled)
    if not members:
        _check_recognised(given, declarations, job)
    _warn_of_unknown(given, declarations)
    splits = _new_splits(given, withdrawals.excluded, job, proposed)
    allowed = _are_allowed(given, splits, has_cohort=members > 0, has_program_names=is_earlier)
    candidates = _candidates(given, splits, allowed)
    searchable = list(with_all_names(candidates.values(), given, declarations))
    if CohortFolder.of_dataset(job.data):
        searchable = with_contents(searchable, job.state / FILE_DIGESTS)
    placed = dict(zip(candidates, enrolment.place(searchable, withdrawals), strict=True))
    if set(placed.values()) == {Split.UNUSED}:
        detail = (
            "federation.split() got no case of the job's cohort: their patients have opted out, or they were added or "
            "renamed after the job began; restore the data, or start a new job"
        )
        raise RefusedError(Reason.DATASET_EMPTY, detail)
    splits = [
        placed[each.named] if is_allowed else Split.UNUSED for each, is_allowed in zip(given, allowed, strict=True)
    ]
    return Placement(splits, [each.named.patient for each in given])


def _are_allowed(
    cases: Sequence[GivenCase], splits: Sequence[Split], *, has_cohort: bool, has_program_names: bool
) -> list[bool]:
    """Return for each case whether the cohort may use it. `splits` are the splits that a new job would give."""
    wanted = {case.named for case, split in zip(cases, splits, strict=True) if split != Split.UNUSED}

    def is_allowed(case: GivenCase, split: Split) -> bool:
        if _is_excluded(case):
            return False
        if split != Split.UNUSED:
            return True
        if has_program_names:
            # A stored cohort that has the program's names keeps its own split.
            return True
        if not has_cohort:
            return False
        if case.named.files:
            # The cohort has fixed this case's split, whatever the dataset declares now.
            return True
        # A cohort that holds only patients cannot leave out one of their cases, but decides on a patient as a whole.
        return case.named not in wanted

    return list(map(is_allowed, cases, splits))


def _candidates(
    cases: Sequence[GivenCase], splits: Sequence[Split], allowed: Sequence[bool]
) -> dict[Candidate, Candidate]:
    """Return the candidates for the cohort with their splits, by the `named` of their cases."""
    # Several cases may be one candidate: slices of one file, or all cases of a patient if they name no files.
    candidates = {case.named: replace(case.named, is_usable=False) for case in cases}
    listed = {case.named.patient for case in cases if case.declared and case.declared.split == Split.TEST}
    for case, split, is_allowed in zip(cases, splits, allowed, strict=True):
        if not is_allowed:
            continue
        is_listed = case.named.patient in listed
        is_held_out = case.declared is not None and case.declared.split not in (Split.UNDECIDED, Split.TRAINING)
        candidates[case.named] = replace(
            case.named, split=split, is_listed_for_test=is_listed, is_held_out=is_held_out, drawn_with=_lot_of(case)
        )
    return candidates


def _place_pooled(cases: Sequence[object], patients: list[str], job: Job) -> Placement:
    """Split the pooled cases of several sites' folders for a baseline, leaving out each site's opted-out patients.

    Unlike a federated job, a baseline stores no cohort.
    """
    given = recognise(cases, patients, Declarations(Path("/")))
    excluded: set[str] = set()
    for folder in job.folders:
        declarations = _declarations(folder, job)
        found = recognise(cases, patients, declarations)
        withdrawn = match_withdrawals(found, declarations).excluded
        excluded |= {each.own.patient for each in found if each.named.patient in withdrawn}
        given = [now if now.own.files else before for before, now in zip(given, found, strict=True)]
    withdrawn = frozenset(each.named.patient for each in given if each.own.patient in excluded)
    return Placement(_new_splits(given, withdrawn, job, ()), patients)


def _check_recognised(cases: Sequence[GivenCase], declarations: Declarations, job: Job) -> None:
    """Refuse a program's cases if some are not recognised, and may be those that the hospital holds out."""
    unknown = [case for case in cases if case.declared is None]
    recognised = {case.declared.patient for case in cases if case.declared}
    # A program that lists the hospital's files may add other files, such as unlabelled scans.
    are_further_files = bool(recognised) and all(case.own.files for case in unknown)
    if not unknown or are_further_files:
        return
    if declarations.held_out_patients(is_external=is_external(job)) - recognised:
        raise RefusedError(
            Reason.DATASET_UNREADABLE,
            "federation.split() got cases that are not recognised, so it cannot leave out those that the hospital "
            "holds out for tests or has set aside",
            "use federation.cases(), or list the cases by their files",
        )


def _warn_of_unknown(cases: Sequence[GivenCase], declarations: Declarations) -> None:
    unknown = sum(case.declared is None for case in cases)
    if unknown and declarations.restricts_cases():
        _log.warning(
            "%d of the program's cases are not recognised, so the hospital's split and setAside do not apply to them, "
            "and test cases may be trained on; use federation.cases(), or list the cases by their files",
            unknown,
        )


def _declarations(root: Path, job: Job) -> Declarations:
    try:
        from fedward_imaging.programs.declarations import declarations_of_job

        return declarations_of_job(root, Plan.model_validate(job.plan), is_external=is_external(job))
    except ModuleNotFoundError as error:  # in a researcher's own image
        _log.warning("the hospital's patients and split are not read without %s; install fedward[imaging]", error.name)
        return Declarations(root)


@functools.cache
def _enrolment(data: Path, is_tested: bool, is_external_site: bool, is_fold: bool) -> Enrolment:
    return Enrolment(data, has_test=is_tested, is_external=is_external_site, is_fold=is_fold)


def _is_excluded(case: GivenCase) -> bool:
    return case.declared is not None and case.declared.is_excluded


def _lot_of(case: GivenCase) -> str | None:
    return case.declared.drawn_with if case.declared else None


def _new_splits(
    cases: Sequence[GivenCase], withdrawn: frozenset[str], job: Job, proposed: Sequence[Split]
) -> list[Split]:
    """Choose each case's split when a job first starts. Excluded cases and `withdrawn` patients become UNUSED.

    `proposed` is the split that the program itself has given each case, if any.
    """
    are_usable = [not _is_excluded(each) and each.named.patient not in withdrawn for each in cases]
    if is_external(job):
        return [Split.TEST if is_usable else Split.UNUSED for is_usable in are_usable]
    declared = [each.declared.split if each.declared else Split.UNDECIDED for each in cases]

    data = Data.model_validate(job.plan["data"])
    settings = data.draw_settings(seed_of_split(job.plan["seed"], data.split_seed))
    if job.data and is_pool(job.data):
        # A pool declares the fold that its sites have drawn.
        settings = replace(settings, fold=None)

    def draw_as(groups: Sequence[str]) -> list[Split]:
        usable = set(compress(groups, are_usable))
        of_groups = _declared_by_group(groups, declared, () if settings.fold else proposed, usable)
        drawn = draw(groups, of_groups, usable, settings)
        return [split if is_usable else Split.UNUSED for split, is_usable in zip(drawn, are_usable, strict=True)]

    patients = groups_of(cases)
    drawn_with = joined_groups(patients, list(map(_lot_of, cases)))
    if data.fold:
        are_divided = (
            is_usable and own in (Split.UNDECIDED, Split.TRAINING)
            for own, is_usable in zip(declared, are_usable, strict=True)
        )
        groups = choose_lots_of_folds(patients, drawn_with, set(compress(patients, are_divided)))
    else:
        classes = [each.declared.classes if each.declared else () for each in cases]
        groups = choose_lots(patients, drawn_with, draw_as, classes)
    splits = draw_as(groups)
    if not data.fits_split:
        return splits
    drawn = [
        DrawnPatient(each.named.patient, group, split) for each, group, split in zip(cases, groups, splits, strict=True)
    ]
    # Where the program's own split cannot be kept, the one that replaces it is fitted.
    kept = _declared_by_group(groups, declared, proposed, set(compress(groups, are_usable)))
    is_program = not job.plan["model"].get("network")
    moves = fit_split(drawn, {*declared, *kept}, data, job.min_cases, settings.seed, is_program=is_program)
    return [
        split if split == Split.UNUSED else moves.get(group, split) for group, split in zip(groups, splits, strict=True)
    ]


def _groups_by_split(groups: Sequence[str], splits: Sequence[Split]) -> dict[Split, set[str]]:
    found: dict[Split, set[str]] = defaultdict(set)
    for group, split in zip(groups, splits, strict=False):
        found[split].add(group)
    return found


def _declared_by_group(
    groups: Sequence[str], declared: Sequence[Split], proposed: Sequence[Split], usable: set[str]
) -> list[Split]:
    """Give all cases of a patient group the split that the hospital, or else the program, has given any of them."""
    of_hospital = _groups_by_split(groups, declared)
    of_program = _groups_by_split(groups, proposed)
    validation = of_hospital[Split.VALIDATION]
    test = of_hospital[Split.TEST] - validation
    free = (of_hospital[Split.TRAINING] | of_hospital[Split.UNDECIDED]) - validation - test
    # A program that lists only the hospital's training cases still needs some to validate.
    training = of_hospital[Split.TRAINING] if validation else set()
    if not validation and _can_keep(of_program, free & usable):
        validation = of_program[Split.VALIDATION] & free
        training = free

    def split_of(group: str, own: Split) -> Split:
        if group in test and own is not Split.UNUSED:
            return Split.TEST
        if own in (Split.TEST, Split.UNUSED):
            # A listed test case never validates.
            return Split.UNUSED
        if group in validation:
            return Split.VALIDATION
        return Split.TRAINING if group in training else Split.UNDECIDED

    return list(map(split_of, groups, declared))


def _can_keep(proposed: dict[Split, set[str]], available: set[str]) -> bool:
    """Return whether the split that a program has `proposed` can be used for the `available` patient groups.

    No group may be in both training and validation. Training must keep a group, and so must validation if it had any.
    """
    training, validation = proposed[Split.TRAINING] & available, proposed[Split.VALIDATION] & available
    return bool(training) and training.isdisjoint(validation) and bool(validation) == bool(proposed[Split.VALIDATION])
