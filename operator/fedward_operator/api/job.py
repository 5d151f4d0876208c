"""FederatedJob, and SiteJob: one site's part in it. The hub writes a SiteJob's `spec`, the hospital its `status`."""

from __future__ import annotations

import re
from datetime import timedelta
from typing import Annotated, Literal

from pydantic import AfterValidator, Field, StringConstraints, WithJsonSchema, field_validator, model_validator

from fedward_operator.api import deprecated
from fedward_operator.api.common import (
    ApiVersion,
    CamelCase,
    Conditions,
    Duration,
    LabelKey,
    Labels,
    LabelValue,
    Metadata,
    PositiveDuration,
    Quantity,
    Quorum,
    Resource,
    Sentence,
    Sha256,
    Timestamp,
    keyed_by,
    parse_quantity,
)
from fedward_protocol.job_token import Approval
from fedward_protocol.plan import (
    MOST_METRICS,
    MOST_REGIONS,
    Aggregation,
    Data,
    Evaluation,
    FedAvg,
    Name,
    Network,
    Privacy,
    ScriptOptions,
    Study,
    Training,
    is_unset,
)
from fedward_protocol.plan.model import TensorPatterns
from fedward_protocol.tasks import CLASSIFICATION, BuiltInTask, TaskName, built_in_task

_HTTP = r"^https?://[^\s/?#]+(/[^\s?#]*)?$"
_LONGEST_URI = 2048
CREDENTIALS = ("MLFLOW_TRACKING_USERNAME", "MLFLOW_TRACKING_PASSWORD", "MLFLOW_TRACKING_TOKEN")
"""Environment variables of MLflow's client, and keys of the Secret with its credentials."""

HAS_CREDENTIALS = "^[^/]*//[^/]*@"
CREDENTIALS_REFUSED = (
    "contains a user name or a password, which everybody who can read the job could see; set "
    "MLFLOW_TRACKING_USERNAME and MLFLOW_TRACKING_PASSWORD, or MLFLOW_TRACKING_TOKEN, in the environment instead, "
    "or in the Secret that secretName gives"
)


def _check(uri: str) -> str:
    if re.match(HAS_CREDENTIALS, uri):
        raise ValueError(CREDENTIALS_REFUSED)
    if not re.fullmatch(_HTTP, uri) or len(uri) > _LONGEST_URI:
        raise ValueError("must be the address of an MLflow server, such as https://mlflow.example.org, without ? and #")
    return uri


MlflowUri = Annotated[
    str,
    AfterValidator(_check),
    WithJsonSchema({"type": "string", "pattern": _HTTP, "maxLength": _LONGEST_URI}),
]
"""Address of an MLflow server, without credentials."""


class MlflowTracking(Resource):
    """An MLflow server."""

    uri: MlflowUri = Field(description="Address, http or https, without credentials")
    experiment: str | None = Field(
        None, min_length=1, max_length=250, description="Experiment; NAMESPACE/JOB if left out"
    )
    secret_name: str | None = Field(
        None,
        min_length=1,
        max_length=253,
        pattern=r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$",
        description=f"Secret in the job's namespace with {', '.join(CREDENTIALS)}, and ca.crt for a server "
        "with a private CA",
    )


class Tracking(Resource):
    """Experiment trackers."""

    mlflow: MlflowTracking = Field(description="An MLflow server")


Image = Annotated[
    str, StringConstraints(pattern=r"^[A-Za-z0-9][-A-Za-z0-9._:/]{0,255}(@sha256:[0-9a-f]{64})?$", max_length=512)
]
"""A container image: `registry/name:tag` or, better, `registry/name@sha256:...`."""

ConfigMapName = Annotated[str, StringConstraints(pattern=r"^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$")]


MetricName = Annotated[str, Field(max_length=64)]
MOST_JOB_METRICS = 2 * MOST_REGIONS + MOST_METRICS
MOST_CHOICES = 64
LONGEST_CHOICE = 512

