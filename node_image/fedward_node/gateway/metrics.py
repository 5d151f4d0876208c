"""Prometheus metrics of the gateway and of the trainers behind it."""

from __future__ import annotations

import importlib.metadata
import math
import shutil
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path

from prometheus_client import Counter, Gauge, Histogram, Info, Metric
from prometheus_client.registry import Collector

from fedward_node.gateway.limits import egress
from fedward_protocol.plan import MOST_METRICS, JobIdentity, first_names
from fedward_protocol.probes import LabelledRegistry
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.scores.estimates.roc import auc_of_released_classes
from fedward_protocol.scores.shown_metrics import AUC_OF_RELEASED_CLASSES
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.site_events import DatasetBudgets
from fedward_protocol.wire import federation_pb2 as pb

JOB = ("job_namespace", "job_name")
RECONNECT_S = 15.0
"""How long a trainer without a stream still counts as attending. It usually reconnects within 5 s."""


class _BeforeScrape(Collector):
    """Calls a function before the metrics that are registered after it are read."""

    def __init__(self) -> None:
        self.call: Callable[[], None] = lambda: None

    def describe(self) -> list[Metric]:
        return []

    def collect(self) -> list[Metric]:
        self.call()
        return []


class Metrics:
    """The gateway's metrics; `registry` contains them.

    Args:
        site: label of each sample.
        now: the wall clock, Unix seconds.
    """

    def __init__(self, site: str, now: Callable[[], float] = time.time) -> None:
        self.registry = registry = LabelledRegistry({"site": site})
        self.now = now
        self._jobs: dict[tuple[str, str], JobMetrics] = {}

        def gauge(name: str, meaning: str, *labels: str) -> Gauge:
            return Gauge(f"fedward_{name}", meaning, labels, registry=registry)

        def counter(name: str, meaning: str, *labels: str) -> Counter:
            return Counter(f"fedward_{name}", meaning, labels, registry=registry)

        # By job.
        self.attending = gauge("gateway_attending", "1 while a trainer of the job attends", *JOB)
        self.relayed = gauge("gateway_hub_connected", "1 while its stream is relayed to the job's aggregator", *JOB)
        self.bytes = counter("gateway_bytes_total", "Bytes relayed: models down, updates up", *JOB, "direction")
        self.released = counter("gateway_released_total", "Updates sent; a repeated one counts again", *JOB)
        self.evaluations = counter("gateway_evaluations_total", "Evaluations sent", *JOB)
        self.refusals = counter(
            "gateway_refusals_total",
            "What the gateway or the hub refused; without a job if the job token was not valid",
            *JOB,
            "reason",
        )
        self.round = gauge("trainer_round", "Round that the trainer works for, or did last", *JOB)
        self.stage = gauge(
            "trainer_stage",
            "1 for the stage that the trainer is in; gpu-busy is a wait for the GPU's memory",
            *JOB,
            "stage",
        )
        self.stage_seconds = counter(
            "trainer_stage_seconds_total",
            "Time of a connected trainer by stage; load is training's wait for data",
            *JOB,
            "stage",
        )
        self.progress = gauge("trainer_progress_ratio", "Part of the stage that is done", *JOB)
        self.loss = gauge("trainer_loss", "Training loss of the last step", *JOB)
        self.metric = gauge("trainer_metric", "Mean over the site's held-out cases", *JOB, "metric")
        self.score = gauge(
            "trainer_score",
            "The one of these that chooses the best model; with a withheld class, the AUC of the released ones",
            *JOB,
            "metric",
        )
        self.speed = gauge("trainer_cases_per_second", "Training cases per second over the last minute", *JOB)
        self.data_wait = gauge(
            "trainer_data_wait_ratio", "Share of the last minute's training time spent waiting for data", *JOB
        )
        self.gpu_memory_used = gauge("trainer_gpu_memory_used_bytes", "Memory in use on the trainer's GPU", *JOB)
        self.gpu_memory_size = gauge("trainer_gpu_memory_size_bytes", "Memory of the trainer's GPU", *JOB)
        self.gpu_utilisation = gauge(
            "trainer_gpu_utilisation_ratio", "Share of time that the trainer's GPU was busy", *JOB
        )
        self.amp_scale = gauge(
            "trainer_amp_scale", "Factor on the losses in mixed precision; absent where nothing is scaled", *JOB
        )
        self.cases = counter("trainer_cases_total", "Training cases processed", *JOB)
        self.seen = gauge("trainer_last_heard_timestamp_seconds", "When the trainer sent its last message", *JOB)
        # Of the gateway itself.
        self.filter_seconds = Histogram(
            "fedward_gateway_filter_seconds",
            "Time to filter and encode an update",
            buckets=(0.1, 0.3, 1, 3, 10, 30, 100),
            registry=registry,
        )
        self.audit_entries = counter("gateway_audit_entries_total", "Records written to the audit log for jobs")
        self._failed_calls = counter(
            "gateway_calls_failed_total", "Calls to the hub that failed; trainers repeat them", "call"
        )
        for call in ("Attend", "FetchModel", "SubmitUpdate"):
            self._failed_calls.labels(call)
        self._read_ledger = _BeforeScrape()
        registry.register(self._read_ledger)
        self._unbounded = gauge(
            "gateway_unbounded", "1 once an update of a dataset has left without noise for this unit", "dataset", "unit"
        )
        self._spent = gauge(
            "gateway_spent_epsilon",
            "Privacy loss of a dataset by what is protected, update or patient; absent without guarantee",
            *("dataset", "unit"),
        )
        self._budget = gauge(
            "gateway_budget_epsilon",
            "Privacy budget of a dataset in the last recorded policy, likewise; absent without limit",
            *("dataset", "unit"),
        )
        self.ledger_entries = gauge(
            "gateway_ledger_entries", "Charges in the privacy ledger; falls only if it is replaced"
        )
        self.uncharged = gauge("gateway_uncharged_rounds", "Rounds that the audit log has and the ledger lacks")
        self.closed = gauge("gateway_closed", "1 while nothing leaves because of the audit log or a restore")
        self._free = gauge("gateway_volume_free_bytes", "Free space of a volume", "volume")
        self._size = gauge("gateway_volume_size_bytes", "Size of a volume", "volume")
        self._expiry = gauge("gateway_certificate_not_after_timestamp_seconds", "When the site's certificate expires")
        Info("fedward_gateway_build", "Version of the software", registry=registry).info(
            {"version": importlib.metadata.version("fedward")}
        )

    def of(self, job: JobIdentity) -> JobMetrics:
        """Return a job's metrics."""
        key = (job.namespace, job.name)
        if key not in self._jobs:
            self._jobs[key] = JobMetrics(self, key)
        return self._jobs[key]

    def sweep(self, jobs: Collection[JobIdentity]) -> None:
        """Remove the metrics of each job that is not in `jobs` and has no connected trainer."""
        kept = {(job.namespace, job.name) for job in jobs}
        for key in [key for key, job in self._jobs.items() if key not in kept and not job.streams]:
            del self._jobs[key]
            for family in vars(self).values():
                if isinstance(family, Gauge | Counter) and family._labelnames[:2] == JOB:
                    family.remove_by_labels(dict(zip(JOB, key, strict=True)))

    def refused(self, job: JobIdentity | None, reason: Reason) -> None:
        """Count a refusal; `job` is None if its token was not valid, so that callers cannot create series."""
        if job is not None:
            self.of(job)  # so that `sweep` finds it
        self.refusals.labels(*((job.namespace, job.name) if job else ("", "")), reason.value).inc()

    def call_failed(self, call: str) -> None:
        """Count a failed call to the hub."""
        self._failed_calls.labels(call).inc()

    def show_budget(self, dataset: str, budgets: DatasetBudgets) -> None:
        """Set the Prometheus gauges for a dataset's two ε budgets: one for whole updates, and one for a patient."""
        for unit, budget in (("update", budgets.budget), ("patient", budgets.patient_budget)):
            _show(self._budget, dataset, unit, budget.epsilon if budget else None)

    def show_spent(self, dataset: str, epsilon: float | None, patient_epsilon: float | None) -> None:
        """Set the Prometheus gauges for the ε that a dataset has spent.

        `epsilon` comes from the gateway's filters and protects whole updates; `patient_epsilon` protects one patient.
        None means that an update was sent without that kind of guarantee, so the loss has no bound.
        """
        for unit, spent in (("update", epsilon), ("patient", patient_epsilon)):
            _show(self._spent, dataset, unit, spent)
            self._unbounded.labels(dataset, unit).set(spent is None)

    def watch_ledger(self, show: Callable[[], None]) -> None:
        """Register `show`, which updates the privacy-loss gauges from the ledger, to be called before each scrape.

        If it raises a RefusedError, those gauges are cleared.
        """

        def show_or_clear() -> None:
            self._budget.clear()  # a dataset may have left the policy
            try:
                show()
            except RefusedError:  # the other metrics must still show a broken disk
                self._spent.clear()
                self._unbounded.clear()

        self._read_ledger.call = show_or_clear

    def watch_volumes(self, folders: Mapping[str, Path]) -> None:
        """Publish the free and total bytes of each folder's volume as Prometheus gauges, labelled with its key."""
        for name, folder in folders.items():
            if folder.is_dir():
                self._free.labels(name).set_function(lambda folder=folder: _disk_usage(folder)[2])  # type: ignore[misc]
                self._size.labels(name).set_function(lambda folder=folder: _disk_usage(folder)[0])  # type: ignore[misc]

    def watch_certificate(self, expires: Callable[[], datetime]) -> None:
        """Show when the certificate expires, which changes as it is renewed."""
        self._expiry.set_function(lambda: expires().timestamp())


