"""Keep a new output folder as private as the data that it is made from.

Reports, copies, imports and predictions show scans. On a shared server, they must not open those scans to accounts
that cannot read the source. A folder that exists already keeps its permissions, because its owner has chosen them.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path


def missing_folders(out: Path) -> list[Path]:
    """Return the folders that have to be created for `out`, the outermost first."""
    chain = [*reversed(out.absolute().parents), out.absolute()]
    return [folder for folder in chain if not os.path.lexists(folder)]


def is_private(source: Path) -> bool:
    """Return whether a file or folder, or a folder above it, is closed to other accounts."""
    return bool(_barriers(source))


def restrict(folders: Sequence[Path], sources: Iterable[Path]) -> None:
    """Close newly created folders to everybody who cannot read all of the sources."""
    barriers = [barrier for source in sources for barrier in _barriers(source)]
    if not barriers:
        return
    for folder in folders:
        status = folder.stat()
        mode = stat.S_IMODE(status.st_mode) & ~stat.S_IRWXO
        # A project's group keeps its access, if that very group may read the sources.
        if any(group != status.st_gid for group in barriers):
            mode &= ~stat.S_IRWXG
        with suppress(PermissionError):  # a file system such as FAT has no modes
            folder.chmod(mode)


@contextmanager
def output_folder(out: Path, sources: Sequence[Path]) -> Iterator[None]:
    """Create `out` before a command writes into it, if it is new and a source is private.

    The folders that the command leaves empty are removed again, so that a refusal changes nothing.
    """
    created = missing_folders(out) if any(map(is_private, sources)) else []
    if created:
        out.mkdir(parents=True, exist_ok=True)
        restrict(created, sources)
    try:
        yield
    finally:
        for folder in reversed(created):
            with suppress(OSError):
                folder.rmdir()


def _barriers(source: Path) -> list[int | None]:
    """Return an entry for each step on the way to a source that stops other accounts.

    The entry is the ID of the group that may pass, or None if only the owner may.
    """
    barriers = []
    real = source.resolve()
    for path in (real, *real.parents):
        try:
            status = path.stat()
        except OSError:
            # The command reports a source that it cannot find.
            continue
        needed = stat.S_IXOTH if stat.S_ISDIR(status.st_mode) else stat.S_IROTH
        if path == real:
            needed |= stat.S_IROTH
        if status.st_mode & needed == needed:
            continue
        needed_by_group = needed << 3
        is_open_to_group = status.st_mode & needed_by_group == needed_by_group
        barriers.append(status.st_gid if is_open_to_group else None)
    return barriers
