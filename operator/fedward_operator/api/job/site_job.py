"""SiteJob: one site's part in a job. The hub writes its `spec`, the hospital its `status`."""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import Field

from fedward_operator import reasons
from fedward_operator.api import migrations
from fedward_operator.api.common import CamelCase, Conditions, Resource, Sentence, Sha256, Timestamp
from fedward_operator.api.job.trainers import Image, PodTemplate, Resources
from fedward_protocol.job_token import Approval
from fedward_protocol.plan import Name, Plan

LONGEST_PLAN = 1_200_000
"""The most characters in a plan, so that the whole SiteJob stays below etcd's limit of 1.5 MiB."""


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

    @property
    def gpus(self) -> int:
        """The number of GPUs that the trainer reserves. A SiteJob of 0.13 may request more than its task can use."""
        try:
            has_script = Plan.parse(self.plan.encode()).model.script is not None
        except ValueError:
            has_script = True  # a newer plan may have a use for all of them
        gpu = self.resources.to_reserve(has_script=has_script).gpu
        return gpu.count if gpu else 0


class Requeued(Resource):
    """A job's move to the end of the hospital's queue, because its trainer did not start."""

    reason: CamelCase = Field(description="State of the trainer at that time")
    time: Timestamp = Field(description="When it moved")
    behind: str = Field(max_length=64, description="Release time of the last job that runs before it")


class StudyApproval(Resource):
    """A person's approval of all built-in jobs with the same purpose, patients, split, sites and protection."""

    job: str = Field(max_length=127, description="Namespace and name of the job that the person reviewed")
    digest: Sha256 = Field(description="Digest of what the study's jobs have in common")
    user: str = Field(max_length=256, description="Who approved the study")
    time: Timestamp = Field(description="When the site's operator recorded it")
    until: str = Field(max_length=10, description="Last day (UTC) of the approval")


class DiskInStatus(Resource):
    """The disk space that a job needs at a hospital, and what its trainer gets."""

    required: Sentence = Field(description="The estimated size of a volume that holds all preprocessed scans")
    available: Sentence | None = Field(None, description="The size that the policy provides; left out if it sets none")
    shortage: Sentence | None = Field(None, description="Cause and remedy, if the training scans may not fit")


class StartingTerms(Resource):
    """The rules in force for a job that started before the policy's defaults became stricter."""

    approval: Literal["automatic", "manual"] = Field(description="Whether the job needs a person's approval")
    min_cases: int = Field(ge=0, description="Replaces the policy's privacy.minCases")
    noisy_scores: bool = Field(description="Whether a patientBudget keeps its exact scores at the hospital")


class SiteJobStatus(migrations.SiteJobStatusFields):
    """The site's decision, and the state of its trainer."""

    observed_generation: int = Field(0, ge=0, description="Generation that this status describes")
    attempt: int = Field(0, ge=0, description="Attempt that this status describes")
    state: CamelCase = Field(reasons.PENDING, description="For example Waiting, Training or Refused")
    message: Sentence = Field("", description="Explanation")
    approval_digest: Sha256 | None = Field(None, description="Digest of all that `fedward approve` has to approve")
    approval: Approval | None = Field(None, description="Who approved it; stays at the hospital")
    approved_study: StudyApproval | None = Field(
        None, description="Set while this job's approval covers its whole study; stays at the hospital"
    )
    covered_by: StudyApproval | None = Field(
        None, description="The approval of a study under which this job runs; stays at the hospital"
    )
    held_out_changed_since: Timestamp | None = Field(
        None, description="Studies approved up to this time have other held-out patients; stays at the hospital"
    )
    accepted_network_policies: tuple[Annotated[str, Field(max_length=512)], ...] | None = Field(
        None, max_length=256, description="Those under which a researcher's code is approved; stays at the hospital"
    )
    offered_until: Timestamp | None = Field(
        None, description="End of the dataset's last day, which still applies if the dataset leaves the policy"
    )
    starting_terms: StartingTerms | None = Field(
        None, description="Set for a job that started before 0.13; stays at the hospital"
    )
    started_at: Timestamp | None = Field(None, description="When this attempt's trainer was created")
    progress: str | None = Field(None, max_length=32, description="Current and total rounds, up to 30 s late: 7/30")
    expected_end: Timestamp | None = Field(None, description="When the hub expects the job to end, while it advances")
    stalled_since: Timestamp | None = Field(None, description="Since when the job has a slot and no running trainer")
    queue_position: int | None = Field(None, ge=1, description="Its place among the jobs that wait for a slot")
    restarts: int | None = Field(None, ge=1, description="Fresh pods for a program that kept failing")
    replacements: tuple[Timestamp, ...] | None = Field(
        None, max_length=64, description="Creation times of the trainers that were replaced after restarts of a node"
    )
    retry: str | None = Field(None, max_length=256, description="Last handled value of the annotation fedward.io/retry")
    requeued: Requeued | None = Field(None, description="Set from a failed start until the trainer runs")
    conditions: Conditions = ()
    disk: DiskInStatus | None = Field(None, description="Need and room, if the need is known; stays at the hospital")
