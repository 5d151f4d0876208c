"""How the channels of a job without `training.normalization` are scaled."""

from __future__ import annotations

from collections.abc import Sequence

from fedward_protocol.datasets.channels import channel_name, is_ct
from fedward_protocol.plan.document import Plan
from fedward_protocol.plan.training import Normalization

_CT = Normalization(method="window", lower=-1000, upper=1000, mean=-1000, std=500)
"""The default CT window. It maps air to 0, and is fixed so that all hospitals scale alike without statistics."""
_OTHER = Normalization(method="nonzero")


def normalization_of(plan: Plan) -> tuple[Normalization, ...]:
    """Return the intensity scaling of each input channel.

    It is `training.normalization` if the plan has that. Otherwise CT gets a fixed window, and other channels are
    standardised. Segmentation, bundles and scripts then count only a channel with the exact name CT as CT.
    """
    task = plan.model.built_in_task
    is_implied = task is None or task.name_in_plans is None
    unstated = implied_normalization if is_implied else default_normalization
    return plan.training.normalization or unstated(plan.data.modalities)


def repaired_channels(plan: Plan) -> list[int]:
    """Return the positions of the channels that lose their padding and extreme voxels before they are scaled."""
    if not plan.training.robust_scaling:
        return []
    return [index for index, each in enumerate(normalization_of(plan)) if each.method != "window"]


def default_normalization(modalities: Sequence[str]) -> tuple[Normalization, ...]:
    """Return the scaling of a new job: a window for CT, and standardised non-zero voxels for other channels."""
    return tuple(_CT if is_ct(channel) else _OTHER for channel in modalities)


def implied_normalization(modalities: Sequence[str]) -> tuple[Normalization, ...]:
    """Return the scaling of a segmentation plan that states none: a fixed window only for a channel named exactly CT.

    Stored models depend on this rule, so it must never change. A new plan states its scaling wherever the default
    differs from it.
    """
    return tuple(_CT if channel_name(channel) == "ct" else _OTHER for channel in modalities)
