"""Measure the memory of a trainer with ten times the cases, and of predicting 117 labels on a large CT."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import nibabel
import numpy as np

from bench import Row
from fedward_cli.folders.monai_bundle import bundle_files
from fedward_protocol.plan import Plan

TRAINER = ("-m", "fedward_node.trainer")


def rows() -> Iterator[Row]:
    yield Row("trainer memory, 100 cases of 128³ voxels to 10", trainer_bytes(100) / trainer_bytes(10), "x", 1.2)
    yield Row("predict, 512 x 512 x 300 voxels, 117 labels", predict_bytes() / 2**30, "GiB", 8)


def trainer_bytes(cases: int) -> int:
    """Train for an epoch and evaluate."""
    with tempfile.TemporaryDirectory(prefix="fedward-bench-") as name:
        folder = Path(name)
        labels = np.pad(np.ones((32, 32, 32), np.uint8), 48)
        for number in range(cases):
            save(folder / f"data/imagesTr/case{number}_0000.nii", noise(labels.shape, number))
            save(folder / f"data/labelsTr/case{number}.nii", labels)
        document = {"channel_names": {"0": "CT"}, "labels": {"background": 0, "organ1": 1}}
        (folder / "data/dataset.json").write_text(json.dumps(document))
        model = write_bundle(folder, 1, {"patch": [64] * 3, "localEpochs": 1, "batchSize": 2})
        options = ("--plan", folder / "job.json", "--model", model, "--out", folder / "scores.json")
        return peak_bytes(*TRAINER, "baseline", *options, "--data", f"north={folder / 'data'}")


def predict_bytes() -> int:
    """Predict at the scan's own resolution, where the logits are largest. A small network keeps the time short."""
    with tempfile.TemporaryDirectory(prefix="fedward-bench-") as name:
        folder = Path(name)
        save(folder / "scan.nii", noise((512, 512, 300), 0))
        write_bundle(folder, 117, {"patch": [128] * 3})
        arguments = (folder / "bundle", folder / "scan.nii", "--out", folder / "labels")
        return peak_bytes("-m", "fedward_cli.main", "predict", *arguments)


def write_bundle(folder: Path, labels: int, training: dict[str, Any]) -> Path:
    """Write a plan and a bundle with random weights; return the file of the weights."""
    values = {f"organ{value}": value for value in range(1, labels + 1)}
    network = {"kernel_size": [1, 3, 3], "strides": [1, 2, 2], "upsample_kernel_size": [2, 2], "filters": [4, 8, 16]}
    plan = Plan.model_validate(
        {
            "federation": "fedward.bench",
            "job": {"name": "bench", "namespace": "bench", "uid": "0123456789"},
            "sites": ["north"],
            "model": {"network": {"name": "DynUNet", "args": network}},
            "data": {
                "dataset": "organs",
                "modalities": ["CT"],
                "regions": {name: [name] for name in values},
                "labelValues": [{"region": name, "value": value} for name, value in values.items()],
            },
            "training": {"activation": "softmax", **training},
            "rounds": {"count": 1, "quorum": 1, "deadlineS": 60, "graceS": 0},
        }
    )
    (folder / "job.json").write_bytes(plan.canonical())
    for name, text in bundle_files(plan).items():
        path = folder / "bundle" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    model = folder / "bundle/models/model.safetensors"
    model.parent.mkdir()
    peak_bytes(*TRAINER, "initialise", "--plan", folder / "job.json", "--out", model)
    return model


def noise(shape: tuple[int, ...], seed: int) -> np.ndarray:
    return np.random.default_rng(seed).integers(-1000, 500, shape, np.int16)


def save(path: Path, values: np.ndarray) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    nibabel.save(nibabel.Nifti1Image(values, np.diag([0.8, 0.8, 1.5, 1])), path)


def peak_bytes(*arguments: object) -> int:
    """Run Python; return the largest resident memory among the process and its descendants."""
    with subprocess.Popen([sys.executable, *map(str, arguments)], stdout=subprocess.DEVNULL) as process:
        _, status, usage = os.wait4(process.pid, 0)
    assert status == 0, arguments
    return usage.ru_maxrss * 1024
