"""A bundle's `configs/fedward.json`: the part of a plan that prediction needs, as plain data.

A bundle is passed on, so the file names neither the sites nor the federation.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal

from fedward_protocol.plan import Data, Frozen, JobIdentity, LabelValue, Model, Network, Plan, Rounds, Training

DESCRIPTION = "configs/fedward.json"


class Description(Frozen):
    """A model of the built-in task; the fields are those of its plan."""

    version: Literal[1] = 1
    model: Model
    data: Data
    training: Training

    def plan(self) -> Plan:
        """Return a plan without rounds that predicts as the original does."""
        return Plan(
            federation="local",
            job=JobIdentity(name="prediction", namespace="local", uid="prediction"),
            sites=("local",),
            model=self.model,
            data=self.data,
            training=self.training,
            rounds=Rounds(count=0, quorum=1, deadline_s=1, grace_s=0),
        )


def describe(plan: Plan, label_values: Sequence[LabelValue] | None) -> Description:
    """Describe a plan's model, with the values of its regions if they are known."""
    model = Model(network=plan.model.network or Network(), local=plan.model.local, trainable=plan.model.trainable)
    values = tuple(label_values) if label_values else None
    data = plan.data.model_copy(update={"patient_pattern": None, "label_values": values})
    return Description(model=model, data=data, training=plan.training)
