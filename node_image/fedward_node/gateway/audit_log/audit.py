"""The audit log: JSON lines that each contain the SHA-256 of the line before, so that no change goes unnoticed.

A line is {"number", "time", "event", "facts", "previous", "seal"}. `previous` is the SHA-256 of the whole line before,
`seal` that of this line up to the seal. There is one file a day (UTC), so the order of names is the order of the chain.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import hashlib
import json
import os
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from threading import Lock
from time import monotonic, sleep
from types import MappingProxyType, TracebackType
from typing import Any, Self

from pydantic import JsonValue

from fedward_protocol.files import sync_directory, write_file
from fedward_protocol.job_token import JobToken
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.site_events import SiteEvent

GENESIS = "genesis"
"""The event of a log's first record."""
NO_RECORD = "0" * 64
"""`previous` of the first record."""
MAX_LINE = 1 << 20

_WRITER_STOPS_WITHIN_S = 60.0
_SEAL = re.compile(rb',"seal":"([0-9a-f]{64})"\}\n')
_SEAL_NBYTES = 76
_FILE_NAME = re.compile(r"\d{4}-\d{2}-\d{2}\.jsonl")
_NO_FACTS: Mapping[str, JsonValue] = MappingProxyType({})


def write_record(number: int, time: datetime, event: str, facts: Mapping[str, JsonValue], previous: str) -> bytes:
    """Return a record's line.

    Raises:
        ValueError, TypeError: a fact is no JSON value, or the line is too long.
    """
    when = time.astimezone(UTC).isoformat(timespec="microseconds")
    document = {"number": number, "time": when, "event": event, "facts": dict(facts), "previous": previous}
    body = json.dumps(document, separators=(",", ":"), allow_nan=False).encode()[:-1]
    line = body + f',"seal":"{hashlib.sha256(body).hexdigest()}"}}\n'.encode()
    if len(line) > MAX_LINE:
        raise ValueError(f"the record takes {len(line)} bytes; at most {MAX_LINE} are allowed")
    return line


def read_record(line: bytes) -> dict[str, Any]:
    """Parse a record's line.

    Raises:
        ValueError: it is incomplete or was altered.
    """
    if len(line) > MAX_LINE:
        raise ValueError("the line was altered: it is longer than any record")
    if not line.endswith(b"\n"):
        raise ValueError("the line is incomplete: power was lost while it was written, or its end was cut off")
    body, seal = line[:-_SEAL_NBYTES], _SEAL.fullmatch(line[-_SEAL_NBYTES:])
    if seal is None or hashlib.sha256(body).hexdigest().encode() != seal[1]:
        raise ValueError("the line was altered: its seal does not match")
    record: dict[str, Any] = json.loads(line)
    return record


@dataclass(slots=True)
class Verification:
    """The result of a verification.

    Attributes:
        records: number of records that are intact, counted from the first.
        first: the time of the first intact record.
        last: the time of the last intact record.
        head: the SHA-256 of the last intact record, to be noted outside the site.
        broken: "file:line: problem" of the first place where the log is not intact.
    """

    records: int = 0
    first: datetime | None = None
    last: datetime | None = None
    head: str = NO_RECORD
    broken: str | None = None

    @property
    def is_intact(self) -> bool:
        """Whether no problem was found."""
        return self.broken is None

    def add(self, line: bytes) -> None:
        """Check that `line` is the next record of the audit log, and count it.

        The record must have the next number, and contain the hash of the line before.

        Raises:
            ValueError: the line is damaged, or is not the next record.
        """
        record = read_record(line)
        if record["number"] != self.records:
            detail = f"record {record['number']} stands where {self.records} belongs: removed, added or moved"
            raise ValueError(detail)
        if record["previous"] != self.head:
            raise ValueError("the record before it was altered or replaced: the link does not match")
        if (record["event"] == GENESIS) != (self.records == 0):
            raise ValueError("the log does not begin here, or begins twice")
        self.last = datetime.fromisoformat(record["time"])
        self.first = self.first or self.last
        self.records, self.head = self.records + 1, hashlib.sha256(line).hexdigest()


def _lines(folder: Path) -> Iterator[tuple[Path, int, bytes]]:
    """Yield (file, line number, line) for the whole log. A line longer than `MAX_LINE` comes in pieces."""
    paths = sorted(folder.glob("*.jsonl"))
    for path in paths:
        if not _FILE_NAME.fullmatch(path.name):
            raise ValueError(f"{path}:1: the gateway writes no file of this name")
    for path in paths:
        with path.open("rb") as file:
            yield from (
                (path, number, line) for number, line in enumerate(iter(lambda: file.readline(MAX_LINE + 1), b""), 1)
            )


