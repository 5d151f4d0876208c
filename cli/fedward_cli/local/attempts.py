"""Record each start or resumption (an attempt) of a local run, and refuse a folder with another plan or other data."""

from __future__ import annotations

import uuid

from fedward_cli.errors import InputError
from fedward_cli.folders.run import Attempt, Folder, plan_fields
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.records import CONFIGURATION, AttemptNumber, Record, parse, write_record
from fedward_protocol.files import write_file
from fedward_protocol.plan.effects import SplitEffect, effect_of


class OtherRunError(InputError):
    """A folder holds a run of another plan or on other data. The messages after the first name the differences."""


class _AttemptRecord(Record):
    """The content of `attempt.json`: the number of a run's last attempt, and its data folders."""

    attempt: AttemptNumber
    data: dict[str, str] | None = None
    """The folder of each site's data."""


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
        before = folder.read_plan()
        if folder.attempt.exists():
            last = parse(_AttemptRecord, folder.attempt.read_bytes(), str(folder.attempt))
        plan = job.plan_to_resume(before)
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
        plan = job.plan(str(uuid.uuid4()))
        if job.weights is not None:
            folder.weights.unlink(missing_ok=True)
            folder.weights.symlink_to(job.weights)
        # Before the plan: a plan without it counts as that of a job that was not automatic.
        (folder.out / CONFIGURATION).unlink(missing_ok=True)
        if job.configuration:
            write_record(folder.out / CONFIGURATION, job.configuration)
        write_file(folder.plan, plan.canonical())
    data = {site: str(job.data_folder(site)) for site in plan.sites}
    if last is not None and last.data not in (None, data):
        changes = (f"  {site}: was {path}, is {data[site]}" for site, path in (last.data or {}).items())
        raise OtherRunError(f"{folder.out}: contains a run on other data; choose another --out:", *changes)
    attempt = Attempt(plan, (last.attempt if last else 0) + again)
    write_file(folder.attempt, _AttemptRecord(attempt=attempt.number, data=data).model_dump_json())
    return attempt


def has_same_data(folder: Folder, job: JobFile) -> bool:
    """Return whether the run in a folder was begun on the job's data folders, as far as it has recorded them."""
    if not folder.attempt.exists():
        return True
    last = parse(_AttemptRecord, folder.attempt.read_bytes(), str(folder.attempt))
    return last.data in (None, {site: str(path) for site, path in job.data_folders().items()})


def _difference(name: str, old: object, new: object) -> str:
    return f"  {name}: changed" if ".files." in name else f"  {name}: was {old!s:.60}, is {new!s:.60}"
