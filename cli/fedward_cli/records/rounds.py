"""The history of a run: `metrics.jsonl` and `rounds.jsonl`."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from pydantic import Field

from fedward_cli.records.files import (
    METRICS,
    ROUNDS,
    Amount,
    AttemptNumber,
    Count,
    Duration,
    Number,
    UnixTime,
    Value,
    read_lines,
)
from fedward_cli.records.metrics import Metrics
from fedward_protocol.plan import Name
from fedward_protocol.plan.evaluation import AUC
from fedward_protocol.records import Record
from fedward_protocol.scores.overall import is_outdated

ROUND_VOID = "RoundVoid"
"""The code of the warning about rounds without a sum, in which secure aggregation had too few sound updates."""


class Release(Record):
    """The privacy filters that a site's gateway applied to one update, and their privacy loss.

    `epsilon` and `delta` are those of this update. `spent_epsilon` is the total of the site's dataset.
    """

    filters: tuple[str, ...] = ()
    epsilon: Amount = 0.0
    delta: Amount = 0.0
    spent_epsilon: Amount = 0.0
    meaningful: bool = False
    """Whether epsilon is small enough to protect anyone."""
    nbytes_in: Count = 0


class UpdateMeasure(Record):
    """The size and direction of one site's update, compared with the other updates of the same round."""

    norm: Amount
    """The L2 norm of the update, over the weights that the sites share."""
    expected_norm: Amount | None = None
    """The median of the comparable sites' norms, adjusted for steps and cases."""
    cosine: Value | None = None
    """The mean cosine with the other updates."""
    others_cosine: Value | None = None
    """The mean cosine among the other updates."""
    is_opposed: bool = False
    is_refused: bool = False
    """Whether the update was left out of the model."""
    is_at_bound: bool | None = Field(None, exclude_if=lambda value: value is None)
    """Whether the update is as long as the previous one, as clipped ones are; None if its length cannot show that."""


class Seconds(Record):
    """The seconds that a site spent on each step of a round.

    `wait` is the time from the arrival of the site's update at the hub to the end of the round.
    """

    fetch: Duration = 0.0
    evaluate: Duration = 0.0
    train: Duration = 0.0
    filter: Duration = 0.0
    submit: Duration = 0.0
    wait: Duration = 0.0


class RoundRecord(Record):
    """A line of `metrics.jsonl`: one site's training and metrics in a round, or its evaluation of the last model."""

    attempt: AttemptNumber = 1
    round: Number
    site: Name
    samples: Count = 0
    weight: Amount = 0.0
    """The update's share in the aggregate, 0 to 1."""
    metrics: Metrics = {}
    """The metrics of the model of `evaluated_round` on the site's validation cases."""
    evaluated_round: Number = 0
    pooled_auc: Amount | None = None
    """The evaluated model's AUC over the cases of all sites that had reported when this record was written.

    The last record of a model covers all sites that evaluated it.
    """
    noisy_scores: dict[str, Value] = Field({}, exclude_if=lambda scores: not scores)
    """With noisy scores, the evaluated model's scores from the sums of the same sites as `pooled_auc`.

    A site with too few patients for the noise has no `metrics` of its own, but counts here.
    """
    train_loss: Value | None = None
    steps: Count = 0
    nbytes_up: Count = 0
    nbytes_down: Count = 0
    seconds: Seconds = Seconds()
    release: Release | None = None
    received_at: UnixTime | None = None
    update: UpdateMeasure | None = None
    """How the update compares with the others of its round. With secure aggregation, only a refused one has this."""

    @property
    def has_update(self) -> bool:
        """Whether the site sent an update in this round.

        The uploaded bytes count too, because secure aggregation hides `samples`.
        """
        return bool(self.samples or self.nbytes_up)


class ClosedRound(Record):
    """A line of `rounds.jsonl`, written after the sites' lines in `metrics.jsonl`."""

    round: Number
    sites: tuple[Name, ...] = ()
    """The sites whose updates were counted; none if the round was void."""
    missing: tuple[Name, ...] = ()
    opened_at: UnixTime
    closed_at: UnixTime
    wait_seconds: Duration = 0.0
    """The time from the first update to the last."""
    aggregate_seconds: Duration = 0.0


