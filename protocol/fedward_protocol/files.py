"""Durable writes and digests of files."""

from __future__ import annotations

import ctypes
import errno
import hashlib
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import IO

from fedward_protocol.reasons import Reason, RefusedError

_sync_file_range = getattr(ctypes.CDLL(None), "sync_file_range", None) if sys.platform == "linux" else None
_SYNC_FILE_RANGE_WRITE = 2


@dataclass(frozen=True, slots=True)
class FileDigest:
    """The SHA-256 of a whole file (32 bytes) and the file's length in bytes."""

    digest: bytes
    nbytes: int


def digest_file(path: Path) -> FileDigest:
    """Return a file's digest.

    Raises:
        OSError: the file cannot be read.
    """
    with path.open("rb", buffering=0) as file:
        hashed = hashlib.file_digest(file, "sha256")
        return FileDigest(hashed.digest(), file.tell())


@contextmanager
def replacing(path: Path, mode: int = 0o666) -> Iterator[IO[bytes]]:
    """Write a file that replaces `path` at the end of the block, atomically and durably.

    Raises:
        OSError: the disk is full or broken; the old file is untouched.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    draft = path.with_name(f"{path.name}.tmp")
    try:
        with open(draft, "wb", opener=partial(os.open, mode=mode)) as file:
            yield file
            file.flush()
            os.fsync(file.fileno())
        draft.replace(path)
        sync_directory(path.parent)
    finally:
        draft.unlink(missing_ok=True)


def is_full(error: BaseException) -> bool:
    """Return whether an error is the operating system's "no space left"."""
    return isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)


@contextmanager
def refusing_when_full() -> Iterator[None]:
    """Turn an OSError for a full disk within the `with` block into a RefusedError.

    Raises:
        RefusedError: STORAGE_FULL.
    """
    try:
        yield
    except OSError as error:
        if error.errno and is_full(error):
            raise RefusedError(Reason.STORAGE_FULL, os.strerror(error.errno)) from error
        raise


def write_file(path: Path, content: bytes | str) -> None:
    """Write a whole file atomically and durably.

    Raises:
        OSError: the disk is full or broken; the old file is untouched.
    """
    with replacing(path) as file:
        file.write(content.encode() if isinstance(content, str) else content)


def sync_file(path: Path) -> None:
    """Make a file's contents durable."""
    with path.open("rb+") as file:
        os.fsync(file.fileno())


def start_writeback(fd: int, offset: int, nbytes: int) -> None:
    """Let Linux begin to write a part of a file to disk, so that the later `fsync` has little to wait for.

    This makes nothing durable, and errors are left to that `fsync`.
    """
    if _sync_file_range is not None:
        _sync_file_range(fd, ctypes.c_int64(offset), ctypes.c_int64(nbytes), _SYNC_FILE_RANGE_WRITE)


def sync_directory(path: Path) -> None:
    """Make a rename in the directory durable."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)