def read_records(folder: Path) -> Iterator[dict[str, Any]]:
    """Yield a log's records, up to the first one that is not intact."""
    chain = Verification()
    with contextlib.suppress(ValueError):
        for _, _, line in _lines(folder):
            chain.add(line)
            yield json.loads(line)


def sealed_records(folder: Path) -> Iterator[dict[str, Any]]:
    """Yield every record of an audit log that matches its own checksum, even if earlier records are damaged.

    The links between the records are not checked.
    """
    for path in sorted(folder.glob("*.jsonl")):
        with path.open("rb") as file:
            while line := file.readline(MAX_LINE + 1):
                with contextlib.suppress(ValueError):
                    yield read_record(line)


@dataclass(frozen=True, slots=True)
class Genesis:
    """The first record of an audit log. Its SHA-256, `chain`, identifies the log."""

    chain: str
    time: str
    facts: Mapping[str, Any]

    @property
    def follows(self) -> Mapping[str, Any] | None:
        """The description of the log that was archived when this one began."""
        return self.facts.get("follows")

    def belongs_to(self, known: str | None) -> bool:
        """Return whether this audit log is the one that the privacy ledger was used with.

        `known` is the log's identifier that the ledger has stored. A ledger without one fits only a log that has no
        archived predecessor.
        """
        return self.follows is None if known is None else known == self.chain


def read_genesis(folder: Path) -> Genesis | None:
    """Return a log's first record; None if it is missing or damaged."""
    with contextlib.suppress(ValueError):
        for _, _, line in _lines(folder):
            found = Verification()
            found.add(line)
            record = json.loads(line)
            return Genesis(found.head, record["time"], record["facts"])
    return None


def find_damage(folder: Path) -> str | None:
    """Return the place and kind of damage that keeps `AuditLog` from appending to a log; None if there is none.

    Unlike `verify`, this tolerates a missing log and an incomplete last line.
    """
    found, last = Verification(), max(folder.glob("*.jsonl"), default=None)
    place = ""
    try:
        for path, number, line in _lines(folder):
            place = f"{path}:{number}: "
            if not (path == last and _is_torn(line)):
                found.add(line)
    except ValueError as error:
        return f"{place}{error}"
    return None


def _is_torn(line: bytes) -> bool:
    return not line.endswith(b"\n") and len(line) <= MAX_LINE


def wait_for_writer(folder: Path) -> None:
    """Wait until no process has the log open.

    Raises:
        OSError: one still has after a minute.
    """
    gives_up_at = monotonic() + _WRITER_STOPS_WITHIN_S
    with contextlib.suppress(FileNotFoundError), (folder / ".lock").open("r+b") as lock:
        while monotonic() < gives_up_at:
            with contextlib.suppress(BlockingIOError):
                return fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            sleep(0.05)
        raise OSError("the gateway does not close its audit log; restart it, and run the command again")


def verify(folder: Path, head: str | None = None) -> Verification:
    """Check the audit log in `folder` from its first record to its last.

    This finds records that were altered, removed, added or moved. The files alone cannot show that records were cut off
    the end, or that the whole log was rewritten. To detect that too, keep the SHA-256 of the last record where the
    site's administrators cannot change it, and later pass it as `head`. The log must then still contain that record.

    Raises:
        OSError: a file cannot be read.
    """
    found = Verification()
    has_head = head is None or head.lower() == NO_RECORD
    place = f"{folder}:1"
    try:
        for path, number, line in _lines(folder):
            place = f"{path}:{number}"
            try:
                found.add(line)
            except ValueError as error:
                raise ValueError(f"{place}: {error}") from error
            has_head |= head is not None and found.head == head.lower()
        if found.records == 0:
            raise ValueError(f"{place}: there is no audit log")
        if not has_head:
            raise ValueError(f"{place}: no record has the expected head: records were cut off the end or rewritten")
    except ValueError as error:
        found.broken = str(error)
    return found


