"""Time a few training steps of the default networks on random crops. No scan is read.

`python -m fedward_imaging.speed_check` prints the result for this machine's CPU and its first GPU as JSON. Each time is
that of a step which fills the default `model.auto.memory`, so a CPU's is extrapolated from a small one.
"""

from __future__ import annotations

import json
import logging
import math
import sys
import time
from typing import Any

import torch

from fedward_autoconfig.estimate.costs import USUAL_STEP_WORK
from fedward_autoconfig.segmentation.step_memory import step_memory_gib
from fedward_autoconfig.segmentation.topology import Topology
from fedward_imaging.cpu import machine_cores
from fedward_imaging.segmentation.losses import supervised_loss
from fedward_imaging.segmentation.networks import build_network, supervised_logits
from fedward_imaging.segmentation.specification import volume_patch
from fedward_imaging.segmentation.training import fastest_layout
from fedward_imaging.training.device import choose_algorithms, restoring_settings
from fedward_imaging.training.stepping import Precision, Stepper, build_optimizer
from fedward_protocol.networks.table import DEFAULT_FITTED_NETWORK, DEFAULT_SLICE_NETWORK
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import RefusedError

_FILTERS = (32, 64, 128, 256, 320, 320)
_PATCH = (128, 128, 128)
_BATCH = 2
"""These three are what `model.auto` chooses for a large CT."""
_QUICK_FILTERS = (8, 16, 32)
_QUICK_PATCH = (32, 32, 32)
_SLICE_PATCH = (128, 128)
_SLICE_BATCH = 4
"""CPUs train networks of these sizes, at the effort `quick`. A step takes about 0.15 s on one core."""
_WARM_UP_STEPS = 1
"""The first step allocates the optimiser's state, and searches for the fastest convolutions."""
_MIN_TIMED_STEPS = 3
_TIMED_S = 2
"""Further steps fill this time, so that some of them miss a moment in which the machine is busy."""
_LONGEST_STEP_S = 30
"""A GPU takes the whole step only if a small one predicts less than this, which any real one does."""

_log = logging.getLogger(__name__)


def measure_devices() -> dict[str, Any]:
    """Return `cpu` and, if there is a GPU, `gpu`, in the form of a FederatedSite's `status.devices`."""
    found = {"cpu": _measure_cpu()}
    if not torch.cuda.is_available():
        return found
    memory_gib = round(torch.cuda.get_device_properties(0).total_memory / 2**30)
    return found | {"gpu": {"memoryGibibytes": memory_gib, "stepSeconds": gpu_step_seconds()}}


def gpu_step_seconds() -> float | None:
    """Return the seconds of the default step on the first GPU; None if it fails, as when others hold the memory.

    A GPU with too little memory takes half the batch, and its time is doubled.
    """
    if not torch.cuda.is_available():  # as with Intel's GPUs, which the built-in tasks do not use
        return None
    device = torch.device("cuda", 0)
    try:
        with restoring_settings():
            predicted_s = _extrapolate_unet(_FILTERS[:3], 1, device)
            if predicted_s > _LONGEST_STEP_S:
                return predicted_s
            network = _unet(_FILTERS, deep_supervision=True, deep_supr_num=3)
            plan = _plan(network, _PATCH, _BATCH, "Muon")
            if (step_memory_gib(plan) or 0) * 2**30 > torch.cuda.get_device_properties(device).total_memory:
                plan = _plan(network, _PATCH, 1, "Muon")
            return _fastest_step(plan, device) * _BATCH / plan.training.batch_size
    except (RuntimeError, RefusedError) as error:
        _log.warning("the GPU's speed is unknown: %s", str(error).partition("\n")[0])
        return None