def read_rounds(out: Path) -> tuple[RoundRecord, ...]:
    """Read `metrics.jsonl`, if it exists, without a last line that a crash cut off."""
    return read_lines(RoundRecord, out / METRICS)


def read_closed(out: Path) -> tuple[ClosedRound, ...]:
    """Read `rounds.jsonl`, if it exists, without a last line that a crash cut off."""
    return read_lines(ClosedRound, out / ROUNDS)


def mean_loss(parts: Iterable[RoundRecord]) -> float | None:
    """Return the sites' training loss in one round, weighted by their samples; None if no site has reported one."""
    # Secure aggregation hides the samples, so each site counts the same.
    losses = [(part.train_loss, part.samples or 1) for part in parts if part.train_loss is not None]
    return sum(loss * n for loss, n in losses) / sum(n for _, n in losses) if losses else None


def loss_curves(records: Iterable[RoundRecord]) -> dict[str, dict[int, float]]:
    """Return each site's training loss by round."""
    found: dict[str, dict[int, float]] = {}
    for record in records:
        if record.train_loss is not None:
            found.setdefault(record.site, {})[record.round] = record.train_loss
    return dict(sorted(found.items()))


def overall_loss_curve(records: Iterable[RoundRecord]) -> dict[int, float]:
    """Return the training loss of all sites together by round."""
    by_round: dict[int, dict[str, RoundRecord]] = {}
    for record in records:
        if record.train_loss is not None:
            by_round.setdefault(record.round, {})[record.site] = record
    losses = {number: mean_loss(parts.values()) for number, parts in sorted(by_round.items())}
    return {number: loss for number, loss in losses.items() if loss is not None}


def noisy_curve(records: Iterable[RoundRecord], metric: str) -> dict[int, float]:
    """Return a metric from the noisy sums of all sites, by the model's round; empty if the scores have no noise."""
    return {each.evaluated_round: each.noisy_scores[metric] for each in records if metric in each.noisy_scores}


def pooled_aucs(records: Iterable[RoundRecord]) -> dict[int, float]:
    """Return the pooled AUC on the validation cases, by the model's round."""
    return {record.evaluated_round: record.pooled_auc for record in records if record.pooled_auc is not None}


def comparable_models(records: Iterable[RoundRecord], metric: str) -> set[int]:
    """Return the rounds of the models whose overall values of a metric cover the same sites.

    These are as many sites as have scored any one model in the second half of the rounds, so that a site which has left
    early does not end the curve. A site whose values are all 0 counts whenever it has answered, because healthy
    patients have a Dice only after a false positive.
    """
    scored: dict[int, set[str]] = {}
    answered: dict[int, set[str]] = {}
    has_only_zeros: dict[str, bool] = {}
    for record in records:
        answered.setdefault(record.evaluated_round, set()).add(record.site)
        if _adds_to_overall(record, metric):
            scored.setdefault(record.evaluated_round, set()).add(record.site)
            is_zero = metric in record.metrics and record.metrics[metric].value == 0
            has_only_zeros[record.site] = is_zero and has_only_zeros.get(record.site, True)
    if not scored:
        return set()
    for number, sites in scored.items():
        sites.update(site for site in answered[number] if has_only_zeros.get(site))
    last = max(scored)
    recent = (number for number in scored if not is_outdated(number, last))
    fullest = max(recent, key=lambda number: (len(scored[number]), number))
    return {number for number, sites in scored.items() if sites == scored[fullest]}


def _adds_to_overall(record: RoundRecord, metric: str) -> bool:
    if metric == AUC and record.pooled_auc is not None and record.metrics:
        return True  # a site with one class has no AUC of its own
    mean = record.metrics.get(metric)
    return metric in record.noisy_scores or (mean is not None and mean.count > 0)
