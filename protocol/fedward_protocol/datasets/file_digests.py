"""Compute the digests of a dataset's files, and remember them so that an unchanged file is read only once."""

from __future__ import annotations

import hashlib
import os
import tempfile
import time
from contextlib import suppress
from pathlib import Path

from fedward_protocol.files import digest_file

FILE_DIGESTS = "file-digests"
"""The name under which digests are remembered, in a user's cache and in a program's state."""

_NBYTES = 32
_TICK_S = 0.02
"""The resolution of a file's times, on a file system that stores fractions of a second."""
_computed: dict[tuple[Path, tuple[int, ...]], bytes] = {}
"""The digests that this process has computed, so that it reads a file once even without a store."""


class FileDigests:
    """The SHA-256 of files, remembered by each file's path below `root` and its `file_state`.

    The file `store` keeps the digests between processes, without any name. If it is None, damaged or cannot be written,
    the next process reads the files again.
    """

    def __init__(self, store: Path | None, root: Path | None = None) -> None:
        self._store = store
        self._prefix = f"{root}{os.sep}" if root else ""
        self._stored = _read_entries(store) if store else {}
        self._used: dict[bytes, bytes] = {}

    def of(self, path: Path) -> bytes:
        """Return the digest of a file's content.

        Raises:
            OSError: The file cannot be read.
        """
        state = file_state(path)
        if state is None:
            return digest_file(path).digest
        # A network share may number its files anew each time it is mounted, so only the path identifies a file.
        version = hashlib.sha256(ascii((str(path).removeprefix(self._prefix), state)).encode()).digest()
        digest = self._stored.get(version) or _computed.get((path, state))
        if digest is None:
            digest = digest_file(path).digest
            _computed[path, state] = digest
        self._used[version] = digest
        return digest

    def save(self, *, is_complete: bool = True) -> None:
        """Store the digests that were asked for. If these are all of the dataset's, forget those of other files."""
        entries = self._used if is_complete else self._stored | self._used
        if self._store is None:
            return
        with suppress(OSError):
            if entries == self._stored:
                os.utime(self._store)  # it shows the last use
                return
            self._store.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            # Several processes may write at once, so each has a draft of its own.
            handle, draft = tempfile.mkstemp(prefix=self._store.name, dir=self._store.parent)
            with os.fdopen(handle, "wb") as file:
                file.writelines(version + digest for version, digest in entries.items())
            Path(draft).replace(self._store)


def file_state(path: Path) -> tuple[int, ...] | None:
    """Return numbers that change with the file at a path; None if it could change unnoticed.

    Call it before reading the file. The numbers do not tell files at different paths apart.

    Raises:
        OSError: The file does not exist.
    """
    status = path.stat()
    # Shares with times in whole seconds, such as sshfs, give the time of modification for that of the last change.
    if status.st_ctime_ns % 10**9 == 0:
        return None
    # A further change in the same tick would give a file that has just been written the same time.
    age_s = (time.time_ns() - status.st_ctime_ns) / 1e9
    if abs(age_s) < _TICK_S:
        time.sleep(_TICK_S - age_s)
    # A copy can set back the time of modification, but not that of the last change. Renaming a folder or redirecting a
    # link changes neither, but leads to another inode.
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns


def _read_entries(store: Path) -> dict[bytes, bytes]:
    try:
        content = store.read_bytes()
    except OSError:
        return {}
    if len(content) % (2 * _NBYTES):
        return {}
    entries = {}
    for start in range(0, len(content), 2 * _NBYTES):
        middle = start + _NBYTES
        entries[content[start:middle]] = content[middle : middle + _NBYTES]
    return entries
