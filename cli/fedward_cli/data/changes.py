"""Decide whether a folder holds the same data as before, by the names and contents of its files.

The files include `dataset.json`, the tables and the scans' headers, so the answer covers label names, channels and
spacing. Files that `dataset.json` or a header names outside the folder count too. No list of files is stored, because
it would name patients. Times decide only for what was recorded without a digest.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from fedward_cli.report.wording import plural
from fedward_imaging.datasets import file_of_digests
from fedward_imaging.progress import phase
from fedward_protocol.datasets.file_digests import FileDigests
from fedward_protocol.datasets.pools import pooled_folders, read_pool
from fedward_protocol.reasons import RefusedError

_UNREADABLE = bytes(32)
"""Stands for the digest of a file that cannot be read."""


class DataFiles:
    """The files that a dataset has now, or a pool and its sites, except those in the folder `without`.

    Attributes:
        sites: The files of each site of a pool; none for another dataset.
    """

    def __init__(self, root: Path, without: Path | None = None) -> None:
        from fedward_imaging.datasets import Snapshot

        self._root = root
        self.sites: dict[str, DataFiles] = {}
        with suppress(RefusedError):
            self.sites = {name: DataFiles(folder, without) for name, folder in pooled_folders(root).items()}
        try:
            found = Snapshot.take(root).files
        except RefusedError:  # an empty folder
            found = []
        self._files = [path for path in found if not (without and path.is_relative_to(without))]
        self._elsewhere = _files_elsewhere(root, self._files)

    def digest(self) -> str:
        """Return the SHA-256 of the files' names and contents, wherever the folder lies; empty if it has no file."""
        if self.sites:
            return self._digest_of_pool()
        contents = self._contents()
        # The user may work in the data folder, and other runs are no data.
        runs = tuple(f"{path.parent.parent}{os.sep}" for path in contents if path.parts[-2:] == ("run", "lock"))
        return self._combined({path: each for path, each in contents.items() if not str(path).startswith(runs)})

    def are_same_as(self, digest: str) -> bool:
        """Return whether these are the data that had this digest. An empty digest matches nothing."""
        if not digest:
            return False
        return digest == self.digest() or digest == self._first_digest()

    def changes(self, since: float, digest: str = "") -> str:
        """Describe how the data differ from those that had the `digest` at a Unix time; "" if they do not."""
        if not digest:
            return self._newer(since)
        if self.are_same_as(digest):
            return ""
        return self._newer(since) or "files have been replaced"

    def _contents(self) -> dict[Path, bytes]:
        digests = FileDigests(file_of_digests(self._root), self._root)
        regular = list(filter(os.path.isfile, [*self._files, *self._elsewhere]))
        contents = {}
        try:
            with phase("computing the data's checksum", len(regular)) as advance:
                for path in regular:
                    try:
                        contents[path] = digests.of(path)
                    except OSError:
                        contents[path] = _UNREADABLE
                    advance()
        finally:
            digests.save(is_complete=len(contents) == len(regular))
        return contents

    def _combined(self, contents: dict[Path, bytes]) -> str:
        whole = hashlib.sha256()
        elsewhere = set(self._elsewhere)
        for path, content in contents.items():
            # The way to a file elsewhere changes when the folder is moved, and the file that names it has its name.
            name = "" if path in elsewhere else os.path.relpath(path, self._root)
            whole.update(os.fsencode(name) + b"\0" + content)
        return whole.hexdigest() if contents else ""

    def _digest_of_pool(self) -> str:
        """Return the digest of a pool's patients and of its sites' data, without the paths that its file contains."""
        whole = hashlib.sha256()
        for name, site in sorted(read_pool(self._root).sites.items()):
            patients = site.model_dump_json(exclude={"folder"})
            whole.update(f"{name}\0{patients}\0{self.sites[name].digest()}\0".encode())
        return whole.hexdigest()

    def _first_digest(self) -> str:
        """Return the digest that earlier releases stored. It also covers a pool's paths, and runs among the data."""
        contents: dict[Path, bytes] = {}
        for dataset in (self, *self.sites.values()):
            found = dataset._contents()
            contents |= {path: found[path] for path in dataset._files if path in found}
        # They also gave a digest to an empty folder, as a program with made-up data has.
        return self._combined(contents) or hashlib.sha256().hexdigest()

    def _newer(self, since: float) -> str:
        datasets = [self, *self.sites.values()]
        files = [path for dataset in datasets for path in dataset._files]
        if count := _count_newer(files, since):
            return f"{plural(count, 'file')} {'has' if count == 1 else 'have'} been written"
        roots = [dataset._root for dataset in datasets]
        parents = {parent for path in files for parent in path.parents}
        folders = {*roots, *(parent for parent in parents if any(map(parent.is_relative_to, roots)))}
        return "files have been moved or removed" if _count_newer(folders, since) else ""


def _files_elsewhere(root: Path, files: list[Path]) -> list[Path]:
    """Return the files outside a dataset's folder that its dataset.json or a detached header names."""
    from fedward_imaging.datasets import Snapshot
    from fedward_imaging.datasets.writing import files_elsewhere
    from fedward_imaging.io.formats import DETACHED, ending_of

    found = []
    with suppress(RefusedError, OSError):  # only a researcher's program can read such a folder
        found = files_elsewhere(Snapshot(root, files))
    for header in [path for path in (*files, *found) if ending_of(path.name) in DETACHED]:
        from fedward_imaging.io.reading import companions

        with suppress(OSError):
            found += companions(header)
    own = set(files)
    return [path for path in dict.fromkeys(found) if path not in own]


def _count_newer(paths: Iterable[Path], since: float) -> int:
    count = 0
    for path in paths:
        with suppress(OSError):  # a broken link
            count += path.stat().st_ctime > since  # a copy can keep its source's mtime
    return count
