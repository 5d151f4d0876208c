"""SitePolicy: what a hospital allows to run on its data, and what may leave."""

from __future__ import annotations

import functools
from collections.abc import Sequence
from datetime import UTC, date, datetime, time, timedelta
from typing import Annotated, Any, Literal
from zoneinfo import available_timezones

from pydantic import AfterValidator, Field, StringConstraints, model_validator

from fedward_operator.api import migrations
from fedward_operator.api.common import (
    ApiVersion,
    ExtendedResource,
    LabelKey,
    Labels,
    LabelValue,
    Metadata,
    Quantity,
    Resource,
    keyed_by,
)
from fedward_operator.api.inheritance import inherit
from fedward_operator.api.job import ConfigMapName, Toleration
from fedward_protocol.datasets.small_groups import USUAL_MIN_CASES
from fedward_protocol.job_token import Bandwidth, EvaluationLimits, Export, PatientBudget
from fedward_protocol.plan import Filter, Name, SharedNoise
from fedward_protocol.text import listed

ImagePattern = Annotated[str, StringConstraints(pattern=r"^[-A-Za-z0-9._:/@*]{1,512}$")]
ClockTime = Annotated[str, StringConstraints(pattern=r"^([01][0-9]|2[0-3]):[0-5][0-9]$")]
Day = Literal["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"]

MIG_RESOURCES = ("nvidia.com/gpu", "nvidia.com/gpu.shared")

MOST_WITH_STATISTICS = 16
"""The most datasets with `share: statistics`. With 512 labels each, more would fit neither status nor heartbeat."""
TOO_MANY_STATISTICS = f"at most {MOST_WITH_STATISTICS} datasets can have share: statistics"
UNKNOWN_SAME_PATIENTS = "samePatientsAs must name a dataset of this policy"
NOISE_FOR_ALL = (
    "Every hospital in a job with this dataset then trains and scores with noise, which costs all of them accuracy."
)
"""What one hospital's `patientBudget` means for the others."""
CHOICES = {
    "patientBudget: {epsilon: 3}": f"{NOISE_FOR_ALL} Earlier training without noise has already spent any budget.",
    "exactResults: true": "Models and scores leave without noise, so you rely on their recipients not to work out "
    "facts about single patients.",
}
"""The lines of which a dataset's `privacy` needs one, with their consequences. The site's chart prints them too."""


def explain_missing_choice(datasets: Sequence[str]) -> str:
    """Return the lines that a hospital can add to its policy, so that these datasets take part in new jobs."""
    lines = " ".join(f"`{line}`: {consequence}" for line, consequence in CHOICES.items())
    return f"no new job starts on {listed(datasets, 8)} until the policy's privacy has one of these lines. {lines}"


class HostPath(Resource):
    """A folder on the node; on this machine in a local run."""

    path: str = Field(
        min_length=1, max_length=4096, description="Absolute path; in a local run relative to the job's file"
    )


class PersistentVolumeClaim(Resource):
    """A claim in the policy's namespace."""

    claim_name: ConfigMapName = Field(description="Name of the claim")


class Volume(Resource):
    """Volume of a dataset, mounted read-only."""

    host_path: HostPath | None = Field(None, description="A folder")
    persistent_volume_claim: PersistentVolumeClaim | None = Field(None, description="A volume claim")

    @model_validator(mode="after")
    def _check_source(self) -> Volume:
        if (self.host_path is None) == (self.persistent_volume_claim is None):
            raise ValueError('needs exactly one of "hostPath" and "persistentVolumeClaim"')
        return self


class Budget(Resource):
    """Maximum privacy loss of each dataset over all jobs."""

    epsilon: float = Field(gt=0, description="Total ε")
    delta: float = Field(1e-5, gt=0, lt=1, description="Total δ")


