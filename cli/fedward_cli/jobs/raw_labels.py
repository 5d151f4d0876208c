"""Read how local sites number labels, channels and classes, for a bundle or a program that reads the files itself."""

from __future__ import annotations

from collections.abc import Iterator

from fedward_cli.errors import InputError
from fedward_cli.jobs.job_file import JobFile
from fedward_operator.hub.numbering import Numbering, compare_numberings, reads_files_itself
from fedward_protocol.findings import Finding, SiteFinding


def check_numbering(job: JobFile) -> None:
    """Raise InputError if the job would mix up labels, channels or classes that its sites number differently."""
    if fatal := [f"{each.text} [{each.code}]" for each in _mismatches(job) if each.severity == "error"]:
        raise InputError(*fatal)


def raw_label_findings(job: JobFile) -> Iterator[SiteFinding]:
    """Warn about the differences with which a job runs, because it may convert the numbers, or has begun."""
    for each in _mismatches(job):
        remedy = f"{each.remedy[0].upper()}{each.remedy[1:]}."
        yield SiteFinding(each.changed(severity="warning", remedy=remedy))


def _mismatches(job: JobFile) -> Iterator[Finding]:
    plan = job.plan()
    folders = {site: job.data_folder(site) for site in plan.sites}
    if len(folders) < 2 or not reads_files_itself(plan):
        return
    from fedward_imaging.datasets.views import stored_cells, stored_channels, stored_folders, stored_values

    sites = {}
    for site, root in folders.items():
        if root.is_dir():  # a job can be planned without its data
            sites[site] = Numbering(
                stored_values(root), stored_channels(root), stored_cells(root), stored_folders(root)
            )
    yield from compare_numberings(plan, sites)
