"""Read, write and search the files of the jobs' cohorts."""

from __future__ import annotations

import fcntl
import hashlib
import os
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

from fedward_protocol.datasets.cohort import Cohort, CohortRecord, PatientUse
from fedward_protocol.datasets.cohort_names import NameQuery
from fedward_protocol.datasets.cohort_search import CohortIndex, Person
from fedward_protocol.files import write_file
from fedward_protocol.splits import Split


class CohortStore:
    """The files in which a gateway stores the jobs' cohorts, in the folder `cohorts` of its state.

    Each job has a `.job.json` that describes the job. Once its cohort is fixed, a `.members.json` lists the cases.
    """

    def __init__(self, state: Path) -> None:
        self._folder = state / "cohorts"

    def records(self) -> list[CohortRecord]:
        """Return the cohort records of all jobs, the oldest first."""
        found = [CohortRecord.model_validate_json(path.read_bytes()) for path in self._folder.glob("*.job.json")]
        return sorted(found, key=lambda record: record.fixed_at)

    def record(self, job: str) -> CohortRecord | None:
        path = self._path(job, "job")
        return CohortRecord.model_validate_json(path.read_bytes()) if path.exists() else None

    def cohort(self, job: str) -> Cohort:
        path = self._path(job, "members")
        return Cohort.parse(path.read_bytes()) if path.exists() else Cohort()

    def write_record(self, record: CohortRecord) -> None:
        write_file(self._path(record.job.uid, "job"), record.model_dump_json(by_alias=True))

    def write_cohort(self, job: str, cohort: Cohort) -> None:
        write_file(self._path(job, "members"), cohort.to_json())

    def change_cohort(self, job: str, change: Callable[[Cohort], Cohort]) -> None:
        """Replace a job's stored cohort by `change(cohort)`.

        A file lock is held meanwhile, because the erasure of a patient changes cohorts from another process.
        """
        with (self._folder / "lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            self.write_cohort(job, change(self.cohort(job)))

    def file_of(self, job: str) -> Path:
        """Return the path of the file that lists the cases in a job's cohort."""
        return self._path(job, "members")

    def note_use(self, job: str) -> None:
        """Record the current time as the last time that a job's trainer called the gateway."""
        with suppress(FileNotFoundError):
            os.utime(self._path(job, "job"))

    def last_use(self, job: str) -> datetime:
        """Return when the trainer of a job with a record last called the gateway."""
        return datetime.fromtimestamp(self._path(job, "job").stat().st_mtime, UTC)

    def find(self, query: NameQuery) -> dict[str, Person]:
        """Return whom a name means in each dataset. The cohorts of all jobs on a dataset are searched together."""
        records = self.records()
        found = {}
        for dataset in {record.dataset for record in records}:
            cohorts = (self.cohort(record.job.uid).members for record in records if record.dataset == dataset)
            found[dataset] = CohortIndex(cohorts).find(query)
        return found

    def patients_with(self, pseudonyms: Collection[str]) -> dict[str, set[str]]:
        """Return, by job uid, the patients in the job's cohort whom these patient or case pseudonyms identify."""
        people = self.find(NameQuery.exactly(*pseudonyms))
        return {each.job.uid: people[each.dataset].among(self.cohort(each.job.uid).members) for each in self.records()}

    def uses(self, pseudonyms: Collection[str]) -> Iterator[PatientUse]:
        """Yield each job and split in which a patient was used. A pseudonym may identify the patient or a case."""
        return self.uses_of(self.find(NameQuery.exactly(*pseudonyms)))

    def uses_of(self, people: Mapping[str, Person]) -> Iterator[PatientUse]:
        """Yield each job and split that has used the people whom `find` has returned."""
        for record in self.records():
            members = self.cohort(record.job.uid).members
            patients = people.get(record.dataset, Person()).among(members)
            counts = Counter((each.split, each.has_left) for each in members if each.patient in patients)
            for (split, has_left), cases in counts.items():
                if split != Split.UNUSED:
                    yield PatientUse(record=record, split=split, cases=cases, has_left=has_left)

    def _path(self, job: str, kind: str) -> Path:
        # The uid comes from the hub, so it is not used as a file name.
        return self._folder / f"{hashlib.sha256(job.encode()).hexdigest()[:32]}.{kind}.json"
