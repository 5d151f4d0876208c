"""Continue a local run with more rounds, or on data that have changed."""

from __future__ import annotations

import asyncio
import shlex
import shutil
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from fedward.checkpoints import SCHEDULE_FOLLOWS_JOB, has_checkpoints
from fedward_cli.errors import InputError
from fedward_cli.folders.program_calls import cohort_covers_labels
from fedward_cli.folders.run import BASELINE_RUNS, Folder
from fedward_cli.folders.run_cohorts import cohort_of
from fedward_cli.folders.run_data import digests_folder
from fedward_cli.jobs.begun import BegunRun
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.local.attempts import has_same_data
from fedward_cli.local.cohorts import cohort_notes
from fedward_cli.records import (
    BASELINES,
    CONFIGURATION,
    EXAMPLES,
    METRICS,
    REPORT,
    REPORT_WITHOUT_SCANS,
    RESULT,
    Problem,
    read_closed,
    read_result,
    read_rounds,
    scores_of,
    write_record,
)
from fedward_cli.report.page_files import files_folder
from fedward_cli.terminal.view import View
from fedward_protocol.files import write_file
from fedward_protocol.findings import Code, Finding
from fedward_protocol.kept_models import CASES
from fedward_protocol.plan import Plan
from fedward_protocol.text import listed

EARLIER = "earlier"
"""The folder that keeps a run's results from before each continuation, in subfolders `rounds-N`."""
CONTINUED = "Continued"
_CASE_TABLES = f"run/trainers/*/{CASES}"
REPORT_FILES = files_folder(Path(REPORT)).name
_OUTDATED = (
    RESULT,
    REPORT,
    REPORT_WITHOUT_SCANS,
    REPORT_FILES,
    BASELINES,
    BASELINE_RUNS,
    "model.safetensors",
    "bundle/models/model.*",
    "model-card.md",
    "tables/scores.csv",
    "tables/baselines*.csv",
    "tables/roc.csv",
    "tables/calibration.csv",
    "run/baselines",
    _CASE_TABLES,
)
"""Glob patterns of the previous model's files, which are deleted when a run is continued."""


def longer_plan(folder: Folder, job: JobFile) -> Plan | None:
    """Return the job's plan if it differs from the run in the folder only by more rounds."""
    if not folder.plan.exists() or not has_same_data(folder, job):
        return None
    begun = BegunRun.read(folder)
    before = begun.plan
    plan = job.resuming(begun).plan()
    rounds = plan.rounds.model_copy(update={"count": before.rounds.count})
    is_longer = 0 < before.rounds.count < plan.rounds.count
    return plan if is_longer and plan.model_copy(update={"rounds": rounds}) == before else None


def continue_run(folder: Folder, job: JobFile, view: View) -> None:
    """Prepare the run in a locked folder to resume, if the job differs from it only by more rounds.

    Each step can be repeated and the plan is written last, so the same command completes an interrupted call.

    Raises:
        InputError: the run cannot be continued; nothing was changed.
    """
    longer = longer_plan(folder, job)
    if longer is None:
        return
    from fedward_server import extension
    from fedward_server.journal import JournalError

    before = folder.read_plan()
    _check_epsilon(folder, before)
    try:
        obstacle = extension.obstacle(folder.aggregator, before, longer, time.time())
    except JournalError as error:
        obstacle = str(error)
    if obstacle:
        weights = f" with --set model.initial.file={shlex.quote(str(folder.model))}" if folder.model.exists() else ""
        raise InputError(f"{folder.out}: cannot be continued: {obstacle}; start a run in another --out{weights}")

    trained = [each.model_dump_json(by_alias=True) + "\n" for each in read_rounds(folder.out) if each.has_update]
    archive = _archive(folder, before)
    for pattern in _OUTDATED:
        for path in folder.out.glob(pattern):
            remove(path)
    write_file(folder.out / METRICS, "".join(trained))
    for site in before.sites:
        remove(folder.out / EXAMPLES / f"{site}.npz")
        # A gateway accepts one plan for each job. Here the user is each hospital's administrator, and approves another.
        remove(folder.gateway(site) / "plan-digests")
    asyncio.run(extension.extend(folder.aggregator, before, longer))
    if job.configuration:
        write_record(folder.out / CONFIGURATION, job.configuration)
    write_file(folder.plan, longer.canonical())

    view.say(f"continuing after round {len(read_closed(folder.out))}; the results so far are in {archive}")
    if warning := _stored_schedule_warning(folder, longer, before.rounds.count):
        view.warn(warning)


def resume_with_changed_data(folder: Folder, plan: Plan, sites: Sequence[str], say: Callable[[str], None]) -> None:
    """Prepare the run in a locked folder for the changed data of some sites, and say what stays as it was."""
    from fedward_node.gateway.scores.revisions import Revisions
    from fedward_node.trainer.erasure import stored_validations

    for site in sites:
        write_file(_mark_of_change(folder, site), "")
        if not _notices_corrections(folder, plan, site):
            # Any of the files may be a validation case's, so the choice of the final model starts again.
            for copy in stored_validations(folder.trainer(site)):
                copy.erase()
            Revisions(folder.gateway(site)).add_correction(plan.job.uid)
    if sites and plan.rounds.count:
        changed = Finding(
            code=Code.DATA_CHANGED,
            message=f"the data of {listed(sites)} have changed, or are read differently by this release. "
            "This run keeps its plan and its cases, so it learns no new label and uses no new case.",
            remedy="To plan anew, choose another --out.",
        )
        say(changed.line())


