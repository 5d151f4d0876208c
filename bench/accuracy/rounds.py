"""Train `full` with rounds of their real length at three sites, and nnU-Net on the same patients in one place.

`python -m bench rounds DATA [OUT [SIZE [ARMS]]]` takes the folder of the public data. SIZE is `small`, which two cores
can train, or `real`, which needs a GPU. ARMS are shell patterns, such as `nnunet,long*`. OUT keeps every training, so
the command resumes, and it reports all arms that have finished there. The test scores whole volumes. The validation is
each program's own, which scores single slices and is therefore lower.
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
from bench.accuracy.data_sets import Sites, files_of
from bench.accuracy.heart_slices import LABELS, TEST, dice_by_patient, patient_of, write_sites
from bench.accuracy.hospitals import DATA, is_among
from bench.commands import FEDWARD, cpu_seconds
from fedward_autoconfig.segmentation.networks import FULL_FILTERS
from fedward_imaging.datasets.discovery.layouts import find_cases
from fedward_imaging.datasets.splits.split import divide
from fedward_protocol.pretrained import MOBILENET_V3

NNUNET = "nnunet"
LONGEST = "longest"
_ROUND_STEPS = 321
"""A real plan's steps in a round at 13 sites. At three sites they are four times as many."""
_TARGETS = [
    (LONGEST, "quick", 0.0),
    (LONGEST, NNUNET, -0.01),
    ("long-rounds", LONGEST, -0.005),
    (LONGEST, "longest-momentum", 0.0),
    ("long-rounds", "long-rounds-momentum", 0.0),
    ("pretrained-long", "quick", 0.0),
    ("pretrained-long", LONGEST, 0.0),
    ("pretrained-long", NNUNET, -0.01),
]
"""Two arms, and the least difference in Dice that the first should have from the second."""


@dataclass(frozen=True)
class Size:
    """What both programs get.

    Attributes:
        side: The pictures' pixels along each axis.
        filters: The channels of the U-Net's stages, of which nnU-Net plans as many.
        rounds: The rounds of the longest arm.
        slice_steps: A site's steps in each of these rounds for the longest training of the pretrained network.
    """

    side: int
    filters: tuple[int, ...]
    batch_size: int
    rounds: int
    slice_steps: int
    device: str


SIZES = {
    "small": Size(48, (8, 16, 32, 64), batch_size=2, rounds=60, slice_steps=90, device="cpu"),
    "real": Size(192, (32, 64, 128, 256, 512, 512), batch_size=32, rounds=260, slice_steps=_ROUND_STEPS, device="cuda"),
}


def arms_of(size: Size) -> dict[str, dict[str, Any]]:
    """Return the settings of each federation. The automatic rules choose everything else."""
    full = {"model.auto.effort": "full", "rounds.count": size.rounds}
    unet = full | {"model.network.name": "DynUNet", "model.network.args.filters": size.filters}
    unet |= {"training.batchSize": size.batch_size}
    longest = unet | {"training.localSteps": _ROUND_STEPS}
    long_rounds = unet | {"training.localSteps": 1282, "rounds.count": size.rounds // 4}
    # Pictures of the small size would get another network and more steps than real ones do.
    pretrained = {"model.network.name": "MobileNetUNet", "model.network.pretrained": MOBILENET_V3.name}
    return {
        "quick": pretrained | {"model.auto.effort": "quick", "rounds.count": 30, "training.localSteps": 18},
        "short": unet | {"training.localSteps": 20},
        "medium": unet | {"training.localSteps": 80},
        LONGEST: longest,
        "long-rounds": long_rounds,
        "longest-momentum": longest | {"aggregation.serverMomentum": 0.6},
        "long-rounds-momentum": long_rounds | {"aggregation.serverMomentum": 0.6},
        "pretrained-long": full | pretrained | {"training.localSteps": size.slice_steps},
    }


def rows(source: str = "", out: str = "out/rounds", size_name: str = "small", wanted: str = "*") -> Iterator[Row]:
    if not Path(source, "heart").is_dir() or size_name not in SIZES:
        sys.exit("name the folder that holds heart: python -m bench rounds DATA [OUT [small|real [ARMS]]]")
    size = SIZES[size_name]
    folder = Path(out, size_name).resolve()
    sites = write_sites(Path(source, "heart"), folder / "data", size.side)
    test = folder / "data" / TEST
    arms = arms_of(size)
    dice = {}
    validation = {}
    for name in (*arms, NNUNET):
        stored = folder / f"{name}.json"
        if is_among(name, wanted) and not stored.exists():
            if name == NNUNET:
                _train_nnunet(size, sites, test, folder / name)
            else:
                _train_federation(arms[name], sites, test, folder / name)
            stored.write_text(json.dumps(dice_by_patient(test, folder / name / "found")))
        if stored.exists():
            dice[name] = json.loads(stored.read_text())
            validation[name] = _validation_dice(folder / name)
    yield from _compared("validation", validation)
    yield from _compared("test", dice)


def _compared(part: str, dice: Mapping[str, Mapping[str, float]]) -> Iterator[Row]:
    """Yield each arm's mean over the patients, and the paired differences with their 95 % intervals."""
    for name, scores in dice.items():
        yield Row(f"{part} Dice: {name}", fmean(scores.values()))
    for first, second, least in _TARGETS:
        if dice.keys() >= {first, second}:
            differences = [score - dice[second][patient] for patient, score in dice[first].items()]
            low, high = stats.ttest_1samp(differences, 0).confidence_interval()
            interval = f"({low:.3f} to {high:.3f})"
            yield Row(f"{part}: {first} minus {second}", fmean(differences), interval, least, at_least=True)


def _validation_dice(folder: Path) -> dict[str, float]:
    """Return each validation patient's mean over slices. A label counts in a slice if it is drawn or found there."""
    scores = defaultdict(list)
    if folder.name == NNUNET:
        for case in json.loads((folder / "validation" / "summary.json").read_text())["metric_per_case"]:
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
        "configuration": "2d",
        "labels": len(LABELS),
        "narrowing": FULL_FILTERS // size.filters[0],
        "batch_size": size.batch_size,
        "steps": size.rounds * _ROUND_STEPS * len(sites),
        "device": size.device,
        "training": [],
        "validation": [],
        "test": [files_of(case) for case in find_cases(test).cases],
    }
    for site in sites.values():
        cases = find_cases(site).cases
        for case, part in zip(cases, divide(site, cases, DATA, seed=0), strict=True):
            task[part].append(files_of(case))
    folder.mkdir(exist_ok=True)
    (folder / "task.json").write_text(json.dumps(task))
    cpu_seconds("-m", "bench.accuracy.nnunet_pooled", folder, OMP_NUM_THREADS="1")
