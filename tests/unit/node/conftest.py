from __future__ import annotations

import shutil
from datetime import UTC, datetime

import numpy as np
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from tests.unit.node.factories import DAY, FEDERATION, SITE, Audit, Hub, Site, Update, make_plan
from tests.unit.server.aggregator_bench import Bench, ManualClock

from fedward_protocol.pki import Authority, Identity, aggregator_name
from fedward_protocol.plan import NormClip, Rounds
from fedward_protocol.tensors import write_tensors


@pytest.fixture
def model(tmp_path):
    """Return a model of 3.6 MB: path and digest."""
    path = tmp_path / "model.safetensors"
    generator = np.random.default_rng(7)
    values = {"conv.weight": generator.standard_normal((300, 3000), dtype=np.float32), "bias": np.zeros(7, np.float32)}
    return path, write_tensors(path, values).digest


@pytest.fixture
async def hub(model):
    authority = Authority.create(FEDERATION, datetime.now(UTC))
    name = aggregator_name("brain", "research", FEDERATION)
    hub = Hub(authority.issue(Identity(FEDERATION, "job", "uid-00000001"), [name], datetime.now(UTC), DAY))
    hub.authority = authority
    path, digest = model
    hub.models[digest] = path.read_bytes()
    await hub.start()
    yield hub
    await hub.stop()


@pytest.fixture
async def make_site(tmp_path, hub):
    """Start sites with a plan's filters, required filters and a budget."""
    sites = []

    async def start(filters=(), required_filters=(), budget=None, **transport):
        plan = make_plan(filters, **transport)
        site = Site(tmp_path, hub.authority, hub, Ed25519PrivateKey.generate(), Audit(), plan, required_filters, budget)
        await site.start()
        sites.append(site)
        return site

    yield start
    for site in sites:
        await site.close()


@pytest.fixture
async def site(make_site):
    """Return a site without filters."""
    return await make_site()


@pytest.fixture
async def connected_site(site):
    """Return that site after its gateway has received the plan."""
    (await site.connect()).cancel()
    return site


@pytest.fixture
async def filtering_site(make_site):
    """Return a site whose plan clips each update's norm to 1."""
    return await make_site(filters=(NormClip(name="normClip", max_norm=1.0),))


@pytest.fixture
async def aggregator(tmp_path, model):
    """A real aggregator, whose job has only this site."""
    folder = tmp_path / "aggregator"
    folder.mkdir()
    shutil.copy(model[0], folder / "initial.safetensors")
    bench = Bench(folder, ManualClock(), sites=(SITE,), rounds=Rounds(count=2, quorum=1, deadline_s=60, grace_s=0))
    async with bench.running():
        await bench.until(lambda state: state.latest is not None)
        yield bench


@pytest.fixture
async def member(tmp_path, aggregator):
    """A site whose gateway is connected to that aggregator."""
    site = Site(tmp_path, aggregator.authority, aggregator, Ed25519PrivateKey.generate(), Audit(), aggregator.plan)
    await site.start()
    yield site
    await site.close()


@pytest.fixture
def make_update(tmp_path, model):
    path, digest = model
    return lambda seed=1, **more: Update(tmp_path, path, digest, seed, **more)
