"""A hub, its jobs and a hospital: the real exporters, journal state, status and ledger, without their processes."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from threading import Event
from types import SimpleNamespace

from tests.unit.operator.hub import factories
from tests.unit.operator.hub.simulated_hub import Api
from tests.unit.operator.site.conftest import policy, resource, site_job, stored
from tests.unit.server.aggregator_bench import update_arrived
from tests.unit.server.metrics.simulated_job import SimulatedJob

from fedward_node.gateway import metrics as gateway_metrics
from fedward_node.gateway.budgets.ledger import Ledger
from fedward_node.gateway.budgets.spending import show_spending
from fedward_node.gateway.integrity.policies import Policies
from fedward_operator import naming
from fedward_operator.hub.cache import HubCaches
from fedward_operator.hub.children import Owner
from fedward_operator.hub.planner import Planner
from fedward_operator.kube import kinds
from fedward_operator.kube.controller import Controller, Manager
from fedward_operator.metrics import Metrics, hub_samples, site_samples
from fedward_operator.site.audit import policy_facts
from fedward_operator.site.cache import SiteCaches
from fedward_operator.site.views import view_policy
from fedward_protocol.job_token import Budget, JobToken
from fedward_protocol.pki import Authority
from fedward_protocol.plan import JobIdentity, Plan
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events
from fedward_server.messages import job_status

SITES = factories.SITES
FEDERATION = "fed.example.org"
START = datetime(2026, 3, 1, 12, tzinfo=UTC)
LATER = START + timedelta(days=300)


def ignore(*_: object) -> None:
    pass


def operator_metrics(role: str, site: str | None = None) -> Metrics:
    """Return what every operator process exports."""
    metrics = Metrics(role, site)
    manager = Manager(None, SimpleNamespace(hold=None, is_leader=True))
    manager.watch(kinds.POD, SiteCaches(ignore, ignore, ignore).pods)
    manager.control(Controller("Job", metrics.reconciled), ignore)
    metrics.add(lambda: (each for each in manager.samples() if each[0] != "synced"))
    metrics.add(lambda: [("synced", (), True)])  # there is no API server to list
    metrics.reconciled("Job", "done")
    metrics.api_calls("hub")("apply", 200)
    return metrics


class Hub:
    """The hub's operator; `now` is in Unix seconds."""

    def __init__(self) -> None:
        self.now = START.timestamp()
        self.caches = HubCaches(ignore, ignore, ignore, lambda: START)
        for site in SITES:
            self.caches.sites.put(stored({"metadata": {"name": site}}))
            lease = {"namespace": naming.site_namespace(site), "name": naming.HEARTBEAT}
            self.caches.heartbeats.put(stored({"metadata": lease}))
        authority = SimpleNamespace(current=Authority.create(FEDERATION, START), ready=Event())
        authority.ready.set()
        self.metrics = operator_metrics("hub")
        self.metrics.add(lambda: hub_samples(self.caches, authority, START))


