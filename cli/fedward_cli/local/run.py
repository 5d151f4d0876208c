"""Run a job on this machine: configure it, review its data, and begin or resume it in its folder."""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from fedward_cli.data.copies import check_copies
from fedward_cli.errors import InputError
from fedward_cli.folders.permissions import output_folder
from fedward_cli.folders.run import Attempt, Folder, locked
from fedward_cli.jobs.automatic import configure_job, has_begun
from fedward_cli.jobs.begun import BegunRun
from fedward_cli.jobs.duration import announce_duration
from fedward_cli.jobs.findings import SiteData, with_details
from fedward_cli.jobs.guarantees import gaps_in_guarantee
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.jobs.machine import gpu_shortage, gpu_warning
from fedward_cli.jobs.raw_labels import raw_label_findings, with_checked_numbering
from fedward_cli.jobs.site_data import (
    near_copies_of_program,
    opt_out_findings,
    survey_for_evaluation,
    survey_sites,
)
from fedward_cli.jobs.subgroups import subgroup_warnings
from fedward_cli.local.ancestry import with_forgotten_sites
from fedward_cli.local.attempts import begin, check_up_to_date
from fedward_cli.local.continuation import continue_run, resume_with_changed_data
from fedward_cli.local.credentials import with_starting_terms
from fedward_cli.local.data_review import review_findings
from fedward_cli.local.missing_tests import lacks_tests, unused_sites
from fedward_cli.local.numbering import clear_false_start
from fedward_cli.local.outdated import changed_sites, reading_data
from fedward_cli.local.plan import learning_warnings
from fedward_cli.local.processes import check_trainer_installed
from fedward_cli.local.running import LocalRun
from fedward_cli.local.seen_cases import leave_out_seen_cases
from fedward_cli.local.tracker import check_installed, tracked
from fedward_cli.records import (
    WARNINGS,
    Result,
    Warnings,
    read_result,
    write_record,
)
from fedward_cli.tasks import commands_of
from fedward_cli.terminal.view import View
from fedward_protocol import logs
from fedward_protocol.findings import Finding
from fedward_protocol.plan import Plan
from fedward_protocol.quantities import invalid_variables
from fedward_protocol.reasons import Reason


def run_local(
    job: JobFile,
    out: Path,
    *,
    view: View | None = None,
    report: bool = False,
    stop: threading.Event | None = None,
) -> Result:
    """Run a job, or resume one that was stopped, and return how it ended.

    A run that has completed without the test of some site makes that test up.
    Ctrl-C or SIGTERM stops all processes cleanly, and the result's state is `Stopped`; a second signal kills them.

    Args:
        job: the job with its sites' policies.
        out: the folder for all output; a run of the same plan is resumed, one with fewer rounds is continued.
        view: shows the progress.
        report: also write example slices and the report.
        stop: stops the run like Ctrl-C, from another thread.

    Raises:
        InputError: the job cannot run, the folder is in use or contains another plan, or a setting is invalid.
    """
    if wrong := logs.invalid_settings(os.environ) + invalid_variables():
        raise InputError(*wrong)
    check_trainer_installed(job.job.spec.model, job.code)
    check_installed(job.job.spec.tracking)
    folder = Folder(out)
    view = view or View()
    try:
        if warning := gpu_warning(has_script=job.job.spec.model.script is not None):
            view.warn(warning)
        job, found = _configure(job, folder, view)
        return _run(job, folder, found, view, report=report, stop=stop or threading.Event())
    finally:
        view.close()


def run_training(job: JobFile, out: Path, view: View, stop: threading.Event | None = None) -> Result:
    """Run or resume one training of a comparison, as `fedward run` does."""
    return run_local(job, out, view=view, report=True, stop=stop)


def _configure(job: JobFile, folder: Folder, view: View) -> tuple[JobFile, SiteData | None]:
    """Complete and check a job without changing its folder. Also return the sites' data, if they were surveyed."""
    is_new = not has_begun(folder.out)
    job = configure_job(with_starting_terms(job, folder), view.say, folder.out)
    job = with_forgotten_sites(job)
    job = job.resuming(None if is_new else BegunRun.read(folder)).check_local(is_new=is_new)
    check_copies(job.data_folders().values())
    found = job.site_data
    if is_new:  # a begun run continues, with a warning
        job = with_checked_numbering(job)
        if job.job.spec.built_in_task and job.plan().only_tests:
            found = survey_for_evaluation(job, view.say)
    return job, found


class _Start(NamedTuple):
    """An attempt whose data have been reviewed, with the `site_data` and the `cautions` of `LocalRun`."""

    attempt: Attempt
    site_data: SiteData | None
    cautions: list[Finding]


