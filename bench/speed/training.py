"""Measure the start of `fedward run`, and a training step of the built-in task against a plain MONAI loop."""

from __future__ import annotations

import itertools
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import nibabel
import numpy as np
import torch
from monai import transforms
from monai.data import CacheDataset, DataLoader
from monai.losses import DiceFocalLoss

from bench import Row
from fedward_cli.jobs.loading import load_job
from fedward_cli.local.run import run_local
from fedward_cli.observation.progress import Progress
from fedward_cli.terminal.view import View
from fedward_node.trainer.programs import segmentation
from fedward_protocol.plan import Plan

JOB = Path(__file__).parents[2] / "examples/brain-tumour.yaml"
SITES = ("north", "south", "east", "west")
STEPS, REPEATS = 4, 20
PATCH = (32, 32, 32)


def rows() -> Iterator[Row]:
    yield Row("fedward run, 4 sites: start to first training step", first_step_seconds(), "s", 15)
    yield Row("fedward run, 13 sites: memory of all processes", memory_of_13_sites() / 2**30, "GiB", 8)
    yield Row("training step, to a plain MONAI loop", training_step_ratio(), "x", 1.05)


def first_step_seconds() -> float:
    """Run a round of the example job on small synthetic volumes; return when the last site has trained a step."""
    with tempfile.TemporaryDirectory(prefix="fedward-bench-") as folder:
        command = [sys.executable, "-m", "fedward_cli.main", "phantom", folder, "--size", "32"]
        subprocess.run(command, check=True, capture_output=True)
        sites = {site: Path(folder, site) for site in SITES}
        stopwatch = Stopwatch()
        run_local(load_job(JOB, ["rounds.count=1"], sites), Path(folder, "out"), view=stopwatch)
    return max(stopwatch.steps[site] for site in SITES)


class Stopwatch(View):
    """Records when each site has trained its first step."""

    def __init__(self) -> None:
        self.began, self.steps = time.perf_counter(), dict[str, float]()

    def show(self, progress: Progress) -> None:
        for site in progress.sites:
            if site.stage == "train" and site.fraction > 0:
                self.steps.setdefault(site.name, time.perf_counter() - self.began)


def memory_of_13_sites() -> int:
    """Run a round of the example job with as many sites as Li et al. (2019); return the peak in bytes."""
    with tempfile.TemporaryDirectory(prefix="fedward-bench-") as folder:
        command = [sys.executable, "-m", "fedward_cli.main"]
        subprocess.run([*command, "phantom", folder, "--size", "32"], check=True, capture_output=True)
        sites = [f"--site=site-{number}={folder}/{SITES[number % len(SITES)]}" for number in range(13)]
        options = ["--rounds", "1", "--out", f"{folder}/out", *sites]
        peak = 0
        with subprocess.Popen([*command, "run", str(JOB), *options], stdout=subprocess.DEVNULL) as run:
            while run.poll() is None:
                peak = max(peak, memory_of(run.pid))
                time.sleep(0.5)
        assert run.returncode == 0
    return peak


def memory_of(pid: int) -> int:
    """Return the memory of a process and its descendants in bytes; shared pages count once."""
    try:
        own = Path(f"/proc/{pid}/smaps_rollup").read_text().partition("\nPss:")[2].split()[0]
        children = [each for file in Path(f"/proc/{pid}/task").glob("*/children") for each in file.read_text().split()]
    except (OSError, IndexError):  # it has ended
        return 0
    return int(own) * 1024 + sum(map(memory_of, map(int, children)))


def training_step_ratio() -> float:
    """Return the median ratio of CPU times; both loops train the same network on the same cases in turn."""
    with tempfile.TemporaryDirectory(prefix="fedward-bench-") as name:
        folder = Path(name)
        files = [write_case(folder, f"BraTS-GLI-{number:05}-000") for number in range(5)]
        plan = Plan.model_validate(
            {
                "federation": "fedward.bench",
                "job": {"name": "bench", "namespace": "bench", "uid": "0123456789"},
                "sites": ["north"],
                "model": {"network": {"name": "SegResNet", "args": {"init_filters": 8}}},
                "data": {"dataset": "brats"},
                "training": {"patch": PATCH},
                "rounds": {"count": 1, "quorum": 1, "deadlineS": 60, "graceS": 0},
            }
        )
        cases = segmentation.load_cases([folder], plan, 1).training
        network = segmentation.build_network(plan)
        batches = plain_batches(files[: len(cases)])
        ratios = []
        for _ in range(REPEATS + 1):
            started = time.process_time()
            train_built_in(network, cases, plan, folder / "round.pt")
            between = time.process_time()
            train_plain(network, batches)
            ratios.append((between - started) / (time.process_time() - between))
    return statistics.median(ratios[1:])  # the first one warms up


def train_built_in(network: torch.nn.Module, cases: Any, plan: Plan, checkpoint: Path) -> None:
    task: Any = SimpleNamespace(steps=STEPS, epochs=0, learning_rate=1e-4, seed=0, stopped=False)
    task.progress, task.proximal_term = lambda *_, **__: None, lambda _: 0.0
    segmentation.train(network, cases, plan, task, segmentation.Checkpoint(checkpoint, ""))


def train_plain(network: torch.nn.Module, batches: DataLoader) -> None:
    loss_function = DiceFocalLoss(sigmoid=True, squared_pred=True, batch=True)
    optimizer = torch.optim.Adam(network.parameters(), lr=1e-4)
    network.train()
    for batch in itertools.islice(itertools.chain.from_iterable(itertools.repeat(batches)), STEPS):
        optimizer.zero_grad()
        loss = loss_function(network(batch["image"].as_tensor()), batch["label"].as_tensor().float())
        loss.backward()
        optimizer.step()
        loss.item()


def plain_batches(files: list[dict[str, Any]]) -> DataLoader:
    keys = ["image", "label"]
    steps = [
        transforms.LoadImaged(keys, ensure_channel_first=True),
        transforms.ConvertToMultiChannelBasedOnBratsClassesd("label"),
        transforms.CropForegroundd(keys, "image", allow_smaller=False),
        transforms.NormalizeIntensityd("image", nonzero=True, channel_wise=True),
        transforms.RandSpatialCropd(keys, PATCH, random_size=False),
        *(transforms.RandFlipd(keys, prob=0.5, spatial_axis=axis) for axis in range(3)),
        transforms.RandScaleIntensityd("image", factors=0.1, prob=1.0),
        transforms.RandShiftIntensityd("image", offsets=0.1, prob=1.0),
    ]
    return DataLoader(CacheDataset(files, transforms.Compose(steps), progress=False), batch_size=1, shuffle=True)


def write_case(folder: Path, name: str) -> dict[str, Any]:
    random = np.random.default_rng(0)
    distance = np.linalg.norm(np.indices((96, 96, 96)) - 48, axis=0)
    volumes = {each: random.random(distance.shape, np.float32) + 1 for each in ("t1c", "t1n", "t2w", "t2f")}
    volumes["seg"] = np.select([distance < 8, distance < 12, distance < 20], [3, 1, 2], 0).astype(np.uint8)
    paths = {each: folder / f"{name}-{each}.nii.gz" for each in volumes}
    for each, values in volumes.items():
        nibabel.save(nibabel.Nifti1Image(values, np.eye(4)), paths[each])
    return {"label": paths.pop("seg"), "image": list(paths.values())}
