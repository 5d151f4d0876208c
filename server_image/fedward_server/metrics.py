"""Prometheus metrics of the aggregator."""

from __future__ import annotations

import contextlib
import math
import shutil
from collections.abc import Callable, Iterable, Iterator
from datetime import datetime
from functools import partial
from importlib.metadata import version
from pathlib import Path
from typing import Protocol

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram, Info
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.registry import Collector

from fedward_protocol.label_check.verdicts import SUSPECT
from fedward_protocol.plan import Plan
from fedward_protocol.probes import LabelledRegistry
from fedward_protocol.reasons import Reason
from fedward_protocol.scores.known_metrics import direction_of
from fedward_protocol.scores.presence import BY_PRESENCE
from fedward_protocol.scores.shown_metrics import AUC_OF_RELEASED_CLASSES, IN_A_SCRAPE, most_important, true_name
from fedward_server import events
from fedward_server.connections import Connection, Connections
from fedward_server.decide import round_counts_from
from fedward_server.headlines import has_mixed_scores
from fedward_server.messages import site_state
from fedward_server.state import JobState, Phase
from fedward_server.time_shares import SITE_STAGES, RoundTimer, stages_of

PREFIX = "fedward_aggregator_"
SECONDS = (1, 3, 10, 30, 60, 120, 300, 600, 1200, 1800, 3600, 7200, 14_400, 28_800)
"""The buckets of duration histograms: a stage of a small job takes seconds, a round of a large one hours.

They are too wide for quantiles, so the dashboards divide the sum by the count."""
SITE_STATES = ("Absent", "Attending", "Training", "Submitted", "Lost", "Failed")

_SITE = ("site",)
_GAUGES: dict[str, tuple[str, tuple[str, ...]]] = {
    "spool_bytes": ("Bytes of updates on disk", ()),
    "volume_free_bytes": ("Room left on the volume of journal, updates and models", ()),
    "volume_size_bytes": ("Size of the volume of journal, updates and models", ()),
    "certificate_not_after_timestamp_seconds": ("When the certificate expires", ()),
    "attempt": ("Attempt of the job", ()),
    "round": ("The open round, or the last one once all are closed; 0 before the first", ()),
    "rounds": ("Rounds that the job asks for", ()),
    "state": ("1 for the state that the job is in, 0 for the others", ("state",)),
    "round_opened_timestamp_seconds": ("When the open round or the final evaluation began; otherwise absent", ()),
    "round_deadline_timestamp_seconds": (
        "When the open round's deadline ends, the grace after it not counted; absent while no round is open",
        (),
    ),
    "last_round_seconds": ("Time from the opening of the last finished round to its model", ()),
    "updates_arrived": ("Updates that have arrived in the open round", ()),
    "quorum": ("Updates that may close a round", ()),
    "sites": ("Sites by state", ("state",)),
    "metric": ("Mean over the cases of all sites, of the last model that they all evaluated", ("metric",)),
    "best_score": (
        "Score of the best model so far, over the cases of the sites that scored it; absent before a model was scored",
        ("metric",),
    ),
    "model_has_site": (
        "1 if the best model was made in a round with the site, 0 if not; absent for a model of round 0",
        _SITE,
    ),
    "score_direction": ("1 if a higher score is better, -1 if a lower one is", ()),
    "metric_direction": (
        "1 if a higher value of a metric is better, -1 if a lower one is; absent if unknown",
        ("metric",),
    ),
    "metric_name": ("1 for the name that states what a metric covers, such as mixed Dice", ("metric", "name")),
    "headline": (
        "The best model's main figure in the split validation, test or external; NaN if sites have withheld it",
        ("split", "name"),
    ),
    "secure_aggregation": ("1 if the hub receives only the sum of the sites' updates, 0 if not", ()),
    "site_connected": ("1 while the site attends, 0 while it does not", _SITE),
    "site_external": ("1 for a site that only tests, and does not count towards the quorum; otherwise absent", _SITE),
    "site_state": ("1 for the state that the site is in; the others are absent", ("site", "state")),
    "site_waits_for_gpu": ("1 while other programs hold the memory of the site's GPU; otherwise absent", _SITE),
    "site_last_seen_timestamp_seconds": (
        "Time of the site's last message to this process, by the hub's clock; absent before the first",
        _SITE,
    ),
    "site_round_lag": (
        "Rounds made into a model since the site's last counted update; 0 while it was in the last one",
        _SITE,
    ),
    "site_samples": ("Training cases, by the site's own count", _SITE),
    "site_skipped_cases": ("Cases that the site could not read and left out", _SITE),
    "site_labels_doubtful": (
        "1 if the check of labels points at the site, 0 for any other verdict; absent before the check",
        ("site", "reason"),
    ),
    "site_metric": ("Mean over the site's cases, of its last evaluation in a closed round", ("site", "metric")),
    "site_metric_round": ("Round of the model that the site's metrics are of; 0 is the first model", _SITE),
    "site_train_loss": ("Mean loss over the steps of the site's last counted round; absent if unknown", _SITE),
    "site_weight": ("The site's share in the last aggregate, 0 to 1; 0 while it was not in it", _SITE),
    "site_update_norm": ("L2 norm of the site's last update; absent with secure aggregation", _SITE),
    "site_update_cosine": (
        "Mean cosine of the site's last update with the other sites' updates; absent if unknown",
        _SITE,
    ),
    "site_unusual_rounds": (
        "Rounds in which the site's update was refused, opposed, long or clipped; absent until the site is named",
        ("site", "reason"),
    ),
    "site_stage_seconds": ("Duration of a stage in the site's last counted round", ("site", "stage")),
    "site_round_share_ratio": (
        "The site's share of the last finished round in training, transfer, idle and unaccounted; they add up to 1, "
        "and one that was not measured is absent",
        ("site", "activity"),
    ),
    "site_in_last_round": ("1 if the last finished round received the site's update, 0 if not", _SITE),
    "site_spent_epsilon": (
        "Privacy loss of the site's whole dataset in all jobs, by its gateway's noise; absent if this job has none, "
        "infinite if another had none",
        _SITE,
    ),
    "site_cases_per_second": ("Training throughput; absent unless the hospital exports it", _SITE),
    "site_gpu_utilisation_ratio": ("How busy the site's GPU is, 0 to 1; absent unless the hospital exports it", _SITE),
    "site_progress_ratio": ("How far the site is in the stage that it is in, 0 to 1", _SITE),
}
"""The description and label names of each gauge, by its name."""
_SITE_COUNTERS = {
    "received_bytes": "Bytes of updates received since this process started",
    "sent_bytes": "Bytes of models sent since this process started",
    "sites_lost": "Times the site was found silent or gone since this process started",
    "attaches": "Streams the site opened since this process started; each after the first is a reconnect",
}

