"""Survey the data of a local run's sites, for its configuration and its warnings."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from fedward_cli.errors import visible
from fedward_cli.jobs.findings import Finding, SiteData
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.jobs.machine import cores
from fedward_cli.results import DataWarning
from fedward_protocol.datasets.comparison import compare_sites
from fedward_protocol.reasons import RefusedError, describe

if TYPE_CHECKING:
    from fedward_imaging.datasets.notices import Notice

_MAX_THREADS = 4
"""Each holds a scan in memory."""


def survey_sites(job: JobFile, say: Callable[[str], None]) -> SiteData:
    """Read every case of every site once, and compare the sites.

    Raises:
        InputError: a site has no folder.
    """
    from fedward_imaging.datasets.refusals import explain
    from fedward_imaging.survey import survey

    # The findings say the same as the reader's log, once.
    logging.getLogger("fedward_imaging").addHandler(logging.NullHandler())
    spec = job.job.spec
    targets = spec.data.wanted_classes
    found = SiteData()
    for site, folder in job.data_folders().items():
        say(f"checking the data of {site}")
        # As on a cluster: the statistics shape the plan, which goes to the hub and to every site.
        min_cases = max(job.policies[site].spec.privacy.min_cases, 1)
        try:
            threads = min(cores(), _MAX_THREADS)
            surveyed = survey(folder, spec.data, seed=spec.seed, threads=threads, min_cases=min_cases, targets=targets)
        except RefusedError as error:
            message = error.detail or describe(error.reason)
            warning = DataWarning(code=error.reason, sites=(site,), message=message)
            found.findings.append(Finding(warning, hint="" if explain(error) == error.detail else explain(error)))
            continue
        if surveyed.account:
            say(visible(f"{site}: {surveyed.account.line()}"))
        found.findings += _findings(site, surveyed.problems, "skipped")
        found.findings += _findings(site, surveyed.notices, "affected")
        if surveyed.statistics:
            found.statistics[site] = surveyed.statistics
    for each in compare_sites(found.statistics, targets=list(targets or ())):
        warning = DataWarning(code=each.code, sites=each.sites, message=each.message, remedy=each.remedy)
        found.findings.append(Finding(warning))
    return found


def _findings(site: str, notices: list[Notice], effect: str) -> Iterator[Finding]:
    for notice in notices:
        count = len(notice.cases)
        message = f"{notice.message}; {count} case{'' if count == 1 else 's'} {effect}" if count else notice.message
        warning = DataWarning(code=notice.code, sites=(site,), message=message, remedy=notice.remedy)
        yield Finding(warning, notice.cases, notice.setting)
