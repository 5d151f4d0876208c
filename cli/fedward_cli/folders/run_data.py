"""What a local run has recorded about its sites' data, by which they are recognised in any folder.

`run/data-digests/SITE` has the digest of the data on which the run's state rests. `SITE.start` has the digests at the
start of its last attempt, also of each site of a pool. A stored run can lack either.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from fedward_cli.folders.run import Folder
from fedward_cli.folders.trained_model import data_folders_of
from fedward_cli.records import Record, parse, write_record
from fedward_protocol.datasets.pools import pooled_folders
from fedward_protocol.files import write_file
from fedward_protocol.plan import Plan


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


def used_data(run: Folder, site: str, folder: Path) -> UsedData:
    """Return the data that a run has used at a site, whose folder is `folder`.

    Raises:
        InputError: The run's record is damaged.
    """
    return _used(folder, _read_start(run, site).digest, stored_digest(run, site))


def used_datasets(run: Folder, site: str, folder: Path) -> dict[str, UsedData]:
    """Return the data of each site that is pooled at a run's site, or else of that site itself, by the site's name."""
    digests = _read_start(run, site).pooled
    pooled = {name: _used(path, digests.get(name, "")) for name, path in pooled_folders(folder).items()}
    return pooled or {site: used_data(run, site, folder)}


def training_data(run: Folder, plan: Plan) -> dict[str, UsedData]:
    """Return the data of a run's training sites and of the sites in its pools, by name; none on a cluster."""
    datasets: dict[str, UsedData] = {}
    for site, folder in data_folders_of(run).items():
        if not plan.is_external(site):
            datasets |= used_datasets(run, site, folder)
    return datasets


def record_start(run: Folder, site: str, digest: str, pooled: dict[str, str]) -> None:
    """Record the data that a site is about to read, by their digest and by those of the sites pooled in them."""
    start = _Start(digest=digest, pooled=pooled)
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


def _used(folder: Path, *digests: str) -> UsedData:
    return UsedData(folder, frozenset(filter(None, digests)))


def _read_start(run: Folder, site: str) -> _Start:
    path = _start_path(run, site)
    return parse(_Start, path.read_bytes(), str(path)) if path.exists() else _Start(digest="", pooled={})


def _start_path(run: Folder, site: str) -> Path:
    return digests_folder(run) / f"{site}.start"