def _run(
    job: JobFile, folder: Folder, found: SiteData | None, view: View, *, report: bool, stop: threading.Event
) -> Result:
    """Lock the folder, decide what is left to do in it, and do that."""
    with output_folder(folder.out), ExitStack() as after, locked(folder):
        clear_false_start(folder, job)
        changed = changed_sites(folder, job.data_folders())
        continue_run(folder, job, view)
        before = _completed_before(folder)
        if before is None:
            start = _start_training(folder, job, found, view, changed, after)
        elif lacks_tests(before):
            start = _start_missing_tests(folder, job, found, view, before)
        else:
            start = _start_repetition(folder, job, found, view, before)

        plan = start.attempt.plan
        near_copies = start.site_data.near_copies if start.site_data else []
        leave_out_seen_cases(folder, job, plan, near_copies, view.say_about_data)
        _review_settings(job, plan, view)
        announce_duration(job, plan, view.say)
        after.enter_context(tracked(folder, job.job.spec.tracking, view.say))
        run = LocalRun(folder, job, start.attempt, view, stop, start.cautions, start.site_data)
        result = asyncio.run(run.supervised(before, report=report))
        for line in job.unknown_data_note() if _has_lacked_data(result) else ():
            view.say(line)
        return result


def _start_training(
    folder: Folder, job: JobFile, found: SiteData | None, view: View, changed: Sequence[str], after: ExitStack
) -> _Start:
    """Begin or resume a run that has not completed.

    Args:
        changed: the sites whose data have changed since the last attempt.
        after: records the data that the attempt has read, once it has ended.
    """
    attempt = begin(folder, job)
    resume_with_changed_data(folder, attempt.plan, changed, view.say)
    after.enter_context(reading_data(folder, attempt.plan, job.data_folders()))
    return _review(folder, job, attempt, found, view, before=None)


def _start_missing_tests(folder: Folder, job: JobFile, found: SiteData | None, view: View, before: Result) -> _Start:
    """Begin an attempt in which sites make up the tests that a completed run lacks."""
    attempt = begin(folder, job)
    check_up_to_date(before, folder, job.data_folders())
    return _review(folder, job, attempt, found, view, before)


def _start_repetition(folder: Folder, job: JobFile, found: SiteData | None, view: View, before: Result) -> _Start:
    """Show a completed run again. That is no new attempt, and surveys the data only if their warnings are missing."""
    attempt = begin(folder, job, again=False)
    check_up_to_date(before, folder, job.data_folders())
    if not attempt.plan.model.is_built_in:
        _review_declarations(folder, job, view, is_complete=True)
    elif not (folder.out / WARNINGS).exists():
        return _review(folder, job, attempt, found, view, before)
    return _Start(attempt, found, cautions=[])


def _review(
    folder: Folder, job: JobFile, attempt: Attempt, found: SiteData | None, view: View, before: Result | None
) -> _Start:
    """Review the scans of a built-in task, or what the sites have declared for a program."""
    plan = attempt.plan
    if plan.model.is_built_in:
        found = found or survey_sites(job, view.say)
        return _Start(attempt, found, _review_data(folder, job, plan, found, view, before))
    _review_declarations(folder, job, view, is_complete=before is not None)
    if found is None and plan.rounds.count:
        found = SiteData(near_copies=near_copies_of_program(job))
    return _Start(attempt, found, cautions=[])


def _review_data(
    folder: Folder, job: JobFile, plan: Plan, found: SiteData, view: View, before: Result | None
) -> list[Finding]:
    """Show warnings about the sites' data and the job's privacy settings before a local run trains.

    The warnings about the data, and the data's label values, are stored in the run's folder. Return only the warnings
    which say that the model may not learn much, as under noise or privacy filters. `before` is the result of a run
    that has completed, whose record of the data that it has used stays.
    """
    review_findings(folder.out, job, plan, found, view, unused_sites(before, plan) if before else None)
    cautions = list(learning_warnings(job, plan, found))
    for caution in cautions:
        view.warn(caution)
    for warning in gaps_in_guarantee(job, plan, found):
        view.warn(warning)
    for warning in subgroup_warnings(job, plan):
        view.warn_about_data(warning)
    largest_first = sorted(found.statistics, key=lambda site: -found.statistics[site].cases)
    if (commands := commands_of(plan)) and not (before and lacks_tests(before)):
        commands.note_data(folder.out, plan, map(job.data_folder, largest_first))
    return cautions


def _review_settings(job: JobFile, plan: Plan, view: View) -> None:
    for caution in job.cautions(plan):
        view.warn(caution)
    if shortage := gpu_shortage(plan):
        view.warn(shortage)


def _review_declarations(folder: Folder, job: JobFile, view: View, *, is_complete: bool) -> None:
    """Show warnings about the sites' opt-outs and label values, and store them in the run's folder.

    They are not stored if the run's training has already completed.
    """
    findings = list(opt_out_findings(job))
    if job.job.spec.model.bundle:  # whether they concern a script shows only in its calls
        findings += raw_label_findings(job)
    for finding in findings:
        view.warn(finding.finding, with_details(finding))
    if not is_complete and (findings or (folder.out / WARNINGS).exists()):
        write_record(folder.out / WARNINGS, Warnings(warnings=tuple(each.finding for each in findings)))


def _has_lacked_data(result: Result) -> bool:
    """Return whether a run has failed over its channels or labels."""
    reasons = {each.reason for each in (result.failure, *result.problems) if each}
    of_data = {Reason.MODALITY_MISSING, Reason.LABEL_MISSING, Reason.DATASET_FORMAT_UNKNOWN}
    return result.state == "Failed" and not reasons.isdisjoint(of_data)


def _completed_before(folder: Folder) -> Result | None:
    try:
        result = read_result(folder.out)
    except (OSError, InputError):
        return None
    return result if result.state == "Completed" else None