class Privacy(Resource):
    """Protection that applies to every update, whatever the job requests."""

    required_filters: tuple[Filter, ...] = Field(
        (), max_length=16, description="Filters that run after the job's own, in this order"
    )
    budget: Budget | None = Field(None, description="For each dataset; no update leaves once it is spent")
    patient_budget: PatientBudget | None = Field(
        None,
        description="For each dataset. Training needs training.differentialPrivacy, and scores leave only with "
        "evaluation.noise. A dataset takes part only with this or with exactResults",
    )
    exact_results: bool | None = Field(
        None,
        exclude_if=lambda value: value is None,
        description="If true, updates and scores may leave without noise, so their recipients can work out facts about "
        "single patients. It has no effect on a dataset with a patientBudget",
    )
    require_secure_aggregation: bool = Field(
        False,
        description="Admit jobs that train only with aggregation.secure, whose updates the hub cannot read",
    )
    shared_noise: SharedNoise | None = Field(
        None,
        description="Admit jobs in which each site adds only a part of the noise, if their ε holds with at least so "
        "many colluding sites",
    )
    min_cases: int = Field(
        USUAL_MIN_CASES,
        ge=0,
        description="A threshold on each released metric or count: none of fewer patients leaves, except inside the "
        "secure sum of three or more sites' tests. Comparing releases can still show one patient's score, unless they "
        "have noise. A dataset with fewer training patients takes no part. Cases are counted where a training program "
        "does not name its patients",
    )
    evaluation: EvaluationLimits | None = Field(None, description="Limits on what an evaluation releases")
    # No default: the API server would add it to stored policies, which an operator that is not upgraded yet refuses.
    allow_profiles: bool | None = Field(
        None,
        exclude_if=lambda value: value is None,
        description="If false, jobs with training.predictionChecks are rejected, whose updates and models carry "
        "profiles of the scans; true if left out",
    )

    @property
    def needs_noisy_scores(self) -> bool:
        """Whether a budget for patients keeps all exact scores at the site."""
        return self.patient_budget is not None

    @property
    def lacks_choice(self) -> bool:
        """Whether the hospital has neither set a budget for patients nor agreed to exact results."""
        return self.patient_budget is None and not self.exact_results

    @property
    def limits_only_single_jobs(self) -> bool:
        """Whether the policy limits the ε of each job's scores, but not the sum over all jobs."""
        return self.evaluation is not None and self.evaluation.max_epsilon is not None and self.patient_budget is None


class DatasetPrivacy(Resource):
    """The fields of the policy's privacy, for one dataset. They have no defaults, which would replace the policy's."""

    required_filters: tuple[Filter, ...] | None = Field(
        None,
        max_length=16,
        description="Run besides the policy's filters. One with the same name changes the policy's, except for "
        "exclude. An empty list turns all off",
    )
    budget: Budget | None = Field(None, description="As in spec.privacy")
    patient_budget: PatientBudget | None = Field(None, description="As in spec.privacy")
    exact_results: bool | None = Field(None, exclude_if=lambda value: value is None, description="As in spec.privacy")
    require_secure_aggregation: bool | None = Field(None, description="As in spec.privacy")
    shared_noise: SharedNoise | None = Field(None, description="As in spec.privacy")
    min_cases: int | None = Field(None, ge=0, description="As in spec.privacy")
    evaluation: EvaluationLimits | None = Field(
        None, description="As in spec.privacy, but it allows only the subgroups that it lists itself"
    )
    allow_profiles: bool | None = Field(None, exclude_if=lambda value: value is None, description="As in spec.privacy")


def _check_day(text: str) -> str:
    return date.fromisoformat(text).isoformat()


LastDay = Annotated[
    str,
    StringConstraints(pattern=r"^[0-9]{4}-[0-9]{2}-[0-9]{2}$"),
    AfterValidator(_check_day),
    Field(json_schema_extra={"format": "date"}),
]


