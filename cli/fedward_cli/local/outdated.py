"""Find out whether the sites' data have changed since a local run, or their source since they were copied."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from fedward_cli.data.changes import DataFiles
from fedward_cli.data.copies import changed_sources
from fedward_cli.folders.run import Folder
from fedward_cli.records import Problem, Result
from fedward_cli.records.findings import RESULT_OUTDATED
from fedward_cli.report.findings import write_result
from fedward_protocol.files import write_file


def record_data(result: Result, folder: Folder, data: Mapping[str, Path]) -> None:
    """Store a digest of each site's data files, so that later changes to the data can be recognised.

    An empty digest is stored for a site whose files have been modified since the run read them.
    """
    for site, root in data.items():
        files = DataFiles(root, folder.out)
        digest = files.digest()
        with suppress(OSError):  # a full disk must not fail a completed run
            write_file(_digest_path(folder, site), "" if files.changes(_read_at(result)) else digest)


def mark_if_outdated(result: Result, folder: Folder, data: Mapping[str, Path]) -> Result:
    """Return a completed run's result with a warning for each site whose data files have changed since the run.

    The changed source of copied sites gets one too. `result.json` is written again if its warnings change.
    """
    problems = [each for each in result.problems if each.reason != RESULT_OUTDATED]
    for site, root in data.items():
        newer = changes_since(result, folder, site, root)
        if not newer:
            continue
        effect = "are" if _stored_digest(folder, site) else "may be"
        detail = f"{newer} since this run, so its model, scores and findings {effect} those of earlier data"
        problems.append(
            Problem(reason=RESULT_OUTDATED, site=site, detail=detail, remedy="Run again with a new --out folder.")
        )
    return _with_problems(result, folder, [*problems, *changed_sources(data.values(), folder.out)])


def changes_since(result: Result, folder: Folder, site: str, root: Path) -> str:
    """Describe how a site's data in `root` have changed since a completed run; "" if they have not."""
    path = _digest_path(folder, site)
    # Making up a test moves the run's end, which must not hide the changes since the digest was stored.
    since = min(_read_at(result), path.stat().st_mtime) if path.exists() else _read_at(result)
    return DataFiles(root, folder.out).changes(since, _stored_digest(folder, site))


def mark_outdated_copies(result: Result, folder: Folder, data: Mapping[str, Path]) -> Result:
    """Return the result of a run that has just completed, with a warning if its sites are copies of earlier data."""
    return _with_problems(result, folder, [*result.problems, *changed_sources(data.values(), folder.out)])


def _with_problems(result: Result, folder: Folder, problems: list[Problem]) -> Result:
    if tuple(problems) == result.problems:
        return result
    return write_result(folder.out, result.model_copy(update={"problems": tuple(problems)}))


def _stored_digest(folder: Folder, site: str) -> str:
    path = _digest_path(folder, site)
    return path.read_text(errors="replace") if path.exists() else ""


def _digest_path(folder: Folder, site: str) -> Path:
    return folder.run / "data-digests" / site


def _read_at(result: Result) -> float:
    # A researcher's program may write a cache into its data folder while it runs.
    return (result.started_at if result.is_built_in else result.finished_at or result.started_at).timestamp()
