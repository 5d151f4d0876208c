"""Measure the memory and CPU time of a trainer's program with CTs of 512 × 512 × 300 voxels.

`python -m bench large_scans [PART...]` runs `one`, `many` and `peak`, or some of them. `one` needs nnunetv2, and `many`
8 GB of disk space. Each measurement has a process of its own; its CPU time is without the imports.
"""

from __future__ import annotations

import gzip
import json
import os
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import nibabel
import numpy as np

from bench import Row
from fedward_autoconfig.footprint import TRAINER_BYTES, ScanSize, segmentation_footprint
from fedward_imaging.memory import LIMIT
from fedward_protocol.plan import Plan

SCAN = ScanSize((512, 512, 300), (0.7, 0.7, 1.25))
FINE = (0.8, 0.8, 1.5)
COARSE = (1.5, 1.5, 1.5)
"""For many cases, so that their cache fits a small disk."""
LABELS = {"background": 0, "liver": 1, "spleen": 2}
WINDOW = {"lower": -100.0, "upper": 250.0, "mean": 80.0, "std": 40.0}
GIB = 2**30


def rows(*parts: str) -> Iterator[Row]:
    known = {"one": one, "many": many, "peak": peak}
    if not known.keys() >= set(parts):
        raise SystemExit(f"the parts are {', '.join(known)}")
    with tempfile.TemporaryDirectory(prefix="fedward-bench-") as name:
        data = DataSet(Path(name))
        for part in parts or known:
            yield from known[part](data)


def one(data: DataSet) -> Iterator[Row]:
    for spacing, name in ((FINE, "resampled"), (SCAN.spacing, "at its own spacing")):
        own = measure("prepare", data.of(1), spacing)
        other = measure("nnunet", data.of(1), spacing)
        estimate = segmentation_footprint(SCAN, plan_at(spacing))
        yield Row(f"one CT, {name}: CPU time", own["cpu_s"], "s")
        yield Row("  to nnU-Net's", own["cpu_s"] / other["cpu_s"], "x", 0.5)
        yield Row("  estimate to measured", estimate.cpu_s / own["cpu_s"], "x")
        yield Row(f"one CT, {name}: memory", own["nbytes"] / GIB, "GiB")
        yield Row("  to nnU-Net's", own["nbytes"] / other["nbytes"], "x", 0.5)
        yield Row("  estimate to measured", (TRAINER_BYTES + estimate.preparing) / own["nbytes"], "x")


def many(data: DataSet) -> Iterator[Row]:
    few = measure("prepare", data.of(4), COARSE, cores=2)
    more = measure("prepare", data.of(40), COARSE, cores=2)
    yield Row("4 CTs on 2 cores: memory", few["nbytes"] / GIB, "GiB")
    yield Row("4 CTs on 2 cores: CPU time", few["cpu_s"], "s")
    yield Row("40 CTs to 4: memory", more["nbytes"] / few["nbytes"], "x", 1.1)
    yield Row("40 CTs to 4: CPU time", more["cpu_s"] / few["cpu_s"], "x", 11)


def peak(data: DataSet) -> Iterator[Row]:
    small = measure("score", data.of(3), FINE, cores=2)
    yield Row("prepare 3 CTs and score one, 2 cores: memory", small["nbytes"] / GIB, "GiB", 4)
    yield Row("  CPU time", small["cpu_s"], "s")
    large = measure("score", data.of(8), FINE, cores=16, **{LIMIT: str(8 * GIB)})
    yield Row("8 CTs, 16 cores pretended, limit of 8 GiB: memory", large["nbytes"] / GIB, "GiB", 8)
    yield Row("  threads", large["threads"])


class DataSet:
    """Compressed CTs of a noisy phantom with two organs. They differ in their first voxel, so that none is a copy."""

    def __init__(self, folder: Path, scan: ScanSize = SCAN) -> None:
        self._folder = folder
        for name in ("imagesTr", "labelsTr"):
            (folder / name).mkdir()
        image, labels = phantom(scan)
        affine = np.diag([*scan.spacing, 1])
        content = nibabel.Nifti1Image(image, affine).to_bytes()
        start = len(content) - image.nbytes
        self._header = content[:start]
        self._rest = gzip.compress(content[start + image.itemsize :], 1)
        self._labels = gzip.compress(nibabel.Nifti1Image(labels, affine).to_bytes(), 1)
        (folder / "dataset.json").write_text(json.dumps({"channel_names": {"0": "CT"}, "labels": LABELS}))

    def of(self, count: int) -> Path:
        """Return the folder, with so many cases."""
        for path in self._folder.glob("*/*.nii.gz"):
            path.unlink()
        for number in range(count):
            first = gzip.compress(self._header + np.int16(-1000 - number).tobytes())
            (self._folder / f"imagesTr/case{number}_0000.nii.gz").write_bytes(first + self._rest)
            (self._folder / f"labelsTr/case{number}.nii.gz").write_bytes(self._labels)
        return self._folder