class Dataset(Resource):
    """A dataset that jobs can request by name."""

    name: Name = Field(description="Name that jobs use")
    volume: Volume = Field(description="Where the data is")
    format: Literal["brats2018", "brats2021", "brats2023", "decathlon", "nnunet", "files", "unlabelled"] | None = Field(
        None,
        description="Layout. A job that names another layout is rejected, but one with data.format auto, files or "
        "unlabelled is not, and unlabelled also reads scans outside the layout. With files, only training programs "
        "that read their own data can use the dataset. With unlabelled, the inspection counts every scan",
    )
    share: Literal["none", "name", "counts", "statistics"] = Field(
        "name",
        description="What the hub can see before a job requests the dataset: nothing, its name, also its number of "
        "cases, or also warnings and the statistics from which model.auto plans. These counts are exact, also under a "
        "patientBudget. status.datasets[].shared shows them. Jobs can request the dataset by name in any case",
    )
    supplemental_groups: tuple[Annotated[int, Field(ge=1, lt=2**31)], ...] = Field(
        (), max_length=16, description="IDs of groups that may read the volume, such as the group of an NFS share"
    )
    namespaces: tuple[Name, ...] | None = Field(
        None, max_length=64, description="Namespaces of the hub whose jobs may use it; all if left out, none if empty"
    )
    until: LastDay | None = Field(None, description="Last day (UTC) on which jobs may use it, such as 2027-12-31")
    approval: Literal["automatic", "manual"] | None = Field(None, description="Replaces the policy's approval")
    privacy: DatasetPrivacy | None = Field(
        None,
        description="The dataset inherits each of the policy's rules that is not written here. Where a value equals "
        "its default, the stricter of the two holds",
    )
    same_patients_as: Name | None = Field(
        None,
        max_length=63,  # the API server bounds the cost of its rule by this
        description="Another dataset with some of the same patients. Their privacy losses, also earlier ones, add up, "
        "and the smallest of their budgets applies to each",
    )

    @property
    def ends(self) -> datetime | None:
        """The first instant after the dataset's last day (`until`); None if it has no end."""
        if self.until is None or (last_day := date.fromisoformat(self.until)) == date.max:
            return None
        return datetime.combine(last_day + timedelta(days=1), time(), UTC)

    def has_ended(self, now: datetime) -> bool:
        return self.ends is not None and now >= self.ends

    def min_cases(self, of_policy: int) -> int:
        """Return the dataset's own `privacy.minCases`, or else the policy's."""
        own = self.privacy.min_cases if self.privacy else None
        return of_policy if own is None else own


class Exported(Resource):
    """Numbers that may leave the hospital besides updates and metrics."""

    metrics: tuple[Export, ...] = Field(
        (),
        max_length=2,
        description="casesPerSecond: training throughput; gpuUtilisation: share of time that the GPU is busy, not sent "
        "with DP-SGD. Each is sent every two seconds with three decimals. The trainer measures them, so malicious "
        "training code could encode a few bits in them",
        json_schema_extra={"x-kubernetes-list-type": "set"},
    )
    # No default: the API server would add it to stored policies, which an operator that is not upgraded yet refuses.
    crash_place: bool | None = Field(
        None,
        exclude_if=lambda value: value is None,
        description="If true, the hub learns where a researcher's code crashed: the exception's type from a fixed "
        "list, a file of the job and a line number, at most three times a job. Never with a privacy budget or with "
        "noise. The line can tell a fact of one case",
    )


class GpuAllocation(Resource):
    """GPUs for each trainer that requests them."""

    resource: ExtendedResource = Field(
        "nvidia.com/gpu",
        description="Extended resource, such as nvidia.com/gpu.shared, amd.com/gpu or gpu.intel.com/xe",
    )
    mig_profile: str | None = Field(
        None,
        pattern=r"^[1-9]g\.[0-9]{1,3}gb([-+.](me|gfx|me\.all))?$",
        description="Allocate slices of this NVIDIA MIG profile, such as 1g.10gb, instead of whole GPUs",
    )
    count: int = Field(1, ge=1, le=16, description="Maximum for one trainer")
    node_selector: Labels = Field(
        default_factory=dict, description="Added to the policy's nodeSelector, also for pods without a GPU"
    )
    tolerations: tuple[Toleration, ...] = Field(
        (), max_length=16, description="Added to the policy's tolerations, also for pods without a GPU"
    )
    runtime_class_name: ConfigMapName | None = Field(None, description="RuntimeClass of pods with a GPU")

    @model_validator(mode="after")
    def _check_mig_resource(self) -> GpuAllocation:
        if self.mig_profile is not None and self.resource not in MIG_RESOURCES:
            raise ValueError(f"has a migProfile, which goes with the resource {' or '.join(MIG_RESOURCES)} only")
        return self


class Limits(Resource):
    """Maximum resources of one trainer; also the default for jobs that request none."""

    cpu: Quantity | None = Field(None, description="CPU cores")
    memory: Quantity | None = Field(None, description="Memory")
    ephemeral_storage: Quantity | None = Field(None, description="Local disk, for temporary files")


