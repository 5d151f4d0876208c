"""Choose the folder of a run: `runs/NAME`, `runs/NAME-2`, and so on. A run that has results is never replaced."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

from fedward_cli.data.copies import changed_sources, check_copies
from fedward_cli.errors import InputError
from fedward_cli.folders.model_history import with_pooled_folders
from fedward_cli.folders.permissions import OWNER_ONLY, create_private
from fedward_cli.folders.run import Folder, is_in_use, runs_within
from fedward_cli.folders.run_data import digests_folder
from fedward_cli.folders.trained_model import data_folders_of
from fedward_cli.jobs.automatic import has_begun, is_false_start, with_stored_choices
from fedward_cli.jobs.begun import BegunRun
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.local.attempts import has_same_data
from fedward_cli.local.continuation import longer_plan, remove
from fedward_cli.local.missing_tests import lacks_tests
from fedward_cli.local.outdated import changed_sites, files_have_changed, outdated_sites
from fedward_cli.local.rereading import other_reading
from fedward_cli.records import RESULT, read_result
from fedward_protocol.reasons import RefusedError

RUNS = Path("runs")


@contextmanager
def run_folder(job: JobFile, out: Path | None, say: Callable[[str], None]) -> Iterator[Path]:
    """Yield the folder for a run: `out`, or else the folder in which this job was begun, or else a new numbered one.

    A run that has completed on earlier data is not this job's result, so it is passed over. So is one whose script has
    worked in the user's folder, and any whose data this release reads differently.
    """
    if out is not None:
        yield out
        return
    name = job.job.metadata.name
    existing = _numbered(name)
    newest_first = [existing[number] for number in sorted(existing, reverse=True)]
    # The job's name is that of its folder, which may have been renamed.
    renamed = sorted(set(RUNS.glob("*")) - set(newest_first), reverse=True) if job.is_named_after_folder else []
    same_job = [path for path in (*newest_first, *renamed) if is_run_of(path, job)]
    current = (path for path in same_job if not _why_passed_over(path, job))
    false_starts = (path for path in newest_first[:1] if is_false_start(path) and not is_in_use(Folder(path)))
    if reusable := next(current, None) or next(false_starts, None):
        yield reusable
        return
    is_first = not RUNS.exists()
    path = _claim(name, max(existing, default=0) + 1)
    if same_job:
        say(f"starting a new run in {path}, because {_why_passed_over(same_job[0], job)}")
    elif newest_first:
        last = shlex.quote(str(newest_first[0]))
        hint = f"; to add rounds to {last} instead, use --out {last}" if _adds_rounds(newest_first[0], job) else ""
        say(f"starting a new run in {path}{hint}")
    try:
        yield path
    finally:
        with suppress(OSError):  # it is empty only if the job was refused
            path.rmdir()
            if is_first:
                RUNS.rmdir()


def _why_passed_over(path: Path, job: JobFile) -> str:
    """Return why a run of this job is neither resumed nor today's result; "" if it is."""
    if may_have_read_other_files(path):
        return _in_users_folder(path)
    if _is_outdated(path, job):
        return f"the data have changed since {path}"
    folder = Folder(path)
    for site, root in job.data_folders().items():
        other = other_reading(folder, site, root)
        # A stopped run goes on with corrected files, whose differences say nothing about the release.
        if other and not files_have_changed(folder, site, root):
            return f"at {site}, {other} (compared with {path})"
    return ""


def comparison_folder(default: Path, say: Callable[[str], None]) -> Path:
    """Return the folder for a comparison without --out: `default`, or a numbered one if its results may be outdated.

    Raises:
        InputError: A patient has opted out of the dataset that an earlier comparison has copied.
    """
    path = default
    last_reason = ""
    number = 1
    while reason := _why_not_reused(path):
        last_reason = reason
        number += 1
        path = default.with_name(f"{default.name}-{number}")
    if last_reason and not path.exists():
        say(f"starting a new comparison in {path}, because {last_reason}")
    return path


