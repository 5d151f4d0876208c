"""Settings that a job leaves out, and that follow from its other settings."""

from __future__ import annotations

from fedward_operator.api.job import FederatedJobSpec
from fedward_protocol.plan import Plan, Training
from fedward_protocol.plan.scaling import default_normalization, implied_normalization
from fedward_protocol.scores.known_metrics import Direction, direction_of


def direction_for(metric: str, spec: FederatedJobSpec) -> Direction:
    """Return the job's direction, or else that of a well-known metric."""
    known = None if _has_direction(spec) else direction_of(metric, spec.data.regions or ())
    return known or spec.evaluation.direction


def training_of(spec: FederatedJobSpec) -> Training:
    """Return the job's training, with the scaling of CT channels that a plan does not imply, such as CTA."""
    default = default_normalization(spec.data.modalities)
    is_implied = default == implied_normalization(spec.data.modalities)
    if spec.built_in_task is None or spec.training.normalization or is_implied:
        return spec.training
    return spec.training.model_copy(update={"normalization": default})


def with_defaults_of(begun: Plan, plan: Plan, spec: FederatedJobSpec) -> Plan:
    """Return a job's plan without the settings that `begun` lacks because its release did not derive them yet."""
    evaluation = plan.evaluation
    if not _has_direction(spec) and begun.evaluation.direction == spec.evaluation.direction:
        evaluation = evaluation.model_copy(update={"direction": spec.evaluation.direction})
    training = plan.training
    if spec.training.normalization is None and begun.training.normalization is None:
        training = training.model_copy(update={"normalization": None})
    return plan.model_copy(update={"evaluation": evaluation, "training": training})


def _has_direction(spec: FederatedJobSpec) -> bool:
    return "direction" in spec.evaluation.model_fields_set
