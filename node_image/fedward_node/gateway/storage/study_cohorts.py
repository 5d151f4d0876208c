"""Verify that all jobs under one approval of a study score the same cases.

The approved job's cohort fixes these cases. If that job has not read the data, the first covered job that does so fixes
them. The record outlives the jobs, so deleting one changes nothing.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, replace
from pathlib import Path

from pydantic import TypeAdapter

from fedward_node.gateway.storage.cohort_store import CohortStore
from fedward_node.gateway.storage.lost_cohorts import LostCohorts
from fedward_protocol.datasets.cohort import Cohort
from fedward_protocol.datasets.held_out import count_differing_patients, held_out_digest, is_held_out_intact
from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.files import write_file
from fedward_protocol.job_token import JobToken, StudyScope
from fedward_protocol.splits import HELD_OUT_SPLITS, Split


@dataclass(frozen=True, slots=True)
class _Study:
    """What the gateway stores about one approval of a study.

    Attributes:
        jobs: The uids of the admitted jobs, in their order. The first one has fixed the held-out cases.
        held_out: The digest of these cases. It is None once the first job may have scored two different groups,
            because a further job would then differ from one of them.
    """

    jobs: tuple[str, ...]
    held_out: str | None


_STUDY = TypeAdapter(_Study)


class StudyCohorts:
    """The held-out cases of each approved study, stored beside the jobs' cohorts."""

    def __init__(self, state: Path) -> None:
        self._folder = state / "cohorts"
        self._store = CohortStore(state)
        self._lost = LostCohorts(state)

    def first_cohort(self, token: JobToken) -> Cohort:
        """Return the cohort whose held-out cases a job has to keep. It is empty if there is none."""
        study = self._read(token.study) if token.study else None
        return self._store.cohort(study.jobs[0]) if study else Cohort()

    def admit(self, token: JobToken, cohort: Cohort) -> bool:
        """Return whether a job may release scores of this cohort, and if so record it as one of its study's jobs."""
        scope = token.study
        if scope is None:
            return True
        job = token.job.uid
        digest = held_out_digest(cohort)
        study = self._read(scope)
        if study is None:
            if job != scope.job and self._has_unreviewed_predecessor(token, scope, cohort):
                return False
            study = self._begun_with(job, scope) or _Study((job,), digest)

        if study.jobs == (job,):
            # There is no other job to subtract, and `Departures` protects the scores within this one.
            self._write(scope, study if digest == study.held_out else replace(study, held_out=None))
            return True
        if digest is None or digest != study.held_out:
            return False
        if job not in study.jobs:
            self._write(scope, replace(study, jobs=(*study.jobs, job)))
        return True

    def least_change_of_training(self, token: JobToken, cohort: Cohort) -> int:
        """Return the fewest training patients by which a job differs from an earlier one of its study; 0 if by none."""
        study = self._read(token.study) if token.study else None
        counts: set[int] = set()
        for job in study.jobs if study else ():
            if job == token.job.uid:
                break
            counts |= _differences(cohort, self._store.cohort(job), Split.TRAINING)
        return min(counts - {0}, default=0)

    def _has_unreviewed_predecessor(self, token: JobToken, scope: StudyScope, cohort: Cohort) -> bool:
        """Return whether a job since the approval may have scored nearly the same patients as this cohort.

        The record of the jobs that an approval has covered may be missing, such as after a restore.
        """
        for job, lost in self._lost.read().items():
            if job != token.job.uid and lost.dataset == token.dataset and not self._store.cohort(job).members:
                return True
        for record in self._store.records():
            if record.job.uid == token.job.uid or record.dataset != token.dataset:
                continue
            if record.fixed_at < scope.since:
                continue
            other = self._store.cohort(record.job.uid)
            if other.members and any(
                _differs_by_few(cohort, other, split, token.min_cases) for split in HELD_OUT_SPLITS
            ):
                return True
        return False

    def _read(self, scope: StudyScope) -> _Study | None:
        path = self._path(scope)
        if path.exists():
            study = _STUDY.validate_json(path.read_bytes())
            # A crash may have come between admitting the first cohort and storing it. Nothing has left then.
            if self._store.file_of(study.jobs[0]).exists():
                return study
        return self._begun_with(scope.job, scope)

    def _begun_with(self, job: str, scope: StudyScope) -> _Study | None:
        """Return the study of a job that fixed its cohort before the approval, or whose study has no record."""
        cohort = self._store.cohort(job)
        if not cohort.members:
            return None
        is_approved = is_held_out_intact(cohort) or scope.accepts_changes
        return _Study((job,), held_out_digest(cohort) if is_approved else None)

    def _write(self, scope: StudyScope, study: _Study) -> None:
        write_file(self._path(scope), _STUDY.dump_json(study))

    def _path(self, scope: StudyScope) -> Path:
        name = hashlib.sha256(f"{scope.job}/{scope.since.timestamp():.0f}".encode()).hexdigest()[:32]
        return self._folder / f"{name}.study.json"


def _differs_by_few(cohort: Cohort, earlier: Cohort, split: Split, min_cases: int) -> bool:
    return any(is_small_group(count, min_cases) for count in _differences(cohort, earlier, split))


def _differences(cohort: Cohort, earlier: Cohort, split: Split) -> set[int]:
    """Return by how many patients a split differs from an earlier job's, at that job's start and at its end."""
    members = tuple(replace(member, has_left=False) for member in earlier.members)
    at_start = replace(earlier, members=members, altered=())
    return {count_differing_patients(cohort, each, split) for each in (earlier, at_start)}
