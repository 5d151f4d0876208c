"""Record each start or resumption (an attempt) of a local run, and refuse a folder with another plan or other data."""

from __future__ import annotations

import filecmp
import shlex
import uuid
from collections.abc import Mapping
from pathlib import Path

from fedward_cli.errors import InputError
from fedward_cli.folders.run import Attempt, Folder, plan_fields
from fedward_cli.folders.trained_model import after_move
from fedward_cli.jobs.begun import BegunRun, write_given
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.local.outdated import files_have_changed, has_data_of, outdated_sites
from fedward_cli.local.rereading import other_reading
from fedward_cli.records import CONFIGURATION, AttemptNumber, Record, Result, parse, write_record
from fedward_protocol.files import write_file
from fedward_protocol.plan.effects import SplitEffect, effect_of


class OtherRunError(InputError):
    """A folder holds a run of another plan or on other data. The messages after the first name the differences."""


class _AttemptRecord(Record):
    """The content of `attempt.json`: the number of a run's last attempt, and its data folders."""

    attempt: AttemptNumber
    data: dict[str, str] | None = None
    """The folder of each site's data."""
    out: str | None = None
    """The run's own folder, which shows later that it has been moved."""


def begin(folder: Folder, job: JobFile, *, again: bool = True) -> Attempt:
    """Write the plan and the number of this attempt, before any process starts.

    Args:
        folder: A new folder, or one with the same plan.
        again: Whether to count a new attempt.

    Raises:
        InputError: The folder contains a run of another plan, or is damaged.
    """
    last = None
    if folder.plan.exists():
        begun = BegunRun.read(folder)
        before = begun.plan
        if folder.attempt.exists():
            last = parse(_AttemptRecord, folder.attempt.read_bytes(), str(folder.attempt))
        plan = job.resuming(begun).plan()
        if plan != before:
            old = plan_fields(before.model_copy(update={"job": before.job}))  # with the defaults of newer fields
            new = plan_fields(plan)
            changed = sorted(name for name in old.keys() | new.keys() if old.get(name) != new.get(name))
            # The list is cut, so the changes that concern other patients come first.
            changed.sort(key=lambda name: effect_of(name).split is SplitEffect.NONE)
            raise OtherRunError(
                f"{folder.out}: contains a run with different settings; choose another --out, or omit that option:",
                *(_difference(name, old.get(name), new.get(name)) for name in changed[:10]),
            )
        plan = before  # with the stored bytes, whose digest the journal contains
    else:
        plan = job.resuming(None).plan(str(uuid.uuid4()))
        if job.weights is not None:
            folder.weights.unlink(missing_ok=True)
            folder.weights.symlink_to(job.weights)
        # Before the plan: a plan without it counts as that of a job that was not automatic.
        (folder.out / CONFIGURATION).unlink(missing_ok=True)
        if job.configuration:
            write_record(folder.out / CONFIGURATION, job.configuration)
        write_given(folder, job.set_fields)
        write_file(folder.plan, plan.canonical())
    data = {site: str(job.data_folder(site)) for site in plan.sites}
    if last is not None and (replaced := _replaced_folders(folder, last, data)):
        changes = (f"  {site}: was {path}, is {data.get(site)}" for site, path in replaced.items())
        raise OtherRunError(f"{folder.out}: contains a run on other data; choose another --out:", *changes)
    if job.weights is not None:
        _link_weights(folder, job.weights)
    attempt = Attempt(plan, (last.attempt if last else 0) + again)
    write_file(folder.attempt, _AttemptRecord(attempt=attempt.number, data=data, out=str(folder.out)).model_dump_json())
    return attempt


def check_up_to_date(result: Result, folder: Folder, data: Mapping[str, Path]) -> None:
    """Refuse to present a completed run's `result` as that of data which have changed, or now read differently.

    Raises:
        OtherRunError: with each such site.
    """
    changes = outdated_sites(result, folder, data)
    for site, root in data.items():
        if not files_have_changed(folder, site, root) and (other := other_reading(folder, site, root)):
            changes.setdefault(site, other)
    if changes:
        raise OtherRunError(
            f"{folder.out}: contains a run on data that have changed since; choose another --out, see its result "
            f"with `fedward report {shlex.quote(str(folder.out))}`, or score its model again with `fedward evaluate`:",
            *(f"  {site}: {change}" for site, change in changes.items()),
        )


def has_same_data(folder: Folder, job: JobFile) -> bool:
    """Return whether the run in a folder can resume with the job's data.

    That needs the same data in any folder, or else the run's own folders, where cases may have been corrected.
    """
    if not folder.attempt.exists():
        return True
    last = parse(_AttemptRecord, folder.attempt.read_bytes(), str(folder.attempt))
    return not _replaced_folders(folder, last, {site: str(path) for site, path in job.data_folders().items()})


def _replaced_folders(folder: Folder, last: _AttemptRecord, data: Mapping[str, str]) -> dict[str, str]:
    """Return the run's folder of each site that now has another folder with other data."""
    if last.data is None:
        return {}
    if last.data.keys() != data.keys():
        return last.data
    replaced = {}
    for site, before in last.data.items():
        now = Path(data[site])
        if now in (Path(before), after_move(folder, Path(before))):
            continue
        if not has_data_of(folder, site, now):
            replaced[site] = before
    return replaced


def _link_weights(folder: Folder, weights: Path) -> None:
    """Link a run to its `model.initial`, which may have moved. The plan has the digest of those weights."""
    if folder.weights.is_symlink():
        linked = after_move(folder, folder.weights.readlink())
        # A copy of the weights may lack the run that has trained them.
        weights = linked if linked.exists() and filecmp.cmp(linked, weights, shallow=False) else weights
    folder.weights.unlink(missing_ok=True)
    folder.weights.symlink_to(weights)


def _difference(name: str, old: object, new: object) -> str:
    return f"  {name}: changed" if ".files." in name else f"  {name}: was {old!s:.60}, is {new!s:.60}"