class AuditLog:
    """A log that one process at a time writes, from any of its threads. Use it as a context manager.

    Args:
        folder: the folder of the log's files.
        origin: facts that identify the writer; recorded at each start.
        now: the clock.
        is_start: whether to record a start in a log that exists.

    Raises:
        RefusedError: AUDIT_FAILED; another process has the log, it is not intact, or the disk fails.
    """

    def __init__(
        self,
        folder: Path,
        origin: Mapping[str, JsonValue] = _NO_FACTS,
        now: Callable[[], datetime] = lambda: datetime.now(UTC),
        *,
        is_start: bool = True,
    ) -> None:
        self._folder, self._now = folder, now
        self._mutex = Lock()
        self._chain = Verification()
        self._path, self._size = folder / "", 0
        self._lock_file = -1
        with _refusing_errors():
            folder.mkdir(parents=True, exist_ok=True)
            self._lock_file = os.open(folder / ".lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o640)
        try:
            with _refusing_errors():
                try:
                    fcntl.flock(self._lock_file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                except BlockingIOError:
                    raise OSError(f"another process writes to {folder}") from None
                discarded = self._recover()
            if is_start or not self._chain.records:
                self.append("started" if self._chain.records else GENESIS, origin)
            if discarded:
                self.append("recovered", discarded)
        except BaseException:
            self.close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Release the lock, so that another process can open the log."""
        with self._mutex:
            if self._lock_file >= 0:
                os.close(self._lock_file)
                self._lock_file = -1

    @property
    def head(self) -> str:
        """SHA-256 of the last record, to be noted outside the site."""
        return self._chain.head

    def append(self, event: str, facts: Mapping[str, JsonValue] = _NO_FACTS) -> None:
        """Write a record; it is on disk when this returns.

        Raises:
            RefusedError: AUDIT_FAILED; the caller must not carry out the action.
        """
        with self._mutex, _refusing_errors():
            if self._lock_file < 0:
                raise OSError("the log is closed")
            now = self._now()
            line = write_record(self._chain.records, now, event, facts, self._chain.head)
            # A clock that was set back continues the later file.
            path = max(self._path, self._folder / f"{now.astimezone(UTC):%Y-%m-%d}.jsonl")
            if path != self._path:
                path.touch(0o640)
                sync_directory(self._folder)
                self._path, self._size = path, path.stat().st_size
            self._write(line)
            self._chain.add(line)

    def _write(self, line: bytes) -> None:
        with self._path.open("r+b", buffering=0) as file:
            # Also removes what is left of a record that was refused.
            file.truncate(self._size)
            file.seek(self._size)
            try:
                rest = memoryview(line)
                while rest:
                    rest = rest[os.write(file.fileno(), rest) :]
                os.fsync(file.fileno())
            except BaseException:
                with contextlib.suppress(OSError):
                    file.truncate(self._size)
                raise
        self._size += len(line)

    def _recover(self) -> dict[str, JsonValue]:
        """Verify the audit log, and find the position at which the next record is written.

        If a crash has left an incomplete last line, return its file, text and length; the next write removes the line.
        The write of such a line never returned, so nothing that it describes has left the site.
        """
        last = max(self._folder.glob("*.jsonl"), default=None)
        for path, number, line in _lines(self._folder):
            if path != self._path:
                self._path, self._size = path, 0
            if path == last and _is_torn(line):
                return {"file": path.name, "discarded": line.decode(errors="replace")[:1000], "nbytes": len(line)}
            try:
                self._chain.add(line)
            except ValueError as error:
                raise ValueError(f"{path}:{number}: {error}") from error
            self._size += len(line)
        return {}


@contextlib.contextmanager
def _refusing_errors() -> Iterator[None]:
    try:
        yield
    except (OSError, ValueError, TypeError) as error:
        raise RefusedError(Reason.AUDIT_FAILED, f"{type(error).__name__}: {error}") from error


class JobAudit:
    """Writes records to the audit log, adding to each the job, attempt and dataset that it is about.

    Args:
        append: writes one record to the audit log, given its event and facts.
        written: called after each record.
    """

    def __init__(self, append: Callable[[str, Mapping[str, JsonValue]], None], written: Callable[[], None]) -> None:
        self._append, self._written = append, written

    async def write(self, event: str, token: JobToken, **facts: JsonValue) -> None:
        """Write a record that names the job and its token; it is on disk when this returns.

        Raises:
            RefusedError: AUDIT_FAILED; nothing may leave.
        """
        about: dict[str, JsonValue] = {
            "token": token.token_id,
            "job": f"{token.job.namespace}/{token.job.name}",
            "job_uid": token.job.uid,
            "attempt": token.attempt,
            "dataset": token.dataset,
            "plan": token.plan_digest,
            "aggregator": token.aggregator,
        }
        if token.approval is not None:
            about |= {"approved_by": token.approval.user, "approved_at": token.approval.time.isoformat()}
        with _refusing_errors():
            await asyncio.to_thread(self._append, event, about | facts)
        self._written()


class OperatorAudit:
    """Writes the events that the site's operator reports to the audit log, skipping those that it already holds.

    Args:
        folder: has an empty file for each event that was written.
        append: writes one record to the audit log, given its event and facts.
    """

    def __init__(self, folder: Path, append: Callable[[str, Mapping[str, JsonValue]], None]) -> None:
        self._folder, self._append = folder, append
        self._mutex = Lock()

    def write(self, event: SiteEvent) -> None:
        """Write an event; it is on disk when this returns. A crash may record it twice, but never loses it.

        Raises:
            RefusedError: AUDIT_FAILED.
        """
        with self._mutex, _refusing_errors():
            if not (self._folder / event.id).exists():
                self._append(event.event, event.facts)
                write_file(self._folder / event.id, b"")
