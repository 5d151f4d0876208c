"""Run the hub's reconciler against a fake API server."""

import itertools
import json
from datetime import timedelta

from tests.unit.operator.hub.factories import KEY, NOON, UID

from fedward_operator.conditions import StatusWriter
from fedward_operator.hub.cache import HubCaches
from fedward_operator.hub.reconciler import HubReconciler
from fedward_operator.hub.settings import HubSettings
from fedward_operator.kube import kinds
from fedward_protocol.datasets.inspection import pack_statistics
from fedward_protocol.releases import VERSION

VERSIONS = itertools.count(1)
SETTINGS = HubSettings("fed.example.org", "hub.example:443", "example.org/aggregator:1", "example.org/trainer:1")


def stored(manifest):
    defaults = {"uid": f"uid-{manifest['metadata']['name']}", "generation": 1}
    return {**manifest, "metadata": {**defaults, **manifest["metadata"], "resourceVersion": str(next(VERSIONS))}}


class Api:
    """Stores what is written; reads only ConfigMaps."""

    manager = "fedward-hub"

    def __init__(self):
        self.writes, self.status = [], {}

    async def apply(self, kind, manifest, **_):
        self.writes.append((kind, manifest))
        return stored(manifest)

    async def patch(self, _kind, namespace, name, changes):
        """Answer with an outdated version, because tests put objects into the caches themselves."""
        return {"metadata": {"namespace": namespace, "name": name, "resourceVersion": "0", **changes["metadata"]}}

    async def apply_status(self, _kind, _about, status):
        self.status = status

    async def create_if_missing(self, *_):
        pass

    async def find(self, kind, _namespace, name):
        found = [
            manifest for written, manifest in self.writes if (written, manifest["metadata"]["name"]) == (kind, name)
        ]
        return stored(found[-1]) if found else None

    async def get(self, kind, namespace, name):
        return await self.find(kind, namespace, name) or {"data": {"plan.json": "{}"}}


class NoAggregators:
    """Connections to aggregators that do not run."""

    def progress(self, *_):
        return None

    def observe(self, *_):
        pass

    disconnect = forget = observe


class Hub:
    """A reconciler at a time that tests set."""

    def __init__(self, api=None):
        self.now, self.api = NOON, api or Api()
        self.caches = HubCaches(lambda _: None, lambda _: None, lambda _: None, lambda: self.now)
        clock = lambda: self.now.timestamp()  # noqa: E731
        writer = StatusWriter(self.api, kinds.FEDERATED_JOB, self.caches.jobs, lambda: False, clock)
        self.reconciler = HubReconciler(
            self.api, self.caches, NoAggregators(), None, SETTINGS, lambda: self.now, writer
        )

    def put(self, wanted, status):
        """Change the job as the API server reports it."""
        document = wanted.model_dump(mode="json", by_alias=True, exclude_unset=True)
        metadata = {"namespace": KEY[0], "name": KEY[1], "uid": UID}
        self.caches.jobs.put(stored({"metadata": metadata, "spec": document, "status": status}))


def join(hub, site, published=None, gpus=0, version=VERSION, cpu_fallback=None, **offer):
    """Add a site whose last heartbeat is long ago, so that jobs are planned and then wait."""
    annotations = {"fedward.io/offer": json.dumps({"gpus": gpus, "version": version, **offer})}
    if cpu_fallback is not None:
        annotations["fedward.io/cpu-fallback"] = json.dumps(cpu_fallback)
    if published is not None:
        annotations["fedward.io/statistics"] = json.dumps(published)
    metadata = {"namespace": f"fedward-site-{site}", "name": "fedward-site", "annotations": annotations}
    hub.caches.sites.put(stored({"metadata": {"name": site}, "spec": {}}))
    hub.caches.heartbeats.put(stored({"metadata": metadata, "spec": {"renewTime": "2020-01-01T00:00:00Z"}}))


def sharing(found):
    return {"brats": {"statistics": pack_statistics(found)}}


async def settle(hub, wanted):
    """Reconcile until the status is written, and return the stored plans."""
    for _ in range(3):
        hub.put(wanted, hub.api.status)
        hub.now += timedelta(seconds=20)
        await hub.reconciler.reconcile(KEY)
    return [manifest["data"]["plan.json"] for kind, manifest in hub.api.writes if kind is kinds.CONFIG_MAP]
