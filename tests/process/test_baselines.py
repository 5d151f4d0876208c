"""The models that `--baselines` compares a federation with."""

import json
import threading

import pytest
from tests.process.toy_federation import documents
from tests.unit.node.trainer.brats_folders import a_plan

from fedward_cli.local.run import run_local
from fedward_cli.terminal.view import Lines
from fedward_node.trainer.baseline import compare_with_baselines
from fedward_node.trainer.launch import create_first_model

pytestmark = pytest.mark.process

COUNTING_PROGRAM = """
import numpy as np
import fedward

job = fedward.job()
model = {"rounds": np.zeros(1, "f4")}
for task in fedward.connect(model, training_cases=1, validation_cases=1):
    task.load(model)
    assert not job.plan["training"]["proximal"] and "differentialPrivacy" not in job.plan["training"]
    best = np.mean([int(folder.name) for folder in job.folders])
    error = abs(float(model["rounds"][0]) - best)
    model["rounds"] += task.trains
    task.submit(model, 1, {"error": error})
"""
"""Its model counts the rounds, and is best after as many as the names of its data folders give on average."""


@pytest.mark.parametrize(
    ("folders", "selected", "errors"),
    [({"north": "1"}, 1, {"north": 0}), ({"north": "1", "south": "5"}, 3, {"north": 2, "south": 2})],
)
def test_a_baseline_is_selected_like_the_federations_model_and_has_no_noise(tmp_path, folders, selected, errors):
    plan = a_plan(
        model={"script": {"files": {"train.py": COUNTING_PROGRAM}}},
        training={"proximal": 0.1, "differentialPrivacy": {"noiseMultiplier": 1}},
        rounds={"count": 4, "quorum": 1, "deadlineS": 60, "graceS": 0},
        evaluation={"metric": "error", "direction": "minimize"},
    )
    create_first_model(plan, tmp_path / "initial.safetensors")
    data = {site: tmp_path / name for site, name in folders.items()}

    compare_with_baselines(plan, tmp_path / "initial.safetensors", data, tmp_path / "out.json")

    found = json.loads((tmp_path / "out.json").read_text())
    assert found["round"] == selected
    assert {site: metrics["error"]["sum"] for site, metrics in found["sites"].items()} == errors


OPTING_OUT_PROGRAM = """
import numpy as np
import fedward

model = {"uses": np.zeros(1, "f4")}
federation = fedward.connect(model, training_cases=1, validation_cases=1)
opt_outs = fedward.job().folders[-1] / "opt-out.txt"
has_patient = not opt_outs.exists()
for task in federation:
    task.load(model)
    uses = float(model["uses"][0])
    opt_outs.write_text("P1")
    model["uses"] += has_patient
    task.submit(model, 1, {"uses": uses})
"""
"""Its model counts the rounds with a patient of the last site, who opts out in the first."""


def test_a_pooled_baseline_follows_an_opt_out_from_the_next_round(tmp_path):
    plan = a_plan(
        model={"script": {"files": {"train.py": OPTING_OUT_PROGRAM}}},
        rounds={"count": 3, "quorum": 1, "deadlineS": 60, "graceS": 0},
        evaluation={"metric": "uses"},
    )
    create_first_model(plan, tmp_path / "initial.safetensors")
    data = {site: tmp_path / site for site in ("north", "south")}
    for folder in data.values():
        folder.mkdir()

    compare_with_baselines(plan, tmp_path / "initial.safetensors", data, tmp_path / "out.json")

    assert json.loads((tmp_path / "out.json").read_text())["sites"]["south"]["uses"]["sum"] == 1


def test_a_run_of_a_script_warns_that_it_gets_no_baselines(tmp_path):
    lines = []
    stop = threading.Event()
    stop.set()

    run_local(documents(tmp_path), tmp_path / "out", view=Lines(lines.append), baselines=True, stop=stop)

    assert any("warning: --baselines" in line for line in lines)
