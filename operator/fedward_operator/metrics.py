"""Prometheus metrics `fedward_operator_*`. Gauges are computed when they are scraped."""

from __future__ import annotations

import collections
import math
from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import datetime
from importlib.metadata import version
from typing import TYPE_CHECKING, Literal

from prometheus_client import Counter, Histogram, Info
from prometheus_client.core import GaugeMetricFamily
from prometheus_client.registry import Collector

from fedward_operator import conditions, naming, reasons
from fedward_operator.api.job import COUNTS
from fedward_operator.api.typed_dicts import FederatedJobDict
from fedward_operator.waiting import has_failed_probe
from fedward_protocol.probes import LabelledRegistry

if TYPE_CHECKING:
    from fedward_operator.api.policy import SitePolicySpec
    from fedward_operator.hub.cache import HubCaches
    from fedward_operator.hub.certificates import HubAuthority
    from fedward_operator.kube.client import CountCall
    from fedward_operator.site.cache import SiteCaches

_PREFIX = "fedward_operator_"
_JOB = ("job_namespace", "job_name")
_MAX_JOBS, _MAX_SITES = 2000, 1800
"""The most jobs, and the most sites of jobs, in one scrape. A job's aggregator exports all of its sites."""

Gauges = Mapping[str, tuple[str, tuple[str, ...]]]
"""The description and label names of each gauge, by its name."""

_PROCESS: Gauges = {
    "queue_depth": ("Objects that wait to be reconciled", ("kind",)),
    "queue_age_seconds": ("Age of the oldest change that is not reconciled", ("kind",)),
    "objects_cached": ("Objects in the caches", ("kind",)),
    "leading": ("1 for the replica that holds the Lease", ()),
    "synced": ("1 once all caches are filled", ()),
}
_HUB: Gauges = {
    "job_state": ("1 for the current state of a job", (*_JOB, "state")),
    "job_queue_position": ("A job's worst place in the queue of a site, while it waits for a slot", _JOB),
    "job_round": ("The open round", _JOB),
    "job_rounds": ("Rounds requested", _JOB),
    "job_created_timestamp_seconds": ("Creation time of a job", _JOB),
    "job_attempt": ("How often a job has been started", _JOB),
    "job_aggregator_failures": ("Failed pods of a job's aggregator since the last start", _JOB),
    "job_condition": ("1 for each condition of a job that is true", (*_JOB, "condition", "reason")),
    "job_tracked": ("1 while a job is logged to its MLflow server, 0 while that fails", _JOB),
    "job_sites_wanted": ("Sites in a job's plan", _JOB),
    "job_sites_ready": ("Sites that take part or have finished", _JOB),
    "job_score": ("Score of the last model that all sites evaluated", (*_JOB, "metric")),
    "job_evaluated_round": ("Round of that model; 0 is the initial one", _JOB),
    "job_metric": ("Mean over the validation cases of all sites, of that model", (*_JOB, "metric")),
    "job_metric_direction": (
        "1 if a higher value is better, -1 if a lower one is; absent if unknown",
        (*_JOB, "metric"),
    ),
    "job_metric_name": ("1 for the name that states what a metric covers", (*_JOB, "metric", "name")),
    "job_site_metric": (
        "Mean over a site's validation cases, of the last model it evaluated",
        (*_JOB, "site", "metric"),
    ),
    "job_site_labels_doubtful": (
        "1 if the check of labels points at the site, 0 for any other verdict; absent before the check",
        (*_JOB, "site", "reason"),
    ),
    "job_model_round": ("Round of the best checkpoint so far; of the last one if no metric selects", _JOB),
    "job_model_score": ("Score of that model", (*_JOB, "metric")),
    "job_headline": (
        "That model's main figure in the split validation, test or external; NaN if sites have withheld it",
        (*_JOB, "split", "name"),
    ),
    "job_model_has_site": ("1 if that model was made in a round with the site, 0 if not", (*_JOB, "site")),
    "job_planned_epsilon": (
        "ε of a training or held-out patient after all planned rounds; infinite without noise, NaN if it depends on "
        "the site; absent if the job's plan has no recorded loss",
        (*_JOB, "unit", "caveat"),
    ),
    "job_site_state": ("1 for the current state of a site in a running job", (*_JOB, "site", "state")),
    "job_site_round": ("The last round of a site in a running job", (*_JOB, "site")),
    "site_connected": ("1 for a connected site", ("site",)),
    "site_last_seen_timestamp_seconds": ("Time of a site's last heartbeat", ("site",)),
    "site_gpus": ("GPUs that a site allocates to one job", ("site",)),
    "site_revoked": ("1 for a revoked site", ("site",)),
    "authority_not_after_timestamp_seconds": ("Expiry of the federation's CA certificate", ()),
    "authority_not_before_timestamp_seconds": ("Start of the validity of the federation's CA certificate", ()),
}
_SITE: Gauges = {
    "hub_connected": ("1 while the hub accepts the site's heartbeats", ()),
    "membership_not_after_timestamp_seconds": ("Expiry of the site's certificate", ()),
    "site_job_state": ("1 for the current state of the site's part in a job", (*_JOB, "state")),
    "site_job_reason": (
        "1 for the reason of that state, such as ApprovalPending; site_job is the name of the SiteJob",
        (*_JOB, "site_job", "state", "reason"),
    ),
    "site_job_queue_position": ("A job's place among those that wait for a slot", _JOB),
    "policy_ready": ("1 if there is exactly one valid SitePolicy", ()),
    "policy_budget_epsilon": (
        "Privacy budget of a dataset in the policy; infinite without limit",
        ("dataset", "unit"),
    ),
    "dataset_cases": ("Cases found by the last inspection of a dataset", ("dataset",)),
    "gpus_allowed": ("GPUs that the policy allows for all trainers together", ()),
    "gpus_used": ("GPUs that trainers use", ()),
}

