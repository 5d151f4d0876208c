"""A simulated job without I/O, and its metrics."""

from prometheus_client import generate_latest
from prometheus_client.parser import text_string_to_metric_families
from tests.unit.server.aggregator_bench import PLAN, update_arrived

from fedward_protocol.plan import Evaluation, FedAvg, Rounds
from fedward_server import events
from fedward_server.connections import Connections
from fedward_server.metrics import Metrics
from fedward_server.transitions import apply, replay

OWNER = {"job_namespace": "research", "job_name": "job"}


def plan_of(sites, rounds=3, metric="dice", external=()):
    evaluation = Evaluation(metric=metric, external_sites=external or None)
    planned = Rounds(count=rounds, quorum=1, deadline_s=100, grace_s=10)
    return PLAN.model_copy(update={"sites": sites, "rounds": planned, "evaluation": evaluation})


class SimulatedJob:
    """Record events as the aggregator's job does; each takes a second, training a minute."""

    def __init__(
        self, sites=("east", "north"), rounds=3, metric="dice", external=(), initial=None, regions=None, is_secure=False
    ):
        self.plan, self.now, self.history = plan_of(sites, rounds, metric, external), 1_000.0, []
        if initial:
            self.plan = self.plan.model_copy(update={"model": self.plan.model.model_copy(update={"initial": initial})})
        if regions:
            self.plan = self.plan.model_copy(update={"data": self.plan.data.model_copy(update={"regions": regions})})
        if is_secure:
            self.plan = self.plan.model_copy(update={"aggregation": FedAvg(secure=True)})
        self.restart()
        self.record(events.AttemptStarted, attempt=1, plan=self.plan.digest())
        self.record(events.ModelMade, model=self.model(0), seconds=0, shares={})

    def restart(self):
        """Replay the journal, as a new process does."""
        self.metrics = Metrics(self.plan)
        self.state = replay(self.plan, self.history, self.metrics.take)
        self.connections = Connections(self.plan.sites, self.now)
        self.metrics.watch_job(self)

    def record(self, kind, **fields):
        self.now += 1
        self.take(kind(at=self.now, **fields))

    def take(self, event):
        self.history.append(event)
        self.metrics.take(self.state, event)
        self.state = apply(self.state, event)

    def start(self):
        for site in self.plan.sites:
            self.connections.connect(site, self.now)
            cases = events.Cases(training=40, validation=10, skipped=2)
            self.record(events.SiteJoined, site=site, cases=cases, software="test")
        self.record(events.TrainingStarted)
        return self

    def submit(self, site, metrics=None, **changes):
        self.now += 1 if self.state.arrivals else 61
        means = {name: events.Mean(sum=total, count=count) for name, (total, count) in (metrics or {}).items()}
        if self.state.masking is not None:
            self.take(events.UpdateReady(at=self.now, site=site))
        self.take(update_arrived(site, means, at=self.now, round=self.state.round, **changes))

    def close(self, **made):
        counted = {site: bytes(32) for site in self.plan.sites if site in self.state.arrivals}
        missing = tuple(site for site in self.plan.sites if site not in counted)
        self.record(events.RoundClosed, round=self.state.round, counted=counted, missing=missing, why="")
        shares = dict.fromkeys(counted, 1 / len(counted))
        self.record(events.ModelMade, model=self.model(self.state.round), seconds=0.25, shares=shares, **made)

    def model(self, number):
        return events.Model(round=number, digest=bytes([number % 256]) * 32, nbytes=10)

    def page(self):
        return generate_latest(self.metrics.registry).decode()

    def families(self):
        return {family.name: family for family in text_string_to_metric_families(self.page())}

    def sample(self, name, /, **labels):
        return self.metrics.registry.get_sample_value(f"fedward_aggregator_{name}", OWNER | labels)


def release(**fields):
    given = {"filters": ("gaussianNoise",), "epsilon": 1.5, "delta": 1e-5, "spent_epsilon": 4.5, "meaningful": True}
    return events.Release(**(given | {"nbytes_in": 10, "filter_seconds": 3.0} | fields))
