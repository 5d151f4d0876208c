"""nnU-Net's own planner, trainer, post-processing and predictor on pooled cases, for the benchmarks.

`python -m bench.accuracy.nnunet_pooled FOLDER` reads `task.json` there, and writes the test cases' label maps to
`found`. It changes only the network's width, the batch size and the length of the schedule.
An interrupted training resumes.
"""

from __future__ import annotations

import json
import os
import shutil
import sys
from pathlib import Path
from typing import Any

import torch

NAME = "Dataset001_Pooled"
EPOCHS = 50
"""nnU-Net lowers its learning rate after each epoch."""


def lay_out(folder: Path, task: dict[str, Any]) -> dict[str, Any]:
    """Copy the cases to where nnU-Net looks for them, and return their `dataset.json`."""
    for kind in ("raw", "preprocessed", "results"):
        os.environ[f"nnUNet_{kind}"] = str(folder / kind)
        (folder / kind / NAME).mkdir(parents=True, exist_ok=True)
    raw = folder / "raw" / NAME
    for part in ("imagesTr", "labelsTr"):
        (raw / part).mkdir(exist_ok=True)
    cases = task["training"] + task["validation"]
    ending = "".join(Path(cases[0]["image"]).suffixes)
    for case in cases:
        shutil.copyfile(case["image"], raw / "imagesTr" / f"{case['name']}_0000{ending}")
        shutil.copyfile(case["label"], raw / "labelsTr" / f"{case['name']}{ending}")
    description = {
        "channel_names": {"0": "MRI"},
        "labels": {"background": 0} | {f"label_{value}": value for value in range(1, task["labels"] + 1)},
        "file_ending": ending,
        "numTraining": len(cases),
    }
    (raw / "dataset.json").write_text(json.dumps(description))
    names = {part: [case["name"] for case in task[part]] for part in ("training", "validation")}
    split = [{"train": names["training"], "val": names["validation"]}]
    (folder / "preprocessed" / NAME / "splits_final.json").write_text(json.dumps(split))
    return description


def plan(folder: Path, task: dict[str, Any]) -> dict[str, Any]:
    """Let nnU-Net plan and preprocess, and return its plans with the task's width and batch size."""
    from nnunetv2.experiment_planning.plan_and_preprocess_api import extract_fingerprints, plan_experiments, preprocess

    extract_fingerprints([1], num_processes=1)
    plan_experiments([1])
    preprocess([1], configurations=[task["configuration"]], num_processes=[1], show_progress_bar=False)
    plans = json.loads((folder / "preprocessed" / NAME / "nnUNetPlans.json").read_text())
    configuration = plans["configurations"][task["configuration"]]
    configuration["batch_size"] = task["batch_size"]
    network = configuration["architecture"]["arch_kwargs"]
    network["features_per_stage"] = [each // task["narrowing"] for each in network["features_per_stage"]]
    return plans


def train(plans: dict[str, Any], description: dict[str, Any], task: dict[str, Any]) -> str:
    """Train on the task's number of samples, and return the folder of the model."""
    from nnunetv2.run.run_training import maybe_load_checkpoint
    from nnunetv2.training.nnUNetTrainer.nnUNetTrainer import nnUNetTrainer

    device = torch.device(task["device"])
    if device.type == "cpu":
        os.environ["nnUNet_n_proc_DA"] = "0"  # noqa: SIM112 - its name for the processes that augment
    trainer = nnUNetTrainer(plans | {"continue_training": False}, task["configuration"], 0, description, device)
    trainer.save_every = 1
    trainer.num_epochs = EPOCHS
    trainer.num_iterations_per_epoch = task["steps"] // EPOCHS
    trainer.num_val_iterations_per_epoch = 1  # these only serve its log: the last checkpoint predicts
    trainer.initialize()
    if device.type == "cpu" and task["configuration"] != "2d":
        trainer.network.to(memory_format=torch.channels_last_3d)  # the same convolutions, in less time
    maybe_load_checkpoint(trainer, continue_training=True, validation_only=False)
    trainer.run_training()
    os.environ.pop("nnUNet_n_proc_DA", None)
    return trainer.output_folder_base


def predict(folder: Path, model: str, task: dict[str, Any]) -> None:
    """Predict the test cases, with the post-processing that nnU-Net finds best for the validation cases."""
    from nnunetv2.inference.predict_from_raw_data import nnUNetPredictor
    from nnunetv2.postprocessing.remove_connected_components import (
        apply_postprocessing_to_folder,
        determine_postprocessing,
    )

    predictor = nnUNetPredictor(
        device=torch.device(task["device"]), perform_everything_on_device=False, allow_tqdm=False
    )
    predictor.initialize_from_trained_model_folder(model, use_folds=(0,))
    for part in ("validation", "test"):
        (folder / part).mkdir(exist_ok=True)
        outputs = [str(folder / part / case["name"]) for case in task[part]]
        predictor.predict_from_files_sequential([[case["image"]] for case in task[part]], outputs)
    files = (str(Path(model, "plans.json")), str(Path(model, "dataset.json")))
    labels = str(folder / "raw" / NAME / "labelsTr")
    steps = determine_postprocessing(str(folder / "validation"), labels, *files, num_processes=1)
    apply_postprocessing_to_folder(str(folder / "test"), str(folder / "found"), *steps, *files, num_processes=1)


def main(folder: Path) -> None:
    torch.set_num_threads(1)
    task = json.loads((folder / "task.json").read_text())
    description = lay_out(folder, task)
    predict(folder, train(plan(folder, task), description, task), task)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
