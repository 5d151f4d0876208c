"""Describe the hardware on which each site trains a job, from what the sites offer."""

from __future__ import annotations

from collections.abc import Mapping

from fedward_autoconfig.estimate.costs import GPU, Machine
from fedward_operator.api.job import FederatedJobSpec
from fedward_operator.api.site import Devices
from fedward_operator.hub.cache import Heartbeat
from fedward_operator.hub.effort import sites_with_gpu
from fedward_protocol.quantities import parse_quantity


def site_machines(spec: FederatedJobSpec, heartbeats: Mapping[str, Heartbeat | None]) -> dict[str, Machine]:
    """Return the machine of each site's trainer. What a site has not measured is assumed; see `Machine.is_measured`."""
    with_gpu = sites_with_gpu(spec, heartbeats, {})
    requested_cores = float(parse_quantity(spec.resources.cpu or "0"))
    memory = int(parse_quantity(spec.resources.memory or "0")) or GPU.memory
    machines = {}
    for site, heartbeat in heartbeats.items():
        devices = (heartbeat.offer.devices if heartbeat else None) or Devices()
        cpu = devices.cpu
        gpu = devices.gpu if site in with_gpu else None
        machines[site] = Machine(
            has_gpu=site in with_gpu,
            cores=requested_cores or (cpu.cores if cpu else GPU.cores),
            memory=memory,
            core_step_s=cpu.step_seconds if cpu else None,
            gpu_step_s=gpu.step_seconds if gpu else None,
            gpu_memory_gib=gpu.memory_gibibytes if gpu else None,
        )
    return machines
