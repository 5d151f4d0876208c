"""Train `full` with rounds of their real length at three sites, and nnU-Net on the same patients in one place.

`python -m bench rounds DATA [OUT [SIZE [ARMS [SEEDS]]]]` takes the folder of the public data. Two cores can train the
SIZE `small` and `hearts` (slices of hearts), `ultrasound`, and `volumes` (the hippocampus in 3D), whereas `real` needs
a GPU. ARMS are shell patterns, such as `nnunet,long*`, and SEEDS is the number of trainings of each arm. OUT keeps
every training, so the command resumes, and it reports all arms that have finished there. The test scores the hearts as
whole volumes. The validation is each program's own, which scores their single slices and is therefore lower.
"""

from __future__ import annotations

import csv
import json
import math
import sys
from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from statistics import fmean
from typing import Any

from scipy import stats

from bench import Row
from bench.accuracy import heart_slices, hippocampus_volumes, scorer, ultrasound_images
from bench.accuracy.data_sets import Sites, files_of
from bench.accuracy.heart_slices import TEST, patient_of
from bench.accuracy.hospitals import DATA, is_among
from bench.accuracy.more_sites import deal_again
from bench.accuracy.recipes import AUGMENTATION_IN_3D
from bench.commands import FEDWARD, cpu_seconds
from bench.reading import cases_by_split
from fedward_autoconfig.segmentation.networks import FULL_FILTERS
from fedward_autoconfig.training.momentum import LONGEST_ADVANCE
from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.opening import open_dataset
from fedward_protocol.pretrained import MOBILENET_V3

NNUNET = "nnunet"
LONGEST = "longest"
_ROUND_STEPS = 321
"""A quarter of the steps that a site takes in a round of a real plan."""
_ADAMW = {"training.optimizer.name": "AdamW"}
"""The rules then also choose the usual weight decay of 0.01."""
_MANY_SITES = 12
_LENGTHS = ("short", "medium", LONGEST)
_TARGETS = [
    *((length, f"{length}-adamw", 0.0) for length in _LENGTHS),
    (LONGEST, "longest-blur", 0.0),
    (LONGEST, NNUNET, 0.005),
    (LONGEST, "quick", 0.0),
    ("long-rounds", LONGEST, -0.005),
    (LONGEST, "longest-momentum", 0.0),
    ("long-rounds", "long-rounds-momentum", 0.0),
    ("twelve-momentum", "twelve-plain", 0.0),
    ("twelve-momentum", "longest-blur", -0.01),
    ("twelve-plain", "longest-blur", -0.01),
    ("twelve-few-rounds", "few-rounds", -0.01),
    ("wide", "wide-adamw", -0.005),
    ("pretrained-long", "quick", 0.0),
    ("pretrained-long", LONGEST, 0.0),
    ("pretrained-long", NNUNET, -0.005),
]
"""Two arms, and the least difference in Dice that the first should have from the second."""


@dataclass(frozen=True)
class Size:
    """What both programs get.

    Attributes:
        dataset: The name of the public data's folder.
        side: The pictures' pixels along each axis; None for the volumes of the hippocampus.
        filters: The channels of the U-Net's stages. nnU-Net plans as many stages, but one more for the ultrasound.
        rounds: The rounds of the longest arm.
        slice_steps: A site's steps in each of these rounds for the longest training of the pretrained network.
        steps: A site's steps in a round of the longest arm.
    """

    dataset: str
    side: int | None
    filters: tuple[int, ...]
    batch_size: int
    rounds: int
    slice_steps: int
    device: str
    steps: int = _ROUND_STEPS


_HEART, _HIPPOCAMPUS, _ULTRASOUND = "heart", "hippocampus", "breast-ultrasound"
_NARROW = (8, 16, 32, 64, 128)
_WIDE = (32, 64, 128, 256, 512, 512)
SIZES = {
    "small": Size(_HEART, 48, _NARROW[:4], batch_size=2, rounds=60, slice_steps=90, device="cpu"),
    # In these two, both networks get the same number of crops.
    "hearts": Size(_HEART, 96, _NARROW, batch_size=2, rounds=40, slice_steps=30, device="cpu", steps=120),
    "ultrasound": Size(_ULTRASOUND, 128, _NARROW, batch_size=2, rounds=40, slice_steps=30, device="cpu", steps=120),
    "volumes": Size(_HIPPOCAMPUS, None, _NARROW[:3], batch_size=2, rounds=60, slice_steps=90, device="cpu", steps=110),
    "real": Size(_HEART, 192, _WIDE, batch_size=32, rounds=260, slice_steps=_ROUND_STEPS, device="cuda"),
}


