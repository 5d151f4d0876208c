"""The input and the output of reconciling a FederatedJob: its observed state, and the decision what to do."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from enum import Enum

from google.protobuf.json_format import Parse, ParseError

from fedward_operator import reasons
from fedward_operator.api.job import (
    FederatedJobSpec,
    quorum_of,
)
from fedward_operator.api.typed_dicts import (
    ChoiceInStatusDict,
    DataWarningInStatusDict,
    DurationInStatusDict,
    FederatedJobStatusDict,
    SiteOutlookDict,
)
from fedward_operator.conditions import find
from fedward_operator.hub import cautions
from fedward_operator.hub.cache import HubSiteJobView
from fedward_operator.pods import JobView, PodView, Problem
from fedward_protocol.plan.evaluation import quorum_sites
from fedward_protocol.reasons import Reason
from fedward_protocol.wire import federation_pb2 as pb


class Stage(Enum):
    """The stage of a FederatedJob. Each value describes which of the job's Kubernetes objects exist."""

    UNPLANNED = "none"
    WAITING = "only the plan"
    RUNNING = "all of them"
    SUSPENDED = "no aggregator, and suspended trainers"
    COMPLETED = "what is left"
    FAILED = "what is left, and suspended trainers"


ENDED = (Stage.COMPLETED, Stage.FAILED)


@dataclass(frozen=True, slots=True)
class Tracker:
    """The state of the Kubernetes Job that logs a FederatedJob's results to MLflow after it has ended.

    Attributes:
        offered: whether this hub is configured to create such Jobs.
    """

    offered: bool = False
    job: JobView | None = None
    refused: Problem | None = None


@dataclass(frozen=True, slots=True)
class PlanNotes:
    """What a job's status shows about its plan.

    Attributes:
        choices: the settings that `model.auto` chose.
        warnings: the warnings about the sites' data when the plan was made; None if no site shared statistics.
        cautions: the warnings about the plan's settings.
        data_warnings: the records that `warnings` summarises; empty if they were not stored with the plan.
        duration: how long the job is expected to take; None if that is unknown.
        outlook: whether each site is large enough to train and to release scores.
        forecasts: the warnings about scores that the result may lack.
    """

    rounds: int
    choices: Sequence[ChoiceInStatusDict]
    warnings: str | None
    cautions: str = ""
    data_warnings: Sequence[DataWarningInStatusDict] = ()
    duration: DurationInStatusDict | None = None
    outlook: Sequence[SiteOutlookDict] = ()
    forecasts: str = ""


