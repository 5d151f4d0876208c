"""Create output folders that only their owner can open.

Reports, copies, imports, predictions and models show scans or derive from them. A folder that exists already keeps its
permissions, because its owner has chosen them.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

OWNER_ONLY = 0o700
"""A folder created with this mode is also closed to the accounts of an inherited access control list."""


def create_private(out: Path) -> list[Path]:
    """Create `out` and the missing folders above it; return those that are new, the outermost first."""
    chain = [*reversed(out.absolute().parents), out.absolute()]
    missing = [folder for folder in chain if not os.path.lexists(folder)]
    for folder in missing:
        folder.mkdir(mode=OWNER_ONLY, exist_ok=True)
    return missing


def close_to_others(path: Path) -> None:
    """Take all rights from a finished file or folder, except those of its owner."""
    with suppress(PermissionError):  # a file system such as FAT has no modes
        path.chmod(path.stat().st_mode & OWNER_ONLY)


@contextmanager
def output_folder(out: Path) -> Iterator[bool]:
    """Create `out` before a command writes into it; yield whether it is new.

    The folders that the command leaves empty are removed again, so that a refusal changes nothing.
    """
    created = create_private(out)
    try:
        yield bool(created)
    finally:
        for folder in reversed(created):
            with suppress(OSError):
                folder.rmdir()
