"""State how long a job takes: first as estimated from its plan, and then at the pace of its rounds."""

from __future__ import annotations

from collections.abc import Mapping

from fedward_autoconfig.duration import LONG_S, SiteWork, assumed_speed, show_estimate, show_phases, site_work
from fedward_autoconfig.estimate.costs import Machine
from fedward_autoconfig.estimate.phases import Phase, SiteEstimate, disk_need, estimate_site, job_phases
from fedward_autoconfig.footprint import volume_gib
from fedward_autoconfig.segmentation.transfers import ASSUMED_MBPS
from fedward_operator import reasons
from fedward_operator.api.typed_dicts import DurationInStatusDict, SiteEstimateInStatusDict
from fedward_operator.hub.observed import Observed
from fedward_operator.pods import Problem
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.plan import Plan
from fedward_protocol.text import listed
from fedward_protocol.wire import federation_pb2 as pb


def estimate(
    plan: Plan,
    statistics: Mapping[str, Statistics],
    machines: Mapping[str, Machine],
    min_cases: Mapping[str, int] | None = None,
) -> DurationInStatusDict | None:
    """Estimate a new plan's duration, traffic and disk space; None unless the work of every training site is known."""
    sites: dict[str, SiteEstimate] = {}
    speeds: dict[str, str] = {}
    needing_gpu = []
    for name in (each for each in plan.sites if each in statistics):
        machine = machines[name]
        fewest = (min_cases or {}).get(name, 0)
        is_external = plan.is_external(name)
        site = estimate_site(plan, statistics[name], machine, min_cases=fewest, is_external=is_external, name=name)
        work = site_work(plan, statistics[name])
        if site is None or work is None:
            continue
        sites[name] = site
        speeds[name] = _show_machine(machine, site, work)
        if not (machine.has_gpu or site.is_external) and work.needs_gpu(site.computing_s):
            needing_gpu.append(name)
    if not sites or not sites.keys() >= set(plan.training_sites):
        return None

    phases = job_phases(sites.values())
    seconds = sum(phases.values())
    slowest = max(sites, key=lambda name: sites[name].seconds)
    link = f"at {ASSUMED_MBPS} Mbit/s" if sites[slowest].traffic else "excluding transfers"
    return {
        "seconds": _shown(seconds),
        "slowestSite": slowest,
        "measured": False,
        "message": f"{show_estimate(seconds)} {link}, limited by {slowest} on {speeds[slowest]} "
        f"({show_phases(phases)})",
        "sitesNeedingGpu": needing_gpu,
        "phases": {phase.value: _shown(each) for phase, each in phases.items()},
        "sites": [_site_in_status(name, site, statistics[name]) for name, site in sites.items()],
    }


def _show_machine(machine: Machine, site: SiteEstimate, work: SiteWork) -> str:
    if not machine.has_gpu:
        cores = f"{machine.cores:g} CPU core{'s' * (machine.cores != 1)}"
        return f"{cores} of measured speed" if machine.is_measured else cores
    if not machine.is_measured:
        return f"a GPU, {assumed_speed(work)}"
    step = f", about {site.costs.step_s:.2g} s per step" if site.steps else ""
    return f"a GPU of measured speed{step}"


def _shown(number: float) -> int:
    """Round a number for the status. A site's absurd counts must not make the API server refuse that."""
    return round(min(number, 2**31 - 1))


def _site_in_status(name: str, site: SiteEstimate, statistics: Statistics) -> SiteEstimateInStatusDict:
    shown: SiteEstimateInStatusDict = {"name": name, "seconds": _shown(site.seconds)}
    if site.traffic:
        shown["trafficMegabytes"] = _shown(site.traffic_bytes / 1e6)
    if disk := disk_need(site.plan, statistics):
        shown["diskGibibytes"] = _shown(volume_gib(disk.total))
    return shown


def measured_seconds(progress: pb.JobStatus, phases: Mapping[str, int]) -> tuple[float, float]:
    """Return a job's whole and its remaining seconds. The estimated `phases` stand in for what is not measured.

    That is the preprocessing, which the hub cannot tell from the wait for approvals, and the scoring until a validation
    has been timed.
    """
    if progress.HasField("scoring_left_seconds"):
        scoring_s = progress.scoring_left_seconds
    else:
        scoring_s = sum(phases.get(phase, 0) for phase in (Phase.VALIDATION, Phase.LABEL_CHECK, Phase.TEST))
    remaining_s = progress.rounds_left_seconds + scoring_s
    return phases.get(Phase.PREPROCESSING, 0) + progress.closed_rounds_seconds + remaining_s, remaining_s


def current_duration(seen: Observed) -> DurationInStatusDict | None:
    """Return the duration at the pace that the aggregator has measured, or else the one that was last known."""
    known = seen.notes.duration
    needed_gpu = known.get("sitesNeedingGpu", []) if known else []
    needing_gpu = [site for site in needed_gpu if site not in seen.with_gpu and site not in seen.revoked]
    progress = seen.progress
    if progress is None or not progress.round_seconds:
        is_outdated = bool(needed_gpu) and not needing_gpu  # it assumed CPUs that no longer train
        return {**known, "sitesNeedingGpu": needing_gpu} if known and not is_outdated else None
    planned = known or {}
    seconds, remaining_s = measured_seconds(progress, planned.get("phases", {}))
    return {
        **planned,
        "remainingSeconds": _shown(remaining_s),
        "seconds": _shown(seconds),
        "slowestSite": progress.slowest_site,
        "measured": True,
        "message": f"{show_estimate(seconds)} at the pace of the last rounds, limited by {progress.slowest_site}",
        "sitesNeedingGpu": needing_gpu,
    }


def cpu_problem(seen: Observed) -> Problem | None:
    """Return the problem of a job that takes long because sites train it on CPUs."""
    duration = current_duration(seen)
    if duration is None or duration["seconds"] < LONG_S:
        return None
    # Without `cpuFallback`, a site that has no GPU refuses a job that requests one.
    refusing = {site for site, job in seen.site_jobs.items() if job.state == "Refused"}
    sites = [site for site in duration.get("sitesNeedingGpu", ()) if site not in refusing]
    if not sites:
        return None
    text = (
        f"training runs on CPUs at {listed(sites)}, and the job takes {show_estimate(duration['seconds'])}; apply it "
        "again with resources.gpu once each policy has gpus, with model.auto.effort: quick, or with each such site in "
        "evaluation.externalSites"
    )
    return Problem(reasons.GPU_NEEDED, text)