@dataclass(frozen=True, slots=True)
class Observed:
    """Everything that the hub's operator has observed about a FederatedJob and its Kubernetes objects.

    Attributes:
        sites: the sites in the plan; None while there is no plan.
        unplanned: why there is no plan.
        aggregator, pods: the aggregator's Job of the current attempt, and its pods.
        not_created: why Kubernetes could not create the aggregator's pod.
        progress: the job's status as the aggregator reports it.
        refused: why the operator's last write to the API server failed.
        new_notes: the automatic choices and the warnings of a new plan, until they are in the job's status.
        members: the sites in the plan that are members of the federation, and when they joined, in Unix seconds.
        with_gpu: the sites whose trainers get a GPU.
        skewed: cause and remedy for each site that gets no job, because its release is too far from the hub's.
        versions: the version that each site has last reported.
        is_masked: whether the plan has secure aggregation.
    """

    spec: FederatedJobSpec
    generation: int
    status: FederatedJobStatusDict
    now: datetime
    sites: Sequence[str] | None = None
    unplanned: Problem | None = None
    connected: Mapping[str, bool] = field(default_factory=dict)
    revoked: frozenset[str] = frozenset()
    site_jobs: Mapping[str, HubSiteJobView] = field(default_factory=dict)
    aggregator: JobView | None = None
    pods: Sequence[PodView] = ()
    not_created: str | None = None
    progress: pb.JobStatus | None = None
    refused: Problem | None = None
    tracker: Tracker = Tracker()
    new_notes: PlanNotes | None = None
    members: Mapping[str, int] = field(default_factory=dict)
    with_gpu: frozenset[str] = frozenset()
    skewed: Mapping[str, str] = field(default_factory=dict)
    versions: Mapping[str, str] = field(default_factory=dict)
    is_masked: bool = False

    @property
    def obstacle(self) -> Problem | None:
        """What the aggregator waits for until a person acts."""
        if self.progress is None or not self.progress.HasField("obstacle"):
            return None
        return Problem(self.progress.obstacle.reason, self.progress.obstacle.message)

    @property
    def dismissed(self) -> frozenset[str]:
        """The sites that the aggregator has removed from the job."""
        reported = self.progress.sites if self.progress else ()
        return frozenset(site.name for site in reported if site.reason == Reason.SITE_REVOKED)

    @property
    def excused(self) -> frozenset[str]:
        """The sites that a quorum does not wait for, because they may not run the job or have not approved it yet."""
        counted = quorum_sites(self.sites or (), self.spec.evaluation)
        refusing = {site for site, part in self.site_jobs.items() if part.state == "Refused"}
        refusing |= self.skewed.keys() & set(self.sites or ())
        undecided = {site for site, part in self.site_jobs.items() if part.reason == reasons.APPROVAL_PENDING}
        if quorum_of(self.spec.rounds, len(counted)) >= len(counted):
            # A job that waits for all its sites gives an external one until its test's deadline to approve.
            undecided &= set(counted)
        return frozenset(refusing | undecided)

    @property
    def scheduled(self) -> frozenset[str]:
        """The sites that have admitted the job, and wait for the next window of their schedule."""
        return frozenset(site for site, part in self.site_jobs.items() if part.reason == reasons.OUTSIDE_WINDOW)

    @property
    def early_end(self) -> pb.JobStatus | None:
        """The last round and the reason, if training has ended early. They are also in the aggregator's ended pod."""
        reports = [self.progress] if self.progress else []
        for pod in self.pods:
            if pod.report:
                with suppress(ParseError):
                    reports.append(Parse(pod.report, pb.JobStatus(), ignore_unknown_fields=True))
        return next((each for each in reports if each.ended_early), None)

    @property
    def notes(self) -> PlanNotes:
        checked = find(self.status.get("conditions") or (), "DatasetsValid")
        warnings = checked.get("message", "") if checked else None
        doubts = (find(self.status.get("conditions") or (), cautions.CONDITION) or {}).get("message", "")
        records = self.status.get("dataWarnings", ())
        choices = self.status.get("choices", ())
        outlook = self.status.get("outlook", ())
        forecasts = (find(self.status.get("conditions") or (), cautions.FORECAST_CONDITION) or {}).get("message", "")
        rounds = self.status.get("rounds", 0)
        known = PlanNotes(rounds, choices, warnings, doubts, records, self.status.get("duration"), outlook, forecasts)
        return self.new_notes or known

    @property
    def rounds(self) -> int:
        """The number of rounds; 0 until `model.auto` has chosen it. It may also raise a linear head's."""
        planned = self.notes.rounds if self.sites is not None and self.spec.model.auto else 0
        return planned or self.spec.rounds.count or 0


@dataclass(frozen=True, slots=True)
class Decision:
    """What the hub's operator has decided to do with a FederatedJob in one reconciliation.

    Attributes:
        attempt: rises each time the job starts from its checkpoint.
        why: what keeps the job from running, or how it ended.
        stops_trainers: suspend the trainers that have not ended with the job.
        expired: delete the job.
        again_s: the seconds after which to reconcile again, if nothing changes before.
        replaces: the aggregator's Job to delete. Its successor continues the same attempt from the journal.
        replacements: a new value for this field of the status.
    """

    stage: Stage
    attempt: int
    why: Problem | None = None
    stops_trainers: bool = False
    expired: bool = False
    again_s: float | None = None
    replaces: JobView | None = None
    replacements: tuple[str, ...] = ()
