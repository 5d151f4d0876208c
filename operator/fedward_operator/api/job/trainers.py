"""What a job requests for its trainers' pods."""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import Field, StringConstraints, model_validator

from fedward_operator.api import migrations
from fedward_operator.api.common import LabelKey, Labels, LabelValue, Quantity, Resource
from fedward_operator.api.job.model import ConfigMapName
from fedward_protocol.plan import is_unset

Image = Annotated[
    str, StringConstraints(pattern=r"^[A-Za-z0-9][-A-Za-z0-9._:/]{0,255}(@sha256:[0-9a-f]{64})?$", max_length=512)
]
"""A container image: `registry/name:tag` or, better, `registry/name@sha256:...`."""
UP_TO_TOO_LOW = "upTo is below count, which is the fewest GPUs that a trainer needs"


class Gpu(migrations.GpuFields):
    """GPUs of one trainer."""

    count: int = Field(1, ge=0, le=16, description="Number of GPUs; only a model.script gets more than one")
    up_to: int | None = Field(
        None,
        ge=1,
        le=16,
        exclude_if=is_unset,
        description="Use more than count, up to this many, at sites whose policy allocates more",
    )

    @property
    def most(self) -> int:
        return self.up_to or self.count

    @model_validator(mode="after")
    def _is_a_range(self) -> Gpu:
        if self.most < self.count:
            raise ValueError(UP_TO_TOO_LOW)
        return self


class Resources(Resource):
    """Resources of one trainer; ignored by local runs."""

    gpu: Gpu | None = Field(None, description="GPUs")
    cpu: Quantity | None = Field(None, description="CPU cores")
    memory: Quantity | None = Field(None, description="Memory")

    def to_reserve(self, *, has_script: bool) -> Resources:
        """Return the resources that a trainer reserves. A built-in task or a bundle uses only one GPU."""
        if self.gpu is None or has_script:
            return self
        one = self.gpu.model_copy(update={"count": min(self.gpu.count, 1), "up_to": self.gpu.up_to and 1})
        return self.model_copy(update={"gpu": one})


class Toleration(Resource):
    """A Kubernetes toleration."""

    key: LabelKey | None = Field(None, description="Key of the taint; any if left out")
    operator: Literal["Exists", "Equal"] = Field("Equal", description="Whether value must match")
    value: LabelValue = Field("", description="Value of the taint")
    effect: Literal["NoSchedule", "PreferNoSchedule", "NoExecute"] | None = Field(
        None, description="Effect of the taint; any if left out"
    )


class PodTemplate(Resource):
    """Preferences for the trainer's pod; a site's policy takes precedence."""

    node_selector: Labels = Field(default_factory=dict, description="Labels of the node")
    tolerations: tuple[Toleration, ...] = Field((), max_length=16, description="Tolerated taints")
    priority_class_name: ConfigMapName | None = Field(
        None, description="A PriorityClass at the site; ignored unless its policy allows it"
    )
