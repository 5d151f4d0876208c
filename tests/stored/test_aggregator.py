"""An aggregator continues from the journals, models and updates of every release."""

from contextlib import AsyncExitStack

import numpy as np
import pytest
from safetensors.numpy import load_file
from tests.stored import frozen
from tests.unit.server.aggregator_bench import SITES, Bench, ManualClock, SiteClient
from tests.unit.server.masking_sites import Site
from tests.unit.server.metrics.simulated_job import SimulatedJob

from fedward_protocol.encodings.patches import apply_patches
from fedward_protocol.encodings.updates import check_finite, largest_update_nbytes, open_update
from fedward_protocol.plan import Plan
from fedward_protocol.tensors import TensorFile
from fedward_server.journal import read_events


def replayed(name, folder):
    frozen.restore("journal", name, folder)
    job = SimulatedJob()
    job.plan = Plan.parse((folder / "plan.json").read_bytes())
    job.history = list(read_events(folder / "journal.db"))
    job.restart()
    return job


@pytest.mark.parametrize("name", frozen.samples("journal"))
def test_a_journal_keeps_its_choice_among_models_that_lack_sites(name, tmp_path):
    state = replayed(name, tmp_path).state
    expected = frozen.expected(tmp_path)

    assert (state.best.round, state.best_score) == (expected["best"], expected["score"])
    assert sorted(model.round for model in state.kept_models) == expected["kept"]


def test_a_job_that_has_compared_only_overall_scores_goes_on_by_todays_rules(tmp_path):
    job = replayed("0.10.0", tmp_path)
    assert job.state.best_sites.missing == {"hard": 0}

    job.submit("easy", {"dice": (0.56, 1)})
    job.submit("hard", {"dice": (0.16, 1)})
    job.close()

    assert job.state.best.round == 6


def aggregator_of(kind, release, folder):
    frozen.restore(kind, release, folder)
    bench = Bench(folder, ManualClock())
    bench.plan = Plan.parse((folder / "plan.json").read_bytes())
    return bench


async def model_of(bench, number):
    await bench.until(lambda state: state.latest.round == number or state.is_over)
    assert bench.job.state.failure is None
    return {name: values.tolist() for name, values in load_file(bench.job.models.path(number)).items()}


@pytest.mark.parametrize("release", frozen.samples("open-round"))
async def test_an_open_round_keeps_its_updates_and_its_momentum(release, tmp_path):
    bench = aggregator_of("open-round", release, tmp_path)
    update = (tmp_path / "last-update").read_bytes()

    async with bench.running(), SiteClient(bench, SITES[-1]) as site:
        await site.attend()
        await site.submit(site.header(await site.receive("train"), update), update)
        model = await model_of(bench, 2)

    # The first release gave momentum to statistics too, so only the trained tensors are the same.
    for name in ("conv.weight", "conv.bias"):
        assert model[name] == frozen.expected(tmp_path)[name]


@pytest.mark.parametrize("release", frozen.samples("masked-round"))
async def test_a_masked_round_goes_on_after_the_aggregator_and_the_gateways_are_upgraded(release, tmp_path):
    bench = aggregator_of("masked-round", release, tmp_path)
    expected = frozen.expected(tmp_path)

    async with bench.running(), AsyncExitStack() as stack:
        _, *owing = [await stack.enter_async_context(Site(bench, name)) for name in SITES]
        for site, value, cases in zip(owing, (0.1, -0.2), (9, 1), strict=True):
            update = {name: np.full(3, value, "f4") for name in expected}
            await site.submit(*await site.masked(value, cases, **update))
        model = await model_of(bench, 1)

    assert model == expected
    assert model["conv.bias"] == pytest.approx([(0.5 * 30 + 0.1 * 9 - 0.2 * 1) / 40] * 3, abs=1e-5)


@pytest.mark.parametrize("release", frozen.samples("update"))
def test_an_update_is_read_as_its_release_read_it(release, tmp_path):
    frozen.restore("update", release, tmp_path)
    layout = TensorFile(tmp_path / "before").layout

    for encoding in frozen.expected(tmp_path)["encodings"]:
        path = tmp_path / f"{encoding}.update"
        assert path.stat().st_size <= largest_update_nbytes(layout, encoding)
        update = open_update(path, layout, encoding)
        check_finite(update, layout)
        for name, values in load_file(tmp_path / f"{encoding}.read").items():
            start = values.size // 9  # inside a block
            assert update.read(name, 0, values.size).tobytes() == values.tobytes(), encoding
            assert update.read(name, start, values.size).tobytes() == values[start:].tobytes(), encoding


@pytest.mark.parametrize("release", frozen.samples("update")[1:])
def test_a_patch_gives_the_model_that_it_gave_in_its_release(release, tmp_path):
    frozen.restore("update", release, tmp_path)

    for encoding in frozen.expected(tmp_path)["encodings"]:
        apply_patches(tmp_path / "before", [tmp_path / f"{encoding}.patch"], tmp_path / encoding, encoding)
        assert (tmp_path / encoding).read_bytes() == (tmp_path / f"{encoding}.patched").read_bytes()
