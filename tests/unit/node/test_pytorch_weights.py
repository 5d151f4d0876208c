"""Initial weights from files that torch.save wrote."""

import json
import pickle
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
import torch

from fedward.weights import read_weights, without_wrapper
from fedward_protocol.reasons import RefusedError

pytestmark = pytest.mark.torch

STATE = {"fc.weight": torch.tensor([[1.5, -2], [3, 4]], dtype=torch.bfloat16).T, "fc.steps": torch.tensor(7)}
WRAPPED = {f"module._orig_mod.{name}": each for name, each in STATE.items()}


@pytest.mark.parametrize("is_zip", [True, False])
@pytest.mark.parametrize("saved", [STATE, {"epoch": 3, "state_dict": WRAPPED}, {"model": STATE, "optimizer": {}}])
def test_state_dicts_and_checkpoints_are_read(tmp_path, saved, is_zip):
    file = tmp_path / "weights.safetensors"  # the name under which a trainer receives any weights
    torch.save(saved, file, _use_new_zipfile_serialization=is_zip)
    found = without_wrapper(read_weights(file), ["fc.weight"])
    assert {name: each.tolist() for name, each in found.items()} == {"fc.weight": [[1.5, 3], [-2, 4]]}


@pytest.mark.parametrize(
    ("saved", "length", "message"),
    [(torch.nn.Linear(1, 1), None, "could run code"), ({"other": STATE}, None, "no weights"), (STATE, 99, "damaged")],
)
def test_other_files_are_refused(tmp_path, saved, length, message):
    file = tmp_path / "model.pt"
    torch.save(saved, file)
    file.write_bytes(file.read_bytes()[:length])
    with pytest.raises(RefusedError, match=message):
        read_weights(file)


@pytest.mark.parametrize("is_zip", [True, False])
def test_numpy_values_beside_the_weights_are_skipped(tmp_path, is_zip):
    file = tmp_path / "checkpoint_final.pth"
    saved = {"network_weights": STATE, "_best_ema": np.float64(0.6), "logging": [np.float32(1), np.ones(2)]}
    torch.save(saved, file, _use_new_zipfile_serialization=is_zip)

    assert read_weights(file)["fc.weight"].tolist() == [[1.5, 3], [-2, 4]]


def test_numpy_values_do_not_let_a_checkpoint_run_code(tmp_path):
    class MakesFolder:
        def __reduce__(self):
            return Path.mkdir, (tmp_path / "made",)

    torch.save({"network_weights": STATE, "logging": np.array([MakesFolder()])}, tmp_path / "model.pt")

    with pytest.raises(RefusedError, match="could run code"):
        read_weights(tmp_path / "model.pt")
    assert not (tmp_path / "made").exists()


EPOCH_OF_NNUNET = """
import json, os, sys
from pathlib import Path
import torch
from plan import NAME, prepare

folder = Path(sys.argv[1])
description = prepare(folder / "volumes/north", folder)
from nnunetv2.experiment_planning.plan_and_preprocess_api import extract_fingerprints, plan_experiments, preprocess
from nnunetv2.training.nnUNetTrainer.nnUNetTrainer import nnUNetTrainer

extract_fingerprints([1], num_processes=1)
plan_experiments([1])
preprocess([1], configurations=["2d"], num_processes=[1])
plans = json.loads((folder / "preprocessed" / NAME / "nnUNetPlans.json").read_text())
os.environ["nnUNet_n_proc_DA"] = "0"
trainer = nnUNetTrainer(plans | {"continue_training": False}, "2d", 0, description, torch.device("cpu"))
trainer.num_epochs = trainer.num_iterations_per_epoch = trainer.num_val_iterations_per_epoch = 1
trainer.run_training()
print(json.dumps({name: tensor.flatten()[0].item() for name, tensor in trainer.network.state_dict().items()}))
"""


@pytest.mark.thorough
def test_a_checkpoint_that_nnunet_has_written_is_read(tmp_path):
    examples = Path(__file__).parents[3] / "examples"
    subprocess.run([sys.executable, examples / "made_up_data.py", "volumes", tmp_path / "volumes"], check=True)
    command = [sys.executable, "-B", "-c", EPOCH_OF_NNUNET, tmp_path]
    done = subprocess.run(command, cwd=examples / "nnunet", stdout=subprocess.PIPE, check=True)
    (file,) = tmp_path.rglob("checkpoint_final.pth")
    with pytest.raises(pickle.UnpicklingError, match="numpy"):
        torch.load(file, weights_only=True)

    first_values = {name: float(values.flat[0]) for name, values in read_weights(file).items()}

    assert first_values == json.loads(done.stdout.splitlines()[-1])