class Job(SimulatedJob):
    """A FederatedJob that the operator has planned, and its aggregator."""

    def __init__(self, hub: Hub, namespace: str, name: str, **spec: object) -> None:
        self._hub, self._spec = hub, factories.spec(**spec)
        self._reconciler = factories.SimulatedJob()
        created = datetime.fromtimestamp(hub.now, UTC)
        owner = Owner(namespace, name, f"{created:%Y%m%d%H%M%S}")
        self._metadata = {"namespace": namespace, "name": name, "uid": owner.uid}
        self._metadata["creationTimestamp"] = f"{created:%Y-%m-%dT%H:%M:%SZ}"
        api = Api()
        planned = asyncio.run(Planner(api, hub.caches, FEDERATION).ensure_plan(owner, self._spec, {}))
        assert api.writes, planned
        hub.caches.plans.put(stored(api.writes[0][1]))
        self.plan, self.now, self.history = Plan.parse(planned.text.encode()), hub.now, []
        self.restart()
        self.record(events.AttemptStarted, attempt=1, plan=self.plan.digest())
        self.record(events.ModelMade, model=self.model(0), seconds=0, shares={})

    def restart(self) -> None:
        super().restart()
        self.metrics.watch_host(Path(), lambda: 0, lambda: LATER)

    def train(self, *scores: dict[str, float], **changes: object) -> None:
        """Run a round in which each site reports these means of ten cases."""
        for site, means in zip(SITES, scores, strict=True):
            self.submit(site, {name: (10 * mean, 10) for name, mean in means.items()}, **changes)
        self.close()
        self.reconcile()

    def run_timed_round(self, seconds: float, **training_s: float) -> None:
        """Run a round in which each site fetches for 1 s, validates for 2 s, trains, and uploads for 4 s."""
        opened = self.state.opened_at
        trained = {site: opened + 3 + training_s[site] for site in sorted(training_s, key=training_s.get)}
        upload_starts = trained
        if self.plan.aggregation.is_secure:
            for site, at in trained.items():
                self.take(events.UpdateReady(at=at, site=site))
            begun = max(trained.values())
            self.take(events.SumBegun(at=begun, roster=events.Roster(members=tuple(sorted(trained)))))
            upload_starts = dict.fromkeys(trained, begun)
        for site, at in upload_starts.items():
            times = {"train_seconds": training_s[site], "waited_seconds": at - trained[site]}
            self.take(update_arrived(site, at=at + 4, round=self.state.round, **times))
        self.now = opened + seconds - 2
        self.close()
        self.reconcile()

    def take(self, event):
        """North reports mirrored masks with each update, and the updates of south are refused."""
        if isinstance(event, events.UpdateArrived) and event.site == "north":
            summaries = pb.Summaries(label_check={"cause": "MasksMirrored"}).SerializeToString()
            event = event.model_copy(update={"report": event.report.model_copy(update={"summaries": summaries})})
        if isinstance(event, events.ModelMade) and event.shares:
            measures = {site: events.Measure(norm=1, cosine=0.5, is_refused=site == "south") for site in event.shares}
            event = event.model_copy(update={"measures": measures})
        super().take(event)

    def queue(self, position: int) -> None:
        waiting = (factories.site_job(site, state="Waiting", reason="WaitingForTurn") for site in SITES)
        self.reconcile(site_jobs={each.site: replace(each, position=position) for each in waiting})

    def complete(self, *scores: dict[str, float]) -> None:
        for site, means in zip(SITES, scores, strict=True):
            metrics = {name: events.Mean(sum=10 * mean, count=10) for name, mean in means.items()}
            self.record(events.SiteEvaluated, site=site, round=self.state.round, metrics=metrics, seconds=1)
        self.record(events.JobCompleted, missing=())
        self.reconcile(aggregator=factories.aggregator(complete=True), pods=[])

    def fail(self, reason: str) -> None:
        self.record(events.JobFailed, reason=reason, message="")
        self.reconcile(aggregator=factories.aggregator(failed=("PodFailurePolicy", "exit code 3")), pods=[])

    def reconcile(self, **changes: object) -> None:
        """Write the status that the operator derives from the aggregator's."""
        facts = {
            "spec": self._spec,
            "aggregator": factories.aggregator(),
            "pods": [factories.pod()],
            "site_jobs": factories.site_jobs(),
            "progress": job_status(self.state, self.connections, self.now),
        }
        status = self._reconciler.after(60, **facts | changes).status
        spec = self._spec.model_dump(mode="json", by_alias=True, exclude_unset=True)
        self._hub.caches.jobs.put(stored({"metadata": self._metadata, "spec": spec, "status": status}))


class Hospital:
    """The operator and gateway of the site north."""

    def __init__(self, state: Path, hub: Hub, **settings: object) -> None:
        self._state, self._hub = state, hub
        self.policy = policy(**settings)
        self.ledger = Ledger(state / "ledger.db")
        self._policies = Policies(state)
        self._policies.record(policy_facts([view_policy(resource("north", self.policy))], []), ignore)
        self._caches = SiteCaches(ignore, ignore, ignore)
        self.operator = operator_metrics("site", "north")
        self.operator.add(lambda: site_samples(self._caches, self.policy, {"brats": 70}, True, LATER))
        self.restart_gateway()

    def restart_gateway(self) -> None:
        self.gateway = gateway_metrics.Metrics("north", lambda: self._hub.now)
        self.gateway.watch_ledger(lambda: show_spending(self.ledger, self._policies.budgets(), self.gateway))
        self.gateway.ledger_entries.set_function(self.ledger.count_releases)
        self.gateway.watch_volumes({"state": self._state})
        self.gateway.watch_certificate(lambda: LATER)

    def set_status(self, **status: object) -> None:
        """Set that of its part in the job research/brain."""
        self._caches.site_jobs.put(resource("brain", site_job()) | {"status": status})

    def admit(self, job: JobIdentity, dataset: str) -> JobToken:
        """Return the token with which a trainer has called the gateway."""
        privacy = self.policy.for_dataset(dataset).privacy
        return JobToken(
            token_id="token-1",
            federation=FEDERATION,
            job=job,
            attempt=1,
            site="north",
            dataset=dataset,
            plan_digest="d" * 64,
            aggregator="hub.example:443",
            aggregator_name=f"{job.name}.{job.namespace}.{FEDERATION}",
            budget=privacy.budget and Budget(epsilon=privacy.budget.epsilon, delta=privacy.budget.delta),
            patient_budget=privacy.patient_budget,
            same_patients=self.policy.same_patients(dataset),
            not_before=START,
            expires=LATER,
        )
