"""The SQLite file of a record. A damaged, locked, full or unwritable file loses entries, and raises no error."""

from __future__ import annotations

import hashlib
import logging
import sqlite3
import threading
import time
import zlib
from collections.abc import Container
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

_log = logging.getLogger(__name__)

_SAVE_EVERY_S = 1.0
_BYTES_IN_MEMORY = 128 << 20
"""The limit of a store without a file."""
_PAGE_BYTES = 4096
_MIN_PAGES = 3
"""The pages of an empty table and its index. SQLite would ignore a limit of 0."""
_TABLE = "CREATE TABLE IF NOT EXISTS entries (subject, question, version, value, checksum, UNIQUE (subject, question))"
_PASSING = (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_FULL)
"""The errors after which the stored entries are still of use."""


class Key(NamedTuple):
    """The digests that identify an entry.

    Attributes:
        subject: The file that the entry is about, and with which it is erased.
        question: What was computed, and with which settings.
        version: The state of the subject. Storing an entry deletes those of the subject's other versions.
        others: The state of any further files that were read.
    """

    subject: bytes
    question: bytes = b""
    version: bytes = b""
    others: bytes = b""


class Store:
    """A table of values that threads and processes can share. Without a `path`, it lies in memory.

    A file that has reached `max_bytes` takes no further values, like one on a full disk.
    """

    def __init__(self, path: Path | None = None, max_bytes: int | None = None) -> None:
        self._path = path
        self._max_bytes = max_bytes if path else _BYTES_IN_MEMORY
        self._has_warned = False
        self._lock = threading.RLock()
        self._unsaved: dict[Key, bytes] = {}
        self._saved_at = time.monotonic()
        self._database: sqlite3.Connection | None = None
        self._connect()
        if path and not self.is_open:
            self._connect()  # the first attempt has deleted a damaged file

    @property
    def is_open(self) -> bool:
        return self._database is not None

    def get(self, key: Key) -> bytes | None:
        """Return the value that was stored with exactly this key, if it is intact."""
        with self._lock:
            if key in self._unsaved:
                return zlib.decompress(self._unsaved[key])
            query = "SELECT value, checksum FROM entries WHERE subject = ? AND question = ?"
            rows = self._select(query, key.subject, key.question)
        for packed, checksum in rows:
            if isinstance(packed, bytes) and checksum == _checksum(key, packed):
                return zlib.decompress(packed)
        return None

    def put(self, key: Key, value: bytes) -> None:
        """Store a value. A process that is killed loses at most the values of one second."""
        packed = zlib.compress(value, 1)
        with self._lock:
            self._unsaved[key] = packed
            if time.monotonic() - self._saved_at >= _SAVE_EVERY_S:
                self.save()

    def save(self) -> None:
        """Write the latest values."""
        with self._lock:
            unsaved, self._unsaved = self._unsaved, {}
            try:
                if self._database:
                    with self._database as database:
                        for key, packed in unsaved.items():
                            _replace(database, key, packed)
            except sqlite3.Error as error:
                self._recover(error)
            self._saved_at = time.monotonic()

    def keep_only(self, subjects: Container[bytes], summary: bytes = b"") -> None:
        """Overwrite the entries of all other subjects, or delete the file if that fails.

        The entries of the subject `summary` depend on all others, so they stay only if all others do.
        """
        with self._lock:
            self.save()
            if self._database is None:
                return
            try:
                stored = self._database.execute("SELECT DISTINCT subject FROM entries").fetchall()
                if gone := [(each,) for (each,) in stored if each not in subjects and each != summary]:
                    with self._database as database:
                        database.executemany("DELETE FROM entries WHERE subject = ?", [*gone, (summary,)])
            except sqlite3.Error:
                self.delete()

    def close(self) -> None:
        """Write the latest values, and close the file."""
        with self._lock:
            self.save()
            self._disconnect()

    def delete(self) -> None:
        """Close and delete the file."""
        with self._lock:
            self._disconnect()
            for ending in ("", "-journal") if self._path else ():
                with suppress(OSError):
                    Path(f"{self._path}{ending}").unlink()

    def _connect(self) -> None:
        try:
            self._database = sqlite3.connect(self._path or ":memory:", check_same_thread=False)
            self._database.execute("PRAGMA synchronous = OFF")
            self._database.execute("PRAGMA secure_delete = ON")
            # An inspection has no writable /tmp, and no erasure would reach what is written there.
            self._database.execute("PRAGMA temp_store = MEMORY")
            if self._max_bytes is not None:
                pages = max(_MIN_PAGES, self._max_bytes // _PAGE_BYTES)
                self._database.execute(f"PRAGMA max_page_count = {pages}")
            self._database.execute(_TABLE)
            self._database.execute("DROP TABLE IF EXISTS features")  # of 0.7, where no withdrawal would reach them
        except (sqlite3.Error, UnicodeError) as error:
            self._recover(error)
            self._disconnect()

    def _disconnect(self) -> None:
        if self._database:
            self._database.close()
        self._database = None

    def _select(self, query: str, *values: bytes) -> list[Any]:
        try:
            return self._database.execute(query, values).fetchall() if self._database else []
        except sqlite3.Error as error:
            self._recover(error)
            return []

    def _recover(self, error: Exception) -> None:
        code = getattr(error, "sqlite_errorcode", None)
        if self._path and not self._has_warned:  # without the error's text, which can quote a damaged entry
            name = getattr(error, "sqlite_errorname", type(error).__name__)
            _log.warning("the record of checked cases is incomplete (%s), so some scans are read again", name)
            self._has_warned = True
        if code not in _PASSING:
            self.delete()
        elif code == sqlite3.SQLITE_BUSY:  # each further case would wait for the lock again
            self._disconnect()


def _replace(database: sqlite3.Connection, key: Key, packed: bytes) -> None:
    database.execute("DELETE FROM entries WHERE subject = ? AND version != ?", (key.subject, key.version))
    row = (key.subject, key.question, key.version, packed, _checksum(key, packed))
    database.execute("REPLACE INTO entries VALUES (?, ?, ?, ?, ?)", row)


def _checksum(key: Key, packed: bytes) -> bytes:
    return hashlib.sha256(b"".join((*key, packed))).digest()