Sample = tuple[str, tuple[str, ...], float]
"""Name of a gauge, label values and value."""
Source = Callable[[], Iterable[Sample]]
"""A function that returns samples. It is called for each scrape, from another thread."""


class Metrics(Collector):
    """The metrics of one process."""

    def __init__(self, role: Literal["hub", "site"], site: str | None = None) -> None:
        self.registry = LabelledRegistry({} if site is None else {"site": site})
        self._gauges = {**_PROCESS, **(_HUB if role == "hub" else _SITE)}
        self._sources: list[Source] = []
        registry = self.registry
        self._reconciles = Counter(f"{_PREFIX}reconciles", "Reconciliations", ["kind", "result"], registry=registry)
        text = "Calls to the API server of the hub or the site by HTTP status; 0 is no answer"
        self._api_calls = Counter(f"{_PREFIX}api_calls", text, ["server", "verb", "code"], registry=registry)
        self._seconds = Histogram(
            f"{_PREFIX}reconcile_seconds",
            "Duration of a reconciliation",
            ["kind"],
            buckets=(0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1, 5, 30),
            registry=registry,
        )
        self._restarts = Counter(
            f"{_PREFIX}watch_restarts", "Watches started again after an error", ["kind", "cause"], registry=registry
        )
        build = Info(f"{_PREFIX}build", "Version and role", registry=registry)
        build.info({"version": version("fedward"), "role": role})
        registry.register(self)

    def add(self, source: Source) -> None:
        self._sources.append(source)

    def reconciled(self, kind: str, result: str) -> None:
        self._reconciles.labels(kind, result).inc()

    def timed(self, kind: str, seconds: float) -> None:
        self._seconds.labels(kind).observe(seconds)

    def watch_restarted(self, plural: str, cause: str) -> None:
        self._restarts.labels(plural, cause).inc()

    def api_calls(self, server: Literal["hub", "site"]) -> CountCall:
        """Return a function that counts the calls to one API server."""
        return lambda verb, code: self._api_calls.labels(server, verb, str(code)).inc()

    def describe(self) -> Iterator[GaugeMetricFamily]:
        for name, (text, labels) in self._gauges.items():
            yield GaugeMetricFamily(_PREFIX + name, text, labels=labels)

    def collect(self) -> Iterator[GaugeMetricFamily]:
        families = dict(zip(self._gauges, self.describe(), strict=True))
        for source in self._sources:
            for name, labels, value in source():
                families[name].add_metric(labels, value)
        yield from families.values()


