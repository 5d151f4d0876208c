"""Real institutions train together, pooled and each alone.

`python -m bench hospitals DIR [OUT [ARMS [FIELD=VALUE...]]]` takes a folder with one dataset for each hospital, and
runs `fedward compare` on it. ARMS are among `pooled`, `alone` and `plain`, such as `pooled,alone`. Fields such as
`rounds.count=15` shorten the federation's training, and the other arms follow it. Run it again to resume. OUT
(out/hospitals by default) gets the comparison.

DIR can also be the folder above the public datasets of `data_sets.py`. ARMS are then patterns of their names, and
`table.md` has one row for the federation on each.
"""

from __future__ import annotations

import json
import shutil
import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any

import numpy as np
from scipy import stats

from bench import Row
from bench.accuracy.data_sets import DATA_SETS, Sites, hospitals_in, of_hospitals
from bench.accuracy.scorer import dice_by_patient
from bench.commands import FEDWARD, cpu_seconds
from fedward_cli import api
from fedward_cli.folders.run import Folder
from fedward_cli.records import read_rounds
from fedward_imaging.training.pretrained import find_weights
from fedward_protocol.plan import Data, Plan
from fedward_protocol.pretrained import RESNET_18

FEDERATED = "federated"
PLAIN = "plain"
DATA = Data(dataset="data")

Scores = dict[str, dict[str, float]]
"""The mean Dice of each test patient, by hospital."""


@dataclass(frozen=True)
class Arm:
    """One training.

    Attributes:
        sites: the data folder of each.
        settings: of the job.
    """

    sites: Mapping[str, Path]
    settings: Mapping[str, Any] = field(default_factory=dict)


def rows(source: str = "", out: str = "out/hospitals", wanted: str = "*", *fields: str) -> Iterator[Row]:
    folder = Path(out).resolve()
    settings = {key: json.loads(value) for key, _, value in (each.partition("=") for each in fields)}
    if source and any(Path(source, name).is_dir() for name, _ in DATA_SETS.values()):
        return of_data_sets(Path(source), folder, wanted, settings)
    if not source or len(hospitals_in(Path(source))) < 2:
        sys.exit("name a folder with a dataset for each hospital: python -m bench hospitals brain-tumour")
    return of_arms(of_hospitals(Path(source), folder / "data"), folder, wanted, settings)


def read_plan(run: Path) -> Plan:
    return Folder(run).read_plan()


def is_among(name: str, patterns: str) -> bool:
    return any(fnmatchcase(name, pattern) for pattern in patterns.split(","))


def of_data_sets(source: Path, folder: Path, wanted: str, settings: Mapping[str, Any]) -> Iterator[Row]:
    """Train the federation on each dataset that is there."""
    lines = ["| data | sites | test patients | network | CPU minutes | Dice (95% CI) |", "|---" * 6 + "|"]
    for name, (data, make_sites) in DATA_SETS.items():
        out = folder / name
        if (source / data).is_dir() and (is_among(name, wanted) or (out / f"{FEDERATED}.json").exists()):
            sites = make_sites(source / data, out / "data")
            result = result_of(FEDERATED, Arm(sites, settings), out, sites)
            dice = [each for site in result["dice"].values() for each in site.values()]
            low, high = stats.ttest_1samp(dice, 0).confidence_interval()
            network = read_plan(out / FEDERATED).model.network.name
            cells = [name, len(sites), len(dice), network, f"{result['seconds'] / 60:.1f}"]
            lines.append(f"| {' | '.join(map(str, cells))} | {np.mean(dice):.3f} ({low:.3f} to {high:.3f}) |")
            (folder / "table.md").write_text("\n".join(lines) + "\n", encoding="utf-8")
            yield Row(f"Dice: {name}", mean(result["dice"]))
            yield Row("its CPU time", result["seconds"] / 60, "min")


def of_arms(sites: Sites, folder: Path, wanted: str, settings: Mapping[str, Any]) -> Iterator[Row]:
    """Train the federation on one dataset, and the arms to compare it with. All take the same number of steps."""
    tests = {f"{name}-test": path for name, path in test_folders(sites).items()}
    common = {"sites": sites, "external_sites": tests, "out": folder}
    first = api.compare(variants={FEDERATED: settings}, only=[FEDERATED], **common)
    (federated,) = first.runs.values()
    steps = sum(each.steps for each in read_rounds(federated.folder) if each.round == 1)
    length = {"rounds.count": federated.result.rounds_planned, "training.localSteps": steps}
    variants = {FEDERATED: settings} | {name: length for name in ("pooled", "alone") if is_among(name, wanted)}
    comparison = api.compare(variants=variants, only=list(variants), **common)
    overall = {score.variant: score for score in comparison.scores if not score.site}
    for name, score in overall.items():
        yield Row(f"Dice: {name}", score.value)
        yield Row("its CPU time", score.cpu_seconds / 60, "min")
    if "pooled" in overall:
        yield Row("federated to pooled", overall[FEDERATED].value / overall["pooled"].value, "x", 0.98, at_least=True)
    if is_among(PLAIN, wanted):
        images, found = test_images(sites, folder / "test-images"), folder / PLAIN
        allowed = overall[FEDERATED].cpu_seconds
        cpu_seconds(
            "-m", "bench.accuracy.plain_slices", allowed, find_weights(RESNET_18), images, found, *sites.values()
        )
        yield Row("Dice: a plain loop with the same CPU time", mean(scores_in(found, sites)))


def result_of(name: str, arm: Arm, folder: Path, sites: Mapping[str, Path]) -> dict[str, Any]:
    """Train and predict the test patients of all hospitals, or return what an earlier call stored."""
    stored = folder / f"{name}.json"
    if not stored.exists():
        options = [f"--site={site}={path}" for site, path in arm.sites.items()]
        options += [f"--set={key}={json.dumps(value)}" for key, value in arm.settings.items()]
        seconds = cpu_seconds(*FEDWARD, "run", *options, "--out", folder / name)
        dice = dice_of(folder / name, test_images(sites, folder / "test-images"), folder / "found" / name, sites)
        stored.write_text(json.dumps({"seconds": seconds, "dice": dice}))
    return json.loads(stored.read_text())


def dice_of(run: Path, images: Path, found: Path, sites: Sites) -> Scores:
    """Predict the test images with a run's model, and score the results."""
    cpu_seconds(*FEDWARD, "predict", run, images, "--out", found, "--overwrite")
    return scores_in(found, sites)


def scores_in(found: Path, sites: Sites) -> Scores:
    return {site: dice_by_patient(test, found, f"{site}-") for site, test in test_folders(sites).items()}


def test_folders(sites: Sites) -> dict[str, Path]:
    """Return the test patients by the name of their source, which several sites may share."""
    return {path.parent.name: path.with_name("test") for path in sites.values()}


def test_images(sites: Mapping[str, Path], folder: Path) -> Path:
    """Copy the test images of all hospitals into one folder, so that one command predicts them."""
    folder.mkdir(exist_ok=True)
    for name, test in test_folders(sites).items():
        for file in test.glob("imagesTr/*"):
            shutil.copyfile(file, folder / f"{name}-{file.name}")
        for file in test.glob("*/ct.nii.gz"):
            shutil.copyfile(file, folder / f"{name}-{file.parent.name}.nii.gz")
    return folder


def mean(scores: Scores) -> float:
    return float(np.mean([dice for site in scores.values() for dice in site.values()]))
