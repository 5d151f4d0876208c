"""Estimate how long a job takes on this machine, whose cores and GPUs its sites share."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Mapping

from fedward_autoconfig.duration import SPREAD, SiteWork, assumed_speed, show_estimate, show_phases, site_work
from fedward_autoconfig.estimate.costs import GPU, MOST_SPEEDUP, ONE_CORE
from fedward_autoconfig.estimate.phases import Phase, estimate_site
from fedward_cli.jobs import machine
from fedward_cli.jobs.findings import SiteData
from fedward_cli.jobs.job_file import JobFile
from fedward_imaging import cpu
from fedward_protocol.findings import Finding
from fedward_protocol.label_check.schedule import is_private
from fedward_protocol.plan import Plan

_SHORT_S = 600
_FIRST_RESULT_S = 300
_FIRST_ROUNDS = 6
_QUICK = "For a first result in minutes, press Ctrl-C and start a run in a new folder with --effort quick"


def announce_duration(job: JobFile, plan: Plan, say: Callable[[str], None]) -> None:
    """Show the duration of a new automatic job with the effort `full`, unless it is short."""
    if not _is_full(job) or job.site_data is None:
        return
    work = _work_by_site(plan, job.site_data)
    steps = sum(each.steps for each in work.values())
    gpu_s = _gpu_seconds(plan, work)
    if not steps or (seconds := gpu_s or _cpu_seconds(plan, work) or 0) < _SHORT_S:
        return
    duration = (
        f"about {steps:,} training steps, which take {estimated_duration(plan, job.site_data)}. "
        "A measured estimate appears once training runs."
    )
    if not gpu_s and any(each.needs_gpu(seconds) for each in work.values()):
        say(Finding(code="EffortNeedsGpu", message=f"full effort is meant for a GPU: {duration}", remedy=_QUICK).line())
    elif job.is_full_by_default:
        say(f"this machine has a GPU, so the job uses full effort: {duration} {_QUICK}")
    else:
        say(f"the job uses full effort: {duration} {_QUICK}")


def shorter_run(job: JobFile) -> str | None:
    """Return the options that give a first result sooner, if an automatic job would take long on this machine's CPU."""
    if job.configuration is None or job.site_data is None or _sets_length(job):
        return None
    plan = job.plan()
    required = [rule for policy in job.policies.values() for rule in policy.spec.privacy.required_filters]
    # A private trial would spend privacy budget that the real training needs.
    if machine.site_cards(plan) or is_private(plan, required):
        return None
    work = _work_by_site(plan, job.site_data)
    if not any(each.steps for each in work.values()) or (_cpu_seconds(plan, work) or 0) < _FIRST_RESULT_S:
        return None
    options = f"--rounds {_FIRST_ROUNDS}"
    if _is_full(job):
        options = f"--effort quick {options}"
    elif plan.rounds.count < 2 * _FIRST_ROUNDS:
        return None
    return f"for a faster but less accurate first result, use `fedward run` with {options}"


def _sets_length(job: JobFile) -> bool:
    given = {*job.given.get("rounds", {}), *job.given.get("training", {})}
    return not given.isdisjoint({"count", "localSteps", "localEpochs"})


def _is_full(job: JobFile) -> bool:
    auto = job.given.get("model", {}).get("auto") or {}
    return job.is_full_by_default or auto.get("effort") == "full"


def estimated_duration(plan: Plan, found: SiteData | None) -> str:
    """Return how long a local run of a plan takes and what that assumes, or why it is unknown."""
    if not plan.model.is_built_in:
        return "unknown, because it depends on your program"
    if not plan.rounds.count:
        return "unknown for a job that only evaluates"
    work = _work_by_site(plan, found) if found else {}
    if len(work) < len(plan.training_sites):
        return "unknown without usable data for every site; give --site NAME=DIR for each"
    busiest = max(work, key=lambda site: work[site].gpu_s)
    are_unequal = len({each.gpu_s for each in work.values()}) > 1
    cause = f"; {busiest} has the most work" if are_unequal else ""
    if gpu_s := _gpu_seconds(plan, work):
        return f"{show_estimate(gpu_s)} with this machine's GPU, {assumed_speed(work[busiest])}{cause}"
    cpu_s = _cpu_seconds(plan, work)
    if cpu_s is None:
        return "unknown for this network"
    cores = cpu.cores()
    span = show_estimate(cpu_s / SPREAD, cpu_s * SPREAD)
    return f"{span} on {cores} CPU core{'s' * (cores > 1)} of this machine{cause}"


def estimated_phases(plan: Plan, found: SiteData) -> dict[str, str]:
    """Return the section `estimatedPhases` of `fedward plan`: the share of each phase in a site's time."""
    cards = machine.site_cards(plan)
    shares = {}
    for site, statistics in found.before_split(plan.data.test_share).items():
        hardware = GPU if site in cards else ONE_CORE
        if estimate := estimate_site(plan, statistics, hardware, is_external=plan.is_external(site), name=site):
            shares[site] = show_phases(estimate.phases | {Phase.TRANSFERS: 0})
    return shares


def _cpu_seconds(plan: Plan, work: Mapping[str, SiteWork]) -> float | None:
    """Return the time of all sites on this machine's cores; None if the network's cost is unknown."""
    times = [each.cpu_s for each in work.values() if each.cpu_s is not None]
    if len(times) < len(work):
        return None
    return max(sum(times) / cpu.cores(), max(times) / min(machine.site_threads(plan), MOST_SPEEDUP))


def _work_by_site(plan: Plan, found: SiteData) -> dict[str, SiteWork]:
    statistics = found.before_split(plan.data.test_share)
    known = (site for site in plan.training_sites if site in statistics)
    return {site: work for site in known if (work := site_work(plan, statistics[site]))}


def _gpu_seconds(plan: Plan, work: Mapping[str, SiteWork]) -> float:
    """Return the time that the busiest GPU computes; 0 if the sites get none."""
    by_card: dict[str, float] = defaultdict(float)
    for site, card in machine.site_cards(plan).items():
        if site in work:
            by_card[card.name] += work[site].gpu_s
    return max(by_card.values(), default=0)
