"""Measure the CPU time of a loader's process for a BraTS crop at full effort, against version 0.2 and nnU-Net.

Each loader runs as the one worker of a DataLoader, so that passing the crop to the trainer counts. Cases are in memory.
"""

from __future__ import annotations

import os
import resource
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import torch

from bench import Row
from bench.brats_like import full_plan, prepared_case

ROOT = Path(__file__).parent.parent
RELEASE_0_2 = "e22cf7d8"
CROPS = 40


def rows() -> Iterator[Row]:
    seconds = measure("current")
    with tempfile.TemporaryDirectory(prefix="fedward-bench-") as folder:
        sources = ["git", "-C", str(ROOT), "archive", RELEASE_0_2, "protocol", "node_image"]
        subprocess.run(["tar", "-xC", folder], input=subprocess.check_output(sources), check=True)
        released = measure("released", PYTHONPATH=os.pathsep.join([f"{folder}/protocol", f"{folder}/node_image"]))
    yield Row("CPU time in the loader for a BraTS crop", 1000 * seconds, "ms")
    yield Row("to version 0.2", seconds / released, "x", 0.25)
    yield Row("to nnU-Net's loader", seconds / measure("nnunet"), "x", 1)


def measure(loader: str, **variables: str) -> float:
    command = [sys.executable, "-m", "bench.loader", loader]
    environment = os.environ | {"OMP_NUM_THREADS": "1"} | variables
    return float(subprocess.check_output(command, cwd=ROOT, env=environment).split()[-1])


def current(case: dict[str, Any]) -> tuple[Any, list[Any]]:
    from fedward_imaging.segmentation.loading import sampler_of

    return sampler_of([lambda: case], full_plan()), [[(0, seed)] for seed in range(CROPS)]


def released(case: dict[str, Any]) -> tuple[Any, list[Any]]:
    from fedward_imaging.segmentation.transforms import Crops

    training = full_plan().training
    crops = Crops([lambda: case], training.patch, (0, 1, 2), training.augmentation, training.foreground_fraction)
    return crops, [(0, seed) for seed in range(CROPS)]


def nnunet(case: dict[str, Any]) -> tuple[Any, list[Any]]:
    """Return nnU-Net's loader with its default augmentation, without the targets of deep supervision."""
    from nnunetv2.training.data_augmentation.compute_initial_patch_size import get_patch_size
    from nnunetv2.training.dataloading.data_loader import nnUNetDataLoader
    from nnunetv2.training.nnUNetTrainer.nnUNetTrainer import nnUNetTrainer

    patch = full_plan().training.patch
    angles = (-np.pi / 6, np.pi / 6)
    label = case["label"].numpy().astype(np.int8)
    properties = {"class_locations": {value: np.argwhere(label == value) for value in (1, 2, 3)}}
    data = SimpleNamespace(identifiers=["case"], load_case=lambda _: (case["image"].numpy(), label, None, properties))
    loader = nnUNetDataLoader(
        data,
        1,
        get_patch_size(patch, angles, angles, angles, (0.85, 1.25)),
        patch,
        SimpleNamespace(all_labels=[0, 1, 2, 3], has_ignore_label=False),
        oversample_foreground_percent=0.33,
        probabilistic_oversampling=True,
        transforms=nnUNetTrainer.get_training_transforms(patch, angles, None, (0, 1, 2), False),
    )

    class Batches(torch.utils.data.Dataset[Any]):
        def __getitem__(self, seed: int) -> Any:
            np.random.seed(seed)
            torch.manual_seed(seed)
            return loader.generate_train_batch()

    return Batches(), list(range(CROPS))


if __name__ == "__main__":
    dataset, indices = {"current": current, "released": released, "nnunet": nnunet}[sys.argv[1]](prepared_case())
    before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    for _ in torch.utils.data.DataLoader(dataset, None, sampler=indices, num_workers=1, collate_fn=lambda each: each):
        pass
    print((sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before) / CROPS)
