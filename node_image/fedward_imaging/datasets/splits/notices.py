"""Collect the warnings of finding, reading and dividing a dataset's cases."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import replace
from itertools import permutations
from typing import Any

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import Checked
from fedward_imaging.datasets.checking.findings import FINDINGS
from fedward_imaging.datasets.description import NO_SPLIT
from fedward_imaging.datasets.refusals import setting
from fedward_imaging.datasets.splits.declared import UNCHOSEN_FOLDS
from fedward_imaging.datasets.splits.patients import joining_digest, patient_notices
from fedward_imaging.datasets.splits.set_aside import set_aside_notices
from fedward_imaging.datasets.splits.split import declared_splits, split_cases
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.plan import Data
from fedward_protocol.splits import HELD_OUT_SPLITS, Split


def notices_of(table: CaseTable, checked: Sequence[Checked[Any]], data: Data) -> list[SiteFinding]:
    """Return the warnings about a dataset whose cases have been checked. A code can occur more than once."""
    usable = [each for each in checked if each.is_usable]
    notices = list(table.notices)
    if data.fold:
        notices = _for_cross_validation(notices, table)
    notices += reading_notices(table, checked)
    notices += _copy_notices(table, checked, data)
    notices += set_aside_notices(table)
    distinct = [each.case for each in checked if each.copy_of is None and not table.is_unclassified(each.case)]
    notices += patient_notices(table, distinct, data)
    if usable:
        notices += _split_notices(table, checked, data)
    return notices


def with_fault_as_notice(table: CaseTable) -> CaseTable:
    """Turn the fault of a dataset's split into a warning, for a job whose split is already fixed."""
    if not table.split_fault:
        return table
    cause, remedy = table.split_fault.cause, table.split_fault.remedy
    notice = SiteFinding.of(
        Code.SPLIT_NOT_APPLIED, 1, f"the job keeps its split, but {cause}", f"For a new job, {remedy}."
    )
    return replace(table, split_fault=None, notices=(*table.notices, notice))


def _for_cross_validation(notices: Sequence[SiteFinding], table: CaseTable) -> list[SiteFinding]:
    """Return a dataset's warnings for a job with `data.fold`, which never tests the cases that a dataset holds out.

    Advice to choose one of the dataset's own folds would take the patients of that fold out of the test.
    """
    kept = []
    has_own_folds = False
    for notice in notices:
        if notice == UNCHOSEN_FOLDS:
            has_own_folds = True
        else:
            kept.append(notice)
    held_out = [case.name for case in table.cases if case.is_labelled and case.split in HELD_OUT_SPLITS]
    ignoring = setting("splitFrom", NO_SPLIT[0])
    if has_own_folds:
        message = "the dataset's own folds are not used, because a cross-validation draws its folds itself"
        remedy = "Do not compare single folds with published results."
        if not held_out:
            # That line would also release a test set that must stay untouched.
            remedy += f" To accept this, add {ignoring} to dataset.json."
        kept.append(SiteFinding.of(Code.SPLIT_NOT_APPLIED, 1, message, remedy))
    if has_own_folds or any(case.split == Split.VALIDATION for case in table.cases):
        message = "the dataset's own split holds out cases, which no fold tests"
        remedy = f"If every patient may be trained on and tested in turn, add {ignoring} to dataset.json."
        kept += finding_about(held_out, Code.CASES_LEFT_OUT, message, remedy)
    return kept


def reading_notices(table: CaseTable, checked: Sequence[Checked[Any]]) -> list[SiteFinding]:
    """Return the warnings that reading single cases of a dataset has given."""
    usable = [each for each in checked if each.is_usable]
    notices: list[SiteFinding] = []
    for code, (message, remedy) in FINDINGS.items():
        if code != Code.SEGMENTS_ABSENT or not table.description.missing_is_empty:
            notices += finding_about(
                [each.case.name for each in usable if code in each.findings], code, message, remedy
            )
    undrawn = frozenset().union(*(table.labels[name] for name in table.undrawn))
    notices += finding_about(
        [each.case.name for each in usable if each.values and each.values & undrawn],
        Code.UNDRAWN_LABEL_PRESENT,
        'cases contain a label that dataset.json lists as "undrawn", so it is not trained on',
        'If it is annotated wherever it occurs, remove it from "undrawn".',
    )
    return [*notices, *_stray_notices(usable)]