def arms_of(size: Size) -> dict[str, dict[str, Any]]:
    """Return the settings of each federation. The automatic rules choose everything else."""
    full = {"model.auto.effort": "full", "rounds.count": size.rounds}
    unet = full | {"model.network.name": "DynUNet", "model.network.args.filters": size.filters}
    unet |= {"training.batchSize": size.batch_size}
    longest = unet | {"training.localSteps": size.steps}
    long_rounds = unet | {"training.localSteps": 4 * size.steps, "rounds.count": size.rounds // 4}
    twelve = longest | AUGMENTATION_IN_3D | {"rounds.count": size.rounds // 4}
    few_rounds = longest | {"rounds.count": size.rounds // 6}
    wide = unet | {"rounds.count": 15, "training.localSteps": 20, "aggregation.secure": True}
    wide["model.network.args.filters"] = [each * FULL_FILTERS // size.filters[0] for each in size.filters]
    # Pictures of the small size would get another network and more steps than real ones do.
    pretrained = {"model.network.name": "MobileNetUNet", "model.network.pretrained": MOBILENET_V3.name}
    arms = {
        "quick": pretrained | {"model.auto.effort": "quick", "rounds.count": 30, "training.localSteps": 18},
        "short": unet | {"training.localSteps": 20},
        "medium": unet | {"training.localSteps": 80},
        LONGEST: longest,
        "longest-blur": longest | AUGMENTATION_IN_3D,
        "long-rounds": long_rounds,
        "longest-momentum": longest | {"aggregation.serverMomentum": 0.6},
        "long-rounds-momentum": long_rounds | {"aggregation.serverMomentum": 0.6},
        "twelve-plain": twelve | {"aggregation.algorithm": "FedAvg"},
        "twelve-momentum": twelve | {"aggregation.serverMomentum": 0.6},
        "few-rounds": few_rounds,
        "twelve-few-rounds": few_rounds,
        "wide": wide,
        "wide-adamw": wide | _ADAMW,
        "pretrained-long": full | pretrained | {"training.localSteps": size.slice_steps, "training.batchSize": 8},
    }
    for length in _LENGTHS:
        arms[f"{length}-adamw"] = arms[length] | _ADAMW
    if size.steps < LONGEST_ADVANCE:  # the rules then choose momentum themselves
        del arms["longest-momentum"]
    return arms


def rows(
    source: str = "", out: str = "out/rounds", size_name: str = "small", wanted: str = "*", seeds: str = "1"
) -> Iterator[Row]:
    size = SIZES.get(size_name)
    dataset = Path(source, size.dataset if size else _HEART)
    if size is None or not dataset.is_dir():
        usage = f"python -m bench rounds DATA [OUT [{'|'.join(SIZES)} [ARMS [SEEDS]]]]"
        sys.exit(f"name the folder that holds {dataset.name}: {usage}")
    folder = Path(out, size_name).resolve()
    sites = _write_sites(size, dataset, folder / "data")
    names = (*arms_of(size), NNUNET)
    for seed in range(int(seeds)):
        for name in names:
            stored = folder / f"{name}.{seed}.json"
            if is_among(name, wanted) and not stored.exists():
                stored.write_text(json.dumps(_train(name, seed, size, sites, folder)))
    for part in ("validation", "test"):
        dice = {}
        for name in names:
            if runs := [json.loads(path.read_text())[part] for path in folder.glob(f"{name}.*.json")]:
                dice[name] = {patient: fmean(run[patient] for run in runs) for patient in runs[0]}
                by_seed = ", ".join(sorted(f"{fmean(run.values()):.3f}" for run in runs))
                yield Row(f"{part} Dice: {name}", fmean(dice[name].values()), f"(each seed: {by_seed})")
        yield from _compared(part, dice)


def _write_sites(size: Size, dataset: Path, folder: Path) -> Sites:
    if size.side is None:
        return hippocampus_volumes.write_sites(dataset, folder)
    write = heart_slices.write_sites if size.dataset == _HEART else ultrasound_images.write_sites
    return write(dataset, folder, size.side)


def _train(name: str, seed: int, size: Size, sites: Sites, folder: Path) -> dict[str, dict[str, float]]:
    """Train an arm, and return the Dice of each validation and test patient. nnU-Net draws its own seed."""
    own = folder / f"seed-{seed}" / name
    own.mkdir(parents=True, exist_ok=True)
    test = folder / "data" / TEST
    if name.startswith("twelve"):
        sites = deal_again(sites, _MANY_SITES, folder / "twelve")
    if name == NNUNET:
        _train_nnunet(size, sites, test, own)
    else:
        _train_federation(arms_of(size)[name] | {"seed": seed}, sites, test, own)
    score = heart_slices.dice_by_patient if size.dataset == _HEART else scorer.dice_by_patient
    return {"validation": _validation_dice(own), "test": score(test, own / "found")}


def _compared(part: str, dice: Mapping[str, Mapping[str, float]]) -> Iterator[Row]:
    """Yield the differences between arms, paired by patient. Their 95% CIs leave out the variance between seeds."""
    for first, second, least in _TARGETS:
        if dice.keys() >= {first, second}:
            differences = [score - dice[second][patient] for patient, score in dice[first].items()]
            low, high = stats.ttest_1samp(differences, 0).confidence_interval()
            interval = f"({low:.4f} to {high:.4f})"
            yield Row(f"{part}: {first} minus {second}", fmean(differences), interval, least, at_least=True)


def _validation_dice(folder: Path) -> dict[str, float]:
    """Return each validation patient's mean over slices. A label counts in a slice if it is drawn or found there."""
    scores = defaultdict(list)
    if folder.name == NNUNET:
        summary = json.loads((folder / "validation" / "postprocessed" / "summary.json").read_text())
        for case in summary["metric_per_case"]:
            if labels := [each["Dice"] for each in case["metrics"].values() if not math.isnan(each["Dice"])]:
                scores[patient_of(Path(case["reference_file"]).name)].append(fmean(labels))
    for table in folder.glob("run/run/trainers/*/cases.csv"):
        for row in csv.DictReader(table.read_text(encoding="utf-8-sig").splitlines()):
            if row["split"] == "validation" and row["dice"]:
                scores[row["patient"]].append(float(row["dice"]))
    return {patient: fmean(values) for patient, values in scores.items()}


def _train_federation(settings: Mapping[str, Any], sites: Sites, test: Path, folder: Path) -> None:
    common = {"data.splitSeed": 0, "training.predictionChecks": False}
    options = [f"--site={name}={path}" for name, path in sites.items()]
    options += [f"--set={key}={json.dumps(value)}" for key, value in {**common, **settings}.items()]
    cpu_seconds(*FEDWARD, "run", *options, "--out", folder / "run")
    cpu_seconds(*FEDWARD, "predict", folder / "run", test / "imagesTr", "--out", folder / "found", "--overwrite")


def _train_nnunet(size: Size, sites: Sites, test: Path, folder: Path) -> None:
    """Train on the cases that the sites train on, with the width, the batch and the steps of the longest arm."""
    task: dict[str, Any] = {
        "configuration": "2d" if size.side else "3d_fullres",
        "labels": max(json.loads((test / "dataset.json").read_text())["labels"].values()),
        "narrowing": FULL_FILTERS // size.filters[0],
        "batch_size": size.batch_size,
        "steps": size.rounds * size.steps * len(sites),
        "device": size.device,
        "training": [],
        "validation": [],
        "test": [files_of(case) for case in open_dataset(test, Selection()).table.cases],
    }
    for site in sites.values():
        for part, cases in cases_by_split(site, DATA, seed=0).items():
            task[part] += map(files_of, cases)
    (folder / "task.json").write_text(json.dumps(task))
    cpu_seconds("-m", "bench.accuracy.nnunet_pooled", folder, OMP_NUM_THREADS="1")