def _measure_cpu() -> dict[str, Any]:
    """Time both default networks on one core. The depthwise convolutions of a MobileNet suit some CPUs badly."""
    device = torch.device("cpu")
    slices = DEFAULT_SLICE_NETWORK.slices
    assert slices is not None
    slice_work = _SLICE_BATCH * math.prod(_SLICE_PATCH) * slices.work_per_pixel
    with restoring_settings():
        torch.set_num_threads(1)
        step_s = _extrapolate_unet(_QUICK_FILTERS, _BATCH, device)
        slice_s = _fastest_step(_plan({"name": DEFAULT_SLICE_NETWORK.name}, _SLICE_PATCH, _SLICE_BATCH), device)
    # This pod's own CPU limit is not a trainer's. The site's operator applies that of the policy.
    return {"cores": machine_cores(), "stepSeconds": step_s, "mobileNetSeconds": slice_s * USUAL_STEP_WORK / slice_work}


def _extrapolate_unet(filters: tuple[int, ...], batch_size: int, device: torch.device) -> float:
    """Time a small step, and scale it to the default one by the estimator's count of their arithmetic."""
    work = batch_size * _topology(filters).work(_QUICK_PATCH, channels=1, outputs=1)
    return _fastest_step(_plan(_unet(filters), _QUICK_PATCH, batch_size), device) * USUAL_STEP_WORK / work


def _fastest_step(plan: Plan, device: torch.device) -> float:
    """Return the seconds of the fastest of a few steps, because a busy machine only ever makes one longer.

    On a CPU, this is the time for which the process has computed. Waiting for other programs, or for a CPU limit, does
    not add to it.
    """
    clock = time.process_time if device.type == "cpu" else time.perf_counter
    choose_algorithms(device)
    training = plan.training
    network = build_network(plan).to(device).train()
    precision = Precision.of(network, training)
    images = torch.randn(training.batch_size, 1, *volume_patch(plan), device=device)
    regions = (images > 0).to(torch.uint8)

    def compute_loss() -> torch.Tensor:
        with precision.autocast():
            stages = supervised_logits(network, images, plan)
        return supervised_loss(stages, regions, training)

    seconds: list[float] = []
    with fastest_layout(network, plan):
        optimizer = build_optimizer(network, [{"params": list(network.parameters())}], training, 1e-4)
        stepper = Stepper(network, optimizer, precision, training, steps=sys.maxsize)
        while len(seconds) < _WARM_UP_STEPS + _MIN_TIMED_STEPS or sum(seconds[_WARM_UP_STEPS:]) < _TIMED_S:
            start = clock()
            stepper.step(len(seconds) + 1, compute_loss)
            torch.get_device_module(device).synchronize()
            seconds.append(clock() - start)
    return min(seconds[_WARM_UP_STEPS:])


def _topology(filters: tuple[int, ...]) -> Topology:
    halvings = len(filters) - 1
    return Topology(strides=[(1, 1, 1), *[(2, 2, 2)] * halvings], kernels=[(3, 3, 3)] * len(filters), filters=filters)


def _unet(filters: tuple[int, ...], **further: object) -> dict[str, Any]:
    topology = _topology(filters)
    arguments = {
        "filters": list(filters),
        "kernel_size": [list(kernel) for kernel in topology.kernels],
        "strides": [list(stride) for stride in topology.strides],
        "upsample_kernel_size": [list(stride) for stride in topology.strides[1:]],
    }
    return {"name": DEFAULT_FITTED_NETWORK.name, "args": arguments | further}


def _plan(network: dict[str, Any], patch: tuple[int, ...], batch_size: int, optimizer: str = "AdamW") -> Plan:
    return Plan.model_validate(
        {
            "federation": "speed-check",
            "job": {"name": "speed-check", "namespace": "speed-check", "uid": "0123456789"},
            "sites": ["speed-check"],
            "model": {"network": network},
            "data": {"dataset": "random", "modalities": ["ct"], "regions": {"organ": ["organ"]}},
            "training": {"patch": patch, "batchSize": batch_size, "optimizer": {"name": optimizer}},
            "rounds": {"count": 1, "quorum": 1, "deadlineS": 1, "graceS": 0},
        }
    )


if __name__ == "__main__":
    sys.stdout.write(json.dumps(measure_devices()) + "\n")