AGGREGATOR_CLAIM = "-aggregator"
"""Suffix of the aggregators' claims, which contain the updates of single sites."""
NO_AGGREGATORS_CLAIM = "is the volume of another job; write initial: {job: NAME} to start from that job's model"
CLAIM_NEEDS_DIGEST = "a persistentVolumeClaim needs sha256, because hospitals approve the weights by it"
IMAGE_NEEDED = (
    "a script without configMap is a file in the trainer image: name that image in spec.image, by digest "
    "(registry/name@sha256:...), because hospitals approve the code by it"
)
NO_PRIVATE_BUNDLES = "training.differentialPrivacy does not work with model.bundle; use model.network or model.script"
GPUS_NEEDED = "resources.gpu.count is below model.script.processes; each process needs a GPU"
UP_TO_TOO_LOW = "upTo is below count, which is the fewest GPUs that a trainer needs"
AUTO_IS_BUILT_IN = "auto configures a built-in task; it does not go with bundle or script"
MODEL_NEEDED = 'needs exactly one of "network", "bundle" and "script", or "auto"'
ROUNDS_NEEDED = "rounds.count is required, unless model.auto chooses it"


class Auto(Resource):
    """Automatic configuration of a built-in task."""

    effort: Literal["quick", "full"] | None = Field(
        None, description="How large a network and how long a training; if left out, full with a GPU and else quick"
    )
    memory: Quantity | None = Field(
        None, description="Memory that a training step may use, on the GPU if there is one; 8Gi if left out"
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
    bundle: BundleSource | None = Field(None, description="A MONAI bundle with its own training")
    script: ScriptSource | None = Field(None, description="A training program")
    initial: InitialWeights | None = Field(None, description="Initial weights; random if left out")
    local: tuple[Annotated[str, Field(min_length=1, max_length=256)], ...] = Field(
        (), max_length=64, description="Shell patterns of tensors that stay at each site, such as head.*"
    )
    trainable: TensorPatterns | None = Field(
        None,
        exclude_if=is_unset,
        description="Shell patterns of the only tensors that training changes; the others get no noise and no masks",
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
        None, ge=0, le=10_000, description="Rounds to train; 0 only evaluates the model. Required without model.auto"
    )
    patience: int | None = Field(
        None, ge=1, le=10_000, description="Stop early after this many evaluations without a better model"
    )
    quorum: Quorum = Field(
        "100%", description="Updates that a round needs to close: a number, or a percentage, rounded up"
    )
    min_sites: int = Field(1, ge=1, le=256, description="Lower bound of the quorum")
    deadline: PositiveDuration = Field(timedelta(minutes=30), description="Time after which a quorum can close a round")
    grace: Duration = Field(
        timedelta(seconds=60),
        description="How long to wait for missing sites after the deadline, or once they are disconnected",
    )


class Gpu(deprecated.GpuFields):
    """GPUs of one trainer."""

    count: int = Field(1, ge=0, le=16, description="Number of GPUs; the site's policy selects their kind")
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
    priority_class_name: ConfigMapName | None = Field(None, description="A PriorityClass at the site")


MUTABLE = ("suspend", "activeDeadlineSeconds", "ttlSecondsAfterFinished")
"""Fields of a job that may change after its plan is made, because they are not in the plan."""


class FederatedJobSpec(deprecated.JobFields):
    """Specification of a FederatedJob."""

    model: ModelSource = Field(description="Model to train")
    data: Data = Field(description="Training data")
    sites: SiteSelection = Field(description="Participating sites")
    study: Study | None = Field(
        None, exclude_if=is_unset, description="Who asks and why; hospitals read it in fedward review"
    )
    seed: int = Field(0, ge=0, lt=2**31, description="Random seed")
    training: Training = Field(Training(), description="Training at one site in one round")
    rounds: RoundsSpec = Field(RoundsSpec(), description="Number and length of rounds")
    aggregation: Aggregation = Field(FedAvg(), description="How updates are combined")
    privacy: Privacy = Field(
        Privacy(), description="Filters that gateways run over each update; the site's required filters run after them"
    )
    evaluation: Evaluation = Field(Evaluation(), description="How models are evaluated")
    transport: deprecated.TransportSpec = Field(deprecated.TransportSpec(), description="How updates are encoded")
    tracking: Tracking | None = Field(None, description="Experiment trackers")
    resources: Resources = Field(Resources(), description="Resources of one trainer")
    pod_template: PodTemplate = Field(PodTemplate(node_selector={}), description="Preferences for the trainer's pod")
    image: Image | None = Field(None, description="Trainer image; each site's own if left out")
    suspend: bool = Field(False, description="Stop the job; it resumes from its last checkpoint")
    active_deadline_seconds: int | None = Field(None, ge=1, le=31_536_000, description="Fail the job after this time")
    ttl_seconds_after_finished: int | None = Field(
        None, ge=0, le=31_536_000, description="Delete the finished job after this time"
    )
    backoff_limit: int = Field(3, ge=0, le=100, description="Restarts of each process before it counts as failed")
    wait_for_repair: bool | None = Field(
        None,
        exclude_if=is_unset,
        description="If failed sites leave no quorum, wait for their repair instead of failing; not in local runs",
    )

    @property
    def built_in_task(self) -> BuiltInTask | None:
        """The task that trains the model, or None for a bundle or a script."""
        name = self.model.task or (CLASSIFICATION.name if self.data.targets else None)
        return built_in_task(name, has_own_code=bool(self.model.bundle or self.model.script))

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


class SiteInJob(Resource):
    """Status of one site."""

    name: Name = Field(description="Name of the site")
    state: CamelCase = Field(description="For example Pending, Refused, Training or Lost")
    reason: CamelCase | None = Field(None, description="Machine-readable cause")
    message: Sentence = Field("", description="Explanation")
    round: int = Field(0, ge=0, description="Last round of the site")
    samples: int | None = Field(None, ge=0, description="Number of training cases")
    metrics: dict[MetricName, float] | None = Field(
        None,
        max_length=MOST_METRICS,
        description="Metrics of the last model that it evaluated; of more than 64, the report has the others",
    )
    evaluated_round: int | None = Field(None, ge=0, description="Round of that model")


class ModelInStatus(Resource):
    """A global model."""

    round: int = Field(ge=0, description="Round that produced it")
    sha256: Sha256 = Field(description="SHA-256 of its safetensors file")


class ChoiceInStatus(Resource):
    """A setting that model.auto chose."""

    field: str = Field(max_length=LONGEST_CHOICE, description="Path in the spec")
    value: str = Field(max_length=LONGEST_CHOICE, description="Its value; the plan has a long one in full")
    reason: str = Field(max_length=LONGEST_CHOICE, description="Why it was chosen")


class FederatedJobStatus(Resource):
    """Status of a FederatedJob."""

    observed_generation: int = Field(0, ge=0, description="Generation that this status describes")
    plan_digest: Sha256 | None = Field(None, description="SHA-256 of the plan; once set, spec is immutable")
    job_uid: str | None = Field(None, max_length=64, description="Of a restored job: the uid that is in its plan")
    attempt: int = Field(0, ge=0, description="Rises each time the job resumes")
    start_time: Timestamp | None = Field(None, description="When the job started or resumed")
    completion_time: Timestamp | None = Field(None, description="When the job completed or failed")
    round: int = Field(0, ge=0, description="Current round")
    rounds: int = Field(0, ge=0, description="Total rounds")
    progress: str = Field("", max_length=32, description="Current and total rounds: 7/30")
    participation: str = Field("", max_length=32, description="Participating and selected sites: 3/4")
    state: CamelCase = Field("Pending", description="Reason of the condition Running")
    stalled_since: Timestamp | None = Field(None, description="Since when too few trainers run for the job to advance")
    queue_position: int | None = Field(
        None, ge=1, description="Its worst place in the queue of a site, while it waits for a slot"
    )
    metrics: dict[MetricName, float] | None = Field(
        None,
        max_length=MOST_JOB_METRICS,
        description="Over the validation cases of all sites, of the last evaluated model",
    )
    score: float | None = Field(None, description="Value of evaluation.metric")
    evaluated_round: int | None = Field(
        None, ge=0, description="Round of the model that metrics and score are of; 0 is the initial model"
    )
    model: ModelInStatus | None = Field(None, description="Best model, or the last one if evaluation.metric is empty")
    choices: tuple[ChoiceInStatus, ...] | None = Field(
        None, max_length=MOST_CHOICES, description="What model.auto chose, and why"
    )
    sites: tuple[SiteInJob, ...] = Field(
        (), max_length=256, description="Selected sites", json_schema_extra=keyed_by("name")
    )
    conditions: Conditions = ()


class FederatedJob(Resource):
    """A model trained across sites without moving their data."""

    api_version: ApiVersion
    kind: Literal["FederatedJob"] = Field(description="FederatedJob")
    metadata: Metadata = Field(description="Name, namespace and labels")
    spec: FederatedJobSpec = Field(description="Specification")


TAKES_PART = ("Attending", "Training", "Submitted")
"""States of sites that may still send an update."""

COUNTS = (*TAKES_PART, "Completed")
"""States of sites that count towards the quorum."""


def quorum_of(rounds: RoundsSpec, nsites: int) -> int:
    """Return the quorum for `nsites` sites: at least 1 and minSites; a percentage is rounded up."""
    quorum = rounds.quorum
    if isinstance(quorum, str):
        quorum = -(-nsites * int(quorum.removesuffix("%")) // 100)
    return max(quorum, min(rounds.min_sites, nsites or 1), 1)


LONGEST_PLAN = 1_200_000
"""Characters; with everything around it a SiteJob stays below what etcd takes (1.5 MiB)."""


class JobReference(Resource):
    """The FederatedJob at the hub."""

    namespace: Name = Field(description="Its namespace at the hub")
    name: Name = Field(description="Its name")
    uid: str = Field(min_length=8, max_length=64, description="Its uid at the hub")


class AggregatorAddress(Resource):
    """Address of the job's aggregator."""

    address: str = Field(
        pattern=r"^[^\s/]{1,253}:[0-9]{1,5}$", max_length=259, description="Host and port to connect to"
    )
    server_name: str = Field(min_length=1, max_length=253, description="The name in its certificate")


MUTABLE_OF_SITE_JOB = ("suspend", "attempt", "aggregator")
"""Fields of a SiteJob that the hub may change."""


class SiteJobSpec(Resource):
    """What the hub requests from a site."""

    job: JobReference = Field(description="The FederatedJob")
    site: Name = Field(description="Name of the site")
    federation: str = Field(pattern=r"^[a-z0-9.-]{1,253}$", description="The SPIFFE trust domain")
    attempt: int = Field(ge=1, le=1_000_000, description="Rises each time the job resumes")
    suspend: bool = Field(False, description="Stop the trainer; it can resume later")
    aggregator: AggregatorAddress = Field(description="Address that the gateway connects to")
    plan: str = Field(max_length=LONGEST_PLAN, description="The resolved plan, JSON in its canonical form")
    plan_digest: Sha256 = Field(description="SHA-256 of the plan")
    dataset: Name = Field(description="Name of a dataset in the SitePolicy")
    image: Image | None = Field(None, description="Trainer image; the site's own if left out")
    resources: Resources = Field(Resources(), description="Resources of the trainer")
    pod_template: PodTemplate = Field(
        PodTemplate(node_selector={}),
        description="Preferences for the trainer's pod; the site's policy takes precedence",
    )
    backoff_limit: int = Field(3, ge=0, le=100, description="Restarts of the trainer before it counts as failed")


class Requeued(Resource):
    """A job's move to the end of the hospital's queue, because its trainer did not start."""

    reason: CamelCase = Field(description="State of the trainer at that time")
    time: Timestamp = Field(description="When it moved")
    behind: str = Field(max_length=64, description="Release time of the last job that runs before it")


class SiteJobStatus(deprecated.SiteJobStatusFields):
    """The site's decision, and the state of its trainer."""

    observed_generation: int = Field(0, ge=0, description="Generation that this status describes")
    attempt: int = Field(0, ge=0, description="Attempt that this status describes")
    state: CamelCase = Field("Pending", description="For example Waiting, Training or Refused")
    message: Sentence = Field("", description="Explanation")
    approval_digest: Sha256 | None = Field(None, description="Digest of all that `fedward approve` has to approve")
    approval: Approval | None = Field(None, description="Who approved it; stays at the hospital")
    started_at: Timestamp | None = Field(None, description="When this attempt's trainer was created")
    stalled_since: Timestamp | None = Field(None, description="Since when the job has a slot and no running trainer")
    queue_position: int | None = Field(None, ge=1, description="Its place among the jobs that wait for a slot")
    restarts: int | None = Field(None, ge=1, description="Fresh pods for a program that kept failing")
    retry: str | None = Field(None, max_length=256, description="Last handled value of the annotation fedward.io/retry")
    requeued: Requeued | None = Field(None, description="Set from a failed start until the trainer runs")
    conditions: Conditions = ()
