"""The bundle in examples/, with features of published bundles that are difficult to federate."""

from __future__ import annotations

import asyncio
import multiprocessing
import runpy
import shutil
import sys
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pytest
import yaml
from hack.forks import forked_programs
from tests.unit.cli import invoking
from tests.unit.node.trainer import brats_folders as folders

from fedward_cli.folders.bundles import WEIGHTS, write_files
from fedward_cli.folders.monai_bundle import bundle_files
from fedward_cli.local.processes import preloaded
from fedward_node.trainer.launch import create_first_model
from fedward_node.trainer.program import ProgramProcess, Progress, Result, Task
from fedward_protocol.bundle import read_bundle
from fedward_protocol.reasons import RefusedError
from fedward_protocol.tensors import read_tensors

pytestmark = pytest.mark.torch

EXAMPLE = Path(__file__).parents[4] / "examples" / "bundle"


def changed(change):
    files = read_bundle(EXAMPLE)
    config = yaml.safe_load(files["train.yaml"])
    change(config)
    return files | {"train.yaml": yaml.safe_dump(config, sort_keys=False)}


def add_difficult_features(config):
    evaluator = config["validate"]["evaluator"]
    evaluator["key_val_metric"] = {"val/mean dice": evaluator["key_val_metric"]["val_mean_dice"]}
    f1 = {"_target_": "ConfusionMatrix", "metric_name": "f1 score"}
    evaluator["additional_metrics"] = {"f1": evaluator["key_val_metric"]["val/mean dice"] | f1}
    config["train"]["dataloader"]["persistent_workers"] = True
    config["held_out"] = "$int(open(@bundle_root + '/lists/held_out.txt').read())"
    # A round has two epochs, so from the second round on there is next to nothing left to learn with.
    config["lr_scheduler"] = {
        "_target_": "torch.optim.lr_scheduler.StepLR", "optimizer": "@optimizer", "step_size": 2, "gamma": 1e-4,
    }  # fmt: skip
    config["train"]["handlers"].append(
        {"_target_": "CheckpointLoader", "load_path": "/nowhere/model.pt", "load_dict": {"model": "@network"}}
    )


@dataclass
class Trained:
    """Weights after 0, 1 and 2 rounds, and again after 2 by a restarted program."""

    models: list[Path]
    results: list[Result]
    progress: list[Progress]


@pytest.fixture(scope="module")
def trained(tmp_path_factory, share):
    folder = tmp_path_factory.mktemp("bundle")
    data = folders.brats(folder / "data", 5)
    (data / "held_out.txt").write_text("1")
    plan = folders.a_plan(model={"bundle": {"files": changed(add_difficult_features)}}, training={"localEpochs": 2})
    models = [folder / f"{number}.safetensors" for number in range(4)]
    progress = []
    with forked_programs(share(preloaded(plan))):
        create_first_model(plan, models[0])
        return Trained(models, asyncio.run(train(plan, data, folder, models, progress.append)), progress)


async def train(plan, data, folder, models, follow):
    program = ProgramProcess(plan, "north", (data,), folder / "state")
    cases = await program.start()
    assert (cases.training, cases.validation) == (4, 1)
    results = [
        await program.run(Task(round_number, models[round_number - 1], models[round_number], True), follow)
        for round_number in (1, 2)
    ]
    await program.close(finished=True)

    program = ProgramProcess(plan, "north", (data,), folder / "state")
    await program.start()
    begun = asyncio.Event()

    def report(progress):
        begun.set()

    cancelled = asyncio.create_task(program.run(Task(1, models[0], folder / "cancelled", False), report))
    await begun.wait()
    cancelled.cancel()
    await asyncio.wait([cancelled])
    results.append(await program.run(Task(2, models[1], models[3], False), lambda _: None))
    await program.close(finished=True)
    return results


def distance(one, other):
    before, after = read_tensors(one), read_tensors(other)
    return max(float(np.abs(before[name] - after[name]).max()) for name in before)


def test_a_bundle_trains_with_its_own_data_loaders_and_is_evaluated(trained):
    first = trained.results[0]

    assert (first.samples, first.steps) == (4, 4)
    assert first.metrics["val_mean_dice"][1] == 1


def test_the_f1_score_of_one_case_is_its_dice(trained):
    metrics = trained.results[1].metrics

    assert metrics["f1"] == pytest.approx(metrics["val_mean_dice"], abs=1e-6)


