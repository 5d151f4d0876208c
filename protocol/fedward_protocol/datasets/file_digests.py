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
_COARSE_TICK_S = 2.0
"""The resolution of a file's times: usually, and on a file system that stores whole seconds."""
_computed: dict[bytes, bytes] = {}
"""The digests that this process has computed, so that it reads a file once even without a store."""


class FileDigests:
    """The SHA-256 of files, remembered by each file's device, inode, size and times of modification and change.

    The file `store` keeps the digests between processes, without any name. If it is None, damaged or cannot be written,
    the next process reads the files again.
    """

    def __init__(self, store: Path | None) -> None:
        self._store = store
        self._stored = _read_entries(store) if store else {}
        self._used: dict[bytes, bytes] = {}

    def of(self, path: Path) -> bytes:
        """Return the digest of a file's content.

        Raises:
            OSError: The file cannot be read.
        """
        status = path.stat()
        # A copy can set back the time of modification, but not that of the last change.
        facts = (status.st_dev, status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns)
        version = hashlib.sha256(repr(facts).encode()).digest()
        digest = self._stored.get(version) or _computed.get(version)
        if digest is None:
            await_next_tick(status.st_ctime_ns)
            digest = digest_file(path).digest
            _computed[version] = digest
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


def await_next_tick(changed_ns: int) -> None:
    """Wait until a further change would give a file that has just been written another time."""
    tick_s = _TICK_S if changed_ns % 10**9 else _COARSE_TICK_S
    age_s = (time.time_ns() - changed_ns) / 1e9
    if abs(age_s) < tick_s:
        time.sleep(tick_s - age_s)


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
