"""The status of a FederatedJob."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from fedward_operator import reasons
from fedward_operator.api.common import CamelCase, Conditions, Resource, Sentence, Sha256, Timestamp, keyed_by
from fedward_protocol.plan import MOST_METRICS, MOST_REGIONS, Name

MetricName = Annotated[str, Field(max_length=64)]
MOST_JOB_METRICS = 2 * MOST_REGIONS + MOST_METRICS
MOST_CHOICES = 64
MOST_DATA_WARNINGS = 128
LONGEST_CHOICE = 512
LONGEST_VERDICT = 512


class LabelCheckInStatus(Resource):
    """What the comparison of a site's labels with the model has shown."""

    reason: CamelCase = Field(description="For example MasksMirrored, ModelPoorAtSite or NoCommonFault")
    message: str = Field("", max_length=LONGEST_VERDICT, description="Explanation, and what to ask the hospital")


class SiteInJob(Resource):
    """Status of one site."""

    name: Name = Field(description="Name of the site")
    state: CamelCase = Field(description="For example Pending, Refused, Training or Lost")
    reason: CamelCase | None = Field(None, description="Machine-readable cause")
    message: Sentence = Field("", description="Explanation")
    crash: Sentence | None = Field(
        None, description="Where the job's code failed at the site, if its policy has export.crashPlace"
    )
    round: int = Field(0, ge=0, description="Last round of the site")
    samples: int | None = Field(None, ge=0, description="Number of training cases")
    metrics: dict[MetricName, float] | None = Field(
        None,
        max_length=MOST_METRICS,
        description="Metrics of the last model that it evaluated; of more than 64, the report has the others",
    )
    evaluated_round: int | None = Field(None, ge=0, description="Round of that model")
    label_check: LabelCheckInStatus | None = Field(None, description="Verdict on the labels of the site")


class Headline(Resource):
    """A model's main figure in one split."""

    split: str = Field(max_length=16, description="validation, test or external")
    name: str | None = Field(None, max_length=128, description="What it is, for example log loss at 2 of 3 sites")
    value: float | None = Field(None, description="Left out if sites have withheld it")


class ModelInStatus(Resource):
    """A global model."""

    round: int = Field(ge=0, description="Round that produced it")
    sha256: Sha256 = Field(description="SHA-256 of its safetensors file")
    score: float | None = Field(None, description="Its evaluation.metric over the sites that validated it")
    headlines: tuple[Headline, ...] | None = Field(
        None, max_length=3, description="Its validation score and, once the job has completed, its pooled tests"
    )
    thresholds: dict[str, float] | None = Field(
        None,
        max_length=256,
        description="The probability from which a classifier predicts each class, or a segmentation's smallest sizes",
    )
    sites: tuple[Name, ...] | None = Field(
        None, max_length=256, description="Sites whose updates were in the round that produced it"
    )
    missing_sites: tuple[Name, ...] | None = Field(
        None, max_length=256, description="Other training sites of the job, to which it is not fitted"
    )
    absent_sites: tuple[Name, ...] | None = Field(
        None, max_length=256, description="Those of missingSites that did not train it in any earlier round either"
    )


class ChoiceInStatus(Resource):
    """A setting that model.auto chose."""

    field: str = Field(max_length=LONGEST_CHOICE, description="Path in the spec")
    value: str = Field(max_length=LONGEST_CHOICE, description="Its value; the plan has a long one in full")
    reason: str = Field(max_length=LONGEST_CHOICE, description="Why it was chosen")


class DataWarningInStatus(Resource):
    """A warning about the data of the sites that share statistics."""

    code: CamelCase = Field(description="For example LabelMapEmpty or LabelsDiffer")
    sites: tuple[Name, ...] = Field(max_length=256, description="Sites that it concerns")
    count: int | None = Field(None, ge=0, description="Sum of their counts; a difference between sites has none")


class SiteOutlook(Resource):
    """Whether a site is large enough for its minCases, and how many patients it lacks otherwise."""

    site: Name = Field(description="Name of the site")
    training: Sentence = Field(description="Whether it can train")
    validation: Sentence = Field(description="Whether its validation scores can leave")
    test: Sentence = Field(description="Whether its test scores can leave, by themselves or in a secure sum")
    missing: Sentence | None = Field(
        None, description="Which pooled test figures can lack the site, and what would complete them"
    )
    caveat: Sentence | None = Field(None, description="What the answers cannot take into account")


class SiteEstimateInStatus(Resource):
    """What a job takes at one site, by the plan's estimate."""

    name: Name = Field(description="Name of the site")
    seconds: int = Field(ge=0, description="Its time without waiting for other sites")
    traffic_megabytes: int | None = Field(None, ge=0, description="What it sends and receives; left out if unknown")
    disk_gibibytes: int | None = Field(None, ge=0, description="The stateVolume for all its cases; left out if unknown")