Sample = tuple[str, tuple[str, ...], float]
"""Name of a metric, label values and value."""


class WatchedJob(Protocol):
    """The attributes of a running job from which the aggregator computes its Prometheus metrics."""

    state: JobState
    connections: Connections


def _host_samples(volume: Path, spool_nbytes: Callable[[], int], expires: Callable[[], datetime]) -> Iterator[Sample]:
    """Yield the samples for disk usage and certificate expiry, leaving out those that cannot be read."""
    with contextlib.suppress(OSError):
        yield "spool_bytes", (), spool_nbytes()
    with contextlib.suppress(OSError):
        usage = shutil.disk_usage(volume)
        yield "volume_free_bytes", (), usage.free
        yield "volume_size_bytes", (), usage.total
    yield "certificate_not_after_timestamp_seconds", (), expires().timestamp()


def _job_samples(job: WatchedJob) -> Iterator[Sample]:
    # Safe without a lock on the thread of a scrape: the state is immutable and replaced as a whole.
    state = job.state
    plan = state.plan
    yield "attempt", (), state.attempt
    yield "round", (), state.round
    yield "rounds", (), plan.rounds.count
    for phase in Phase:
        yield "state", (phase.value,), phase is state.phase
    if state.phase in (Phase.TRAINING, Phase.AGGREGATING, Phase.EVALUATING):
        yield "round_opened_timestamp_seconds", (), state.opened_at
    if state.phase is Phase.TRAINING and state.awaits_upgrade_since is None:
        counts_from = round_counts_from(state, job.connections.unavailable(state), job.connections.extensions(state))
        yield "round_deadline_timestamp_seconds", (), counts_from + plan.rounds.deadline_s
    yield "updates_arrived", (), len(state.delivered)
    yield "quorum", (), plan.rounds.quorum
    yield "secure_aggregation", (), plan.aggregation.is_secure
    yield from _score_samples(state)
    yield "score_direction", (), -1 if plan.evaluation.direction == "minimize" else 1
    if state.best_score is not None:
        yield "best_score", (plan.evaluation.metric,), state.best_score
    yield from _model_samples(state)
    states = [site_state(state, job.connections, name) for name in plan.sites]
    for each in SITE_STATES:
        yield "sites", (each,), states.count(each)
    for name, current in zip(plan.sites, states, strict=True):
        yield "site_state", (name, current), 1
        if name not in plan.quorum_sites:
            yield "site_external", (name,), 1
        yield from _connection_samples(name, job.connections.of(name))
        yield from _site_samples(name, state)
    yield from _label_samples(state)
    yield from _update_samples(state)


