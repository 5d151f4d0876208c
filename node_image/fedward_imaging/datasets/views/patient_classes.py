"""Check that a dataset suits `data.classLevel: patient`, with which each patient has one class of each target."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import Any

from fedward_imaging.datasets.opened.dataset import CheckedDataset, PlacedCase
from fedward_imaging.datasets.refusals import ExplainedError
from fedward_imaging.datasets.splits.patients import has_declared_patient
from fedward_protocol.reasons import Reason
from fedward_protocol.text import listed

PATIENT_LEVEL_ADVICE = (
    "all scans of each patient have the same class; if it belongs to the patient, score patients instead of scans "
    "with --set data.classLevel=patient"
)
_MIN_SCANS = 2
"""The average number of scans for each patient from which the setting is suggested."""


def check_patient_classes(checked: CheckedDataset[Any]) -> None:
    """Refuse a dataset that does not name every scan's patient, or gives a patient two classes of a target.

    Raises:
        RefusedError: LABEL_CONVENTION. Only its explanation at the site names a patient.
    """
    check_patients_are_declared(checked)
    patients = patients_with_two_classes(checked.used)
    if not patients:
        return
    patient, target = next(iter(patients.items()))
    example = _two_classes(checked.used, patient, target)
    raise ExplainedError(
        Reason.LABEL_CONVENTION,
        "data.classLevel is patient, but a patient's scans have different classes",
        f"data.classLevel is patient, but the scans of {listed(patients, 3)} have different classes ({example})",
        "correct the classes, or remove the setting if each scan has its own class",
    )


def check_patients_are_declared(checked: CheckedDataset[Any]) -> None:
    """Refuse a dataset in which a scan would count as a patient, because its own patient is not declared.

    Raises:
        RefusedError: LABEL_CONVENTION.
    """
    if undeclared := _without_patient(checked):
        raise ExplainedError(
            Reason.LABEL_CONVENTION,
            "data.classLevel is patient, but some scans have no declared patient",
            f"data.classLevel is patient, but no patient is declared for {listed(undeclared, 3)}",
            'add a column "patient" to the table, or declare the patients in dataset.json',
        )


def patients_with_two_classes(cases: Sequence[PlacedCase[Any]]) -> dict[str, str]:
    """Return the patients whose scans have different classes, each with a target in which they differ."""
    classes = defaultdict(set)
    for placed in cases:
        for target, name in placed.case.classes.items():
            classes[placed.patient, target].add(name)
    return {patient: target for (patient, target), names in classes.items() if len(names) > 1}


def suits_patient_level(checked: CheckedDataset[Any]) -> bool:
    """Return whether a dataset's patients have several scans each, which all have the same classes."""
    classified = [placed for placed in checked.used if placed.case.classes]
    patients = {placed.patient for placed in classified}
    if not patients or len(classified) < _MIN_SCANS * len(patients):
        return False
    return not (patients_with_two_classes(classified) or _without_patient(checked))


def _without_patient(checked: CheckedDataset[Any]) -> list[str]:
    dataset = checked.dataset
    data = dataset.selection.data
    return [placed.case.name for placed in checked.used if not has_declared_patient(placed.case, dataset.table, data)]


def _two_classes(cases: Sequence[PlacedCase[Any]], patient: str, target: str) -> str:
    """Name two scans of a patient that differ in their class."""
    own = [placed.case for placed in cases if placed.patient == patient and target in placed.case.classes]
    other = next(case for case in own if case.classes[target] != own[0].classes[target])
    text = f"{target} is {own[0].classes[target]} in {own[0].name}, and {other.classes[target]} in {other.name}"
    if own[0].patient != other.patient:
        text += "; patients who share an image count as one"
    return text