def _stray_notices(usable: Sequence[Checked[Any]]) -> tuple[SiteFinding, ...]:
    pixels = sum(each.strays.pixels for each in usable)
    shades = Counter(shade for each in usable for shade in each.strays.shades)
    commonest = ", ".join(shade for shade, _ in shades.most_common(5))
    return finding_about(
        [each.case.name for each in usable if each.strays.pixels],
        Code.STRAY_PIXELS,
        f"stray pixels or soft edges have values that belong to no label, such as {commonest}; these pixels, "
        f"{pixels:,} in total, are assigned to the most similar label or background around them",
        'If such a value is a small label, name it under "labels" in dataset.json. Otherwise no action is needed.',
    )


def _copy_notices(table: CaseTable, checked: Sequence[Checked[Any]], data: Data) -> tuple[SiteFinding, ...]:
    # A study of lesions has a copy of the scan for each lesion, which only the masks tell apart.
    of_lesions = (
        "If each represents a different lesion in the scan, keep them, and classify with --target and --lesion."
    )
    reads_masks = table.has_masks or bool(data.lesion)
    copies = finding_about(
        [each.case.name for each in checked if each.copy_of is not None],
        Code.CASES_REPEATED,
        "cases are copies of others, and are left out",
        "Remove the copies." if reads_masks else f"{of_lesions} Otherwise remove the copies.",
    )
    by_scan = defaultdict(list)
    for each in checked:
        if each.is_usable and (digest := joining_digest(each, data)):
            by_scan[digest].append(each)
    repeated = [group for group in by_scan.values() if len(group) > 1]
    if data.lesion:
        return copies + finding_about(
            sorted(name for group in repeated for name in _of_one_lesion(group)),
            Code.CASES_REPEATED,
            "cases mark the same place in the same scan, and count as one patient",
            "If they show the same lesion, keep only the case with its current mask and class.",
        )
    return copies + finding_about(
        sorted(each.case.name for group in repeated for each in group),
        Code.CASES_REPEATED,
        "cases have the same images but different labels, and count as one patient",
        f"{of_lesions} Otherwise keep one case with all current labels.",
    )


def _of_one_lesion(cases: Sequence[Checked[Any]]) -> set[str]:
    """Return the names of those cases of one scan of which one's lesion is centred within the box of another's."""
    names = set()
    for one, other in permutations((each for each in cases if each.lesion_box), 2):
        centre = [(start + stop) / 2 for start, stop in one.lesion_box]
        if all(start < place < stop for place, (start, stop) in zip(centre, other.lesion_box, strict=True)):
            names |= {one.case.name, other.case.name}
    return names


def _split_notices(table: CaseTable, checked: Sequence[Checked[Any]], data: Data) -> tuple[SiteFinding, ...]:
    splits = split_cases(table, checked, data, seed=0)  # neither warning depends on the seed
    placed = zip(checked, splits, declared_splits(table, data), strict=True)
    notices = finding_about(
        [
            each.case.name
            for each, split, declared in placed
            if each.is_usable and not split.is_used and declared != Split.TEST
        ],
        Code.CASES_LEFT_OUT,
        "cases are not used: the dataset's split leaves them out, or holds out their patient",
        "If they are test cases, list them as such. Otherwise correct the split.",
        f"listed, but not in the folder: {table.absent_names[0]}" if table.absent_names else "",
    )
    if data.validation_fraction and Split.VALIDATION not in splits:
        message = "no usable case is held out, so this site cannot evaluate the model"
        remedy = "Add a second patient, or list usable validation cases in the dataset's split."
        notices += (SiteFinding.of(Code.NO_VALIDATION_CASES, 1, message, remedy),)
    return notices
