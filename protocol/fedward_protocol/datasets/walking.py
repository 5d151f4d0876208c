"""Walk the folders of a dataset or an export."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from pathlib import Path

from fedward_protocol.reasons import Reason, RefusedError

MAX_DEPTH = 100
"""The most folders that may lie inside each other."""


def walk_folders(
    root: Path, on_error: Callable[[OSError], None] | None = None, *, with_hidden: bool = False
) -> Iterator[tuple[Path, list[str]]]:
    """Yield `root` and each folder below it with the sorted names of its files, except a file system's `lost+found`.

    Links to folders are followed. Each folder is visited once, so a link back up does no harm.

    Args:
        root: the topmost folder.
        on_error: called for each folder that cannot be opened.
        with_hidden: also enter the folders whose names start with a dot. Hidden files are always listed.

    Raises:
        RefusedError: DATASET_UNREADABLE, below `MAX_DEPTH` folders.
    """
    visited = set()
    for name, folders, files in os.walk(root, onerror=on_error, followlinks=True):
        # Different folders of a network share can have the same inode number.
        real = os.path.realpath(name)
        if real in visited:
            folders.clear()
            continue
        visited.add(real)
        folder = Path(name)
        if len(folder.parts) - len(root.parts) > MAX_DEPTH:
            cause = f"more than {MAX_DEPTH} folders lie inside each other"
            raise RefusedError(Reason.DATASET_UNREADABLE, cause, "remove them, or the link that repeats them")
        folders[:] = sorted(each for each in folders if each != "lost+found" and (with_hidden or each[0] != "."))
        yield folder, sorted(files)