def _score_samples(state: JobState) -> Iterator[Sample]:
    plan = state.plan
    for each in state.headlines:
        yield "headline", (each.split, each.name), math.nan if each.value is None else each.value
    for metric, value in state.scores.items():
        yield "metric", (metric,), value
        yield "metric_name", (metric, true_name(metric, state.scores, has_mixed_scores=has_mixed_scores(plan))), 1
        selects = metric == plan.evaluation.metric
        if direction := plan.evaluation.direction if selects else direction_of(metric, plan.data.regions or ()):
            yield "metric_direction", (metric,), -1 if direction == "minimize" else 1


def _model_samples(state: JobState) -> Iterator[Sample]:
    sites = state.best_sites
    for name in (*sites.trained, *sites.missing):
        yield "model_has_site", (name,), name in sites.trained


def _label_samples(state: JobState) -> Iterator[Sample]:
    for name in state.plan.sites:
        if verdict := state.shown_verdict(name):
            yield "site_labels_doubtful", (name, verdict.code), verdict.code in SUSPECT


def _update_samples(state: JobState) -> Iterator[Sample]:
    for name, conduct in state.conducts.items():
        for verdict in conduct.verdicts:
            yield "site_unusual_rounds", (name, verdict.code), verdict.rounds
        part = state.sites[name].part
        if part is not None and part.measure is not None:
            yield "site_update_norm", (name,), part.measure.norm
            if part.measure.cosine is not None:
                yield "site_update_cosine", (name,), part.measure.cosine


def _connection_samples(name: str, connection: Connection) -> Iterator[Sample]:
    yield "site_connected", (name,), connection.away_since is None
    if connection.busy_since is not None:
        yield "site_waits_for_gpu", (name,), 1
    if connection.seen_at:
        yield "site_last_seen_timestamp_seconds", (name,), connection.seen_at
    yield "received_bytes", (name,), connection.bytes_up
    yield "sent_bytes", (name,), connection.bytes_down
    yield "sites_lost", (name,), connection.losses
    yield "attaches", (name,), connection.attaches
    progress = connection.progress  # read once: the event loop may replace it meanwhile
    if progress is not None and math.isfinite(progress.fraction):
        yield "site_progress_ratio", (name,), min(1.0, max(0.0, progress.fraction))
        if progress.throughput.HasField("cases_per_second") and 0 <= progress.throughput.cases_per_second < math.inf:
            yield "site_cases_per_second", (name,), progress.throughput.cases_per_second
        if progress.throughput.HasField("gpu_utilisation") and 0 <= progress.throughput.gpu_utilisation <= 1:
            yield "site_gpu_utilisation_ratio", (name,), progress.throughput.gpu_utilisation


