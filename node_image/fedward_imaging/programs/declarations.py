"""Read the patients, splits and exclusions that a hospital has declared for the cases of a dataset.

They are needed for a training program that lists its cases by itself.
"""

from __future__ import annotations

import logging
import re
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import product
from pathlib import Path

from fedward.declarations import Declarations, Declared
from fedward_imaging.cpu import reading_threads
from fedward_imaging.datasets import (
    DESCRIPTION,
    SPLIT,
    Case,
    Checked,
    Exclusion,
    Selection,
    Snapshot,
    misnamed_files,
    read_text,
)
from fedward_imaging.datasets.opening import (
    CheckedDataset,
    Dataset,
    Reader,
    notices_for_program,
    open_dataset,
    open_without_labels,
    recorded_reader,
    splits_of_folders,
)
from fedward_imaging.io.formats import ending_of
from fedward_protocol.datasets.identifiers import caseless
from fedward_protocol.datasets.opt_outs import UnreadableOptOutsError
from fedward_protocol.findings import Code
from fedward_protocol.parsing.json_text import JsonError, parse_json
from fedward_protocol.plan import Data, Plan
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import Split

_HELD_OUT = {
    DESCRIPTION: re.compile(r'"set.?aside"\s*:[\s\[]*"|"test"\s*:\s*\[\s*"[^"./]+"', re.IGNORECASE),
    SPLIT: re.compile(r'"test"\s*:\s*\[\s*"'),
}
"""Patterns that find test or set-aside cases in a file's text, by file name. They also work on invalid JSON."""

_log = logging.getLogger(__name__)


def read_declarations(
    root: Path, data: Data, *, draws_split: bool = False, is_private: bool = True, finds_copies: bool = False
) -> Declarations:
    """Return the patients, splits, exclusions and opt-outs that the hospital has declared for a dataset's cases.

    The result has no cases if Fedward cannot read the folder's layout, which only the training program may know.

    Args:
        draws_split: The caller is going to divide the patients.
        is_private: The job may state an ε. Otherwise a new split requires reading the scans, to find near-duplicates.
        finds_copies: Read the scans if a patient has opted out, to exclude the near-duplicates of theirs.

    Raises:
        RefusedError: a declaration is damaged, or the dataset's patients, split or `setAside` cannot be followed.
    """
    dataset = open_if_known(root, data.with_known_format(), joins_near_copies=not is_private)
    if dataset is None:
        return Declarations(root)
    for notice in dataset.table.notices:
        if notice.code == Code.SPLIT_NOT_APPLIED:
            _log.warning("%s. %s", notice.message, notice.finding.remedy)
    # The program may follow a list of exclusions by itself, so it is stopped only if it lists an excluded case.
    refusals: dict[str, RefusedError] = {}
    for unread in dataset.unread_declarations():
        _log.warning("a file that looks like %s is left to the program; `fedward data check` names it", unread.kind)
        refusals |= dict.fromkeys(unread.cases, unread.error())
    for notice in notices_for_program(dataset):
        _log.warning("%s. %s", notice.message, notice.finding.remedy)
    if draws_split and not dataset.table.ignores_labels:  # otherwise a mask may count as a scan without a patient
        dataset.check_patients()
    checked = _checked(dataset) if draws_split and not is_private else None
    if finds_copies and not checked and dataset.opt_outs_with_test_scans().excluded:
        dataset.exclude_copies(_read_remaining(dataset))
    lots = _lots(checked) if checked else dataset.suspected_lots()
    copies = checked.copies_of_held_out if checked else frozenset()
    cases = []
    doubtful = dataset.may_have_opted_out()
    rows = [*dataset.declared(), *dataset.declared_test_scans()]
    for found, of_folder in zip(rows, splits_of_folders(root, rows), strict=True):
        classes = frozenset(() if is_private else found.classes.items())
        case = replace(_declared(found, data), drawn_with=lots.get(found.patient_or_name), classes=classes)
        if case.name in copies:
            case = replace(case, split=Split.UNUSED)
        case = replace(case, is_in_split_folder=of_folder is found.split)
        cases.append(replace(case, refusal=refusals.get(found.name), may_have_opted_out=found.name in doubtful))
    return Declarations(root, cases, dataset.opt_outs_with_test_scans())


def declarations_of_job(root: Path, plan: Plan, *, is_external: bool) -> Declarations:
    """Return `read_declarations` for a site of the job with this plan."""
    is_private = plan.has_patient_privacy
    return read_declarations(root, plan.data, draws_split=not is_external, is_private=is_private, finds_copies=True)