def _why_not_reused(comparison: Path) -> str:
    """Return why a comparison whose runs have all completed is not today's result; "" if it is, or is unfinished."""
    try:
        results = {run: read_result(run) for run in runs_within(comparison)}
    except (OSError, InputError):
        return ""
    if any(result.state != "Completed" or lacks_tests(result) for result in results.values()):
        return ""
    if any(map(may_have_read_other_files, results)):
        return _in_users_folder(comparison)
    for run in map(Folder, results):
        # Data that are gone may have been moved, which each run finds out by itself.
        data = {site: root for site, root in data_folders_of(run).items() if _is_in_place(root)}
        check_copies(data.values())
        if changed_sites(run, data) or changed_sources(data.values(), comparison):
            return f"the data have changed since {comparison}"
    return ""


def _is_in_place(data: Path) -> bool:
    return all(folder.is_dir() for folder in with_pooled_folders(data))


def may_have_read_other_files(path: Path) -> bool:
    """Return whether a run has completed, and its script has worked in the user's folder, whose files it may need."""
    from fedward.working_folder import IN_USERS_FOLDER

    folder = Folder(path)
    try:
        has_completed = read_result(path).state == "Completed"
        return has_completed and any(
            (folder.program(site) / IN_USERS_FOLDER).exists() for site in folder.read_plan().sites
        )
    except (OSError, InputError):
        return False


def _in_users_folder(path: Path) -> str:
    option = f"--out {shlex.quote(str(path))}"
    return f"the script may read files in this folder that have changed; to use the earlier results, add {option}"


def _numbered(name: str) -> dict[int, Path]:
    pattern = re.compile(rf"{re.escape(name)}(?:-([1-9][0-9]*))?")
    return {int(match[1] or 1): path for path in RUNS.glob("*") if (match := pattern.fullmatch(path.name))}


def _claim(name: str, number: int) -> Path:
    """Create and return the first folder `runs/NAME-N` that does not exist yet, counting N up from `number`.

    For N = 1 the folder is `runs/NAME`. Creating a folder is atomic, so commands that start together get one each.
    """
    create_private(RUNS)
    while True:
        path = RUNS / (name if number == 1 else f"{name}-{number}")
        with suppress(FileExistsError):
            path.mkdir(mode=OWNER_ONLY)
            return path
        number += 1


def is_run_of(path: Path, job: JobFile) -> bool:
    """Return whether a folder holds an undamaged run of this job on the same data."""
    folder = Folder(path)
    try:
        begun = BegunRun.read(folder)
        explicit = with_stored_choices(job, path) or job
        if begun.given is None and not _is_stopped_midway(path):
            # An omitted option cannot be told from a changed default, and starting anew loses no work.
            begun = replace(begun, given=begun.plan.model_dump(by_alias=True))
        return explicit.resuming(begun).plan() == begun.plan and has_same_data(folder, explicit)
    except (OSError, InputError):
        return False


def _is_stopped_midway(path: Path) -> bool:
    return has_begun(path) and not Folder(path).model.exists()


def _is_outdated(path: Path, job: JobFile) -> bool:
    """Return whether a run has completed, and its data have changed since it read them."""
    try:
        result = read_result(path)
    except (OSError, InputError):
        return False
    return result.state == "Completed" and bool(outdated_sites(result, Folder(path), job.data_folders()))


def _adds_rounds(path: Path, job: JobFile) -> bool:
    try:
        return longer_plan(Folder(path), with_stored_choices(job, path) or job) is not None
    except (OSError, InputError):
        return False


def clear_false_start(folder: Folder, job: JobFile) -> None:
    """Delete the state of a run that ended without any result, unless it has the plan and the data of `job`.

    A failed job that only tests starts anew too, because resuming it would keep the tests from before the repair.

    The caller holds the folder's lock. Audit logs and privacy ledgers stay, but what that job has reserved of a budget
    becomes free.
    """
    from fedward_node.gateway.budgets.ledger import Ledger

    if not is_false_start(folder.out):
        return
    result = read_result(folder.out) if (folder.out / RESULT).exists() else None
    has_failed_test = result is not None and result.only_tests and result.state == "Failed"
    if is_run_of(folder.out, job) and not has_failed_test and not changed_sites(folder, job.data_folders()):
        return
    for ledger in folder.run.glob("gateways/*/ledger.db"):
        with suppress(RefusedError):  # its gateway reports a damaged ledger
            Ledger(ledger).end_all_reservations()
    for path in (folder.aggregator, folder.run / "trainers", folder.attempt, folder.plan, folder.out / RESULT):
        remove(path)
    remove(digests_folder(folder))
    folder.make()
