"""What the two scripts share. Their argument is a JSON object of options, and `plain` trains without Fedward."""

import json
import os
import sys
import time
from pathlib import Path

import torch
from safetensors.torch import save_file

import fedward

OPTIONS = json.loads(sys.argv[1])
FOLDER = Path(OPTIONS["folder"])
IS_MAIN = os.environ.get("RANK", "0") == "0"
PLAIN = OPTIONS.get("plain")
"""The epochs and the steps of a training without Fedward."""


def rows(split):
    """Return a split of a regression problem, with as many cases as the file `cases.json` asks for."""
    count = json.loads((FOLDER / "cases.json").read_text())[split]
    generator = torch.Generator().manual_seed(len(split))
    inputs = torch.randn(16, 3, generator=generator)
    return [{"x": x, "labels": x.sum() + 1} for x in inputs[:count]]


def network():
    layers = torch.nn.Linear(3, 8), torch.nn.BatchNorm1d(8), torch.nn.Dropout(0.2), torch.nn.Linear(8, 1)
    return torch.nn.Sequential(*layers, torch.nn.Flatten(0))


def add_buffers(model):
    if OPTIONS.get("buffer"):
        model.register_buffer("class_weight", torch.ones(1))


def set_in_start_hook(model):
    """Change the model as a script does that loads weights, or sets class weights, when its training starts."""
    if OPTIONS.get("weights_at_start") and not PLAIN:
        torch.nn.init.zeros_(model.network[0].weight)
    if OPTIONS.get("buffer") == "start" and not PLAIN:
        model.class_weight.fill_(9)


def connect(model):
    federation = fedward.connect(model, training_cases=len(rows("training")), validation_cases=len(rows("validation")))
    federation.test_cases = len(rows("test"))
    if OPTIONS.get("counts_only_training"):
        federation.validation_cases = 0
        federation.test_cases = None
    return federation


def save(model, name):
    tensors = {name: tensor for name, tensor in model.state_dict().items() if tensor.is_floating_point()}
    if IS_MAIN:  # each process has its own running statistics
        save_file(tensors, FOLDER / f"{name}.safetensors")


def record(kind, value):
    """Append a value to the list of its kind, in the first process."""
    if IS_MAIN:
        with (FOLDER / f"{'plain-' if PLAIN else ''}{kind}.jsonl").open("a") as file:
            print(json.dumps(value), file=file)


def pause_if_asked():
    """Stay in a training step while the file `pause` exists."""
    while (FOLDER / "pause").exists():
        (FOLDER / "paused").touch()
        time.sleep(0.02)