def phantom(scan: ScanSize = SCAN) -> tuple[np.ndarray, np.ndarray]:
    random = np.random.default_rng(0)
    image = np.empty(scan.shape, np.int16, order="F")
    labels = np.zeros(scan.shape, np.uint8, order="F")
    x, y = np.ogrid[: scan.shape[0], : scan.shape[1]]
    body = np.where(((x - 256) / 230) ** 2 + ((y - 256) / 170) ** 2 < 1, 30, -1000)
    for z in range(scan.shape[2]):
        labels[((x - 330) / 110) ** 2 + ((y - 260) / 95) ** 2 + ((z - 190) / 55) ** 2 < 1, z] = 1
        labels[((x - 130) / 45) ** 2 + ((y - 210) / 55) ** 2 + ((z - 200) / 35) ** 2 < 1, z] = 2
        image[..., z] = body + 40 * labels[..., z] + 15 * random.standard_normal(body.shape, np.float32)
    return image, labels


def plan_at(spacing: tuple[float, ...]) -> Plan:
    regions = {name: [name] for name, value in LABELS.items() if value}
    training = {"patch": [128] * 3, "spacing": spacing, "normalization": [{"method": "window", **WINDOW}]}
    return Plan.model_validate(
        {
            "federation": "fedward.bench",
            "job": {"name": "bench", "namespace": "bench", "uid": "0123456789"},
            "sites": ["north"],
            "model": {"network": {"name": "UNet", "args": {"channels": [4, 8], "strides": [2]}}},
            "data": {"dataset": "organs", "modalities": ["CT"], "regions": regions},
            "training": {"activation": "softmax", **training},
            "rounds": {"count": 1, "quorum": 1, "deadlineS": 60, "graceS": 0},
        }
    )


def measure(work: str, folder: Path, spacing: tuple[float, ...], cores: int = 1, **variables: str) -> dict[str, float]:
    command = [sys.executable, "-m", __name__, work, str(folder), *map(str, spacing)]
    environment = os.environ | {"OMP_NUM_THREADS": str(cores), "OMP_WAIT_POLICY": "passive"} | variables
    done = subprocess.run(command, env=environment, check=True, stdout=subprocess.PIPE, text=True)
    return json.loads(done.stdout.splitlines()[-1])


def with_fedward(folder: Path, spacing: tuple[float, ...], *, scores: bool) -> Callable[[], object]:
    """Prepare as the built-in program does. An untrained network predicts scattered voxels, which cost the most."""
    import torch

    from fedward_imaging.training.allocation import reuse_freed_memory
    from fedward_imaging.training.device import prepare_device
    from fedward_node.trainer.programs.segmentation import build_network, load_cases

    # isort: split
    from bench.scoring import score_case

    plan = plan_at(spacing)
    _, threads = prepare_device()
    reuse_freed_memory()

    def work() -> None:
        cases = load_cases([folder], plan, threads)
        assert not cases.skipped
        if scores:
            torch.manual_seed(0)
            score_case(build_network(plan), cases.training[0](), plan)

    return work


def with_nnunet(folder: Path, spacing: tuple[float, ...]) -> Callable[[], object]:
    """Run nnU-Net's preprocessor with the resampling that its planner chooses."""
    from nnunetv2.experiment_planning.experiment_planners.default_experiment_planner import ExperimentPlanner
    from nnunetv2.preprocessing.preprocessors.default_preprocessor import DefaultPreprocessor
    from nnunetv2.utilities.plans_handling.plans_handler import PlansManager

    of_data, data_options, of_labels, label_options = ExperimentPlanner.determine_resampling(None)
    configuration = {
        "spacing": spacing[::-1],
        "patch_size": [128] * 3,
        "batch_size": 2,
        "architecture": {},
        "normalization_schemes": ["CTNormalization"],
        "use_mask_for_norm": [False],
        "resampling_fn_data": of_data.__name__,
        "resampling_fn_data_kwargs": data_options,
        "resampling_fn_seg": of_labels.__name__,
        "resampling_fn_seg_kwargs": label_options,
    }
    intensities = WINDOW | {"percentile_00_5": WINDOW["lower"], "percentile_99_5": WINDOW["upper"]}
    plans: dict[str, Any] = {
        "transpose_forward": [0, 1, 2],
        "image_reader_writer": "SimpleITKIO",
        "foreground_intensity_properties_per_channel": {"0": intensities},
        "configurations": {"3d_fullres": configuration},
    }
    manager = PlansManager(plans)
    out = Path(tempfile.mkdtemp(prefix="nnunet-", dir=folder))  # nnU-Net cannot overwrite a case
    return lambda: DefaultPreprocessor(verbose=False).run_case_save(
        str(out / "case0"),
        [str(folder / "imagesTr/case0_0000.nii.gz")],
        str(folder / "labelsTr/case0.nii.gz"),
        manager,
        manager.get_configuration("3d_fullres"),
        {"labels": LABELS},
    )


def status(name: str) -> int:
    words = Path("/proc/self/status").read_text().split()
    return int(words[words.index(name) + 1])


def main(kind: str, folder: str, *lengths: str) -> None:
    spacing = tuple(map(float, lengths))
    if kind == "nnunet":
        work = with_nnunet(Path(folder), spacing)
    else:
        work = with_fedward(Path(folder), spacing, scores=kind == "score")
    threads = [1]

    def count_threads() -> None:
        while True:
            threads.append(status("Threads:"))
            time.sleep(0.5)

    threading.Thread(target=count_threads, daemon=True).start()
    start = time.process_time()
    work()
    print(
        json.dumps({"cpu_s": time.process_time() - start, "nbytes": 1024 * status("VmHWM:"), "threads": max(threads)})
    )


if __name__ == "__main__":
    main(*sys.argv[1:])
