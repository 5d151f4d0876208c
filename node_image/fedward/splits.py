"""Divide a program's cases by patient."""

from __future__ import annotations

import functools
import os
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Generic, TypeVar

from fedward.job_file import Job
from fedward_protocol.datasets.cohort import Part
from fedward_protocol.datasets.enrolment import Candidate, Enrolment
from fedward_protocol.datasets.opt_out_matching import match_lines
from fedward_protocol.datasets.opt_outs import SHORT_NUMBER, read_opt_outs
from fedward_protocol.datasets.patient_split import reserve_for_test, validation_patients
from fedward_protocol.reasons import Reason, RefusedError

T = TypeVar("T")

_MOST_NAMED_CASES = 100_000
"""With more cases than this, the cohort holds only the patients."""
_END_OF_NAME = re.compile(r"_|\.(?=[A-Za-z])|$")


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
    return by_part(cases, parts_of(cases, patients, job))


def by_part(cases: list[T], parts: list[Part]) -> Split[T]:
    """Sort cases into their parts, and leave out the unused ones."""

    def cases_in(wanted: Part) -> list[T]:
        return [case for case, part in zip(cases, parts, strict=True) if part == wanted]

    return Split(cases_in("training"), cases_in("validation"), cases_in("test"))


def parts_of(cases: list[T], patients: list[str], job: Job) -> list[Part]:
    """Return the part that the job's cohort has for each case.

    Raises:
        RefusedError: there is no case, or not one patient for each.
    """
    if len(cases) != len(patients):
        detail = "federation.split() got different numbers of cases and patients; pass each case's patient"
        raise RefusedError(Reason.TRAINING_FAILED, detail)
    if not cases:
        raise RefusedError(Reason.DATASET_EMPTY, "federation.split() got no cases; check where the program looks")
    ranked = _ranked_parts(set(patients), job)
    if job.data is None or len(job.folders) > 1:
        # A baseline on the pooled data of several sites has no cohort of its own.
        excluded = {patient for folder in job.folders for patient in _excluded(cases, patients, folder)}
        return ["unused" if patient in excluded else ranked[patient] for patient in patients]
    data = job.data if len(cases) <= _MOST_NAMED_CASES else None
    candidates = [
        _candidate(_files_of(case, data) if data else [], patient, ranked[patient], job.data)
        for case, patient in zip(cases, patients, strict=True)
    ]
    # Several cases may be one candidate: slices of one file, or all cases of a patient if they name no files.
    distinct = list(dict.fromkeys(candidates))
    enrolment = _enrolment(job.data, bool(job.plan["data"].get("testFraction")), is_external(job))
    placed = dict(zip(distinct, enrolment.place(distinct), strict=True))
    if set(placed.values()) == {"unused"}:
        detail = (
            "federation.split() got no case of the job's cohort: their patients have opted out, or they were added or "
            "renamed after the job began; restore the data, or start a new job"
        )
        raise RefusedError(Reason.DATASET_EMPTY, detail)
    return [placed[candidate] for candidate in candidates]


def _excluded(cases: list[T], patients: list[str], folder: Path) -> frozenset[str]:
    """Return the patients that the opt-outs of one folder keep out."""
    pairs = zip(cases, patients, strict=True)
    named = (_candidate(_files_of(case, folder), patient, "unused", folder).named(folder) for case, patient in pairs)
    return match_lines(read_opt_outs(folder).lines, named).excluded


@functools.cache
def _enrolment(data: Path, has_test: bool, is_external_site: bool) -> Enrolment:
    return Enrolment(data, has_test=has_test, is_external=is_external_site)


def _ranked_parts(everyone: set[str], job: Job) -> dict[str, Part]:
    """Return each patient's part in a new cohort."""
    if is_external(job):
        return dict.fromkeys(everyone, "test")
    data = job.plan["data"]
    seed = job.plan["seed"]
    validation = validation_patients(everyone, everyone, data["validationFraction"], seed)
    test: set[str] = set()
    if fraction := data.get("testFraction"):
        test = reserve_for_test(everyone - validation, everyone, round(fraction * len(everyone)), seed)
    return {each: "validation" if each in validation else "test" if each in test else "training" for each in everyone}


def _files_of(case: object, data: Path) -> list[Path]:
    """Return the paths in the data set's folder that a case is, or holds as MONAI's dictionaries do."""
    if isinstance(case, str | os.PathLike):
        path = Path(case)
        return [path] if path.is_relative_to(data) else []
    if isinstance(case, Mapping):
        case = list(case.values())
    # A long list is a case's values, not its files.
    if isinstance(case, list | tuple) and len(case) <= 32:
        return [path for each in case for path in _files_of(each, data)]
    return []


def _candidate(files: list[Path], patient: str, part: Part, data: Path) -> Candidate:
    if not files:
        return Candidate(patient, patient, part)
    relative = files[0].relative_to(data)
    name = relative.as_posix()
    # Only the program can read its files, so size and time stand for their content.
    versions = [(status.st_size, status.st_mtime_ns) for status in (path.stat() for path in files if path.exists())]
    label = f"{name} {versions[1:]}" if versions[1:] else ""
    aliases = tuple(_names_in(relative))
    image = f"{name} {versions[:1]}"
    return Candidate(name, patient, part, image=image, label=label, aliases=aliases, files=tuple(files))


def _names_in(path: Path) -> Iterator[str]:
    """Yield what a hospital may call a case: it does not know how a program names its patients.

    For P17/P17_visit2_0000.nii.gz these include P17 and P17_visit2. A short number is left out, because it more often
    stands for a slice or a class than for a patient.
    """
    for part in path.parts:
        names = (part[: end.start()] for end in _END_OF_NAME.finditer(part))
        yield from (name for name in names if name and not SHORT_NUMBER.fullmatch(name))
