"""Find out whether the sites' data have changed since a local run, or their source since they were copied."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

from fedward_cli.data.changes import DataFiles
from fedward_cli.data.copies import changed_sources
from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder
from fedward_cli.folders.run_data import digest_path, record_start, stored_digest
from fedward_cli.local.rereading import other_reading, record_release
from fedward_cli.records import Problem, Result, read_result
from fedward_cli.records.findings import RESULT_OUTDATED
from fedward_cli.report.findings import write_result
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


def mark_if_outdated(result: Result, folder: Folder, data: Mapping[str, Path]) -> Result:
    """Return a completed run's result with a warning for each site whose data have changed or now read differently.

    The changed source of copied sites gets one too. `result.json` is written again if its warnings change.
    """
    problems = [each for each in result.problems if each.reason != RESULT_OUTDATED]
    for site, root in data.items():
        if newer := changes_since(result, folder, site, root):
            effect = "are" if stored_digest(folder, site) else "may be"
            detail = f"{newer} since this run, so its model, scores and findings {effect} those of earlier data"
        elif other := other_reading(folder, site, root):
            detail = f"{other}, so the run's model, scores and findings may rest on misread files"
        else:
            continue
        problems.append(
            Problem(reason=RESULT_OUTDATED, site=site, detail=detail, remedy="Run again with a new --out folder.")
        )
    return _with_problems(result, folder, [*problems, *changed_sources(data.values(), folder.out)])


def changes_since(result: Result, folder: Folder, site: str, root: Path) -> str:
    """Describe how a site's data in `root` have changed since a completed run; "" if they have not."""
    path = digest_path(folder, site)
    # Making up a test moves the run's end, which must not hide the changes since the digest was stored.
    since = min(_read_at(result), path.stat().st_mtime) if path.exists() else _read_at(result)
    return DataFiles(root, folder.out).changes(since, stored_digest(folder, site))


def mark_outdated_copies(result: Result, folder: Folder, data: Mapping[str, Path]) -> Result:
    """Return the result of a run that has just completed, with a warning if its sites are copies of earlier data."""
    return _with_problems(result, folder, [*result.problems, *changed_sources(data.values(), folder.out)])


def _with_problems(result: Result, folder: Folder, problems: list[Problem]) -> Result:
    if tuple(problems) == result.problems:
        return result
    return write_result(folder.out, result.model_copy(update={"problems": tuple(problems)}))


def _read_at(result: Result) -> float:
    # A researcher's program may write a cache into its data folder while it runs.
    return (result.started_at if result.is_built_in else result.finished_at or result.started_at).timestamp()