def _site_samples(name: str, state: JobState) -> Iterator[Sample]:
    site = state.sites[name]
    if site.cases is not None:
        yield "site_samples", (name,), site.cases.training
        yield "site_skipped_cases", (name,), site.cases.skipped
    if site.metrics:
        yield "site_metric_round", (name,), site.evaluated_round
    exported = site.metrics.keys() & {*state.metric_names, *BY_PRESENCE, AUC_OF_RELEASED_CLASSES}
    for metric in most_important(exported, state.plan.evaluation.metric, IN_A_SCRAPE // len(state.sites)):
        mean = site.metrics[metric]
        if mean.count:
            yield "site_metric", (name, metric), mean.sum / mean.count
    part = site.part
    latest = state.latest.round if state.latest is not None else 0
    counted = part.update.round if part is not None else 0
    yield "site_round_lag", (name,), 0 if state.plan.is_external(name) else latest - counted
    if latest:
        yield "site_weight", (name,), part.share if part is not None and counted == latest else 0.0
    if part is None:
        return
    if math.isfinite(part.update.report.train_loss):
        yield "site_train_loss", (name,), part.update.report.train_loss
    for stage, seconds in stages_of(part.update, part.opened_at).items():
        yield "site_stage_seconds", (name, stage), seconds
    release = part.update.release
    if release is not None and release.epsilon > 0 and math.isfinite(release.spent_epsilon):
        # A gateway reports a total of 0 if an earlier update of the dataset left without a guarantee.
        yield "site_spent_epsilon", (name,), release.spent_epsilon or math.inf


def _round_samples(timer: RoundTimer) -> Iterator[Sample]:
    last = timer.last  # read once: the event loop may replace it meanwhile
    if last is None:
        return
    yield "last_round_seconds", (), last.seconds
    for name, shares in last.shares.items():
        yield "site_in_last_round", (name,), name in last.arrived
        for activity, share in shares.items():
            yield "site_round_share_ratio", (name, activity), share


class Metrics(Collector):
    """The aggregator's metrics, in `registry`."""

    def __init__(self, plan: Plan) -> None:
        labels = {"job_namespace": plan.job.namespace, "job_name": plan.job.name}
        self.registry: CollectorRegistry = LabelledRegistry(labels)
        build = Info(PREFIX + "build", "Version of the software", registry=self.registry)
        build.info({"version": version("fedward")})
        self._refusals = Counter(
            PREFIX + "refusals",
            "What was refused since this process started, by reason; no site where the caller is none of the job's",
            ["site", "reason"],
            registry=self.registry,
        )
        self.storage_full = Gauge(
            PREFIX + "storage_full", "1 while the last write found no space", registry=self.registry
        )
        self._updates = Counter(PREFIX + "updates", "Updates accepted", ["site"], registry=self.registry)
        self._rounds = Histogram(
            PREFIX + "round_duration_seconds",
            "Time from a round's opening to its model",
            buckets=SECONDS,
            registry=self.registry,
        )
        self._stages = Histogram(
            PREFIX + "stage_duration_seconds",
            "Time that a stage took: fetch, evaluate, train, filter and submit at a site; "
            "wait (from the first update to the last) and aggregate in a round",
            ["stage"],
            buckets=SECONDS,
            registry=self.registry,
        )
        # All series from the start: `increase()` misses the first event of a series that begins with it.
        for site in plan.sites:
            self._updates.labels(site)
        for stage in (*SITE_STAGES, "wait", "aggregate"):
            self._stages.labels(stage)
        self._plan = plan
        self._timer = RoundTimer()
        self._sources: list[Callable[[], Iterable[Sample]]] = [partial(_round_samples, self._timer)]
        self.registry.register(self)

    def watch_job(self, job: WatchedJob) -> None:
        """Report the current state of the job and of its sites at each Prometheus scrape."""
        self._sources.append(partial(_job_samples, job))

    def watch_host(self, volume: Path, spool_nbytes: Callable[[], int], expires: Callable[[], datetime]) -> None:
        """Report disk usage and the certificate's expiry at each scrape."""
        self._sources.append(partial(_host_samples, volume, spool_nbytes, expires))

    def describe(self) -> Iterator[GaugeMetricFamily | CounterMetricFamily]:
        for name, (text, labels) in _GAUGES.items():
            yield GaugeMetricFamily(PREFIX + name, text, labels=labels)
        for name, text in _SITE_COUNTERS.items():
            yield CounterMetricFamily(PREFIX + name, text, labels=_SITE)

    def collect(self) -> Iterator[GaugeMetricFamily | CounterMetricFamily]:
        families = {family.name: family for family in self.describe()}
        for source in self._sources:
            for name, labels, value in source():
                families[PREFIX + name].add_metric(labels, value)
        yield from families.values()

    def take(self, before: JobState, event: events.AnyEvent) -> None:
        """Update counters and histograms for a new or replayed event; `before` is the state in which it happened."""
        self._timer.take(before, event)
        if isinstance(event, events.UpdateArrived):
            self._updates.labels(event.site).inc()
        if not isinstance(event, events.ModelMade) or before.closed is None:
            return
        updates = [before.arrivals[site] for site in before.closed.counted]
        for update in updates:
            for stage, seconds in stages_of(update, before.opened_at).items():
                self._stages.labels(stage).observe(seconds)
        times = [update.own_end for update in updates]
        self._stages.labels("wait").observe(max(times, default=0) - min(times, default=0))
        self._stages.labels("aggregate").observe(event.seconds)
        self._rounds.observe(event.at - before.opened_at)

    def refused(self, site: str, reason: Reason) -> None:
        """Count a refusal; a site that is not in the plan is counted with an empty name."""
        self._refusals.labels(site if site in self._plan.sites else "", reason.value).inc()
        if reason is Reason.STORAGE_FULL:
            self.storage_full.set(1)
