"""Describe the hardware on which each site trains a job, and name the sites whose GPU is too small for it."""

from __future__ import annotations

from collections.abc import Mapping

from fedward_autoconfig.estimate.costs import Machine
from fedward_autoconfig.segmentation.step_memory import fitting_memory_gib, missing_gpu_memory
from fedward_operator.api.job import FederatedJobSpec
from fedward_operator.hub.cache import Heartbeat
from fedward_operator.hub.effort import sites_with_gpu
from fedward_operator.machines import machine_of
from fedward_protocol.plan import Plan
from fedward_protocol.text import listed


def site_machines(spec: FederatedJobSpec, heartbeats: Mapping[str, Heartbeat | None]) -> dict[str, Machine]:
    """Return the machine of each site's trainer. What a site has not measured is assumed; see `Machine.is_measured`."""
    with_gpu = sites_with_gpu(spec, heartbeats, {})
    machines = {}
    for site, heartbeat in heartbeats.items():
        devices = heartbeat.offer.devices if heartbeat else None
        machines[site] = machine_of(spec.resources, spec.pod_template, devices, has_gpu=site in with_gpu)
    return machines


def explain_small_gpus(spec: FederatedJobSpec, plan: Plan, machines: Mapping[str, Machine]) -> str | None:
    """Return which sites' GPUs cannot hold a training step, with the remedy; None if no such site is known."""
    small = {}
    needed_gib = None
    for site, machine in machines.items():
        if found := missing_gpu_memory(plan, site, machine.gpu_memory_gib):
            small[site] = machine.gpu_memory_gib or 0
            needed_gib = found
    if not small:
        return None
    sizes = listed([f"{site} ({gib} GiB)" for site, gib in small.items()])
    remedy = "a smaller training.patch or training.batchSize"
    if spec.model.auto and not spec.model.initial and "patch" not in spec.training.model_fields_set:
        remedy = f"model.auto.memory: {fitting_memory_gib(min(small.values()))}Gi"
    return (
        f"a training step needs about {needed_gib:.1f} GiB, which is more than the GPU has at {sizes}; apply the job "
        f"with {remedy}, or without each such site"
    )
