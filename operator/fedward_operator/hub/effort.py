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
    """Return the sites whose trainers get a GPU. An existing SiteJob keeps the number that it has requested."""
    most = spec.resources.gpu.most if spec.resources.gpu else 0
    offering = (site for site, heartbeat in heartbeats.items() if heartbeat and heartbeat.offer.gpus)
    return frozenset(site for site in offering if (site_jobs[site].gpus if site in site_jobs else most))


def lowered_effort(spec: FederatedJobSpec, plan: Plan, with_gpu: Collection[str]) -> Iterator[str]:
    """Yield a warning if some sites without a GPU have given the effort `quick` to those that have one."""
    is_open = spec.model.auto is not None and spec.model.auto.effort is None
    requests_gpu = spec.resources.gpu is not None and spec.resources.gpu.count > 0
    without = [site for site in plan.training_sites if site not in with_gpu]
    if is_open and requests_gpu and plan.rounds.count and with_gpu and without:
        yield (
            f"the effort is quick for all sites, because there is no GPU at {listed(without)}; for full, apply the job "
            "again with only sites that offer one"
        )