def _notices_corrections(folder: Folder, plan: Plan, site: str) -> bool:
    """Return whether a site's cohort shows every change of its validation cases. That needs their contents."""
    has_contents = any(member.content for member in cohort_of(folder, site).members)
    return has_contents and cohort_covers_labels(folder, plan, site)


def _mark_of_change(folder: Folder, site: str) -> Path:
    return digests_folder(folder) / f"{site}.changed"


def _stored_schedule_warning(folder: Folder, plan: Plan, rounds_before: int) -> Finding | None:
    """Return a warning if a program resumes from checkpoints that it wrote when the job had `rounds_before` rounds."""
    states = [folder.program(site) for site in plan.sites]
    if not any(has_checkpoints(state) and not (state / SCHEDULE_FOLLOWS_JOB).exists() for state in states):
        return None
    return Finding(
        code=CONTINUED,
        message="the run was continued from the program's own checkpoints, and a learning-rate scheduler in them can "
        f"keep the schedule of {rounds_before} rounds, so that the added rounds fail or learn nothing",
        remedy="compute the learning rate from task.rounds, or start a new run",
    )


def _check_epsilon(folder: Folder, plan: Plan) -> None:
    """Raise an InputError if more rounds could exceed the ε for which the run's noise was calibrated."""
    from fedward_node.gateway.budgets.ledger import Ledger

    settings = plan.training.differential_privacy
    ledgers = [folder.gateway(site) / "ledger.db" for site in plan.sites]
    if settings and settings.target_epsilon:
        why = f"its noise spends the promised ε = {settings.target_epsilon:g} by round {plan.rounds.count}"
    elif plan.evaluation.noise:
        why = f"its scores have spent the promised ε = {plan.evaluation.noise.epsilon:g} (evaluation.noise)"
    elif not settings and any(Ledger(path).reported(plan.data.dataset) for path in ledgers if path.exists()):
        why = "its program reports an ε, and the job has no fixed training.differentialPrivacy.noiseMultiplier"
    else:
        return
    raise InputError(f"{folder.out}: cannot be continued: {why}; train again with another --out")


def _archive(folder: Folder, plan: Plan) -> Path:
    archive = folder.out / EARLIER / f"rounds-{plan.rounds.count}"
    if archive.exists():
        return archive
    draft = Folder(folder.run / EARLIER)
    remove(draft.out)
    draft.run.mkdir(mode=0o700, parents=True)  # the tables of cases name patients
    shutil.copy2(folder.plan, draft.plan)
    for table in folder.out.glob(_CASE_TABLES):
        write_file(draft.out / table.relative_to(folder.out), table.read_bytes())
    for path in folder.out.iterdir():
        if path.is_file():
            shutil.copy2(path, draft.out)
        elif path.name in ("bundle", "program", "tables", REPORT_FILES):
            shutil.copytree(path, draft.out / path.name)
    archive.parent.mkdir(exist_ok=True)
    return draft.out.rename(archive)


def consequences(folder: Folder, plan: Plan) -> Iterator[Problem]:
    """Yield warnings about changed data, and about the effects of continuing a run.

    They cover a learning-rate schedule that changed with the number of rounds or that a program has stored, and test
    patients who were scored more than once.
    """
    notes = list(cohort_notes(folder, plan))
    yield from notes
    for site in plan.sites:
        if _mark_of_change(folder, site).exists() and not any(note.site == site for note in notes):
            yield Problem(reason=Code.DATA_CHANGED, detail="files have changed since the run was planned", site=site)
    optimizer = plan.training.optimizer
    earlier = [read_result(path.parent) for path in folder.out.glob(f"{EARLIER}/rounds-*/{RESULT}")]
    for result in sorted(earlier, key=lambda each: each.rounds_planned):
        done = result.rounds_done
        if optimizer.schedule != "constant":
            detail = (
                f"the run was continued: up to round {done} the {optimizer.schedule} schedule was that of "
                f"{result.rounds_planned} rounds, so a new run of {plan.rounds.count} rounds gives another model"
            )
            yield Problem(reason=CONTINUED, detail=detail, round=done)
        if warning := _stored_schedule_warning(folder, plan, result.rounds_planned):
            yield Problem.of(warning, round=done)
        if any(score.split != "validation" for score in scores_of(result)):
            scored = Finding(
                code=CONTINUED,
                message=f"the test patients were scored before, after round {done}; if those scores led to more "
                "rounds, the new ones are optimistic",
                remedy="report both",
            )
            yield Problem.of(scored, round=done)


def remove(path: Path) -> None:
    """Delete a file or a folder, if it exists."""
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)
