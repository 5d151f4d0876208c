"""Distinguish a declaration that cannot be opened from one that is absent."""

from __future__ import annotations

import os
from pathlib import Path

RESTORE = "restore the file with the permissions of the scans, or remove it if it does not apply"

_POINTERS = (b"version https://git-lfs.github.com/spec/", b"/annex/objects/")
"""The beginnings of the files that stand in for content which has not been fetched."""


def is_present(path: Path) -> bool:
    """Return whether a folder has a file of this name. Unlike with `Path.is_file`, a dangling link counts."""
    return os.path.lexists(path) and not path.is_dir()


def why_unopened(path: Path) -> str:
    """Return why a file's content cannot be read, as the rest of a sentence that begins with its name; "" if it can."""
    try:
        if path.is_symlink() and not path.exists():
            return "is a link to a file that is missing"
        if not path.is_file():  # opening a pipe would block
            return "cannot be opened, because it is not a regular file"
        with path.open("rb") as file:
            start = file.read(max(map(len, _POINTERS)))
    except OSError as error:
        return f"cannot be opened ({type(error).__name__})"
    if start.startswith(_POINTERS):
        return "is a pointer of Git LFS or git-annex, whose content has not been fetched"
    return ""
