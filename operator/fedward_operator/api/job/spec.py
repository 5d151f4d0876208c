"""A FederatedJob, its sites and its rounds."""

from __future__ import annotations

from datetime import timedelta
from typing import Any, Literal

from pydantic import (
    BaseModel,
    ConfigDict,
    Field,
    ValidationInfo,
    ValidatorFunctionWrapHandler,
    field_validator,
    model_validator,
)
from pydantic.alias_generators import to_camel

from fedward_operator.api import migrations
from fedward_operator.api.common import ApiVersion, Duration, Labels, Metadata, PositiveDuration, Quorum, Resource
from fedward_operator.api.job.model import ModelSource
from fedward_operator.api.job.tracking import Tracking
from fedward_operator.api.job.trainers import Image, PodTemplate, Resources
from fedward_protocol.plan import (
    Aggregation,
    Data,
    Encoding,
    Evaluation,
    FedAvg,
    FedAvgM,
    Name,
    Privacy,
    Study,
    Training,
    is_unset,
)
from fedward_protocol.tasks import BuiltInTask, task_of_job

IMAGE_NEEDED = (
    "a script without configMap is a file in the trainer image: name that image in spec.image, by digest "
    "(registry/name@sha256:...), because hospitals approve the code by it"
)
NO_PRIVATE_BUNDLES = "training.differentialPrivacy does not work with model.bundle; use model.network or model.script"
GPUS_NEEDED = "resources.gpu.count is below model.script.processes; each process needs a GPU"
ROUNDS_NEEDED = "rounds.count is required, unless model.auto chooses it"

MOMENTUM_FIELDS = tuple(to_camel(name) for name in FedAvgM.model_fields if name not in FedAvg.model_fields)
"""The fields of `aggregation` that imply FedAvgM in an automatic job that names no algorithm."""


class LabelSelector(Resource):
    """Selects FederatedSites by label."""

    match_labels: Labels = Field(min_length=1, description="Labels that a site must have")


class SiteSelection(Resource):
    """Sites that take part, by name or by label."""

    names: tuple[Name, ...] | None = Field(None, min_length=1, max_length=256, description="Names of FederatedSites")
    selector: LabelSelector | None = Field(None, description="Selects FederatedSites when the job starts")

    @model_validator(mode="after")
    def _one_of_them(self) -> SiteSelection:
        if (self.names is None) == (self.selector is None):
            raise ValueError('needs exactly one of "names" and "selector"')
        return self


class RoundsSpec(Resource):
    """Number and length of rounds."""

    count: int | None = Field(
        None,
        ge=0,
        le=10_000,
        description="Rounds to train; 0 only evaluates the model. Required without model.auto, which raises it if a "
        "linear head would not converge",
    )
    patience: int | None = Field(
        None, ge=1, le=10_000, description="Stop early after this many evaluations without a better model"
    )
    quorum: Quorum = Field(
        "100%", description="Updates that a round needs to close: a number, or a percentage, rounded up"
    )
    min_sites: int = Field(1, ge=1, le=256, description="Lower bound of the quorum")
    deadline: PositiveDuration = Field(
        timedelta(minutes=30),
        description="Time after which a quorum can close a round. Unless you set it, it counts from the last "
        "advance of a site's preparation or scoring",
    )
    grace: Duration = Field(
        timedelta(seconds=60),
        description="How long to wait for missing sites after the deadline, or once they are disconnected",
    )


MUTABLE = ("suspend", "activeDeadlineSeconds", "ttlSecondsAfterFinished")
"""Fields of a job that may change after its plan is made, because they are not in the plan."""


class TransportSpec(Resource):
    """How updates are encoded and sent."""

    model_config = ConfigDict(from_attributes=True)

    encoding: Encoding = Field("fp32", description="How numbers are written in an update; fp16, bf16 and int8 round")
    compression: Literal["none", "zstd"] = Field("none", description="How chunks are compressed")


