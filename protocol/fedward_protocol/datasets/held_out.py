"""Give all jobs of an approved study the same validation and test cases.

Two scores whose groups differ by one patient reveal that patient's score. The training program places the cases with
`splits_in_study`, and the gateway verifies the result with `held_out_digest`.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Protocol

from fedward_protocol.datasets.cohort import Cohort, Member, pseudonym
from fedward_protocol.datasets.seen_patients import earlier_uses
from fedward_protocol.splits import HELD_OUT_SPLITS, Split


class DrawnCase(Protocol):
    """A case in the split that it would get outside a study. `enrolment.Candidate` describes the attributes."""

    @property
    def name(self) -> str: ...
    @property
    def patient(self) -> str: ...
    @property
    def split(self) -> Split: ...
    @property
    def image(self) -> str: ...
    @property
    def is_held_out(self) -> bool: ...
    @property
    def drawn_with(self) -> str | None: ...


@dataclass(frozen=True, slots=True)
class CohortCounts:
    """The numbers of patients in a job's cohort, for the hospital's review of a later job.

    Attributes:
        job: The job's namespace and name.
        patients: All patients whom the job found, including those whom it did not use.
        is_intact: No held-out case has left or changed since the cohort was fixed.
        fixed_at: The Unix time at which the cohort was fixed; 0 if it is not known.
    """

    job: str
    uid: str
    patients: int
    training: int
    validation: int
    test: int
    is_intact: bool = True
    fixed_at: float = 0.0


def splits_in_study(
    cases: Sequence[DrawnCase], study: Sequence[Member], key: bytes, *, is_external: bool
) -> list[Split]:
    """Return each case's split in a job that keeps the held-out cases of its study.

    Args:
        study: The members of the study's first cohort.
        key: The key of their pseudonyms.
        is_external: The site only tests.
    """
    held_out = [member for member in study if member.split in HELD_OUT_SPLITS]
    splits = {(member.case, member.patient): member.split for member in held_out if not member.has_left}
    patients = _held_out_patients(cases, study, key)
    groups = {case.drawn_with for case in cases if case.drawn_with and pseudonym(key, case.patient) in patients}
    trained = {member.patient for member in study if member.split == Split.TRAINING}

    def split_of(case: DrawnCase) -> Split:
        patient = pseudonym(key, case.patient)
        if case.split == Split.UNUSED:
            return Split.UNUSED
        if split := splits.get((pseudonym(key, case.name), patient)):
            return split
        if patient in patients:
            # A later visit would change the patient's score, and training on it would inflate that score.
            return Split.UNUSED
        if case.drawn_with in groups and patient not in trained:
            # Training on a near-duplicate of a held-out scan would inflate its score too.
            return Split.UNUSED
        if is_external or case.is_held_out:
            # The case may not train, and the held-out groups take no new case.
            return Split.UNUSED
        return Split.TRAINING

    return [split_of(case) for case in cases]


def _held_out_patients(cases: Sequence[DrawnCase], study: Sequence[Member], key: bytes) -> set[str]:
    """Return today's pseudonyms of the patients whom a study holds out, even if they have been renamed."""
    present = [
        Member(pseudonym(key, case.name), pseudonym(key, case.patient), case.split, image=pseudonym(key, case.image))
        for case in cases
    ]
    # One held-out case keeps a patient from training, even if another of their cases has trained.
    earlier = [member if member.split in HELD_OUT_SPLITS else replace(member, split=Split.UNUSED) for member in study]
    return set(earlier_uses(present, earlier))


def held_out_digest(cohort: Cohort) -> str | None:
    """Return one digest of all cases that a job scores now, with their scans and labels.

    It is None if the content of one is unknown, because it has changed since the start or its fingerprints are erased.
    """
    altered = altered_cases(cohort)
    present = [member for member in _held_out(cohort) if not member.has_left]
    if any(member.case in altered or not member.image for member in present):
        return None
    entries = sorted((member.split, member.patient, member.case, member.image, member.label) for member in present)
    return hashlib.sha256(json.dumps(entries).encode()).hexdigest()


def is_held_out_intact(cohort: Cohort) -> bool:
    """Return whether a job still has all held-out cases as they were when its cohort was fixed."""
    altered = altered_cases(cohort)
    return not any(member.has_left or member.case in altered for member in _held_out(cohort))


def count_differing_patients(one: Cohort, other: Cohort, split: Split) -> int:
    """Return how many patients have other cases, scans or labels in one cohort's split than in the other's.

    Scans and labels are compared only where both cohorts still have their fingerprints.
    """

    def cases_of(cohort: Cohort) -> dict[tuple[str, str], Member]:
        return {(each.patient, each.case): each for each in cohort.members if each.split == split and not each.has_left}

    cases = cases_of(one)
    other_cases = cases_of(other)
    altered = {*one.altered, *other.altered}
    patients = {patient for patient, _ in cases.keys() ^ other_cases.keys()}
    for key in cases.keys() & other_cases.keys():
        member = cases[key]
        if member.case in altered or _has_other_content(member, other_cases[key]):
            patients.add(member.patient)
    return len(patients)


def _has_other_content(one: Member, other: Member) -> bool:
    if not (one.image and other.image):
        return False
    return (one.image, one.label) != (other.image, other.label)


def _held_out(cohort: Cohort) -> list[Member]:
    return [member for member in cohort.members if member.split in HELD_OUT_SPLITS]


def altered_cases(cohort: Cohort) -> set[str]:
    """Return the cases that may be missing, or have other scans or labels than at the job's start."""
    changes = cohort.changes
    if not cohort.altered and (changes.missing or changes.changed_scans or changes.changed_labels):
        # The cohort only counts these cases, so any case may be one of them.
        return {member.case for member in cohort.members}
    return set(cohort.altered)