def _checked(dataset: Dataset) -> CheckedDataset[None] | None:
    """Read the scans for a new split; None if the job has begun, or a built-in task would refuse the folder."""
    if dataset.enrolment.has_begun():
        return None
    read: Reader[None] = recorded_reader(dataset.channels, reading_threads())
    try:
        return dataset.check(read)
    except RefusedError:
        return None


def _read_remaining(dataset: Dataset) -> list[Checked[None]]:
    pairs = zip(dataset.table.cases, dataset.declared(), strict=True)
    cases = tuple(case for case, row in pairs if not row.exclusion)
    read: Reader[None] = recorded_reader(dataset.channels, reading_threads())
    return read(replace(dataset.table, cases=cases))


def _lots(checked: CheckedDataset[None]) -> dict[str, str]:
    """Return the lot of each declared patient who is drawn together with others."""
    # Exact copies have become one patient, and the program uses both.
    pairs = zip(checked.dataset.declared(), checked.cases, strict=True)
    lots = {own.patient_or_name: checked.drawn_with.get(placed.patient, placed.patient) for own, placed in pairs}
    sizes = Counter(lots.values())
    return {patient: lot for patient, lot in lots.items() if sizes[lot] > 1}


def open_if_known(root: Path, data: Data, *, joins_near_copies: bool = True) -> Dataset | None:
    """Open a program's dataset; None if Fedward does not know its layout.

    Raises:
        RefusedError: as `read_declarations`.
    """
    # The job's targets may show which table has the labels, or may mean something only to the program.
    wanted = data.wanted_classes
    for targets in [wanted, None] if wanted else [None]:
        try:
            return open_dataset(
                root, Selection(data, targets=targets, joins_near_copies=joins_near_copies, refuses_misreadings=False)
            )
        except RefusedError as refused:
            if isinstance(refused, UnreadableOptOutsError) or refused.reason is Reason.MALFORMED:
                raise
            reason, cause = refused.reason, refused.detail
    if name := _file_that_holds_out(root):
        raise RefusedError(reason, f"{name} holds out cases, which cannot be kept from the program: {cause}")
    has_files = reason not in (Reason.DATASET_EMPTY, Reason.DATASET_UNREADABLE)
    if has_files and (
        dataset := open_without_labels(
            root, Selection(data, joins_near_copies=joins_near_copies, refuses_misreadings=False)
        )
    ):
        return dataset
    _log.warning("the program alone decides on patients and splits, because Fedward finds no cases: %s", cause)
    return None


def _file_that_holds_out(root: Path) -> str:
    """Return the name of the dataset's file that declares test cases or set-aside cases; "" if there is none.

    The result is also "" if the folder has no image in a format that Fedward reads.
    """
    files: Sequence[Path] = []
    with suppress(RefusedError):
        files = Snapshot.take(root).files
    if not any(ending_of(path.name) for path in files):
        return ""
    folders = dict.fromkeys(path.parent for path in files if path.name.lower().startswith(tuple(_HELD_OUT)))
    for folder, (wanted, pattern) in product(folders, _HELD_OUT.items()):
        for name in misnamed_files(folder, wanted) or [wanted]:
            if wanted == SPLIT and _is_foreign_split(folder / name):
                continue
            with suppress(RefusedError):
                if pattern.search(read_text(folder / name, Reason.MALFORMED)):
                    return name
    return ""


def _is_foreign_split(file: Path) -> bool:
    """Return whether split.json has another structure than Fedward's, as a bundle's own list of cases may have."""
    try:
        listed = parse_json(read_text(file, Reason.MALFORMED), allows_repeats=True)
    except (RefusedError, JsonError):
        return False
    names = listed.get(Split.TRAINING) if isinstance(listed, dict) else None
    return not isinstance(names, list) or any(isinstance(each, dict | list) for each in names)


def _declared(case: Case, data: Data) -> Declared:
    exclusions = [Exclusion.OPTED_OUT, Exclusion.SET_ASIDE]
    if data.is_unlabelled:
        exclusions.append(Exclusion.NO_PATIENT)
    is_unlabelled_test = case.exclusion is Exclusion.TEST_SCAN  # as in the Decathlon; nothing can be learnt from it
    return Declared(
        name=case.name,
        patient=case.patient_or_name,
        has_patient=bool(case.declared_patient) or caseless(case.patient_or_name) != caseless(case.name),
        split=case.split,
        is_excluded=case.exclusion in exclusions,
        is_held_out=case.exclusion is Exclusion.SET_ASIDE
        or (case.split in (Split.TEST, Split.UNUSED) and not is_unlabelled_test),
        files=case.files,
        aliases=tuple(filter(None, (case.table_patient, *case.aliases))),
        scans=case.image_files,
    )
