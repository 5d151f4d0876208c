"""The model of a job: its network or code, and its initial weights."""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import Field, StringConstraints, field_validator, model_validator

from fedward_operator.api.common import Quantity, Resource, Sha256
from fedward_protocol.plan import Name, Network, ScriptOptions, is_unset
from fedward_protocol.plan.model import TensorPatterns
from fedward_protocol.quantities import parse_quantity
from fedward_protocol.tasks import TaskName

ConfigMapName = Annotated[str, StringConstraints(pattern=r"^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$")]

AGGREGATOR_CLAIM = "-aggregator"
"""Suffix of the aggregators' claims, which contain the updates of single sites."""
NO_AGGREGATORS_CLAIM = "is the volume of another job; write initial: {job: NAME} to start from that job's model"
CLAIM_NEEDS_DIGEST = "a persistentVolumeClaim needs sha256, because hospitals approve the weights by it"
AUTO_IS_BUILT_IN = "auto configures a built-in task; it does not go with bundle or script"
MODEL_NEEDED = 'needs exactly one of "network", "bundle" and "script", or "auto"'


class Auto(Resource):
    """Automatic configuration of a built-in task."""

    effort: Literal["quick", "full"] | None = Field(
        None, description="How large a network and how long a training; if left out, full with a GPU and else quick"
    )
    memory: Quantity | None = Field(
        None, description="Memory that a training step may use, on the GPU if there is one; 8Gi if left out"
    )
    patients: dict[Name, Annotated[int, Field(ge=1, le=10_000_000)]] | None = Field(
        None,
        max_length=256,
        exclude_if=is_unset,
        description="The rough number of patients at each site that shares no statistics. If left out, its number of "
        "cases or else the other sites give it",
    )
    scan_size: tuple[Annotated[int, Field(ge=1, le=100_000)], ...] | None = Field(
        None,
        min_length=2,
        max_length=3,
        exclude_if=is_unset,
        description="The voxels of a typical scan along each axis, which are needed if no site shares statistics",
    )
    scan_spacing: tuple[Annotated[float, Field(gt=0, le=1000)], ...] | None = Field(
        None,
        min_length=2,
        max_length=3,
        exclude_if=is_unset,
        description="The size of those voxels in millimetres; leave it out for 2D images without a spacing",
    )

    @field_validator("memory")
    @classmethod
    def _has_a_unit(cls, memory: str | None) -> str | None:
        if memory is not None and parse_quantity(memory) < 2**20:
            raise ValueError(f'must be an amount of memory with its unit, such as "8Gi", not "{memory}"')
        return memory


class BundleSource(Resource):
    """A MONAI bundle."""

    config_map: ConfigMapName = Field(
        description="ConfigMap in the job's namespace; *.json goes to configs/, *.py to scripts/"
    )


class ScriptSource(ScriptOptions):
    """A training program, from a ConfigMap or from the trainer image."""

    config_map: ConfigMapName | None = Field(
        None, description="ConfigMap in the job's namespace; if left out, the image contains the program"
    )


class ClaimedFile(Resource):
    """A file on a PersistentVolumeClaim."""

    claim_name: ConfigMapName = Field(
        description="Claim in the job's namespace; for the claim of an earlier job use initial.job"
    )
    path: str = Field(min_length=1, max_length=1024, pattern="^[^/]", description="Path of the file on the volume")

    @field_validator("claim_name")
    @classmethod
    def _is_no_aggregators(cls, name: str) -> str:
        if name.endswith(AGGREGATOR_CLAIM):
            raise ValueError(NO_AGGREGATORS_CLAIM)
        return name


class InitialWeights(Resource):
    """A safetensors file with initial weights."""

    job: Name | None = Field(None, description="Final model of an earlier job in the same namespace")
    persistent_volume_claim: ClaimedFile | None = Field(None, description="A file on a volume")
    file: str | None = Field(None, min_length=1, max_length=4096, description="A file on this machine, for fedward run")
    sha256: Sha256 | None = Field(None, description="SHA-256 of the file; required for a persistentVolumeClaim")

    @model_validator(mode="after")
    def _one_of_them(self) -> InitialWeights:
        if sum(each is not None for each in (self.job, self.persistent_volume_claim, self.file)) != 1:
            raise ValueError('needs exactly one of "job", "persistentVolumeClaim" and "file"')
        if self.persistent_volume_claim is not None and self.sha256 is None:
            raise ValueError(CLAIM_NEEDS_DIGEST)
        return self


class ModelSource(Resource):
    """A network for a built-in task, a MONAI bundle, or a training program."""

    task: TaskName | None = Field(
        None,
        exclude_if=is_unset,
        description="The built-in task; if left out, classification with data.targets and else segmentation",
    )
    auto: Auto | None = Field(
        None,
        description="Choose network, data, training and rounds from the sites' statistics; fields that are set win",
    )
    network: Network | None = Field(None, description="A network, by name")
    bundle: BundleSource | None = Field(None, description="Your own MONAI bundle, which defines the training")
    script: ScriptSource | None = Field(None, description="A training program")
    initial: InitialWeights | None = Field(None, description="Initial weights; random if left out")
    local: tuple[Annotated[str, Field(min_length=1, max_length=256)], ...] = Field(
        (), max_length=64, description="Shell patterns of tensors that stay at each site, such as head.*"
    )
    trainable: TensorPatterns | None = Field(
        None,
        exclude_if=is_unset,
        description="Shell patterns of the only tensors that training changes; the others get no noise, and stay out "
        "of secure aggregation",
    )
    converts_numbers: bool | None = Field(
        None,
        exclude_if=is_unset,
        description="The script or bundle reads the files itself, and converts each site's numbers of labels, classes "
        "and channels. Without it, such code stops where the sites' numbers clash",
    )

    @property
    def config_map(self) -> str | None:
        source = self.bundle or self.script
        return source.config_map if source else None

    @model_validator(mode="after")
    def _one_of_them(self) -> ModelSource:
        if self.auto and (self.bundle or self.script):
            raise ValueError(AUTO_IS_BUILT_IN)
        if sum(each is not None for each in (self.network or self.auto, self.bundle, self.script)) != 1:
            raise ValueError(MODEL_NEEDED)
        return self
