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

Source = Path | None
HOSPITAL_SYSTEM: Source = None
"""The source that is no path: a PACS or a gateway, which other accounts cannot read without credentials."""

_SAMPLED_FILES = 20


def missing_folders(out: Path) -> list[Path]:
    """Return the folders that have to be created for `out`, the outermost first."""
    chain = [*reversed(out.absolute().parents), out.absolute()]
    return [folder for folder in chain if not os.path.lexists(folder)]


def with_closed_parts(datasets: Iterable[Source]) -> Iterator[Source]:
    """Yield each dataset, and for an open one a file that is closed, if a folder in it has only closed files.

    A dataset's own folder can be open although its scans are not, or although they are links to a closed folder.
    """
    for dataset in datasets:
        yield dataset
        if dataset is not None and not _barriers(dataset) and (closed := _closed_file(dataset)):
            yield closed


def restrict(created: Sequence[Path], sources: Iterable[Source]) -> None:
    """Close newly created folders to everybody who cannot read all of the sources."""
    _close(created, _all_barriers(sources))


@contextmanager
def output_folder(out: Path, sources: Iterable[Source]) -> Iterator[bool]:
    """Create `out` before a command writes into it, if it is new and a source is private; yield whether that is so.

    The folders that the command leaves empty are removed again, so that a refusal changes nothing.
    """
    created = missing_folders(out)
    barriers = _all_barriers(sources) if created else []
    if not barriers:
        yield False
        return
    out.mkdir(parents=True, exist_ok=True)
    _close(created, barriers)
    try:
        yield True
    finally:
        for folder in reversed(created):
            with suppress(OSError):
                folder.rmdir()


def _close(created: Sequence[Path], barriers: Sequence[int | None]) -> None:
    if not barriers:
        return
    for folder in created:
        status = folder.stat()
        mode = stat.S_IMODE(status.st_mode) & ~stat.S_IRWXO
        # A project's group keeps its access, if that very group may read the sources.
        if any(group != status.st_gid for group in barriers):
            mode &= ~stat.S_IRWXG
        with suppress(PermissionError):  # a file system such as FAT has no modes
            folder.chmod(mode)


def _closed_file(dataset: Path) -> Path | None:
    """Return a file from the first folder in a dataset whose sampled files are all closed. Hidden names are skipped."""
    visited = set()
    for parent, subfolders, names in os.walk(dataset, followlinks=True):
        real = os.path.realpath(parent)
        if real in visited:
            # Links can form a loop.
            subfolders.clear()
            continue
        visited.add(real)
        subfolders[:] = [name for name in subfolders if not name.startswith(".")]
        visible = sorted(name for name in names if not name.startswith("."))
        files = [Path(parent, name) for name in visible[:_SAMPLED_FILES]]
        if files and all(map(_barriers, files)):
            return files[0]
    return None


def _all_barriers(sources: Iterable[Source]) -> list[int | None]:
    return [barrier for source in sources for barrier in _barriers(source)]


def _barriers(source: Source) -> list[int | None]:
    """Return an entry for each step on the way to a source that stops other accounts.

    The entry is the ID of the group that may pass, or None if only the owner may.
    """
    if source is None:  # a HOSPITAL_SYSTEM
        return [None]
    barriers = []
    real = Path(os.path.realpath(source))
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