def hub_samples(caches: HubCaches, authority: HubAuthority, now: datetime) -> Iterator[Sample]:
    from fedward_operator.hub.results import Results  # a process loads only its own role

    if authority.ready.is_set():
        yield "authority_not_after_timestamp_seconds", (), authority.current.ends.timestamp()
        yield "authority_not_before_timestamp_seconds", (), authority.current.begins.timestamp()
    # An earlier attempt's Job may still be terminating.
    aggregators = {each.owner: each for each in sorted(caches.aggregators.values(), key=lambda each: each.attempt)}
    unhealthy = {event.pod for event in caches.pod_events.values() if has_failed_probe([event])}
    pods = (pod for pod in caches.pods.values() if (pod.job[0], pod.name) not in unhealthy)
    lost = collections.Counter(pod.controller for pod in pods if pod.lost_with_node)
    # A Job ignores evictions, so a pod that keeps exhausting its node would otherwise restart unnoticed.
    evicted = collections.Counter(pod.controller for pod in caches.pods.values() if pod.exhausted_node)
    nsites = 0
    results = Results(caches)
    # The most recently changed jobs are last in the cache.
    for view in caches.jobs.values()[: -_MAX_JOBS - 1 : -1]:
        job = view.read()
        yield from _job_samples(view.key, job)
        yield from results.samples(view, job)
        if (aggregator := aggregators.get(view.uid)) is not None:
            failures = max(aggregator.failures - lost[aggregator.uid], evicted[aggregator.uid])
            yield "job_aggregator_failures", view.key, failures
        found = job["status"].get("conditions") or ()
        if conditions.find_outcome(found) is not None:
            continue
        sites = job["status"].get("sites") or ()
        nsites += len(sites)
        if nsites <= _MAX_SITES:
            yield from (("job_site_state", (*view.key, site["name"], site["state"]), 1) for site in sites)
            yield from (("job_site_round", (*view.key, site["name"]), site.get("round", 0)) for site in sites)
    for site in caches.sites.values():
        label = (site.name,)
        heartbeat = caches.heartbeats.get((naming.site_namespace(site.name), naming.HEARTBEAT))
        yield "site_connected", label, site.is_connected(heartbeat, now)
        yield "site_revoked", label, site.revoked
        seen = heartbeat.renewed_at if heartbeat else conditions.read_time(site.status.get("lastSeen"))
        if seen is not None:
            yield "site_last_seen_timestamp_seconds", label, seen.timestamp()
        if heartbeat is not None:
            yield "site_gpus", label, heartbeat.offer.gpus


def _job_samples(key: tuple[str, str], job: FederatedJobDict) -> Iterator[Sample]:
    status = job["status"]
    sites, found = status.get("sites") or (), status.get("conditions") or ()
    yield "job_state", (*key, status.get("state", reasons.PENDING)), 1
    yield "job_round", key, status.get("round", 0)
    yield "job_rounds", key, job["spec"].get("rounds", {}).get("count", job["status"].get("rounds", 0))
    yield "job_attempt", key, status.get("attempt", 0)
    yield "job_sites_wanted", key, len(sites)
    yield "job_sites_ready", key, sum(site["state"] in COUNTS for site in sites)
    if created := conditions.read_time(job["metadata"].get("creationTimestamp")):
        yield "job_created_timestamp_seconds", key, created.timestamp()
    if "queuePosition" in status:
        yield "job_queue_position", key, status["queuePosition"]
    for each in found:
        if each["status"] == "True":
            yield "job_condition", (*key, each["type"], each["reason"]), 1
        # A hub without trackers is no problem of the job.
        if each["type"] == "Tracked" and each["status"] != "Unknown" and each["reason"] != reasons.HUB_DOES_NOT_TRACK:
            yield "job_tracked", key, each["status"] == "True"


def _budget_samples(policy: SitePolicySpec) -> Iterator[Sample]:
    for dataset in policy.datasets:
        privacy = policy.for_dataset(dataset.name).privacy
        for unit, budget in (("update", privacy.budget), ("patient", privacy.patient_budget)):
            epsilon = budget.epsilon if budget else None
            yield "policy_budget_epsilon", (dataset.name, unit), math.inf if epsilon is None else epsilon


def site_samples(
    caches: SiteCaches,
    policy: SitePolicySpec | None,
    cases: Mapping[str, int],
    is_connected: bool,
    certificate_expires: datetime | None,
) -> Iterator[Sample]:
    yield "policy_ready", (), policy is not None
    if policy is not None:
        yield from _budget_samples(policy)
    for part in caches.site_jobs.values()[-_MAX_JOBS:]:
        if part.kept_from:
            continue  # it is no job, and a job may have the same labels
        key = part.spec["job"]["namespace"], part.spec["job"]["name"]
        state = part.status.get("state", reasons.PENDING)
        yield "site_job_state", (*key, state), 1
        running = conditions.find(part.status.get("conditions") or (), "Running")
        yield "site_job_reason", (*key, part.name, state, running["reason"] if running else state), 1
        if "queuePosition" in part.status:
            yield "site_job_queue_position", key, part.status["queuePosition"]
    for dataset, count in cases.items():
        yield "dataset_cases", (dataset,), count
    yield "gpus_allowed", (), policy.gpus.count * policy.concurrency if policy and policy.gpus else 0
    active = (job for job in caches.trainers.values() if not (job.complete or job.failed or job.deleting))
    yield "gpus_used", (), sum(job.gpus for job in active)
    yield "hub_connected", (), is_connected
    if certificate_expires is not None:
        yield "membership_not_after_timestamp_seconds", (), certificate_expires.timestamp()
