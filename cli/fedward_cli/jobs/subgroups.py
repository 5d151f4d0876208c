"""Warn before a local run if a site will have no results for some of the job's subgroups."""

from __future__ import annotations

from collections.abc import Iterator

from fedward_cli.errors import InputError, visible
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.privacy.account import allowance_of
from fedward_protocol.findings import Finding
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import RefusedError

_CODE = "SubgroupsIncomplete"


def subgroup_warnings(job: JobFile, plan: Plan) -> Iterator[Finding]:
    """Yield a warning for each reason why a site will lack results for some of the job's subgroups.

    Either the site's policy does not allow a subgroup column, or the site's table of subgroups has a fault. No scan is
    read.
    """
    if not plan.evaluation.subgroups:
        return
    from fedward_imaging.datasets.views import read_subgroups  # slow: imports the readers of images

    for site in filter(job.policies.__contains__, plan.test_sites):
        allowed = allowance_of(plan, site, job.policies[site].spec).subgroups
        for column in sorted(plan.evaluation.subgroups.keys() - allowed.keys()):
            message = visible(f'there are no results by "{column}"')
            yield Finding(code=_CODE, sites=(site,), message=message, remedy="list it in privacy.evaluation.subgroups")
        try:
            found = read_subgroups(job.data_folder(site), plan.data, allowed, plan.model.built_in_task)
        except (InputError, RefusedError):
            continue  # the run reports that it finds no cases
        for warning in found.warnings:
            yield Finding(code=_CODE, sites=(site,), message=visible(warning))