class Window(Resource):
    """A time of the week; one that ends before it starts ends on the next day."""

    days: tuple[Day, ...] = Field((), max_length=7, description="Days on which it starts; every day if empty")
    start: ClockTime = Field(description="Start time, such as 19:00")
    end: ClockTime = Field(description="End time")


@functools.cache
def _time_zones() -> frozenset[str]:
    """Return the names of all time zones. Listing them opens hundreds of files."""
    return frozenset(available_timezones())


def _check_zone(name: str) -> str:
    if name not in _time_zones():
        raise ValueError(f'no time zone is called "{name}"; write it as "Europe/London"')
    return name


class Schedule(Resource):
    """When trainers may run."""

    time_zone: Annotated[
        str,
        StringConstraints(pattern=r"^[A-Za-z0-9_+/-]{1,64}$"),
        AfterValidator(_check_zone),
        Field(description="Time zone of the windows, such as Europe/London"),
    ] = "UTC"
    windows: tuple[Window, ...] = Field(min_length=1, max_length=32, description="Times of the week")


class StateVolume(Resource):
    """A claim for the state from which a trainer resumes."""

    # No default: the API server would add it to stored policies, which an operator that is not upgraded yet refuses.
    enabled: bool | None = Field(
        None, description="If false, no trainer or inspection gets a claim, and jobs with model.local are rejected"
    )
    size: Quantity = Field("5Gi", description="Size of the claim; preprocessed cases take half of it at most")
    storage_class_name: ConfigMapName | None = Field(None, description="StorageClass")


def _smallest(budgets: Sequence[Budget | PatientBudget]) -> Budget | PatientBudget | None:
    """Return a budget with the smallest ε and the smallest δ of `budgets`; None if there are none."""
    if not budgets:
        return None
    epsilon, delta = min(each.epsilon for each in budgets), min(each.delta for each in budgets)
    return budgets[0].model_copy(update={"epsilon": epsilon, "delta": delta})


