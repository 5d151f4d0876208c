"""Load a dataset for classification, through the same checks, cohort and split as one for segmentation."""

from __future__ import annotations

import logging
from collections.abc import Container
from dataclasses import dataclass, replace
from typing import Any, Generic

from fedward_imaging.datasets.cases import Case, T
from fedward_imaging.datasets.job_cases import JobCases, cases_of_job
from fedward_imaging.datasets.opened.dataset import CheckedDataset, PlacedCase
from fedward_imaging.datasets.views.patient_classes import (
    check_patient_classes,
    check_patients_are_declared,
    patients_with_two_classes,
)
from fedward_protocol.datasets.classes import Wanted
from fedward_protocol.findings import Code

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Example(Generic[T]):
    """A usable case of a classification dataset, with its patient, its classes and its preprocessed scan.

    Attributes:
        classes: for each target, the position of the case's class among the target's; None where it is unknown.
        kept: the result of the caller's function that preprocesses the scan.
    """

    case: Case
    patient: str
    classes: tuple[int | None, ...]
    kept: T


def examples_of_job(checked: CheckedDataset[T]) -> JobCases[Example[T]]:
    """Return the job's training, validation and test cases, each with its patient and its class index by target.

    A case that lacks the job's lesion loses its classes, but is still counted. The job chooses the lesion's label and
    the split, so a number without such cases would show who has that finding.

    Raises:
        RefusedError: as `cases_of_job`, or the dataset does not suit `data.classLevel`.
    """
    targets = checked.dataset.selection.targets or {}
    unclear = _unclear_patients(checked)

    def as_example(placed: PlacedCase[Any]) -> PlacedCase[Example[T]]:
        case = placed.case
        if Code.LESION_ABSENT in placed.checked.findings or placed.patient in unclear:
            case = replace(case, classes={})
        example = Example(case, placed.patient, _positions(case, targets), placed.checked.kept)
        return replace(placed, checked=replace(placed.checked, case=case, kept=example))

    return cases_of_job(CheckedDataset(checked.dataset, [as_example(each) for each in checked.cases]))


def _unclear_patients(checked: CheckedDataset[Any]) -> Container[str]:
    """Check a dataset against `data.classLevel`, and return the patients whose class counts as unknown."""
    selection = checked.dataset.selection
    if not selection.data.classifies_patients:
        return ()
    if not selection.counts_empty_targets:
        check_patient_classes(checked)
        return ()
    # A private job continues, because no noise would cover a refusal that one patient's classes have caused.
    check_patients_are_declared(checked)
    patients = patients_with_two_classes(checked.used)
    for patient, target in patients.items():
        _log.warning("the scans of patient %s differ in %s, so the patient's classes count as unknown", patient, target)
    return patients


def _positions(case: Case, targets: Wanted) -> tuple[int | None, ...]:
    return tuple(
        classes.index(case.classes[target]) if target in case.classes else None for target, classes in targets.items()
    )
