"""A script for Lightning or Transformers trains at one site as it does without Fedward, whatever happens to the job."""

import asyncio
import os
import re
import shutil
import subprocess

import pytest
from hack.kube.waiting import wait_until
from safetensors.numpy import save_file
from tests import releases
from tests.process.frameworks.sites import Site, installed, preloaded
from tests.unit.node.example_data import write_made_up

from fedward import forkserver
from fedward_protocol.reasons import RefusedError

pytestmark = [pytest.mark.process, pytest.mark.torch]

FRAMEWORKS = ("lightning", "transformers")
both = pytest.mark.parametrize("framework", FRAMEWORKS)
thorough = pytest.mark.thorough


@pytest.fixture(scope="module", autouse=True, params=["newest", pytest.param("oldest", marks=thorough)])
def versions(request, tmp_path_factory):
    with installed(tmp_path_factory.mktemp("packages"), request.param), preloaded():
        yield request.param


def mean(result, name="loss"):
    total, cases = result.metrics[name]
    return total / cases


def last_rounds(values, count, rounds=3):
    return values[len(values) // rounds * (rounds - count) :]


@pytest.mark.extended
@both
async def test_one_site_equals_plain_training_and_reports_the_global_models_metrics(tmp_path, framework):
    site = Site(tmp_path, framework)
    site.train_plainly()

    async with site.running():
        results = [await site.train(number) for number in (1, 2, 3)]
        results.append(await site.evaluate(3))
        test = await site.evaluate(3, tests=True)

    assert site.difference(0, 3) > 0.1
    assert site.difference(3, "plain") == 0
    assert list(map(mean, results)) == pytest.approx([site.loss(number, "validation") for number in range(4)], 1e-5)
    assert mean(test) == pytest.approx(site.loss(3, "test"), 1e-5)
    assert [set(result.metrics) for result in (*results, test)] == [{"loss"}] * 5
    assert [(result.samples, result.steps) for result in results[:3]] == [(10, 6)] * 3
    assert results[0].loss > results[2].loss > 0
    assert sorted(path.name for path in (tmp_path / "own").iterdir()) == sorted(
        path.name for path in (tmp_path / "plain").iterdir()
    )
    assert site.warnings() == []
    assert site.recorded("returned")


@pytest.mark.extended
@both
async def test_the_validation_cases_are_counted_for_a_script_that_does_not_state_them(tmp_path, framework):
    site = Site(tmp_path, framework, counts_only_training=True)
    site.write_first_model()

    async with site.running(data={"dataset": "rows", "format": "files"}):
        result = await site.evaluate(0)

    assert result.metrics["loss"] == pytest.approx((5 * site.loss(0, "validation"), 5), 1e-5)


@pytest.mark.extended
@both
async def test_a_program_that_is_killed_in_every_round_still_equals_plain_training(tmp_path, framework):
    site = Site(tmp_path, framework, weights_at_start=True)
    site.train_plainly()  # without that hook, whose values the global model replaces at every start

    for number in (1, 2, 3):
        async with site.running() as program:
            await site.train(number)
            await program.close(finished=False)

    assert site.difference(3, "plain") == 0
    assert not (tmp_path / "returned.jsonl").exists()
    (warning,) = site.warnings()
    assert "model.initial" in warning


@pytest.mark.extended
@both
async def test_a_training_resumes_from_the_checkpoint_of_the_last_release(tmp_path, framework):
    site = Site(tmp_path, framework)
    site.train_plainly()
    with pytest.MonkeyPatch.context() as patch:
        patch.delenv(forkserver.VARIABLE, raising=False)
        patch.setenv("PYTHONPATH", releases.environment(releases.RELEASES[-1])["PYTHONPATH"], prepend=os.pathsep)
        async with site.running() as program:
            await site.train(1)
            await program.close(finished=False)

    async with site.running():
        await site.train(2)
        await site.train(3)

    assert site.difference(3, "plain") == 0
    assert site.warnings() == []


@pytest.mark.extended
@pytest.mark.parametrize("example", ["with_lightning.py", "with_hugging_face.py"])
def test_an_example_reports_the_scores_that_its_function_computes(tmp_path, example):
    write_made_up("slices", tmp_path / "north")
    variables = os.environ | {"FEDWARD_DATA": str(tmp_path / "north"), "FEDWARD_ROUNDS": "1"}
    command = [*forkserver.CLIENT, releases.ROOT / "examples/frameworks" / example]

    done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stderr
    assert re.search(r"last model: .*\baccuracy [01]", done.stderr), done.stderr


@thorough
@pytest.mark.parametrize(
    ("framework", "options"),
    [
        ("lightning", {"generator": True}),
        ("lightning", {"manual": True}),
        ("lightning", {"trainer": {"val_check_interval": 2, "num_sanity_val_steps": 0, "gradient_clip_val": 0.5}}),
        ("transformers", {"own_schedule": 3}),
        ("transformers", {"trainer": {"eval_strategy": "steps", "eval_steps": 2, "eval_on_start": True}}),
    ],
)
async def test_further_options_leave_the_training_equal(tmp_path, framework, options):
    site = Site(tmp_path, framework, **options)
    site.train_plainly()

    async with site.running():
        for number in (1, 2, 3):
            await site.train(number)

    assert site.difference(3, "plain") == 0


@thorough
@pytest.mark.parametrize("versions", ["oldest"], indirect=True)  # only these include that package
async def test_the_package_pytorch_lightning_works_too(tmp_path):
    site = Site(tmp_path, "lightning", package="pytorch_lightning")
    site.train_plainly()

    async with site.running():
        for number in (1, 2, 3):
            await site.train(number)

    assert site.difference(3, "plain") == 0


@thorough
@both
async def test_rounds_that_end_within_an_epoch_equal_plain_training(tmp_path, framework):
    site = Site(tmp_path, framework)
    site.train_plainly(epochs=0, steps=12)

    async with site.running(training={"localSteps": 4}):
        results = [await site.train(number) for number in (1, 2, 3)]

    assert site.difference(3, "plain") == 0
    assert [result.steps for result in results] == [4, 4, 4]
    assert list(map(mean, results)) == pytest.approx([site.loss(number, "validation") for number in range(3)], 1e-5)


@thorough
@both
async def test_rounds_that_end_within_an_epoch_keep_their_steps_after_a_restart(tmp_path, framework):
    site = Site(tmp_path, framework)
    site.train_plainly(epochs=0, steps=12)
    results = []

    for number in (1, 2, 3):
        async with site.running(training={"localSteps": 4}):
            results.append(await site.train(number))

    assert [result.steps for result in results] == [4, 4, 4]
    assert sorted(set(site.recorded("rates"))) == sorted(set(site.recorded("plain-rates")))


@thorough
@both
@pytest.mark.parametrize("restarts", [False, True])
async def test_each_round_starts_from_the_global_model(tmp_path, framework, restarts):
    site = Site(tmp_path, framework)
    site.write_first_model()

    async with site.running() as program:
        await site.train(1)
        others = site.model(1)
        others["network.3.bias"] += 100  # the other sites' work
        save_file(others, tmp_path / "1.safetensors")
        if restarts:
            await program.close(finished=False)
        result = await site.train(2)

    assert mean(result) == pytest.approx(site.loss(1, "validation"), 1e-5)
    assert site.model(2)["network.3.bias"] > 90


@thorough
@both
async def test_an_evaluation_between_rounds_and_a_repeated_round_change_nothing(tmp_path, framework):
    site = Site(tmp_path, framework)
    site.train_plainly()

    async with site.running():
        await site.train(1)
        between = await site.evaluate(1)
        for number in (2, 2, 3, 3):
            await site.train(number)

    assert mean(between) == pytest.approx(site.loss(1, "validation"), 1e-5)
    assert site.difference(3, "plain") == 0


SCHEDULES = pytest.mark.parametrize(
    ("framework", "options"),
    [
        ("lightning", {}),
        ("lightning", {"two_schedulers": True}),
        ("lightning", {"manual": True}),
        ("transformers", {}),
        ("transformers", {"own_schedule": 3}),
    ],
)


@thorough
@SCHEDULES
async def test_after_a_missed_round_the_schedule_is_where_the_job_is(tmp_path, framework, options):
    site = Site(tmp_path, framework, **options)
    site.train_plainly()

    async with site.running():
        await site.train(1)
        site.recorded("rates")
        await site.train(3, start=1)

    assert site.recorded("rates") == pytest.approx(last_rounds(site.recorded("plain-rates"), 1))


@thorough
@SCHEDULES
async def test_a_continued_job_follows_the_longer_schedule(tmp_path, framework, options):
    site = Site(tmp_path, framework, **options)
    site.train_plainly()
    async with site.running(rounds=1):
        await site.train(1)
    site.recorded("rates")

    async with site.running(rounds=3):
        await site.train(2)
        await site.train(3)

    assert site.recorded("rates") == pytest.approx(last_rounds(site.recorded("plain-rates"), 2))
    assert site.loss(3, "validation") < site.loss(1, "validation")


@thorough
@both
async def test_after_an_opt_out_the_schedule_is_that_of_the_remaining_cases(tmp_path, framework):
    site = Site(tmp_path, framework)
    site.set_cases(training=8)
    site.train_plainly()
    site.set_cases(training=16)
    async with site.running():
        await site.train(1)
    site.recorded("rates")
    site.set_cases(training=8)

    async with site.running():
        results = [await site.train(2), await site.train(3)]

    assert [(result.samples, result.steps) for result in results] == [(8, 4)] * 2
    assert site.recorded("rates") == pytest.approx(last_rounds(site.recorded("plain-rates"), 2))


@thorough
@both
async def test_without_its_checkpoint_a_site_keeps_the_schedule_and_draws_new_batches(tmp_path, framework):
    site = Site(tmp_path, framework)
    site.train_plainly()
    async with site.running():
        await site.train(1)
    first = site.recorded("batches")
    site.recorded("rates")
    shutil.rmtree(site.state)

    async with site.running():
        await site.train(2)
        second = site.recorded("batches")
        await site.train(3)

    assert site.recorded("rates") == pytest.approx(last_rounds(site.recorded("plain-rates"), 2))
    assert not any(epoch in (first[:5], first[5:]) for epoch in (second[:5], second[5:]))
    assert ["checkpoint" in warning for warning in site.warnings()] == [True]


@thorough
@both
@pytest.mark.parametrize("stopped", [1, 2])
async def test_a_round_that_is_stopped_is_left_without_a_restart(tmp_path, framework, stopped):
    site = Site(tmp_path, framework)
    site.train_plainly()

    async with site.running() as program:
        process = program._process
        if stopped == 2:
            await site.train(1)
        (tmp_path / "pause").touch()
        running = asyncio.create_task(site.train(stopped))
        await asyncio.to_thread(wait_until, "the script trains", (tmp_path / "paused").exists)
        running.cancel()
        await asyncio.wait([running], timeout=0.1)  # which sends the request to stop
        (tmp_path / "pause").unlink()
        await asyncio.wait([running])
        site.recorded("rates")
        result = await site.train(3, start=0)
        assert program._process is process

    assert result.steps == 6
    assert site.recorded("rates") == pytest.approx(last_rounds(site.recorded("plain-rates"), 1))


@thorough
@both
async def test_a_job_that_ends_early_still_gets_its_evaluation_and_its_test(tmp_path, framework):
    site = Site(tmp_path, framework)
    site.write_first_model()

    async with site.running():
        await site.train(1)
        validation = await site.evaluate(1)
        test = await site.evaluate(0, tests=True)

    assert mean(validation) == pytest.approx(site.loss(1, "validation"), 1e-5)
    assert mean(test) == pytest.approx(site.loss(0, "test"), 1e-5)
    assert site.recorded("returned")


@thorough
@pytest.mark.parametrize(
    ("framework", "options"),
    [
        ("lightning", {"trainer": {"limit_val_batches": 1}, "weights_in_hook": True}),
        ("lightning", {"test_module": "same"}),
        ("lightning", {"test_module": "other"}),
        ("lightning", {"compiles": "part"}),
        ("lightning", {"compiles": "all"}),
        ("transformers", {"trainer": {"dataloader_drop_last": True, "bf16_full_eval": True}}),
        ("transformers", {"trainer": {"dataloader_num_workers": 1, "dataloader_persistent_workers": True}}),
    ],
)
async def test_a_program_that_has_not_trained_scores_all_cases_of_the_right_split(tmp_path, framework, options):
    site = Site(tmp_path, framework, **options)
    site.write_first_model()

    async with site.running():
        validation = await site.evaluate(0)
        test = await site.evaluate(0, tests=True)

    assert mean(validation) == pytest.approx(site.loss(0, "validation"), 1e-5)
    assert mean(test) == pytest.approx(site.loss(0, "test"), 1e-5)


@thorough
async def test_only_single_numbers_of_compute_metrics_are_reported(tmp_path):
    site = Site(tmp_path, "transformers", compute_metrics=True, trainer={"skip_memory_metrics": False})
    site.write_first_model()

    async with site.running(rounds=1):
        result = await site.train(1)

    assert set(result.metrics) == {"loss", "volume_delta"}
    assert mean(result, "volume_delta") == 2
    assert ["compute_metrics" in warning for warning in site.warnings()] == [True]


@thorough
async def test_a_moving_average_leaves_the_tensors_outside_model_trainable_as_they_are(tmp_path):
    site = Site(tmp_path, "lightning", frozen=True)
    site.train_plainly()

    async with site.running(trainable=("network.1.*", "network.3.*")):
        for number in (1, 2, 3):
            await site.train(number)

    for name, values in site.model(3).items():
        assert (values == site.model(0 if name.startswith("network.0.") else "plain")[name]).all()


@thorough
async def test_a_last_round_that_trains_a_tensor_outside_model_trainable_is_refused(tmp_path):
    site = Site(tmp_path, "lightning")
    site.write_first_model()

    with pytest.raises(RefusedError, match=r"training changed network\.0"):
        async with site.running(rounds=1, trainable=("network.1.*", "network.3.*")):
            await site.train(1)


@thorough
@both
async def test_an_external_site_only_tests(tmp_path, framework):
    site = Site(tmp_path, framework)
    site.set_cases(training=0, validation=0, test=7)
    site.write_first_model()

    async with site.running(sites=["south"], evaluation={"externalSites": ["north"]}):
        test = await site.evaluate(0, tests=True)

    assert test.metrics["loss"] == pytest.approx((7 * site.loss(0, "test"), 7), 1e-5)


@thorough
@both
async def test_a_site_without_validation_cases_trains_and_reports_no_metrics(tmp_path, framework):
    site = Site(tmp_path, framework, early_stopping=True)
    site.set_cases(validation=0)
    site.write_first_model()

    async with site.running(rounds=2):
        results = [await site.train(1), await site.train(2), await site.evaluate(2)]

    assert [(result.steps, result.metrics) for result in results] == [(6, {}), (6, {}), (0, {})]


@thorough
@both
async def test_a_function_can_compute_the_metrics(tmp_path, framework):
    site = Site(tmp_path, framework, evaluate=True, no_test=True)
    site.write_first_model()

    async with site.running(rounds=1):
        results = [await site.train(1), await site.evaluate(1, tests=True)]

    assert [result.metrics for result in results] == [{"tests": (0, 5)}, {"tests": (3, 3)}]


@thorough
@pytest.mark.parametrize(
    ("framework", "options", "fields", "word"),
    [
        *((framework, {"early_stopping": True}, {}, "rounds.patience") for framework in FRAMEWORKS),
        *((framework, {"stops": True}, {}, "rounds.patience") for framework in FRAMEWORKS),
        *((framework, {"scores_copy": True}, {}, "evaluate=") for framework in FRAMEWORKS),
        *((framework, {"goes_on": True}, {}, "terminated") for framework in FRAMEWORKS),
        *((framework, {}, {"seed": 5}, "seed 5") for framework in FRAMEWORKS),
        ("lightning", {"trainer": {"max_epochs": 600}}, {}, "600 epochs"),
        ("lightning", {"schedule_epochs": 600}, {}, "job_length()"),
        ("lightning", {"swaps_weights": True}, {}, "evaluate="),
        ("lightning", {"weights_in_hook": True}, {}, "model.initial"),
        ("lightning", {"part_in_hook": True}, {}, "model.initial"),
        ("transformers", {"own_length": True}, {}, "3 epochs"),
        ("transformers", {"own_schedule": 3, "schedule_epochs": 600}, {}, "job_length()"),
        ("transformers", {"trainer": {"load_best_model_at_end": True}}, {}, "evaluation.metric"),
    ],
)
async def test_an_override_or_a_trap_gets_one_warning(tmp_path, capfd, framework, options, fields, word):
    site = Site(tmp_path, framework, **options)
    site.write_first_model()
    results = []

    for number in (1, 2):
        async with site.running(rounds=2, **fields):
            results.append(await site.train(number))

    assert [result.steps for result in results] == [6, 6]
    (warning,) = site.warnings()
    assert word in warning
    assert capfd.readouterr().err.count(warning) == 1


@thorough
@pytest.mark.parametrize(
    ("framework", "options", "fields", "remedy"),
    [
        *((framework, {"no_test": True}, {}, "test=") for framework in FRAMEWORKS),
        *((framework, {"uncounted": True}, {}, "federation.cases") for framework in FRAMEWORKS),
        *((framework, {}, {"training": {"proximal": 0.1}}, "training.proximal") for framework in FRAMEWORKS),
        ("lightning", {"trainer": {"max_epochs": 600}, "schedule_epochs": 600}, {}, "job_length"),
        ("lightning", {"trainer": {"limit_train_batches": 0}, "schedule_epochs": 6}, {}, "no training batch"),
        ("lightning", {"test_module": "model"}, {}, "test_dataloader"),
        ("lightning", {"trainer": {"devices": 2}}, {}, "model.script.processes"),
        ("lightning", {"trainer": {"strategy": "ddp_spawn"}}, {}, '"ddp"'),
        ("transformers", {"own_length": True, "own_schedule": 3}, {}, "job_length"),
        ("transformers", {"trainer": {"auto_find_batch_size": True}}, {}, "per_device_train_batch_size"),
    ],
)
async def test_what_cannot_work_is_refused_before_the_first_step(tmp_path, framework, options, fields, remedy):
    site = Site(tmp_path, framework, **options)
    site.write_first_model()

    with pytest.raises(RefusedError, match=remedy):
        async with site.running(**fields):
            await site.train(1)

    assert not (tmp_path / "batches.jsonl").exists()


@pytest.mark.extended
@pytest.mark.parametrize(
    ("framework", "trainer"),
    [("lightning", {"devices": 2, "strategy": "ddp"}), ("transformers", {"ddp_backend": "gloo"})],
)
async def test_two_processes_equal_plain_ddp_although_a_round_is_repeated(tmp_path, framework, trainer):
    site = Site(tmp_path, framework, trainer=trainer)
    site.set_cases(training=12)
    site.train_plainly(processes=2)

    async with site.running(processes=2):
        results = [await site.train(number) for number in (1, 2, 2, 3)]
        test = await site.evaluate(3, tests=True)

    assert site.difference(3, "plain") == 0
    assert list(map(mean, results)) == pytest.approx([site.loss(number, "validation") for number in (0, 1, 1, 2)], 1e-5)
    assert mean(test) == pytest.approx(site.loss(3, "test"), 1e-5)