class JobMetrics:
    """The gateway's Prometheus metrics for one job and its trainer.

    Attributes:
        of_gateway: the metrics of the whole gateway.
        streams: the number of the trainer's open gRPC streams; two while a broken one is cleaned up.
        score: the metric by which the job chooses the best model.
        most_metrics: the most evaluation metrics, such as Dice, that get a Prometheus series.
    """

    def __init__(self, metrics: Metrics, key: tuple[str, str]) -> None:
        self.of_gateway, self._key = metrics, key
        self._seen_at = metrics.now()
        self._metric_names: frozenset[str] = frozenset()
        self._cases = 0
        self._last_stage: tuple[str, float] | None = None
        self._awaited_sums = 0
        self.streams = 0
        self.score = ""
        self.most_metrics = MOST_METRICS
        self.up, self.down = metrics.bytes.labels(*key, "up"), metrics.bytes.labels(*key, "down")
        self.released, self.evaluations = metrics.released.labels(*key), metrics.evaluations.labels(*key)
        self._relayed = metrics.relayed.labels(*key)
        metrics.attending.labels(*key).set_function(
            lambda: self.streams > 0 or metrics.now() - self._seen_at < RECONNECT_S
        )
        metrics.seen.labels(*key).set_function(lambda: self._seen_at)

    def seen(self) -> None:
        """Record that the trainer sent something."""
        self._seen_at = self.of_gateway.now()

    @contextmanager
    def attending(self) -> Iterator[None]:
        """Count a trainer's stream as open during the `with` block."""
        self.streams += 1
        try:
            yield
        finally:
            self.streams -= 1
            self._last_stage = None

    @contextmanager
    def relayed(self) -> Iterator[None]:
        """Count one trainer's gRPC stream as connected through to the hub during the `with` block."""
        with self._relayed.track_inprogress():
            yield

    @contextmanager
    def awaiting_sum(self) -> Iterator[None]:
        """Count the stage "submit" as "wait" during the `with` block, in which an update waits for the other sites.

        The trainer cannot tell that wait from the upload, because its call lasts until the secure sum has ended.
        """
        self._count_submission()
        self._awaited_sums += 1
        try:
            yield
        finally:
            self._count_submission()
            self._awaited_sums -= 1

    def _count_submission(self) -> None:
        if self._last_stage is not None and self._last_stage[0] == "submit":
            self._count_time("submit", 0.0)

    def _true_stage(self, reported: str) -> str:
        return "wait" if reported == "submit" and self._awaited_sums else reported

    def show_progress(self, progress: pb.Progress) -> None:
        """Update the trainer's Prometheus metrics from a progress report that the gateway has already validated."""
        metrics, key = self.of_gateway, self._key
        if progress.round:  # 0 while the trainer waits
            metrics.round.labels(*key).set(progress.round)
        metrics.stage.remove_by_labels(dict(zip(JOB, key, strict=True)))
        stage = "gpu-busy" if progress.waits_for_gpu else progress.stage
        metrics.stage.labels(*key, self._true_stage(stage)).set(1)
        metrics.progress.labels(*key).set(progress.fraction)
        if math.isfinite(progress.loss):
            metrics.loss.labels(*key).set(progress.loss)
        throughput = egress.throughput(progress.throughput)
        self._count_time(stage, throughput.data_wait_ratio)
        if throughput.cases:
            # A restarted trainer counts from 0.
            metrics.cases.labels(*key).inc(
                throughput.cases - self._cases if throughput.cases >= self._cases else throughput.cases
            )
            self._cases = throughput.cases
        gauges = {
            "cases_per_second": metrics.speed,
            "data_wait_ratio": metrics.data_wait,
            "gpu_memory_used": metrics.gpu_memory_used,
            "gpu_memory_size": metrics.gpu_memory_size,
            "gpu_utilisation": metrics.gpu_utilisation,
            "amp_scale": metrics.amp_scale,
        }
        measured = {field.name: value for field, value in throughput.ListFields()}
        for name, gauge in gauges.items():
            if name in measured:
                gauge.labels(*key).set(measured[name])
            else:
                gauge.remove_by_labels(dict(zip(JOB, key, strict=True)))

    def _count_time(self, stage: str, data_wait_ratio: float) -> None:
        """Add the time since the trainer's previous progress report to the counter of the stage that it was in then.

        The share of training time that was spent waiting for data counts as the stage "load". Trainers report as soon
        as their stage changes, and with each heartbeat.
        """
        now = self.of_gateway.now()
        before, since = self._last_stage or (stage, now)
        self._last_stage = (stage, now)
        seconds = max(0.0, now - since)
        if before == "train":
            self.of_gateway.stage_seconds.labels(*self._key, "load").inc(seconds * data_wait_ratio)
            seconds *= 1 - data_wait_ratio
        self.of_gateway.stage_seconds.labels(*self._key, self._true_stage(before)).inc(seconds)

    def show_evaluation(self, sent: pb.Evaluation | pb.UpdateReport) -> None:
        """Publish the mean scores of an evaluation that is sent to the hub as Prometheus gauges.

        To limit the number of series, only the first `most_metrics` metric names that the job has used get one.
        """
        means = {name: mean.sum / mean.count for name, mean in sent.metrics.items() if mean.count}
        if not sent.metrics:
            auc = auc_of_released_classes(Summaries.read(sent.summaries).histograms)
            if auc is None:
                return
            means = {AUC_OF_RELEASED_CLASSES: auc}
        self._metric_names = first_names(self._metric_names, means, self.most_metrics)
        for family in (self.of_gateway.metric, self.of_gateway.score):
            family.remove_by_labels(dict(zip(JOB, self._key, strict=True)))
        for name in self._metric_names & means.keys():
            self.of_gateway.metric.labels(*self._key, name).set(means[name])
            if name in (self.score, AUC_OF_RELEASED_CLASSES):
                self.of_gateway.score.labels(*self._key, name).set(means[name])


def _show(gauge: Gauge, dataset: str, unit: str, value: float | None) -> None:
    if value is None:
        gauge.remove_by_labels({"dataset": dataset, "unit": unit})
    else:
        gauge.labels(dataset, unit).set(value)


def _disk_usage(folder: Path) -> tuple[float, float, float]:
    """Return total, used and free bytes; NaN if the volume is missing, which /readyz reports."""
    try:
        return shutil.disk_usage(folder)
    except OSError:
        return math.nan, math.nan, math.nan
