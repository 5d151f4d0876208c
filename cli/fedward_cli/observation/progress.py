"""How a job progresses: one form for jobs in a cluster and for local runs."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Literal

from fedward_cli.records.metrics import shown_overall
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason, describe
from fedward_protocol.scores.presence import may_be_mixed
from fedward_protocol.text import listed
from fedward_protocol.wire import federation_pb2 as pb

PREPARE = "prepare"
"""The stage in which a site reads its cases, before it connects."""


@dataclass(frozen=True, slots=True)
class SiteProgress:
    """The current state of one site in a job.

    Attributes:
        reason, message: Why it is in this state.
        value: The job's metric on this site's validation cases.
        stage, fraction: What the trainer is doing; known for local runs only.
        evaluated_round: The round of the model on which `value` was measured; None if it is unknown.
        label_code, label_message: The outcome of comparing the site's labels with the model's predictions, once there
            is one.
        unusual_updates: The (code, message) of each warning about the site's updates.
    """

    name: str
    state: str
    reason: str = ""
    message: str = ""
    value: float | None = None
    stage: str = ""
    fraction: float = 0.0
    round: int = 0
    evaluated_round: int | None = None
    label_code: str = ""
    label_message: str = ""
    unusual_updates: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class Progress:
    """A job at one moment.

    Attributes:
        round: The open round, or the last one.
        value: The job's metric of the last model that all sites evaluated, the mean over their cases.
        outcome: How the job ended; None while it runs.
        label: The display name of `value`, if it is not `metric`. A mean of AUCs ends in `_mean_of_sites`.
        evaluated_round: The round of the model on which `value` was measured; 0 for the initial model, None if unknown.
        is_sample: Whether the values are those of samples of the validation patients.
        trains_alone: Whether each site repeats the rounds alone, while the job is in the state Evaluating.
        announcements: The (code, line) of what a view shows once, such as the expected duration.
        expected_end: When the hub expects the job to end; set only at a hospital.
        is_mixed: Whether a segmentation's false positives may count in the values, which then rank no sites.
        is_at_site: Whether this is a hospital's view, which has no scores and no other sites.
    """

    name: str
    state: str
    message: str
    round: int
    rounds: int
    metric: str
    value: float | None
    sites: tuple[SiteProgress, ...]
    outcome: Literal["Completed", "Failed", "Stopped"] | None = None
    namespace: str = ""
    label: str = field(default="", compare=False)
    evaluated_round: int | None = None
    trains_alone: bool = False
    is_sample: bool = False
    announcements: tuple[tuple[str, str], ...] = ()
    expected_end: datetime | None = None
    is_mixed: bool = False
    is_at_site: bool = False

    @property
    def site_title(self) -> str:
        """The display name of the sites' values."""
        return f"mixed {self.metric}" if self.is_mixed else self.metric

    @property
    def title(self) -> str:
        """The display name of `value`."""
        return self.label if self.label and not self.is_mixed else self.site_title

    @property
    def obstacle(self) -> str:
        """What a person has to do before secure aggregation can go on; empty if nothing."""
        return self.message if self.state in (Reason.UPGRADE_NEEDED, Reason.SUM_BLOCKED) else ""

    @property
    def is_comparing(self) -> bool:
        """Whether the rounds are over, and each site now trains a model alone to compare it with the federated one."""
        return self.trains_alone and self.state == "Evaluating"


def of_status(plan: Plan, status: pb.JobStatus) -> Progress:
    """Read the progress of a local run from its aggregator's status."""
    metric, label = shown_overall(plan.evaluation.metric, status.metrics)
    absent = listed(site.name for site in status.sites if site.state == "Absent")
    waiting = f"waiting for {absent} to start and read the data" if status.state == "Waiting" and absent else ""
    means = ((site.name, mean) for site in status.sites for name, mean in site.metrics.items() if name == metric)
    scores = {site: mean.sum / mean.count for site, mean in means if mean.count}
    return Progress(
        name=plan.job.name,
        state=status.obstacle.reason or status.state or "Starting",
        message=status.failure.message or status.obstacle.message or waiting,
        round=status.round,
        rounds=plan.rounds.count,
        metric=metric,
        label=label,
        value=dict(status.metrics).get(metric),
        evaluated_round=_evaluated_round(status),
        trains_alone=bool(plan.evaluation.train_alone),
        is_sample=status.is_sample,
        is_mixed=plan.model.is_built_in and may_be_mixed(metric, status.metrics),
        sites=tuple(
            SiteProgress(
                site.name,
                _state(site, status.attempt),
                Reason.GPU_BUSY.value if site.waits_for_gpu else site.reason,
                describe(Reason.GPU_BUSY) if site.waits_for_gpu else "",
                value=scores.get(site.name),
                stage=site.progress.stage if site.state == "Training" else "",
                fraction=site.progress.fraction,
                evaluated_round=_evaluated_round(site),
                label_code=site.label_check.reason,
                label_message=site.label_check.message,
                unusual_updates=tuple((each.reason, each.statement) for each in site.update_verdicts),
            )
            for site in status.sites
        ),
    )


def with_preparation(progress: Progress, shares: Mapping[str, float | None]) -> Progress:
    """Add the share of preprocessed cases to the sites that have not connected yet, or are still at this step."""
    sites = []
    for site in progress.sites:
        share = shares.get(site.name)
        if share is not None and (site.state == "Absent" or (site.state == "Attending" and share < 1)):
            sites.append(replace(site, stage=PREPARE, fraction=share))
        else:
            sites.append(site)
    return replace(progress, sites=tuple(sites))


def _evaluated_round(status: pb.JobStatus | pb.SiteStatus) -> int | None:
    return status.evaluated_round if status.HasField("evaluated_round") else None


def _state(site: pb.SiteStatus, attempt: int) -> str:
    if site.waits_for_gpu:
        return "Waiting"
    is_starting_again = attempt > 1 and site.state == "Lost" and not site.last_seen
    return "Absent" if is_starting_again else site.state
