"""Read how local sites number labels, channels and classes, for a bundle or a program that reads the files itself."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from fedward_cli.errors import InputError
from fedward_cli.folders.program_calls import has_read_own_files
from fedward_cli.folders.run import Folder
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.records import Problem, Result
from fedward_operator.hub.numbering import Numbering, clash_for_client, compare_numberings
from fedward_operator.hub.planning import UnresolvableError
from fedward_protocol.findings import Finding, SiteFinding
from fedward_protocol.plan import Plan


def with_checked_numbering(job: JobFile) -> JobFile:
    """Return a new job whose plan stops a program that would mix up what its sites number differently.

    Raises:
        InputError: the job is a bundle that would.
    """
    try:
        return replace(job, numbering_clash=clash_for_client(job.plan(), _mismatches(job)))
    except UnresolvableError as error:
        raise InputError(*(f"{job.path}: {finding}" for finding in error.findings)) from error


def raw_label_findings(job: JobFile) -> Iterator[SiteFinding]:
    """Warn about the differences with which a job runs, because no number has two meanings, or it has begun."""
    for each in _mismatches(job):
        remedy = f"{each.remedy[0].upper()}{each.remedy[1:]}."
        yield SiteFinding(each.changed(severity="warning", remedy=remedy))


def with_numbering_warnings(result: Result, run: Folder, job: JobFile, plan: Plan) -> Result:
    """Add `raw_label_findings` to the result of a script that has read the files itself."""
    if plan.model.script is None or not has_read_own_files(run, plan):
        return result
    problems = (Problem.of(each.finding) for each in raw_label_findings(job))
    return result.model_copy(update={"problems": (*result.problems, *problems)})


def _mismatches(job: JobFile) -> Iterator[Finding]:
    plan = job.plan()
    folders = {site: job.data_folder(site) for site in plan.sites}
    if len(folders) < 2 or plan.model.is_built_in or job.job.spec.model.converts_numbers:
        return
    from fedward_imaging.datasets.views import stored_cells, stored_channels, stored_folders, stored_values

    sites = {}
    for site, root in folders.items():
        if root.is_dir():  # a job can be planned without its data
            sites[site] = Numbering(
                stored_values(root), stored_channels(root), stored_cells(root), stored_folders(root)
            )
    yield from compare_numberings(plan, sites)
