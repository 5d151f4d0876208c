"""A script is warned if the global model replaces a buffer of its hooks, or if its schedule has another length."""

import numpy as np
import pytest
from safetensors.numpy import save_file
from tests.process.frameworks.sites import Site, installed, preloaded

from fedward_protocol.reasons import RefusedError

pytestmark = [pytest.mark.process, pytest.mark.torch, pytest.mark.thorough]


@pytest.fixture(scope="module", autouse=True, params=["newest", "oldest"])
def versions(request, tmp_path_factory):
    with installed(tmp_path_factory.mktemp("packages"), request.param), preloaded():
        yield


def site_that_sets_a_buffer(folder, framework, hook):
    site = Site(folder, framework, buffer=hook)
    site.write_first_model()
    save_file(site.model(0) | {"class_weight": np.ones(1, "f4")}, folder / "0.safetensors")
    return site


@pytest.mark.parametrize(
    ("framework", "hook"), [("lightning", "setup"), ("lightning", "start"), ("transformers", "start")]
)
async def test_a_buffer_that_a_hook_sets_is_refused(tmp_path, framework, hook):
    site = site_that_sets_a_buffer(tmp_path, framework, hook)

    async with site.running():
        with pytest.raises(RefusedError, match="persistent=False"):
            await site.train(1)


async def test_a_job_that_has_begun_with_such_a_hook_goes_on_with_the_global_buffer(tmp_path):
    site = site_that_sets_a_buffer(tmp_path, "lightning", "setup")

    async with site.running():
        await site.train(2, start=0)

    assert site.model(2)["class_weight"] == 1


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
