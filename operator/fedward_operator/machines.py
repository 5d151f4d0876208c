"""Describe a trainer's hardware for the estimator. The hub's plan and a hospital's review both use this."""

from __future__ import annotations

from fedward_autoconfig.estimate.costs import GPU, Machine
from fedward_operator.api.job import PodTemplate, Resources
from fedward_operator.api.site import Devices
from fedward_protocol.quantities import parse_quantity


def machine_of(requested: Resources, pod: PodTemplate, devices: Devices | None, *, has_gpu: bool) -> Machine:
    """Return a trainer's machine, from what its job requests and what its site has measured."""
    if pod.node_selector:
        # The site has measured a node that its policy selects, which need not be one of this job's.
        devices = None
    cpu = devices.cpu if devices else None
    gpu = devices.gpu if devices and has_gpu else None
    return Machine(
        has_gpu=has_gpu,
        cores=float(parse_quantity(requested.cpu or "0")) or (cpu.cores if cpu else GPU.cores),
        memory=int(parse_quantity(requested.memory or "0")) or GPU.memory,
        core_step_s=cpu.step_seconds if cpu else None,
        mobilenet_step_s=cpu.mobile_net_seconds if cpu else None,
        gpu_step_s=gpu.step_seconds if gpu else None,
        gpu_memory_gib=gpu.memory_gibibytes if gpu else None,
    )