def test_a_models_bundle_loads_whatever_its_network_is_called(trained, tmp_path):
    files = {name: text.replace("network_def", "unet") for name, text in read_bundle(EXAMPLE).items()}
    write_files(tmp_path, bundle_files(folders.a_plan(model={"bundle": {"files": files}})))
    (tmp_path / "models").mkdir()
    shutil.copy(trained.models[1], tmp_path / WEIGHTS)

    loaded = runpy.run_path(str(tmp_path / "load.py"))["load_network"]().state_dict()
    assert all(np.array_equal(loaded[name], values) for name, values in read_tensors(trained.models[1]).items())


def test_the_first_step_does_not_count_as_evaluation(trained):
    steps = [(each.stage, each.fraction) for each in trained.progress]

    assert steps[:3] == [("evaluate", 1.0), ("train", 0.0), ("train", 0.25)]


def test_learning_rate_schedules_continue_across_rounds(trained):
    first, second, third, _ = trained.models

    assert distance(first, second) > 100 * distance(second, third) > 0


def test_a_restarted_program_gives_the_same_weights(trained):
    assert trained.models[3].read_bytes() == trained.models[2].read_bytes()


@pytest.fixture
def import_path():
    """Remove the bundle's `scripts` from the import path and the imported modules."""
    before = list(sys.path)
    yield
    sys.path[:] = before


def replace(key, value):
    def change(config):
        *parents, last = key.split("#")
        for parent in parents:
            config = config[parent]
        config[last] = value

    return change


REFUSED = {
    "no trainer": (replace("train#trainer", {}), "describes no trainer"),
    "a class that does not exist": (replace("loss#_target_", "NoSuchLoss"), "loss: there is no NoSuchLoss"),
    "an argument of another version": (replace("network_def#img_size", 96), r"UNet.*'img_size'"),
    "a reference to nothing": (replace("optimizer#lr", "@rate"), "`@rate` is not defined"),
    "something else than a network": (replace("network", "$1"), "is a int, not a network"),
    "no val_mean_dice": (
        replace("validate#evaluator#key_val_metric", {"dice": None}),
        "val_mean_dice, .* reports dice",
    ),
}


@pytest.mark.parametrize(("change", "message"), REFUSED.values(), ids=REFUSED)
def test_a_bundle_that_cannot_run_is_refused_without_data(change, message, tmp_path, import_path):
    with pytest.raises(RefusedError, match=message):
        check(changed(change), tmp_path / "bundle")


def check(files, folder):
    from fedward_node.trainer.programs.bundle import Bundle

    bundle = Bundle(files, folder)
    bundle.check("val_mean_dice")
    bundle.network()


@pytest.mark.parametrize(("method", "workers"), [("fork", 2), ("spawn", 0)])
def test_a_bundle_has_workers_only_where_they_inherit_its_lambdas(tmp_path, monkeypatch, method, workers):
    from fedward_node.trainer.programs.bundle import Bundle

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [*sys.path])
    files = changed(lambda config: config["train"]["dataloader"].update(prefetch_factor=4))
    before = multiprocessing.get_start_method(allow_none=True)
    multiprocessing.set_start_method(method, force=True)
    try:
        bundle = Bundle(files, tmp_path / "bundle")
        bundle.open(folders.brats(tmp_path / "data", 3), epochs=1)
    finally:
        multiprocessing.set_start_method(before, force=True)
    assert bundle.trainer.data_loader.num_workers == workers


@pytest.mark.usefixtures("trained")  # its fork server has imported MONAI
def test_settings_without_effect_on_a_bundle_are_noted_and_left_out_of_its_plan(tmp_path, monkeypatch, capsys):
    settings = ("--site", f"north={tmp_path}", "--set", "training.optimizer.lr=0.5", "--set", "training.localSteps=7")

    assert invoking.fedward(monkeypatch, "plan", EXAMPLE, *settings) == 0

    output = capsys.readouterr()
    training = yaml.safe_load(output.out)["plan"]["training"]
    assert (training["localSteps"], {"optimizer", "patch", "loss"} & training.keys()) == (7, set())
    ineffective, _, of_policies = output.err.splitlines()
    assert ineffective == "note: spec.training.optimizer has no effect; the bundle's configuration decides"
    assert of_policies == "  data.fitSplit: true instead of unset"
