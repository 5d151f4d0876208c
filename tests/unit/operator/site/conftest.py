"""A fake API server, and the objects of a hospital."""

from __future__ import annotations

import itertools
from datetime import UTC, datetime
from pathlib import Path

import pytest

from fedward_operator.api.job import SiteJobSpec
from fedward_operator.api.policy import SitePolicySpec
from fedward_operator.kube import kinds
from fedward_operator.kube.client import ApiError, Client
from fedward_operator.site.cache import SiteCaches, SiteSettings
from fedward_protocol.plan import Data, JobIdentity, Model, Network, Plan, Rounds

NOW = datetime(2026, 3, 4, 12, 0, tzinfo=UTC)
"""A Wednesday."""

HUB = ("hub.example:443", Path("hub-ca.crt"), "kubernetes.default.svc", Path("invitation"))
SETTINGS = SiteSettings("north", "fed.example.org", "fedward", "example.org/trainer:1", "gateway:8443", *HUB)
VOLUME = {"persistentVolumeClaim": {"claimName": "scans"}}
VERSIONS = itertools.count(1)


class Api:
    """Accepts every write, except kinds in `refused`."""

    manager = "fedward-site"
    apply_status, create_if_missing = Client.apply_status, Client.create_if_missing

    def __init__(self, refused=()):
        self.refused, self.writes = refused, []
        self.network_policies = []

    async def find(self, kind, namespace, name):
        applied = (each for verb, written, each in reversed(self.writes) if (verb, written) == ("apply", kind.name))
        return next((each for each in applied if each["metadata"]["name"] == name), None)

    async def pages(self, kind, namespace, selector):
        yield self.network_policies, "1"

    async def apply(self, kind, manifest, *, subresource=""):
        if kind in self.refused:
            raise ApiError(403, "Forbidden", 'admission webhook "policies" denied the request')
        self.writes.append((subresource or "apply", kind.name, manifest))
        return stored(manifest)

    async def create(self, kind, manifest):
        return await self.apply(kind, manifest, subresource="create")

    async def delete(self, kind, namespace, name, uid=None, *, grace_s=None):
        self.writes.append(("delete", kind.name, uid))

    def status(self):
        """Return the conditions of the last status by type, and the whole status."""
        status = next(manifest["status"] for verb, _, manifest in reversed(self.writes) if verb == "status")
        return {each["type"]: each for each in status["conditions"]}, status

    def kinds(self, verb="apply"):
        return [kind for done, kind, _ in self.writes if done == verb]


def stored(manifest):
    """Return an object as the API server does."""
    defaults = {
        "uid": f"uid-{manifest['metadata']['name']}",
        "generation": 1,
        "creationTimestamp": "2026-03-04T12:00:00Z",
    }
    return {**manifest, "metadata": {**defaults, **manifest["metadata"], "resourceVersion": str(next(VERSIONS))}}


def plan_for(**changes):
    fields = {
        "federation": "fed.example.org",
        "job": JobIdentity(name="brain", namespace="research", uid="0123456789"),
        "sites": ("north", "south"),
        "seed": 0,
        "model": Model(network=Network()),
        "data": Data(dataset="brats"),
        "rounds": Rounds(count=3, quorum=1, deadline_s=60, grace_s=1),
    }
    return Plan(**(fields | changes))


def site_job(plan=None, /, **changes):
    plan = plan or plan_for()
    fields = {
        "job": {"namespace": "research", "name": "brain", "uid": "0123456789"},
        "site": "north",
        "federation": "fed.example.org",
        "attempt": 1,
        "aggregator": {"address": "hub:443", "serverName": "brain.research.fed.example.org"},
        "plan": plan.canonical().decode(),
        "planDigest": plan.digest().hex(),
        "dataset": "brats",
    }
    return SiteJobSpec.model_validate(fields | changes)


def bare_policy(**changes):
    return SitePolicySpec.model_validate({"datasets": [{"name": "brats", "volume": VOLUME}]} | changes)


def policy(*, privacy=None, **changes):
    """Return a policy that admits a job at once, with exact results and the defaults, except for the `changes`."""
    privacy = {"exactResults": True} | (privacy or {})
    return bare_policy(**{"approval": "automatic", "privacy": privacy} | changes)


def resource(name, spec, **metadata):
    """Return a custom resource with a pydantic model as its spec."""
    document = spec.model_dump(mode="json", by_alias=True, exclude_none=True)
    return stored({"metadata": {"namespace": "fedward", "name": name, **metadata}, "spec": document})


@pytest.fixture
def caches():
    return SiteCaches(lambda _: None, lambda _: None, lambda _: None)


@pytest.fixture(params=[(), (kinds.NETWORK_POLICY,)], ids=["accepted", "network policy refused"])
def api(request):
    return Api(request.param)
