"""Divide a program's cases by patient."""

from __future__ import annotations

import os
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from fedward.job_file import Job
from fedward_protocol.datasets.patient_split import reserve_for_test, validation_patients
from fedward_protocol.reasons import Reason, RefusedError

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Split(Generic[T]):
    """A site's cases in their given order. No patient is in two of the lists."""

    training: list[T]
    validation: list[T]
    test: list[T]


def is_external(job: Job) -> bool:
    """Return whether this site does not train, and only tests the delivered model."""
    return job.site in job.plan["evaluation"].get("externalSites", ())


def identifiers(values: Iterable[Any], what: str) -> list[str]:
    """Return names of cases or patients as text.

    Raises:
        RefusedError: one is missing, or of a type whose text may differ after a restart.
    """
    plain = [each.tolist() if hasattr(each, "tolist") else each for each in values]
    if isinstance(values, str) or not all(isinstance(each, str | int | os.PathLike) and each != "" for each in plain):
        raise RefusedError(Reason.TRAINING_FAILED, f"{what} must be a list with a name or whole number for each case")
    return [str(each) for each in plain]


def divide(cases: list[T], patients: list[str], job: Job) -> Split[T]:
    """Divide cases as the built-in task does.

    Raises:
        RefusedError: there is no case, or not one patient for each.
    """
    if len(cases) != len(patients):
        detail = "federation.split() got different numbers of cases and patients; pass each case's patient"
        raise RefusedError(Reason.TRAINING_FAILED, detail)
    if not cases:
        raise RefusedError(Reason.DATASET_EMPTY, "federation.split() got no cases; check where the program looks")
    if is_external(job):
        return Split([], [], cases)
    data = job.plan["data"]
    seed = job.plan["seed"]
    everyone = set(patients)
    validation = validation_patients(everyone, everyone, data["validationFraction"], seed)
    test: set[str] = set()
    if fraction := data.get("testFraction"):
        test = reserve_for_test(everyone - validation, everyone, round(fraction * len(everyone)), seed)

    def cases_of(chosen: set[str]) -> list[T]:
        return [case for case, patient in zip(cases, patients, strict=True) if patient in chosen]

    return Split(cases_of(everyone - validation - test), cases_of(validation), cases_of(test))
