"""Decide which sites train a job on GPUs. An automatic job gets the effort `full` if all of them do."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from fedward_operator.api.job import FederatedJobSpec
from fedward_operator.hub.cache import Heartbeat, HubSiteJobView
from fedward_protocol.plan import Plan
from fedward_protocol.text import listed


def sites_with_gpu(
    spec: FederatedJobSpec, heartbeats: Mapping[str, Heartbeat | None], site_jobs: Mapping[str, HubSiteJobView]
) -> frozenset[str]:
    """Return the sites that train the job on a GPU, if they train it at all."""
    most = spec.resources.gpu.most if spec.resources.gpu else 0
    fewest = spec.resources.gpu.count if spec.resources.gpu else 0
    sites = set()
    for site, heartbeat in heartbeats.items():
        if heartbeat is None:
            continue
        requested = most if heartbeat.offer.gpus else fewest
        if site in site_jobs:
            # An existing SiteJob keeps the number that it has requested.
            requested = site_jobs[site].gpus or 0
        # Without `cpuFallback`, a site refuses the job until it has a GPU.
        falls_back = not heartbeat.offer.gpus and heartbeat.may_fall_back
        if requested and not falls_back:
            sites.add(site)
    return frozenset(sites)


def lowered_effort(spec: FederatedJobSpec, plan: Plan, with_gpu: Collection[str]) -> Iterator[str]:
    """Yield a warning if some sites without a GPU have given the effort `quick` to those that have one."""
    is_open = spec.model.auto is not None and spec.model.auto.effort is None
    without = [site for site in plan.training_sites if site not in with_gpu]
    if is_open and plan.rounds.count and with_gpu and without:
        yield (
            f"all sites use quick effort, because there is no GPU at {listed(without)}; for full effort, apply the "
            "job again with only the sites that have one"
        )