class DurationInStatus(Resource):
    """How long a job takes."""

    seconds: int = Field(ge=0, description="Time from preprocessing to the test, including what is done")
    slowest_site: Name = Field(description="The site that sets it")
    measured: bool = Field(description="Whether it follows from the last rounds; before the first, it is an estimate")
    message: Sentence = Field(description="The same in words, with what it assumes")
    sites_needing_gpu: tuple[Name, ...] = Field(
        (), max_length=256, description="Sites that would train for many hours on CPUs, by the plan's estimate"
    )
    remaining_seconds: int | None = Field(None, ge=0, description="Time left when the open round began, once measured")
    phases: dict[str, int] | None = Field(None, max_length=16, description="Seconds by phase, by the plan's estimate")
    sites: tuple[SiteEstimateInStatus, ...] | None = Field(None, max_length=256, description="The estimate by site")


class RepeatedRound(Resource):
    """A round of secure aggregation that was repeated because its masks were lost."""

    round: int = Field(ge=0, description="Its number")
    count: int = Field(ge=1, description="How often it was repeated")


class FederatedJobStatus(Resource):
    """Status of a FederatedJob."""

    observed_generation: int = Field(0, ge=0, description="Generation that this status describes")
    plan_digest: Sha256 | None = Field(None, description="SHA-256 of the plan; once set, spec is immutable")
    job_uid: str | None = Field(None, max_length=64, description="Of a restored job: the uid that is in its plan")
    attempt: int = Field(0, ge=0, description="Rises each time the job resumes")
    repeated: RepeatedRound | None = Field(
        None, description="Only in stored jobs: the last round whose secure aggregation had to be repeated"
    )
    replacements: tuple[Timestamp, ...] | None = Field(
        None, max_length=64, description="Creation times of the aggregators that were replaced after restarts of a node"
    )
    start_time: Timestamp | None = Field(
        None, description="When the job started or resumed, also after UpgradeNeeded; it may then wait for approvals"
    )
    release_time: Timestamp | None = Field(
        None, description="When enough sites had admitted it; the report's time counts from then"
    )
    completion_time: Timestamp | None = Field(None, description="When the job completed or failed")
    round: int = Field(0, ge=0, description="Current round")
    rounds: int = Field(0, ge=0, description="Total rounds")
    progress: str = Field("", max_length=32, description="Current and total rounds: 7/30")
    duration: DurationInStatus | None = Field(
        None, description="Expected duration, until the job ends; an estimate needs a built-in task and statistics"
    )
    participation: str = Field("", max_length=32, description="Participating and selected sites: 3/4")
    state: CamelCase = Field(reasons.PENDING, description="Reason of the condition Running")
    problem: CamelCase | None = Field(None, description="Reason of the condition Degraded, while that is true")
    stalled_since: Timestamp | None = Field(None, description="Since when too few trainers run for the job to advance")
    queue_position: int | None = Field(
        None, ge=1, description="Its worst place in the queue of a site, while it waits for a slot"
    )
    metrics: dict[MetricName, float] | None = Field(
        None,
        max_length=MOST_JOB_METRICS,
        description="Over the validation cases of all sites, of the last model that they all evaluated. With "
        "evaluation.sampleFraction, all scores are of samples until the final model is validated",
    )
    score: float | None = Field(None, description="Value of evaluation.metric")
    evaluated_round: int | None = Field(
        None, ge=0, description="Round of the model that metrics and score are of; 0 is the initial model"
    )
    model: ModelInStatus | None = Field(None, description="Best model, or the last one if evaluation.metric is empty")
    choices: tuple[ChoiceInStatus, ...] | None = Field(
        None, max_length=MOST_CHOICES, description="What model.auto chose, and why"
    )
    data_warnings: tuple[DataWarningInStatus, ...] | None = Field(
        None, max_length=MOST_DATA_WARNINGS, description="Warnings about the data when the plan was made, by code"
    )
    outlook: tuple[SiteOutlook, ...] | None = Field(
        None,
        max_length=256,
        description="What each site can contribute, by its statistics when the plan was made. A split that its "
        "dataset declares, or that it keeps for an approved study, can change the answers. Removed when the job "
        "completes",
    )
    sites: tuple[SiteInJob, ...] = Field(
        (), max_length=256, description="Selected sites", json_schema_extra=keyed_by("name")
    )
    conditions: Conditions = ()


TAKES_PART = ("Attending", "Training", "Submitted")
"""States of sites that may still send an update."""

COUNTS = (*TAKES_PART, "Completed")
"""States of sites that count towards the quorum."""
