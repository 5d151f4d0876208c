"""Estimate the memory of a plan's training step, by the rules that fit a step into `model.auto.memory`."""

from __future__ import annotations

import math

from fedward_autoconfig.segmentation.geometry import feature_capacity
from fedward_autoconfig.segmentation.networks import topology_for
from fedward_autoconfig.segmentation.slices import FEATURES_PER_PIXEL
from fedward_autoconfig.spec.draft import ConfigurationError, Draft
from fedward_protocol.plan import Plan

DEFAULT_MEMORY_GIB = 8
"""The default of `model.auto.memory`."""


def step_memory_gib(plan: Plan) -> float | None:
    """Return the GiB that a step of a built-in segmentation takes on a GPU; None if that is unknown."""
    task = plan.model.built_in_task
    network = plan.model.network
    training = plan.training
    if not (task and task.has_regions and network) or network.row.is_probe or training.differential_privacy:
        return None
    model = {"network": {"name": network.name, "args": network.args}}
    draft = Draft({"model": model, "training": {"amp": training.amp}}, "full")
    patch = training.patch
    outputs = len(plan.data.region_names) + (training.activation == "softmax")
    if network.row.slices:
        features = math.prod(patch) * (FEATURES_PER_PIXEL + outputs)
        return training.batch_size * features / feature_capacity(draft, 1, dimensions=2)
    try:
        topology = topology_for(draft, patch, training.spacing or [1.0] * len(patch))
    except ConfigurationError:
        return None
    return training.batch_size * topology.features(patch, outputs) / feature_capacity(draft, 1, len(patch))


def missing_gpu_memory(plan: Plan, site: str, gpu_gib: float | None) -> float | None:
    """Return the GiB that a step takes if a site trains, and its GPU has less; None otherwise, or if it is unknown."""
    if gpu_gib is None or not plan.rounds.count or site not in plan.training_sites:
        return None
    needed_gib = step_memory_gib(plan)
    return needed_gib if needed_gib and needed_gib > gpu_gib else None


def fitting_memory_gib(gpu_gib: float) -> int:
    """Return a `model.auto.memory` for a small GPU. Sites round their memory, so it may have half a GiB less."""
    return max(1, round(gpu_gib) - 1)
