"""The operators' own exporters, for a job that trains and one that waits. A local run has no operators."""

from __future__ import annotations

from datetime import UTC, datetime
from threading import Event
from types import SimpleNamespace

from prometheus_client import generate_latest
from tests.unit.operator.hub import factories
from tests.unit.operator.site.conftest import policy, resource, site_job, stored

from fedward_operator import naming
from fedward_operator.hub.cache import HubCaches
from fedward_operator.kube import kinds
from fedward_operator.kube.controller import Controller, Manager
from fedward_operator.metrics import Metrics, hub_samples, site_samples
from fedward_operator.site.cache import SiteCaches
from fedward_protocol.pki import Authority


def ignore(*_: object) -> None:
    pass


def page(metrics: Metrics, kind: str) -> str:
    """Add what every operator process exports, and return its /metrics."""
    manager = Manager(None, SimpleNamespace(hold=None, is_leader=True))
    manager.watch(kinds.POD, SiteCaches(ignore, ignore, ignore).pods)
    manager.control(Controller(kind, metrics.reconciled), ignore)
    metrics.add(manager.samples)
    for result, code in (("done", 200), ("refused", 403)):
        metrics.reconciled(kind, result)
        metrics.api_calls("hub")("apply", code)
    metrics.timed(kind, 0.002)
    metrics.watch_restarted("pods", "expired")
    return generate_latest(metrics.registry).decode()


def hub_page() -> str:
    now = datetime.now(UTC)
    caches = HubCaches(ignore, ignore, ignore, lambda: now)
    training = factories.SimulatedJob().started().after(60, progress=factories.progress(metrics={"dice": 0.7})).status
    for name, status in (("brain", training), ("next", training | {"state": "WaitingForTurn", "queuePosition": 1})):
        caches.jobs.put(stored({"metadata": {"namespace": "research", "name": name}, "spec": {}, "status": status}))
    aggregator = {"namespace": "research", "name": "brain-aggregator-1", "labels": {naming.LABEL_UID: "uid-brain"}}
    caches.aggregators.put(stored({"metadata": aggregator, "status": {"failed": 2}}))  # raises an alert at once
    caches.sites.put(stored({"metadata": {"name": "north"}}))
    caches.heartbeats.put(stored({"metadata": {"namespace": naming.site_namespace("north"), "name": naming.HEARTBEAT}}))
    authority = SimpleNamespace(current=Authority.create("fed.example.org", now), ready=Event())
    authority.ready.set()
    metrics = Metrics("hub")
    metrics.add(lambda: hub_samples(caches, authority, now))
    return page(metrics, "FederatedJob")


def site_page() -> str:
    caches = SiteCaches(ignore, ignore, ignore)
    caches.site_jobs.put(resource("brain", site_job()) | {"status": {"state": "Waiting", "queuePosition": 1}})
    metrics = Metrics("site", "north")
    metrics.add(lambda: site_samples(caches, policy(gpus={"count": 1}), {"brats": 70}, True, datetime.now(UTC)))
    return page(metrics, "SiteJob")
