"""Distinguish a declaration that cannot be opened from one that is absent."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

RESTORE = "restore the file with the permissions of the scans, or remove it if it does not apply"

_POINTERS = (b"version https://git-lfs.github.com/spec/", b"/annex/objects/")
"""The beginnings of the files that stand in for content which has not been fetched."""


class UnopenedError(Exception):
    """A file's content cannot be read. The message continues a sentence that begins with the file's name."""


def is_present(path: Path) -> bool:
    """Return whether a folder has a file of this name. Unlike with `Path.is_file`, a dangling link counts."""
    return os.path.lexists(path) and not path.is_dir()


@contextmanager
def open_declaration(path: Path) -> Iterator[BinaryIO]:
    """Open a file in which a hospital may declare something.

    Raises:
        UnopenedError: its content cannot be read.
    """
    try:
        if path.is_symlink() and not path.exists():
            raise UnopenedError("is a link to a file that is missing")
        if not path.is_file():  # opening a pipe would block
            raise UnopenedError("cannot be opened, because it is not a regular file")
        with path.open("rb") as file:
            if file.read(max(map(len, _POINTERS))).startswith(_POINTERS):
                raise UnopenedError("is a pointer of Git LFS or git-annex, whose content has not been fetched")
            file.seek(0)
            yield file
    except OSError as error:
        raise UnopenedError(f"cannot be opened ({type(error).__name__})") from error


def why_unopened(path: Path) -> str:
    """Return the message of the `UnopenedError` that a file gives; "" if it can be read."""
    try:
        with open_declaration(path):
            return ""
    except UnopenedError as error:
        return str(error)
