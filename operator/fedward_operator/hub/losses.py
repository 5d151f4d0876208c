"""The privacy loss that a job's plan gives each patient, for the operator's metrics.

It is an annotation of the plan's ConfigMap, because the operator's cache has only the metadata of ConfigMaps.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Literal

from pydantic import BaseModel, ConfigDict

from fedward_protocol.plan import Plan
from fedward_protocol.privacy import shared_noise
from fedward_protocol.privacy.loss import Loss, held_out_loss, training_loss

Unit = Literal["training_patient", "held_out_patient"]
Caveat = Literal["none", "no_noise", "foreign_code", "depends_on_site", "no_guarantee", "shared_noise"]


class PlannedLoss(BaseModel):
    """The ε of all planned rounds: infinite without noise, and NaN if it depends on a site's number of patients."""

    model_config = ConfigDict(frozen=True, ser_json_inf_nan="strings")

    unit: Unit
    epsilon: float
    caveat: Caveat


class _Annotation(BaseModel):
    losses: tuple[PlannedLoss, ...]


def write_losses(plan: Plan, image: str | None) -> str:
    """Return the privacy losses that a plan causes, as JSON for a Kubernetes annotation.

    `image` is the job's own trainer image, if it has one.
    """
    is_foreign = plan.model.runs_foreign_code(image)
    return _Annotation(losses=tuple(_losses(plan, is_foreign=is_foreign))).model_dump_json()


def read_losses(annotation: str) -> tuple[PlannedLoss, ...]:
    """Parse the privacy losses in an annotation; empty if it is damaged or absent."""
    try:
        losses = _Annotation.model_validate_json(annotation).losses
    except ValueError:
        return ()
    return tuple({loss.unit: loss for loss in losses}.values())


def _losses(plan: Plan, *, is_foreign: bool) -> Iterator[PlannedLoss]:
    if plan.rounds.count:
        is_shared = shared_noise.settings_of(plan) is not None
        yield _rated("training_patient", training_loss(plan), is_foreign=is_foreign, is_shared=is_shared)
    yield _rated("held_out_patient", held_out_loss(plan), is_foreign=is_foreign, is_shared=False)


def _rated(unit: Unit, loss: Loss | None, *, is_foreign: bool, is_shared: bool) -> PlannedLoss:
    """Return a planned privacy loss, labelled with the most serious reason not to rely on it.

    `is_foreign` means that the job runs the researcher's own code or image. `is_shared` means that each site adds only
    a share of the noise.
    """
    caveat: Caveat = "none"
    if is_foreign:
        caveat = "foreign_code"
    elif loss is None:
        caveat = "no_noise"
    elif loss.epsilon is None:
        caveat = "depends_on_site"
    elif not loss.is_meaningful:
        caveat = "no_guarantee"
    elif is_shared:
        caveat = "shared_noise"
    epsilon = math.inf if loss is None else loss.epsilon
    return PlannedLoss(unit=unit, epsilon=math.nan if epsilon is None else epsilon, caveat=caveat)