class FederatedJobSpec(migrations.JobFields):
    """Specification of a FederatedJob."""

    model: ModelSource = Field(description="Model to train")
    data: Data = Field(description="Training data")
    sites: SiteSelection = Field(description="Participating sites")
    study: Study | None = Field(
        None, exclude_if=is_unset, description="Who asks and why; hospitals read it in fedward review"
    )
    seed: int = Field(
        0,
        ge=0,
        lt=2**31,
        description="Random seed of the training. It also draws the validation and test patients, unless "
        "data.splitSeed is set",
    )
    training: Training = Field(Training(), description="Training at one site in one round")
    rounds: RoundsSpec = Field(RoundsSpec(), description="Number and length of rounds")
    aggregation: Aggregation = Field(FedAvg(), description="How updates are combined")
    privacy: Privacy = Field(
        Privacy(), description="Filters that gateways run over each update; the site's required filters run after them"
    )
    evaluation: Evaluation = Field(Evaluation(), description="How models are evaluated")
    transport: TransportSpec = Field(TransportSpec(), description="How updates are encoded")
    tracking: Tracking | None = Field(None, description="Experiment trackers")
    resources: Resources = Field(Resources(), description="Resources of one trainer")
    pod_template: PodTemplate = Field(PodTemplate(node_selector={}), description="Preferences for the trainer's pod")
    image: Image | None = Field(None, description="Trainer image; each site's own if left out")
    suspend: bool = Field(False, description="Stop the job; it resumes from its last checkpoint")
    active_deadline_seconds: int | None = Field(
        None,
        ge=1,
        le=31_536_000,
        description="Fail the job this long after status.startTime, even if it still waits for approvals",
    )
    ttl_seconds_after_finished: int | None = Field(
        None, ge=0, le=31_536_000, description="Delete the finished job after this time"
    )
    backoff_limit: int = Field(3, ge=0, le=100, description="Restarts of each process before it counts as failed")
    wait_for_repair: bool | None = Field(
        None,
        exclude_if=is_unset,
        description="If failed sites leave no quorum, wait for their repair (the default); with false the job fails, "
        "as a local run always does",
    )

    @property
    def waits_for_repair(self) -> bool:
        """Whether the job outlasts failed sites. It does by default, because a new job would need new approvals."""
        return self.wait_for_repair is not False

    @property
    def built_in_task(self) -> BuiltInTask | None:
        """The task that trains the model, or None for a bundle or a script."""
        if self.model.bundle or self.model.script:
            return None
        return task_of_job(self.model.task, has_targets=bool(self.data.targets))

    @property
    def sections(self) -> dict[str, BaseModel]:
        """The sections of the spec, by name, that have fields which apply only to some tasks."""
        return {"model": self.model, "data": self.data, "training": self.training, "evaluation": self.evaluation}

    @field_validator("aggregation", mode="wrap")
    @classmethod
    def _leaves_algorithm_open(cls, given: Any, validate: ValidatorFunctionWrapHandler, info: ValidationInfo) -> Any:
        """Validate an automatic job's partial section as the simplest rule that fits, but keep `algorithm` unset."""
        model = info.data.get("model")
        is_automatic = model is not None and model.auto is not None
        if not is_automatic or not isinstance(given, dict) or "algorithm" in given:
            return validate(given)
        has_momentum = any(to_camel(str(name)) in MOMENTUM_FIELDS for name in given)
        rule = validate({"algorithm": "FedAvgM" if has_momentum else "FedAvg", **given})
        return rule.model_construct(rule.model_fields_set - {"algorithm"}, **dict(rule))

    @model_validator(mode="after")
    def _has_rounds(self) -> FederatedJobSpec:
        if self.rounds.count is None and self.model.auto is None:
            raise ValueError(ROUNDS_NEEDED)
        return self

    @model_validator(mode="after")
    def _program_can_run(self) -> FederatedJobSpec:
        script, gpu = self.model.script, self.resources.gpu
        if script and script.config_map is None and "@sha256:" not in (self.image or ""):
            raise ValueError(IMAGE_NEEDED)
        if script and gpu and 0 < gpu.most < script.processes:
            raise ValueError(GPUS_NEEDED)
        if self.model.bundle and self.training.differential_privacy:
            raise ValueError(NO_PRIVATE_BUNDLES)
        return self


class FederatedJob(Resource):
    """A model trained across sites without moving their data."""

    api_version: ApiVersion
    kind: Literal["FederatedJob"] = Field(description="FederatedJob")
    metadata: Metadata = Field(description="Name, namespace and labels")
    spec: FederatedJobSpec = Field(description="Specification")


def quorum_of(rounds: RoundsSpec, nsites: int) -> int:
    """Return the quorum for `nsites` sites: at least 1 and minSites; a percentage is rounded up."""
    quorum = rounds.quorum
    if isinstance(quorum, str):
        quorum = -(-nsites * int(quorum.removesuffix("%")) // 100)
    return max(quorum, min(rounds.min_sites, nsites or 1), 1)
