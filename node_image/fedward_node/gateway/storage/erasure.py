"""Erase what a gateway's state holds of one patient, or of all once the hospital's period of retention has ended."""

from __future__ import annotations

import json
import uuid
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

from pydantic import JsonValue

from fedward_node.gateway.storage.cohort_store import CohortStore
from fedward_node.gateway.storage.model_store import ModelStore
from fedward_protocol.datasets.erasure import LABEL_FILES, Cause, Content, Copy, Selection
from fedward_protocol.files import write_file
from fedward_protocol.kept_models import CASES, Receipt, list_models
from fedward_protocol.plan import JobIdentity

Append = Callable[[str, Mapping[str, JsonValue]], None]

ERASURE_ID = "erasure"
"""The fact that identifies an erasure on request in the audit log. Without it, a restore cannot be noticed."""


@dataclass(frozen=True, slots=True)
class StoredJob:
    """A job for which the gateway stores a cohort or a final model.

    `receipts` describes the stored models. There are several if a local run was continued with more rounds.
    """

    job: JobIdentity
    dataset: str
    receipts: list[Receipt] = field(default_factory=list)

    def erase(self, copies: Sequence[Copy], cause: Cause, append: Append, **facts: JsonValue) -> None:
        """Erase the patient data in the files `copies`, after writing an audit record that names no patient."""
        about = {"job": f"{self.job.namespace}/{self.job.name}", "job_uid": self.job.uid, "dataset": self.dataset}
        append("erased", {**about, "cause": cause, "files": len(copies), **facts})
        for copy in copies:
            copy.erase()


class Holdings:
    """Finds the data about individual patients in a gateway's state folder."""

    def __init__(self, state: Path) -> None:
        self._root_of_models = state / "models"
        self._models = ModelStore(self._root_of_models)
        self._cohorts = CohortStore(state)

    def jobs(self) -> list[StoredJob]:
        jobs = {record.job.uid: StoredJob(record.job, record.dataset) for record in self._cohorts.records()}
        for receipt in list_models(self._root_of_models).models:
            jobs.setdefault(receipt.job.uid, StoredJob(receipt.job, receipt.dataset)).receipts.append(receipt)
        return list(jobs.values())

    def of_patients(self, stored: StoredJob, selection: Selection) -> Iterator[Copy]:
        """Yield each file of a job that holds data of the selected patients, with a function that erases that data."""
        yield from self._fingerprints(stored, selection.patients)
        for receipt in stored.receipts:
            table = self._models.path_of(receipt, CASES)
            if table.exists() and (rest := selection.remove_from_table(table.read_bytes())) is not None:
                yield from self._kept(receipt, CASES, Content.SCORES, rest)
            if selection.patients:
                yield from self._of_label_check(receipt)

    def of_all_patients(self, stored: StoredJob) -> Iterator[Copy]:
        """Yield each file of a job that holds patient data, with the function that erases all of that data."""
        return self.older_than(stored, datetime.max.replace(tzinfo=UTC))

    def older_than(self, stored: StoredJob, limit: datetime) -> Iterator[Copy]:
        """Yield each file of a job with patient data unused since `limit`, with the function that erases that data."""
        uid = stored.job.uid
        if self._cohorts.record(uid) and self._cohorts.last_use(uid) < limit:
            yield from self._fingerprints(stored, {member.patient for member in self._cohorts.cohort(uid).members})
        for receipt in stored.receipts:
            if receipt.received_at < limit:
                yield from self._kept(receipt, CASES, Content.SCORES)
                yield from self._of_label_check(receipt)

    def _fingerprints(self, stored: StoredJob, patients: Collection[str]) -> Iterator[Copy]:
        uid = stored.job.uid
        if any(each.patient in patients and (each.image or each.label) for each in self._cohorts.cohort(uid).members):
            erase = partial(self._cohorts.change_cohort, uid, lambda cohort: cohort.without_fingerprints(patients))
            yield Copy(self._cohorts.file_of(uid), Content.FINGERPRINTS, erase)

    def _of_label_check(self, receipt: Receipt) -> Iterator[Copy]:
        for name in LABEL_FILES:
            yield from self._kept(receipt, name, Content.PICTURES)

    def _kept(self, receipt: Receipt, name: str, content: Content, rest: bytes = b"") -> Iterator[Copy]:
        if (path := self._models.path_of(receipt, name)).exists():
            yield Copy(path, content, partial(self._models.rewrite, receipt, name, rest))


class Retention:
    """Erases patient data after the policy's `retentionDays`.

    The gateway stores that period itself, so that it also applies to jobs that have been deleted.
    """

    def __init__(self, state: Path, append: Append) -> None:
        self._path = state / "retention.json"
        self._holdings = Holdings(state)
        self._append = append

    def set_days(self, days: JsonValue) -> None:
        """Audit and store the retention period if it has changed; None keeps everything."""
        if days != self._days():
            self._append("retention", {"days": days})
            write_file(self._path, json.dumps(days))

    def sweep(self, now: datetime) -> None:
        """Erase the patient data that is older than the retention period."""
        if (days := self._days()) is None:
            return
        for stored in self._holdings.jobs():
            if copies := list(self._holdings.older_than(stored, now - timedelta(days=days))):
                stored.erase(copies, Cause.RETENTION, self._append)

    def _days(self) -> int | None:
        days: int | None = json.loads(self._path.read_text()) if self._path.exists() else None
        return days


class RequestedErasures:
    """Stores a random id of each erasure on request, by which a state from before that erasure is recognised."""

    def __init__(self, state: Path) -> None:
        self._folder = state / "erasures"
        self._pending = PendingRecords(state)

    def append(self, event: str, facts: Mapping[str, JsonValue]) -> None:
        """Store the id of a new erasure, and queue its audit record."""
        erasure = uuid.uuid4().hex
        self.add(erasure)
        self._pending.append(event, {**facts, ERASURE_ID: erasure})

    def add(self, erasure: str) -> None:
        """Store that the erasure with this id has been done."""
        write_file(self._folder / uuid.UUID(erasure).hex, "")

    def ids(self) -> set[str]:
        """Return the ids of the erasures that have been done."""
        return {path.name for path in self._folder.glob("*")}


class PendingRecords:
    """A queue on disk for audit records that cannot be written at once, such as those of another process.

    The gateway moves them into the audit log, and so remains the log's only writer.
    """

    def __init__(self, state: Path) -> None:
        self._folder = state / "pending-records"

    def append(self, event: str, facts: Mapping[str, JsonValue]) -> None:
        """Store a record until the gateway has written it."""
        write_file(self._folder / f"{uuid.uuid4()}.json", json.dumps([event, facts]))

    @contextmanager
    def announcing(self, event: str, facts: Mapping[str, JsonValue]) -> Iterator[None]:
        """Store the record of what the `with` block does before it runs, and take the record back if the block fails.

        A later try replaces the record of one that was killed. Nothing may flush the queue while the block runs.
        """
        path = self._folder / f"{event}.json"
        write_file(path, json.dumps([event, facts]))
        try:
            yield
        except Exception:
            path.unlink()
            raise

    def flush(self, append: Append) -> None:
        """Move the records to the log. A crash may record one twice, but loses none."""
        for path in sorted(self._folder.glob("*.json")):
            append(*json.loads(path.read_text()))
            path.unlink()
