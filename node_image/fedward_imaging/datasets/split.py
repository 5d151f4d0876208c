"""Divide a site's patients into training, validation and test."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from fedward_imaging.datasets.cases import TEST, TRAINING, VALIDATION, Case, Checked, Folder
from fedward_imaging.datasets.patients import case_patients, group_cases
from fedward_imaging.datasets.split_files import follow_split_json
from fedward_protocol.datasets.patient_split import reserve_for_test, validation_patients
from fedward_protocol.plan import Data
from fedward_protocol.reasons import Reason, RefusedError


def divide(root: Path, cases: Sequence[Case], data: Data, seed: int) -> list[str]:
    """Return for each case "training", "validation", or "" if the data set's own split leaves it out.

    Without such a split, patients are ranked by a hash, and the first `data.validationFraction` of them are held out:
    at least one if there are two or more, never all. The result is the same on every machine, and a new patient moves
    at most one other across.

    Raises:
        RefusedError: MALFORMED if the split cannot be followed; guessing another would leak held-out cases.
    """
    declared = _declared_sides(root, cases, data)
    patients = group_cases(cases, data.patient_pattern)
    return _decide(declared, patients, [True] * len(cases), data.validation_fraction, seed)


def split_cases(folder: Folder, checked: Sequence[Checked[Any]], data: Data, seed: int) -> list[str]:
    """Divide cases that have been read: as `divide`, with "" for unusable cases and copies, and "test" if asked for.

    Unusable cases keep their rank, so that a damaged file moves another patient only if a side would be empty.
    """
    declared = _declared_sides(folder.root, folder.cases, data)
    is_declared_test = [side == TEST for side in declared]
    for index in _of_test_patients(folder, data):
        if declared[index] != VALIDATION:
            declared[index] = TEST
    patients = case_patients(folder, data, checked)
    sound = [each.problem is None for each in checked]
    sides = _decide(declared, patients, sound, data.validation_fraction, seed)
    if data.test_fraction:
        sides = _with_test(sides, is_declared_test, patients, sound, data.test_fraction, seed)
    # A declared split may list a copy instead of the case that is kept.
    by_content = {
        (each.image_digest, each.label_digest): side for each, side in zip(checked, sides, strict=True) if side
    }
    return [
        (side or by_content.get((each.image_digest, each.label_digest), "")) if each.is_usable else ""
        for each, side in zip(checked, sides, strict=True)
    ]


def _of_test_patients(folder: Folder, data: Data) -> list[int]:
    """Return the positions of the cases whose patient also has a test case."""
    names = {case.name for case in folder.cases}
    # A test set that repeats names has its own numbering.
    if any(case.name in names for case in folder.test_cases):
        return []
    patients = group_cases(folder.cases + folder.test_cases, data.patient_pattern)
    tested = set(patients[len(folder.cases) :])
    return [index for index in range(len(folder.cases)) if patients[index] in tested]


def _declared_sides(root: Path | None, cases: Sequence[Case], data: Data) -> list[str | None]:
    if root is not None:
        cases = follow_split_json(root, cases)
    sides = [case.side for case in cases]
    patients = group_cases(cases, data.patient_pattern)
    if both := _patients_on(sides, patients, TRAINING) & _patients_on(sides, patients, VALIDATION):
        detail = (
            f"the data set's split puts {len(both)} patients in both training and validation; keep each on one side"
        )
        raise RefusedError(Reason.MALFORMED, detail)
    return sides


def _patients_on(sides: list[str | None], patients: list[str], *wanted: str | None) -> set[str]:
    return {patient for patient, side in zip(patients, sides, strict=True) if side in wanted}


def _decide(
    declared: list[str | None], patients: list[str], sound: list[bool], fraction: float, seed: int
) -> list[str]:
    reserved = _patients_on(declared, patients, VALIDATION, TEST)
    usable = {patient for patient, is_sound in zip(patients, sound, strict=True) if is_sound}
    held_out = validation_patients(_patients_on(declared, patients, None) - reserved, usable, fraction, seed)
    sides = []
    for side, patient in zip(declared, patients, strict=True):
        if side is None:
            side = VALIDATION if patient in held_out else TRAINING
        would_leak = side == TRAINING and patient in reserved
        sides.append("" if side == TEST or would_leak else side)
    return sides


def _with_test(
    sides: list[str], is_declared: list[bool], patients: list[str], sound: list[bool], fraction: float, seed: int
) -> list[str]:
    """Add the data set's own test cases or, without any, move training patients to the test. Validation stays."""
    used = _patients_on(list(sides), patients, TRAINING, VALIDATION)
    if any(is_declared):
        is_test = [declared and patient not in used for declared, patient in zip(is_declared, patients, strict=True)]
    else:
        usable = {patient for patient, is_sound in zip(patients, sound, strict=True) if is_sound}
        training = _patients_on(list(sides), patients, TRAINING)
        reserved = reserve_for_test(training, usable, round(fraction * len(used)), seed)
        is_test = [side == TRAINING and patient in reserved for side, patient in zip(sides, patients, strict=True)]
    return [TEST if tests else side for side, tests in zip(sides, is_test, strict=True)]
