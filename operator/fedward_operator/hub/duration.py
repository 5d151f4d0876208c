"""State how long a job takes: first as estimated from its plan, and then at the pace of its rounds."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from fedward_autoconfig.duration import LONG_S, MOST_SPEEDUP, assumed_speed, show_estimate, site_work
from fedward_operator import reasons
from fedward_operator.api.job import FederatedJobSpec
from fedward_operator.api.typed_dicts import DurationInStatusDict
from fedward_operator.hub.observed import Observed
from fedward_operator.pods import Problem
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.plan import Plan
from fedward_protocol.quantities import parse_quantity
from fedward_protocol.text import listed


def estimate(
    spec: FederatedJobSpec, plan: Plan, statistics: Mapping[str, Statistics], with_gpu: Collection[str]
) -> DurationInStatusDict | None:
    """Estimate a new plan's duration; None unless the work of every training site is known."""
    cores = float(parse_quantity(spec.resources.cpu or "0")) or MOST_SPEEDUP
    cores = min(cores, MOST_SPEEDUP)
    seconds: dict[str, float] = {}
    speeds: dict[str, str] = {}
    needing_gpu = []
    for site in plan.training_sites:
        work = site_work(plan, statistics[site]) if site in statistics else None
        if work and site in with_gpu:
            seconds[site] = work.gpu_s
            speeds[site] = f"on a GPU, {assumed_speed(work)}"
        elif work and work.cpu_s is not None:
            seconds[site] = work.cpu_s / cores
            speeds[site] = f"on {cores:g} CPU core{'s' * (cores != 1)}"
            if work.needs_gpu(seconds[site]):
                needing_gpu.append(site)
        else:
            return None
    if not seconds:
        return None
    slowest = max(seconds, key=seconds.__getitem__)
    return {
        "seconds": round(seconds[slowest]),
        "slowestSite": slowest,
        "measured": False,
        "message": f"{show_estimate(seconds[slowest])} without transfers, set by {slowest} {speeds[slowest]}",
        "sitesNeedingGpu": needing_gpu,
    }


def current_duration(seen: Observed) -> DurationInStatusDict | None:
    """Return the duration at the pace that the aggregator has measured, or else the one that was last known."""
    known = seen.notes.duration
    needed_gpu = known.get("sitesNeedingGpu", []) if known else []
    needing_gpu = [site for site in needed_gpu if site not in seen.with_gpu and site not in seen.revoked]
    progress = seen.progress
    if progress is None or not progress.round_seconds:
        is_outdated = bool(needed_gpu) and not needing_gpu  # it assumed CPUs that no longer train
        return {**known, "sitesNeedingGpu": needing_gpu} if known and not is_outdated else None
    rounds = seen.rounds * (2 if seen.spec.evaluation.train_alone else 1)
    seconds = rounds * progress.round_seconds
    return {
        "seconds": round(seconds),
        "slowestSite": progress.slowest_site,
        "measured": True,
        "message": f"{show_estimate(seconds)} at the pace of the last rounds, set by {progress.slowest_site}",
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
