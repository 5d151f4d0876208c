"""An aggregator continues from the journals, models and updates of every release."""

import json
import sqlite3
from contextlib import AsyncExitStack, closing

import pytest
from safetensors.numpy import load_file
from tests.stored import frozen
from tests.unit.server.aggregator_bench import SITES, Bench, ManualClock, SiteClient
from tests.unit.server.masking_sites import Site, Step
from tests.unit.server.metrics.simulated_job import SimulatedJob

from fedward_protocol.encodings.patches import apply_patches
from fedward_protocol.encodings.updates import check_finite, largest_update_nbytes, open_update
from fedward_protocol.plan import Plan
from fedward_protocol.tensors import TensorFile
from fedward_server.journal import read_events
from fedward_server.transitions import replay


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


async def finish_masked_round(bench, attempt=1):
    """Let upgraded gateways send the updates of the samples' first round, and return its model."""
    async with bench.running(attempt), AsyncExitStack() as stack:
        sites = [await stack.enter_async_context(Site(bench, name)) for name in SITES]
        for site, value, cases in zip(sites, (0.5, 0.1, -0.2), (30, 9, 1), strict=True):
            await site.train(value, cases)
        for site in sites:
            await site.upload()
        return await model_of(bench, 1)


def assert_is_mean(model, folder):
    """Compare with the exact mean, and with the sample's release, whose words may have been coarser."""
    initial = load_file(folder / "initial.safetensors")
    for name, expected in frozen.expected(folder).items():
        assert model[name] == pytest.approx(initial[name] + (0.5 * 30 + 0.1 * 9 - 0.2 * 1) / 40, abs=1e-5)
        assert model[name] == pytest.approx(expected, abs=1e-4)


@pytest.mark.parametrize("release", frozen.samples("masked-round"))
async def test_a_masked_round_goes_on_after_the_aggregator_and_the_gateways_are_upgraded(release, tmp_path):
    assert_is_mean(await finish_masked_round(aggregator_of("masked-round", release, tmp_path)), tmp_path)


def continued_by_0_13(folder, steps):
    """Append the rows that 0.13 wrote in these steps to a copy of its sample, which has only the update of east."""
    with closing(sqlite3.connect(folder / "journal.db", isolation_level=None)) as journal:
        stored = [json.loads(text) for (text,) in journal.execute("SELECT event FROM events")]
        started = stored[0]
        arrived = stored[-1]
        model = {"round": 1, "digest": "11" * 32, "nbytes": 320}
        counted = dict.fromkeys(SITES, arrived["digest"])
        rows = {
            "updates": [arrived | {"site": site} for site in SITES],
            "repeat": [{"kind": "MaskingRepeated", "round": 1, "missing_bits": {"conv.bias": 4}}],
            "close": [{"kind": "RoundClosed", "round": 1, "counted": counted, "missing": [], "why": ""}],
            "unmask": [{"kind": "MaskingPosted", "site": "east", "step": 5, "data": "00"}],
            "fail": [{"kind": "JobFailed", "reason": "MasksLost", "message": ""}],
            "attempt": [started | {"attempt": 2}],
            "model": [{"kind": "ModelMade", "model": model, "seconds": 0, "shares": {}, "rules": 4}],
        }
        for row in (row for step in steps.split() for row in rows[step]):
            journal.execute("INSERT INTO events (event) VALUES (?)", (json.dumps({"at": 1000.0} | row),))


@pytest.mark.parametrize(
    ("steps", "attempt"),
    [
        ("updates repeat", 1),
        ("updates close unmask", 1),
        ("updates close unmask", 2),
        ("updates close unmask attempt", 2),
        ("updates close unmask fail", 2),
        ("updates close attempt updates close", 2),
    ],
)
async def test_a_round_that_0_13_had_not_unmasked_is_summed_again(steps, attempt, tmp_path):
    bench = aggregator_of("masked-round", "0.13.0", tmp_path)
    continued_by_0_13(tmp_path, steps)

    assert_is_mean(await finish_masked_round(bench, attempt), tmp_path)


@pytest.mark.parametrize("steps", ["", "updates repeat", "updates close unmask attempt"])
def test_a_masked_round_that_0_13_has_completed_is_kept(steps, tmp_path):
    plan = aggregator_of("masked-round", "0.13.0", tmp_path).plan
    continued_by_0_13(tmp_path, f"{steps} updates close unmask model")

    state = replay(plan, read_events(tmp_path / "journal.db"))

    assert (state.latest.round, state.round, state.best_sites.trained) == (1, 2, SITES)
    assert (state.sum_step, state.arrivals) == (Step.READY, {})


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
