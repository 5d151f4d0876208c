"""A script's hooks for the start of a training neither replace the global model, nor lose their values in silence."""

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


@pytest.mark.parametrize("framework", ["lightning", "transformers"])
async def test_the_global_model_wins_at_the_first_start_and_after_a_restart(tmp_path, framework):
    site = Site(tmp_path, framework, weights_at_start=True)
    site.train_plainly()  # without that hook

    for rounds in ([1], [2, 3]):
        async with site.running() as program:
            for number in rounds:
                await site.train(number)
            await program.close(finished=False)

    assert site.difference(3, "plain") == 0
    (warning,) = site.warnings()
    assert "model.initial" in warning


@pytest.mark.parametrize(
    ("framework", "hook", "first_round"),
    [("lightning", "setup", 1), ("lightning", "setup", 2), ("lightning", "start", 1), ("transformers", "start", 1)],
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
