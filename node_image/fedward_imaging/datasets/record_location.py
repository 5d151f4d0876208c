"""Where the records of a user's datasets lie, and how long they stay."""

from __future__ import annotations

import hashlib
import os
import shutil
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from fedward_protocol.datasets.file_digests import FILE_DIGESTS
from fedward_protocol.datasets.inspection import NO_RECORD, RECORD_VARIABLE

_UNUSED_S = 30 * 86_400
_MANY_FILES = 1000
_MANY_BYTES = 200 * 10**6
"""A dataset below both sizes is soon read again, which does not justify thumbnails in a user's cache."""
_DATABASE = "cases.db"
_SOURCE = "data-set"
"""The file with the path of a record's dataset. Its time of modification is that of the record's last use."""


def record_folder(root: Path) -> Path | None:
    """Return the folder for a dataset's record; None if records are turned off, or it would lie in the dataset."""
    records = _records()
    source = _resolved(root)
    if records is None or records.is_relative_to(source):
        return None
    return records / _name_for(source)


def prepare_record(root: Path, files: Sequence[Path]) -> None:
    """Create the folder for the record of a dataset with these files, if it gets one.

    A small dataset gets a record only in a folder that the user has named. One from an earlier check is deleted.
    """
    with suppress(OSError):
        if root.is_dir() and (folder := record_folder(root)):
            if _is_large(files):
                folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            elif not os.environ.get(RECORD_VARIABLE):
                shutil.rmtree(folder, ignore_errors=True)


def database_of(root: Path) -> Path | None:
    """Return the path of the database with a dataset's record, and mark it as used; None if the dataset has none."""
    with suppress(OSError):
        if root.is_dir() and (folder := record_folder(root)) and (os.environ.get(RECORD_VARIABLE) or folder.is_dir()):
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            note = folder / _SOURCE
            note.touch()
            if not note.stat().st_size:
                note.write_bytes(bytes(_resolved(root)))
            return folder / _DATABASE
    return None


def file_of_digests(root: Path) -> Path | None:
    """Return the file that remembers the digests of a dataset's files; None if it gets none.

    Those of datasets that have not been used for 30 days are deleted.
    """
    records = _records()
    if records is None or record_folder(root) is None:
        return None
    for path in _listed(records / FILE_DIGESTS, "*"):
        with suppress(OSError):
            if time.time() - path.stat().st_mtime > _UNUSED_S:
                path.unlink()
    try:
        status = root.stat()
    except OSError:
        return None
    # A folder keeps these numbers when it is moved. Two folders that share them only displace each other's digests.
    return records / FILE_DIGESTS / f"{status.st_dev}-{status.st_ino}"


def _is_large(files: Sequence[Path]) -> bool:
    if len(files) >= _MANY_FILES:
        return True
    nbytes = 0
    for path in files:
        with suppress(OSError):
            nbytes += path.stat().st_size
    return nbytes >= _MANY_BYTES


def delete_abandoned() -> None:
    """Delete the records whose dataset is gone, or has not been opened for 30 days."""
    records = _records()
    # The user may have named a folder that also holds other things.
    for folder in _listed(records, "[0-9a-f]" * 32):
        note = folder / _SOURCE
        with suppress(OSError):
            source = Path(os.fsdecode(note.read_bytes()))
            if time.time() - note.stat().st_mtime > _UNUSED_S or not source.is_dir():
                shutil.rmtree(folder)


def _listed(folder: Path | None, pattern: str) -> list[Path]:
    try:
        return list(folder.glob(pattern)) if folder else []
    except OSError:
        return []


def _records() -> Path | None:
    given = os.environ.get(RECORD_VARIABLE)
    if given:
        return None if given == NO_RECORD else _resolved(Path(given))
    try:
        return _resolved(Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "fedward", "checked"))
    except RuntimeError:  # a container's user may have no home
        return None


def _resolved(path: Path) -> Path:
    return Path(os.path.realpath(path))  # `resolve` raises for a loop of links


def _name_for(source: Path) -> str:
    return hashlib.sha256(bytes(source)).hexdigest()[:32]
