"""The journal: an append-only SQLite table of events."""

from __future__ import annotations

import asyncio
import json
import sqlite3
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, Self, TypeVar

from pydantic import ValidationError

from fedward_protocol.reasons import Reason, RefusedError
from fedward_server import events
from fedward_server.migrations import current_event

T = TypeVar("T")

SCHEMA_VERSION = 3
LOCK_WAIT_S = 20.0
"""How long a new process waits for the previous one to close the journal."""
_ALL = -1
_PAGE = 32


class JournalError(Exception):
    """The journal is locked by another process, written by a newer version, or damaged."""


class Journal:
    """A job's events, stored in order in SQLite.

    The connection has a thread of its own, because a commit waits for the disk while the event loop must answer
    heartbeats. It keeps SQLite's exclusive lock, so that two aggregators never write to one journal.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="journal")
        self._connection = sqlite3.connect(path, LOCK_WAIT_S, isolation_level=None, check_same_thread=False)

    async def open(self, most: int = _ALL) -> list[events.AnyEvent]:
        """Open or create the journal and return all events, or the first `most`.

        Raises:
            JournalError: the journal cannot be used.
        """
        return await self._run(self._open, most)

    async def append(self, *happened: events.AnyEvent) -> None:
        """Write events in one transaction; they are durable afterwards.

        Raises:
            RefusedError: STORAGE_FULL, and none of them was written.
        """
        await self._run(self._append, *happened)

    async def read(self, after: int = 0) -> tuple[int, list[events.AnyEvent]]:
        """Return the sequence number of the last event, and the events whose numbers are above `after`."""
        return await self._run(self._read, after)

    async def pages(self, after: int = 0) -> AsyncIterator[tuple[int, list[events.AnyEvent]]]:
        """Yield the events whose numbers are above `after` in small batches, each with the number of its last event.

        The whole history of a job with many sites and rounds would not fit in memory.

        Raises:
            JournalError: an event cannot be read.
        """
        while True:
            with _explained(self._path):
                last, page = await self._run(self._read, after, _PAGE)
            yield last, page
            if last - after < _PAGE:
                return
            after = last

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._run(self._connection.close)
        self._thread.shutdown()

    async def _run(self, function: Callable[..., T], *arguments: Any) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._thread, function, *arguments)

    def _open(self, most: int) -> list[events.AnyEvent]:
        connection = self._connection
        with _explained(self._path):
            # The exclusive lock comes first: SQLite then needs no shared memory for the log.
            connection.execute("PRAGMA locking_mode=EXCLUSIVE")
            connection.execute("PRAGMA journal_mode=WAL")
            connection.execute("PRAGMA synchronous=FULL")
            with connection:
                connection.execute("BEGIN IMMEDIATE")
                _check_schema(connection, self._path)
                connection.execute(
                    "CREATE TABLE IF NOT EXISTS events (number INTEGER PRIMARY KEY, event TEXT NOT NULL)"
                )
                connection.execute(f"PRAGMA user_version={SCHEMA_VERSION}")
            return self._read(0, most)[1]

    def _append(self, *happened: events.AnyEvent) -> None:
        rows = [(events.to_json(event),) for event in happened]
        try:
            with self._connection as connection:
                connection.execute("BEGIN IMMEDIATE")
                connection.executemany("INSERT INTO events (event) VALUES (?)", rows)
        except sqlite3.OperationalError as error:
            if error.sqlite_errorcode & 0xFF not in (sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR):
                raise
            raise RefusedError(Reason.STORAGE_FULL, f"the journal: {error}") from error

    def _read(self, after: int, most: int = _ALL) -> tuple[int, list[events.AnyEvent]]:
        query = "SELECT number, event FROM events WHERE number > ? ORDER BY number LIMIT ?"
        found = list(self._connection.execute(query, (after, most)))
        return (found[-1][0] if found else after), list(_events_of(text for _, text in found))


def read_events(path: Path) -> Iterator[events.AnyEvent]:
    """Yield the events of a journal that no other process has open.

    Raises:
        JournalError: it was written by a newer version, or is damaged.
    """
    with _explained(path), closing(sqlite3.connect(path, isolation_level=None)) as connection:
        if _check_schema(connection, path):
            yield from _events_of(text for (text,) in connection.execute("SELECT event FROM events ORDER BY number"))


def _events_of(rows: Iterable[str]) -> Iterator[events.AnyEvent]:
    for row in rows:
        if (text := current_event(row)) is not None:
            yield events.from_json(text)


def _check_schema(connection: sqlite3.Connection, path: Path) -> int:
    """Return the journal's version, 0 for an empty one."""
    (version,) = connection.execute("PRAGMA user_version").fetchone()
    if version > SCHEMA_VERSION:
        raise JournalError(f"{path} has schema {version}, this version reads {SCHEMA_VERSION} at most; upgrade Fedward")
    return int(version)


@contextmanager
def _explained(path: Path) -> Iterator[None]:
    """Turn errors of SQLite, and of events that cannot be read, into a JournalError."""
    try:
        yield
    except sqlite3.OperationalError as error:
        raise JournalError(f"{path}: {error}") from error
    except (sqlite3.DatabaseError, json.JSONDecodeError, ValidationError) as error:
        if isinstance(error, ValidationError) and _is_of_newer_release(error):
            raise JournalError(f"{path} has events of a newer release; upgrade Fedward") from error
        what = str(error).partition("\n")[0]
        raise JournalError(f"{path} is damaged ({what}); restore it, or start the job anew") from error


def _is_of_newer_release(error: ValidationError) -> bool:
    """Return whether an event has an unknown kind, an unknown field or unknown rules."""
    first = error.errors()[0]
    return first["type"] in ("union_tag_invalid", "extra_forbidden") or first["loc"][-1:] == ("rules",)
