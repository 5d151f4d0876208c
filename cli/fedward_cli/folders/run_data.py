"""What a local run has recorded about its sites' data, by which they are recognised in any folder.

`run/data-digests/SITE` has the digest of the data on which the run's state rests. `SITE.start` has the digests at the
start of its last attempt, also of each site of a pool. Releases up to 0.11 wrote only the first, once a run had
completed on at most 2 GiB.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from fedward_cli.folders.run import Folder
from fedward_cli.records import Record, parse, write_record
from fedward_protocol.files import write_file

if TYPE_CHECKING:
    from fedward_cli.data.changes import DataFiles


class _Start(Record):
    digest: str
    pooled: dict[str, str]


@dataclass(frozen=True, slots=True)
class UsedData:
    """A dataset as a run has used it.

    Attributes:
        folder: Where it was last known to be.
        digests: Its digests before and after the run, which differ if a program has added files. A run of an earlier
            release may have none.
    """

    folder: Path
    digests: frozenset[str] = frozenset()

    def is_same_as(self, other: UsedData) -> bool:
        """Return whether another run has used the same data. Without digests, the folders decide."""
        if self.digests and other.digests:
            return not self.digests.isdisjoint(other.digests)
        return self.folder == other.folder

    def is_continued_by(self, other: UsedData) -> bool:
        """Return whether a name means the same patient in both: the data are the same, or have stayed in one folder."""
        return self.folder == other.folder or self.is_same_as(other)


def used_data(run: Folder, site: str, folder: Path, pooled_site: str = "") -> UsedData:
    """Return the data that a run has used at a site, or at one of the sites that are pooled there.

    Raises:
        InputError: The run's record is damaged.
    """
    path = _start_path(run, site)
    start = parse(_Start, path.read_bytes(), str(path)) if path.exists() else _Start(digest="", pooled={})
    digests = {start.pooled.get(pooled_site, "")} if pooled_site else {start.digest, stored_digest(run, site)}
    return UsedData(folder, frozenset(digests - {""}))


def present_data(folder: Path) -> UsedData:
    """Return the data that a run would use if it began now."""
    from fedward_cli.data.changes import DataFiles

    return UsedData(folder, frozenset({DataFiles(folder).digest()} - {""}))


def record_start(run: Folder, site: str, files: DataFiles) -> None:
    """Record the data that a site is about to read."""
    start = _Start(digest=files.digest(), pooled={name: each.digest() for name, each in files.sites.items()})
    write_record(_start_path(run, site), start)
    write_file(digest_path(run, site), start.digest)


def stored_digest(run: Folder, site: str) -> str:
    """Return the digest of the data on which a run's state rests; empty if the run has recorded none."""
    path = digest_path(run, site)
    return path.read_text(errors="replace") if path.exists() else ""


def digests_folder(run: Folder) -> Path:
    """Return the folder with all that a run has recorded about its data."""
    return run.run / "data-digests"


def digest_path(run: Folder, site: str) -> Path:
    """Return the file of `stored_digest`."""
    return digests_folder(run) / site


def _start_path(run: Folder, site: str) -> Path:
    return digests_folder(run) / f"{site}.start"
