"""A bundle's `configs/fedward.json`: the part of a plan that prediction needs, as plain data.

A bundle is passed on, so the file names neither the sites nor the federation.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Literal

from pydantic import Field

from fedward_protocol.kept_models import Probability
from fedward_protocol.plan import Data, Frozen, JobIdentity, LabelValue, Model, Network, Plan, Rounds, Training
from fedward_protocol.scores.sized_regions import regions_with_smallest_size

DESCRIPTION = "configs/fedward.json"


class Description(Frozen):
    """The settings that are needed to predict with a model of a built-in task, as stored in `configs/fedward.json`.

    They are three sections of the job's plan and, for a classifier, its decision thresholds.
    """

    version: Literal[1] = 1
    model: Model
    data: Data
    training: Training
    thresholds: dict[str, Probability] = Field({}, exclude_if=lambda value: not value)

    def plan(self) -> Plan:
        """Return a minimal plan, without training rounds, with which this model predicts as it did in its job."""
        return Plan(
            federation="local",
            job=JobIdentity(name="prediction", namespace="local", uid="prediction"),
            sites=("local",),
            model=self.model,
            data=self.data,
            training=self.training,
            rounds=Rounds(count=0, quorum=1, deadline_s=1, grace_s=0),
        )


def describe(
    plan: Plan, label_values: Sequence[LabelValue] | None, thresholds: Mapping[str, float] | None = None
) -> Description:
    """Extract from a plan the settings that are needed to predict with its model.

    `label_values` gives each region's value in a predicted label map, if known. `thresholds` are a classifier's
    decision thresholds, or a segmentation's smallest sizes.
    """
    model = Model(
        task=plan.model.task,
        network=plan.model.network or Network(),
        local=plan.model.local,
        trainable=plan.model.trainable,
    )
    values = tuple(label_values) if label_values else None
    data = plan.data.model_copy(update={"patient_pattern": None, "label_values": values})
    if thresholds and regions_with_smallest_size(plan):
        data = data.model_copy(update={"smallest_sizes": dict(thresholds)})
        thresholds = None
    return Description(model=model, data=data, training=plan.training, thresholds=dict(thresholds or {}))
