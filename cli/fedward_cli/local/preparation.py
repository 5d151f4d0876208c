"""Show the part of a job's estimate that concerns the preprocessing of each site's scans."""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import dataclass

from rich.filesize import decimal

from fedward_autoconfig.estimate.costs import case_footprint
from fedward_autoconfig.estimate.phases import disk_need
from fedward_autoconfig.footprint import TRAINER_BYTES
from fedward_cli.jobs.job_file import JobFile
from fedward_protocol.findings import Code, Finding
from fedward_protocol.plan import Plan
from fedward_protocol.quantities import parse_quantity


@dataclass(frozen=True, slots=True)
class _Estimate:
    """The estimated cost of preprocessing a site's scans.

    `memory` is the bytes needed for one large scan at a time. `disk`, in bytes, and `cpu_s` are totals over all scans.
    """

    memory: int
    disk: int
    cpu_s: float


def estimated_preparation(job: JobFile, plan: Plan) -> dict[str, dict[str, str]]:
    """Return the section `estimatedPreparation` of `fedward plan`: memory, disk and CPU time by site.

    It is empty without statistics, or for a task without an estimate.
    """
    return {
        site: {"leastMemory": _gib(each.memory), "disk": decimal(each.disk), "cpuTime": _duration(each.cpu_s)}
        for site, each in _estimates(job, plan).items()
    }


def memory_warnings(job: JobFile, plan: Plan) -> Iterator[Finding]:
    """Yield a warning for each site whose trainer would get too little memory on a cluster."""
    requested = job.job.spec.resources.memory
    for site, each in _estimates(job, plan).items():
        given = requested or job.policies[site].spec.limits.memory
        if given and parse_quantity(given) < each.memory:
            field = "the job's resources.memory" if requested else "the policy's limits.memory"
            message = f"its scans need about {_gib(each.memory)} of memory, and {field} is {given}"
            yield Finding(code=Code.MEMORY_SHORT, sites=(site,), message=message, remedy="raise it")


def _estimates(job: JobFile, plan: Plan) -> dict[str, _Estimate]:
    if job.site_data is None:
        return {}
    estimates = {}
    for site, statistics in job.site_data.before_split(plan.data.test_share).items():
        if disk := disk_need(plan, statistics):
            memory = TRAINER_BYTES + case_footprint(plan, statistics, is_large=True).memory
            cpu_s = statistics.cases * case_footprint(plan, statistics).cpu_s
            estimates[site] = _Estimate(memory, disk.total, cpu_s)
    return estimates


def _gib(nbytes: int) -> str:
    return f"{nbytes / 2**30:.1f} GiB"


def _duration(seconds: float) -> str:
    return "under a minute" if seconds < 60 else f"{math.ceil(seconds / 60)} min"