class SitePolicySpec(Resource):
    """Rules for jobs. `site/admission.py` has the code that applies each."""

    datasets: tuple[Dataset, ...] = Field(
        min_length=1, max_length=64, description="Datasets that jobs can request", json_schema_extra=keyed_by("name")
    )
    approval: Literal["automatic", "manual"] = Field(
        "manual", description="Whether a person has to approve each job (fedward approve)"
    )
    allowed_images: tuple[ImagePattern, ...] = Field(
        (),
        max_length=64,
        description="Trainer images allowed besides the installed one; * matches anything except a slash. A job must "
        "name its image with a digest",
    )
    node_selector: Labels | None = Field(
        None, description="Labels of the nodes for trainers and inspections. A change restarts running trainers"
    )
    tolerations: tuple[Toleration, ...] | None = Field(
        None,
        max_length=16,
        description="Taints that trainers and inspections tolerate. A change restarts running trainers",
    )
    allowed_tolerations: tuple[Toleration, ...] | None = Field(
        None,
        max_length=16,
        description="Tolerations that a job may request besides the policy's own; none if left out",
    )
    gpus: GpuAllocation | None = Field(None, description="GPUs for each trainer; none if left out")
    cpu_fallback: bool = Field(
        False,
        description="Run jobs that request a GPU on CPUs if gpus is left out, instead of rejecting them; "
        "and skip the check that allocated GPUs work",
    )
    limits: Limits = Field(
        Limits(), description="Maximum resources of one trainer; reserved in full unless its job requests less"
    )
    priority_class_name: ConfigMapName | None = Field(
        None, description="PriorityClass of trainers and inspections; replaces the one that a job requests"
    )
    allowed_priority_classes: tuple[ConfigMapName, ...] | None = Field(
        None,
        max_length=16,
        description="PriorityClasses that a job gets on request; none if left out, and never a system class",
    )
    queue: LabelValue | None = Field(
        None,
        min_length=1,
        description="Kueue LocalQueue that admits trainers and inspections. A change restarts running trainers",
    )
    trainer_labels: Labels | None = Field(
        None, description="Labels of trainers' Jobs and pods. A change restarts running trainers"
    )
    trainer_annotations: dict[LabelKey, Annotated[str, Field(max_length=4096)]] | None = Field(
        None, max_length=64, description="Annotations of trainers' Jobs and pods. A change restarts running trainers"
    )
    concurrency: int = Field(1, ge=1, le=256, description="Maximum number of running trainers")
    bandwidth: Bandwidth | None = Field(
        None, description="Limits for the transfers of all jobs together. A change restarts running trainers"
    )
    schedule: Schedule | None = Field(None, description="When trainers may run; always if left out")
    state_volume: StateVolume | None = Field(
        None,
        description="Keeps a trainer's state when its pod ends. If left out, trainers get the default claim only "
        "under a schedule or with model.local; others restart their round",
    )
    keep_models: int | None = Field(
        None,
        ge=0,
        le=1000,
        description="Number of completed jobs of each namespace at the hub whose models the site keeps (fedward "
        "models); all if left out. With 0 it receives no more. A change restarts running trainers",
    )
    keep_case_scores: bool | None = Field(
        None,
        description="Keep the scores of single cases with each model, and pictures of those with the most "
        "doubtful labels. They name cases, are stored on the gateway's volume, and are not sent to the hub. A change "
        "restarts running trainers",
    )
    retention_days: int | None = Field(
        None,
        ge=1,
        le=36_500,
        description="Days after a job last ran here, after which its trainer's volume, its scores of single cases and "
        "its cohort's fingerprints are erased; also of earlier jobs. No limit if left out",
    )
    privacy: Privacy = Field(Privacy(), description="Protection of every update")
    export: Exported = Field(
        Exported(), description="Other numbers that may leave the hospital. A change restarts running trainers"
    )

    def dataset(self, name: str) -> Dataset | None:
        return next((each for each in self.datasets if each.name == name), None)

    def same_patients(self, name: str) -> tuple[str, ...]:
        """Return the other datasets that share a dataset's budgets, also through a third one."""
        links = [{each.name, each.same_patients_as} for each in self.datasets if each.same_patients_as]
        group = {name}
        while added := {each for link in links if link & group for each in link} - group:
            group |= added
        return tuple(sorted(group - {name}))

    def for_dataset(self, name: str) -> SitePolicySpec:
        """Return the policy for jobs on one dataset, with the approval and privacy that are in force for it."""
        dataset = self.dataset(name)
        if dataset is None:
            return self
        privacy = self._privacy_of(dataset)
        if others := self.same_patients(name):
            group = [privacy, *(self._privacy_of(each) for each in self.datasets if each.name in others)]
            budgets = {
                "budget": _smallest([each.budget for each in group if each.budget]),
                "patient_budget": _smallest([each.patient_budget for each in group if each.patient_budget]),
            }
            privacy = privacy.model_copy(update=budgets)
        return self.model_copy(update={"approval": dataset.approval or self.approval, "privacy": privacy})

    def _privacy_of(self, dataset: Dataset) -> Privacy:
        return inherit(self.privacy, dataset.privacy) if dataset.privacy else self.privacy

    @model_validator(mode="before")
    @classmethod
    def _accept_deprecated_names(cls, spec: Any) -> Any:
        return migrations.current_policy(spec)

    @model_validator(mode="after")
    def _check_sharing(self) -> SitePolicySpec:
        if sum(dataset.share == "statistics" for dataset in self.datasets) > MOST_WITH_STATISTICS:
            raise ValueError(TOO_MANY_STATISTICS)
        return self

    @model_validator(mode="after")
    def _check_names(self) -> SitePolicySpec:
        names = [dataset.name for dataset in self.datasets]
        for name in names:
            if names.count(name) > 1:
                raise ValueError(f'has two datasets called "{name}"')
        for dataset in self.datasets:
            if dataset.same_patients_as not in (None, *names):
                raise ValueError(f'{UNKNOWN_SAME_PATIENTS}, and there is no "{dataset.same_patients_as}"')
        return self


class SitePolicy(Resource):
    """What a hospital allows. In a local run, its name is the name of the site."""

    api_version: ApiVersion
    kind: Literal["SitePolicy"] = Field(description="SitePolicy")
    metadata: Metadata = Field(description="Name and namespace")
    spec: SitePolicySpec = Field(description="The rules")
