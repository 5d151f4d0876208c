"""A script is warned if the global model replaces a buffer of its hooks, or if its schedule has another length."""

import numpy as np
import pytest
from safetensors.numpy import save_file
from tests.process.frameworks.sites import Site, installed, preloaded

from fedward.exchange import OVERWRITTEN

pytestmark = [pytest.mark.process, pytest.mark.torch, pytest.mark.thorough]


@pytest.fixture(scope="module", autouse=True, params=["newest", "oldest"])
def versions(request, tmp_path_factory):
    with installed(tmp_path_factory.mktemp("packages"), request.param), preloaded():
        yield


@pytest.mark.parametrize(
    ("framework", "hook", "first_round"),
    [("lightning", "setup", 2), ("lightning", "start", 1), ("transformers", "start", 2)],
)
async def test_a_buffer_that_a_hook_sets_is_replaced_with_a_warning(tmp_path, framework, hook, first_round):
    site = Site(tmp_path, framework, buffer=hook)
    site.write_first_model()
    save_file(site.model(0) | {"class_weight": np.ones(1, "f4")}, tmp_path / "0.safetensors")

    async with site.running():
        await site.train(first_round, start=0)

    assert site.model(first_round)["class_weight"] == 1
    assert (site.state / OVERWRITTEN).read_text() == "class_weight"


@pytest.mark.parametrize(
    ("options", "warnings"),
    [({"after_warm_up": 3}, 0), ({"after_warm_up": 6}, 1), ({"monai_epochs": 6}, 0), ({"monai_epochs": 600}, 1)],
)
async def test_a_schedule_with_a_warm_up_must_end_with_the_job(tmp_path, options, warnings):
    site = Site(tmp_path, "lightning", **options)
    site.write_first_model()

    async with site.running():
        await site.train(1)

    assert len(site.warnings()) == warnings
