"""Whether a model can be applied to a scan that is a 2D image, or a volume."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal

from fedward_protocol.plan import Network, Plan
from fedward_protocol.reasons import Reason, RefusedError

Kind = Literal["2D image", "volume"]

_REFUSALS: dict[Kind, str] = {
    "volume": "a scan is a volume, but the model is for 2D images; volumes need three numbers in training.patch",
    "2D image": "a scan is a 2D image, but the model is for volumes; 2D images need two numbers in training.patch",
}


def needs_volumes(plan: Plan) -> bool:
    """Return whether the job's model takes only volumes, and no 2D images.

    That is so if its patch is several slices thick, or if its network goes through a volume slice by slice.
    """
    patch = plan.training.patch
    network = plan.model.network or Network()
    if network.slice_axis(len(patch)) is not None:
        return True
    return len(patch) == 3 and (patch[2] > 1 or network.row.has_frozen_blocks)


def unsuitable_kind(shape: Sequence[int], plan: Plan) -> Kind | None:
    """Return the scan's kind, "volume" or "2D image", if the model cannot take that kind; None if the scan suits it."""
    if shape[2] > 1:
        return "volume" if len(plan.training.patch) == 2 else None
    return "2D image" if needs_volumes(plan) else None


def check_dimensions(shape: Sequence[int], plan: Plan) -> None:
    """Raise CASE_UNREADABLE for a volume if the model takes 2D images, and the reverse."""
    if kind := unsuitable_kind(shape, plan):
        raise RefusedError(Reason.CASE_UNREADABLE, _REFUSALS[kind])
