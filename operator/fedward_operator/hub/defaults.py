"""Derive the defaults of those job settings that depend on the job's other settings."""

from __future__ import annotations

from fedward_autoconfig.segmentation.postprocessing import COMPONENT_SHARE
from fedward_autoconfig.spec.capabilities import Capabilities, Capability
from fedward_operator.api.job import FederatedJobSpec
from fedward_protocol.initial_names import number_by_outputs
from fedward_protocol.plan import Data, LabelValue, Training, metric_name
from fedward_protocol.plan.scaling import default_normalization, implied_normalization
from fedward_protocol.scores.known_metrics import Direction, direction_of, needs_direction


def direction_for(metric: str, spec: FederatedJobSpec) -> Direction:
    """Return whether to maximize or minimize `metric`: as the job states, or else as is usual for that metric."""
    known = None if _has_direction(spec) else direction_of(metric, spec.data.regions or ())
    return known or spec.evaluation.direction


def assumed_direction(spec: FederatedJobSpec) -> str | None:
    """Return a warning if a job maximizes its metric only because it states no direction."""
    metric = metric_name(spec.evaluation.metric) if spec.evaluation.metric else ""
    if not metric or spec.rounds.count == 0 or _has_direction(spec):
        return None
    if not needs_direction(metric, spec.data.regions or ()):
        return None
    return (
        f"the name {metric} does not show whether a higher or a lower value is better, so the model with the highest "
        "is selected, which may be the worst; set evaluation.direction to maximize or minimize"
    )


def training_of(spec: FederatedJobSpec, capabilities: Capabilities) -> Training:
    """Return the job's training settings, with the defaults that a stored plan does not imply filled in."""
    defaults = {
        "coarse_profile": _has_coarse_profile(spec) or None,
        "mirror": _mirror(spec),
        "step_shares": spec.training.step_shares or None,
        "component_share": _component_share(spec, capabilities),
        "upright_slices": _has_upright_slices(spec, capabilities) or None,
    }
    training = spec.training.model_copy(update=defaults)
    default = default_normalization(spec.data.modalities)
    is_implied = default == implied_normalization(spec.data.modalities)
    if spec.built_in_task is None or training.normalization or is_implied:
        return training
    return training.model_copy(update={"normalization": default})


def _mirror(spec: FederatedJobSpec) -> tuple[int, ...] | None:
    """Return the axes of a built-in segmentation. Without them, a trainer would guess them from the labels' names."""
    network = spec.model.network
    task = spec.built_in_task
    is_unused = task is None or not task.has_regions or (network is not None and network.row.is_probe)
    if spec.training.mirror is not None or is_unused:
        return spec.training.mirror
    if not spec.rounds.count:
        return None  # an evaluation keeps the axes of its model
    axis = network.args.get("mirror_axis") if network else None
    return (axis,) if isinstance(axis, int) and axis in range(3) else ()


def _component_share(spec: FederatedJobSpec, capabilities: Capabilities) -> float | None:
    training = spec.training
    if training.component_share is not None or not (training.largest_component and spec.rounds.count):
        return training.component_share  # an evaluation keeps the rule of its model
    if capabilities.is_ruled_out(Capability.COMPONENT_SHARE):
        return None  # a trainer of the last release cannot read the field
    return COMPONENT_SHARE


def _has_upright_slices(spec: FederatedJobSpec, capabilities: Capabilities) -> bool:
    if spec.training.upright_slices is not None or not spec.rounds.count:
        return bool(spec.training.upright_slices)  # an evaluation keeps the rule of its model
    task = spec.built_in_task
    classifies_images = task is not None and task.has_targets and len(spec.training.patch) == 2
    return classifies_images and not capabilities.is_ruled_out(Capability.UPRIGHT_SLICES)


def _has_coarse_profile(spec: FederatedJobSpec) -> bool:
    if spec.training.coarse_profile is not None:
        return spec.training.coarse_profile
    return bool(spec.built_in_task and spec.training.prediction_checks and spec.rounds.count)


def _has_direction(spec: FederatedJobSpec) -> bool:
    return "direction" in spec.evaluation.model_fields_set


def data_of(spec: FederatedJobSpec) -> Data:
    """Return a job's `data` section, in which a program's labels have the numbers of `training.initialOutputs`."""
    outputs = spec.training.initial_outputs
    if not (spec.model.script and outputs) or spec.data.label_values or not spec.data.learns_from_masks:
        return spec.data
    numbers = number_by_outputs(spec.data.region_names, outputs)
    values = tuple(LabelValue(region=region, value=value) for region, value in numbers.items())
    return spec.data.model_copy(update={"label_values": values})
