"""Find out whether the sites' data have changed since a local run."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

from fedward_cli.data.changes import DataFiles
from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder
from fedward_cli.folders.run_data import digest_path, record_start, stored_digest
from fedward_cli.local.missing_tests import has_stored_test, lacks_tests
from fedward_cli.local.rereading import other_reading, record_release
from fedward_cli.records import Result, read_result
from fedward_protocol.files import write_file
from fedward_protocol.plan import Plan


def has_data_of(run: Folder, site: str, folder: Path) -> bool:
    """Return whether a folder now holds exactly the data that a run has used at a site."""
    digest = stored_digest(run, site)
    return bool(digest) and DataFiles(folder, run.out).are_same_as(digest)


def files_have_changed(run: Folder, site: str, folder: Path) -> bool:
    """Return whether a folder is known to hold other files than a run has used at a site."""
    return bool(stored_digest(run, site)) and not has_data_of(run, site, folder)


def changed_sites(folder: Folder, data: Mapping[str, Path]) -> list[str]:
    """Return the sites whose data are not those that the run in a folder has last read, or now read differently."""
    try:
        result = read_result(folder.out)
    except (OSError, InputError):
        result = None
    changed = []
    for site, root in data.items():
        if result is not None and result.state == "Completed":
            has_changed = bool(changes_since(result, folder, site, root))
        else:
            has_changed = files_have_changed(folder, site, root)
        if has_changed or other_reading(folder, site, root):
            changed.append(site)
    return changed


@contextmanager
def reading_data(folder: Folder, plan: Plan, data: Mapping[str, Path]) -> Iterator[None]:
    """Record the data that some sites of a run read during the block.

    A researcher's program may write a cache into its data folder, so files that appear meanwhile count as its own.
    """
    listed = {site: DataFiles(root, folder.out) for site, root in data.items()}
    for site, files in listed.items():
        record_start(folder, site, files.digest(), {name: each.digest() for name, each in files.sites.items()})
        record_release(folder, site)
    try:
        yield
    finally:
        for site, files in () if plan.model.is_built_in else listed.items():
            if files.are_same_as(stored_digest(folder, site)):
                _record_end(folder, site, data[site])


def _record_end(folder: Folder, site: str, root: Path) -> None:
    with suppress(OSError):  # a full disk must not fail a completed run
        write_file(digest_path(folder, site), DataFiles(root, folder.out).digest())


def outdated_sites(result: Result, folder: Folder, data: Mapping[str, Path]) -> dict[str, str]:
    """Describe the changes at each site whose data are no longer those behind a completed run's result."""
    if lacks_tests(result):  # a site may have been repaired, so that the same command makes up its test
        plan = folder.read_plan()
        owing = {site for site in plan.test_sites if site not in result.tested_sites}
        owing -= {site for site in owing if has_stored_test(result, folder, plan, site)}
        data = {site: root for site, root in data.items() if site not in owing}
    changes = {site: changes_since(result, folder, site, root) for site, root in data.items()}
    return {site: change for site, change in changes.items() if change}


def changes_since(result: Result, folder: Folder, site: str, root: Path) -> str:
    """Describe how a site's data in `root` have changed since a completed run; "" if they have not."""
    path = digest_path(folder, site)
    # Making up a test moves the run's end, which must not hide the changes since the digest was stored.
    since = min(_read_at(result), path.stat().st_mtime) if path.exists() else _read_at(result)
    return DataFiles(root, folder.out).changes(since, stored_digest(folder, site))


def _read_at(result: Result) -> float:
    # A researcher's program may write a cache into its data folder while it runs.
    return (result.started_at if result.is_built_in else result.finished_at or result.started_at).timestamp()
