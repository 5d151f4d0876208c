"""The aggregator gives the sites that have no findings at most an eighth of the weight."""

from contextlib import AsyncExitStack, asynccontextmanager

import numpy as np
import pytest
from tests.unit.server.aggregator_bench import SITES, SiteClient, update

from fedward_protocol.reasons import Reason
from fedward_protocol.tensors import read_tensors


@asynccontextmanager
async def attending(bench, healthy):
    async with AsyncExitStack() as stack:
        sites = [await stack.enter_async_context(SiteClient(bench, name)) for name in SITES]
        for place, site in enumerate(sites):
            await site.attend(cases=0, traits=["NoFindings"] if place in healthy else [])
        yield sites


@pytest.mark.parametrize(
    ("healthy", "samples", "share"),
    [([0], (60, 30, 10), 1 / 8), ([0, 1], (60, 20, 20), 3 / 32), ([0], (10, 60, 30), 0.1), ([], (60, 30, 10), 0.6)],
)
async def test_the_first_site_has_this_share_of_the_model(bench, tmp_path, healthy, samples, share):
    async with attending(bench, healthy) as sites:
        for site, value, count in zip(sites, (0.2, 0.1, 0.1), samples, strict=True):
            train = await site.receive("train")
            data = update(tmp_path, value)
            await site.submit(site.header(train, data, samples=count), data)
        await bench.until(lambda state: state.round == 2)
    np.testing.assert_allclose(read_tensors(bench.job.models.path(1))["b"], 1.1 + 0.1 * share, rtol=1e-6)


async def test_a_job_without_any_finding_stops(bench):
    async with attending(bench, range(3)) as sites:
        assert (await sites[0].receive("abort")).reason == Reason.LABEL_CONVENTION
