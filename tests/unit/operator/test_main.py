"""Arguments, metrics, and the manager that runs the parts of an operator."""

import asyncio
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from tests.unit.operator.hub import factories

from fedward_operator.hub.cache import HubCaches
from fedward_operator.kube import controller as module
from fedward_operator.kube.controller import Manager
from fedward_operator.kube.informer import Cache, key_of
from fedward_operator.kube.kinds import FEDERATED_JOB
from fedward_operator.main import _parser
from fedward_operator.metrics import Metrics, hub_samples

NOON = datetime(2026, 3, 2, 12, tzinfo=UTC)
HUB = ["hub", "--federation=f", "--namespace=n", "--address=d:1", "--authority-secret=a", "--aggregator-image=a"]
REST = ["--trainer-image=t", "--metrics=127.0.0.1:0"]


@pytest.mark.parametrize(
    ("argument", "error"),
    [
        ("--scrapers=monitoring", "argument --scrapers: invalid"),
        ("--site-certificate-life=soon", 'must be a duration such as "30m", "60s" or "1h30m", not "soon"'),
    ],
)
def test_an_unusable_argument_is_refused(argument, error, capsys):
    with pytest.raises(SystemExit):
        _parser().parse_args([*HUB, *REST, argument])
    assert error in capsys.readouterr().err


class Election:
    """Leads at once."""

    is_leader = released = False

    async def acquire(self):
        self.is_leader = True

    async def hold(self):
        await asyncio.Event().wait()

    async def release(self):
        self.released = True


class Client:
    """Lists one job."""

    async def pages(self, kind, namespace, selector):
        yield [{"metadata": {"namespace": "n", "name": "a", "resourceVersion": "5"}}], "5"


@pytest.fixture
def manager():
    found = Manager(Client(), Election())
    found.watch(FEDERATED_JOB, Cache(key_of, lambda key, view: None), kopf_watches=True)
    return found


async def test_a_task_that_fails_stops_the_others_and_is_reported(manager):
    async def fail():
        raise OSError("gone")

    manager.run(fail)
    await manager.start()
    await manager.stopped.wait()

    assert str(manager.failure) == "gone"
    await manager.stop()
    assert not manager.election.released


async def test_a_leader_that_hangs_is_unhealthy(manager, monkeypatch):
    started = module.time.monotonic()
    assert manager.unhealthy() is None
    manager.election.is_leader = True
    monkeypatch.setattr(module.time, "monotonic", lambda: started + 31)
    assert manager.unhealthy() == "the event loop hangs"


JOB = {"job_namespace": "research", "job_name": "brain"}
SITES = [
    {"name": "north", "state": "Training"},
    {"name": "south", "state": "Completed"},
    {"name": "west", "state": "Lost"},
]


@pytest.fixture
def scrape():
    """Return the value of a metric of a hub with one job."""

    def read(name, labels=JOB, **status):
        caches = HubCaches(lambda _: None, lambda _: None, lambda _: None, lambda: NOON)
        metadata = {"namespace": "research", "name": "brain", "uid": "u", "resourceVersion": "1"}
        created = {"creationTimestamp": "2026-03-02T11:00:00Z"}
        spec = factories.spec(rounds={"count": 30}).model_dump(mode="json", by_alias=True, exclude_unset=True)
        caches.jobs.put({"metadata": metadata | created, "spec": spec, "status": status})
        caches.sites.put({"metadata": {"name": "north", "uid": "n", "resourceVersion": "1"}})
        offer = {"fedward.io/offer": '{"version": "1", "gpus": 4, "datasets": []}'}
        lease = {"namespace": "fedward-site-north", "name": "fedward-site", "resourceVersion": "1"}
        caches.heartbeats.put({"metadata": {**lease, "annotations": offer}})
        metrics = Metrics("hub")
        metrics.add(lambda: hub_samples(caches, SimpleNamespace(ready=asyncio.Event()), NOON))
        return metrics.registry.get_sample_value(f"fedward_operator_{name}", labels)

    return read


def condition(kind, status, reason):
    return {"type": kind, "status": status, "reason": reason}


def test_jobs_and_sites_are_exported(scrape):
    assert scrape("job_state", JOB | {"state": "Pending"}) == 1
    assert scrape("job_round", round=7) == 7
    assert scrape("job_score", JOB | {"metric": "dice"}, score=0.8) == 0.8
    assert (scrape("job_sites_wanted", sites=SITES), scrape("job_sites_ready", sites=SITES)) == (3, 2)
    assert scrape("job_site_state", JOB | {"site": "west", "state": "Lost"}, sites=SITES) == 1
    labels = JOB | {"condition": "Running", "reason": "Training"}
    assert scrape("job_condition", labels, conditions=[condition("Running", "True", "Training")]) == 1
    assert (scrape("site_connected", {"site": "north"}), scrape("site_gpus", {"site": "north"})) == (1, 4)


@pytest.mark.parametrize(
    ("status", "reason", "value"),
    [
        ("True", "Logged", 1),
        ("False", "NotLogged", 0),
        ("Unknown", "Logging", None),
        ("False", "HubDoesNotTrack", None),
    ],
)
def test_only_a_problem_of_the_job_counts_as_not_tracked(scrape, status, reason, value):
    assert scrape("job_tracked", conditions=[condition("Tracked", status, reason)]) == value
