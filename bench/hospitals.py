"""Real institutions train together, pooled, each alone and each left out.

`python -m bench hospitals DIR [OUT [ARMS [FIELD=VALUE...]]]` takes a folder with one data set for each hospital, in
nnU-Net's layout. ARMS are shell patterns such as `plain,alone-*`. Fields such as `rounds.count=15` shorten the
federation's training, and the other arms follow it. Run it again to resume. OUT (out/hospitals by default) gets the
runs and `table.md`.

DIR can also be the folder above the public data sets of `data_sets.py`. ARMS are then patterns of their names, and
`table.md` has one row for the federation on each.
"""

from __future__ import annotations

import json
import math
import shutil
import sys
import tempfile
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any

import nibabel
import numpy as np
from hack import releases
from PIL import Image
from scipy import stats

from bench import Row
from bench.accuracy import FEDWARD, cpu_seconds
from bench.data_sets import DATA_SETS, Sites, hospitals_in, of_hospitals
from fedward_imaging.datasets.dataset import case_patients, divide
from fedward_imaging.datasets.discovery.layouts import find_cases
from fedward_imaging.training.pretrained import find_weights
from fedward_protocol.plan import Data, Plan
from fedward_protocol.pretrained import RESNET_18

FEDERATED = "federated"
PLAIN = "plain"
RELEASE = "0.3.0"
DATA = Data(dataset="data")

Scores = dict[str, dict[str, float]]
"""The mean Dice of each test patient, by hospital."""


@dataclass(frozen=True)
class Arm:
    """One training.

    Attributes:
        sites: the data folder of each.
        settings: of the job, besides those that follow from the federation's plan.
        release: the commit of an earlier release that trains and predicts, by its own rules.
    """

    sites: Mapping[str, Path]
    settings: Mapping[str, Any] = field(default_factory=dict)
    release: str = ""


def rows(source: str = "", out: str = "out/hospitals", wanted: str = "*", *fields: str) -> Iterator[Row]:
    folder = Path(out).resolve()
    settings = {key: json.loads(value) for key, _, value in (each.partition("=") for each in fields)}
    if source and any(Path(source, name).is_dir() for name, _ in DATA_SETS.values()):
        return of_data_sets(Path(source), folder, wanted, settings)
    if not source or len(hospitals_in(Path(source))) < 2:
        sys.exit("name a folder with a data set for each hospital: python -m bench hospitals brain-tumour")
    return of_arms(of_hospitals(Path(source), folder / "data"), folder, wanted, settings)


def filtered(**rule: object) -> dict[str, Any]:
    """Return the settings of a job with one privacy filter."""
    return {"privacy.filters": [rule]}


def read_plan(run: Path) -> Plan:
    return Plan.parse((run / "run/plan.json").read_bytes())


def is_among(name: str, patterns: str) -> bool:
    return any(fnmatchcase(name, pattern) for pattern in patterns.split(","))


def of_data_sets(source: Path, folder: Path, wanted: str, settings: Mapping[str, Any]) -> Iterator[Row]:
    """Train the federation on each data set that is there."""
    lines = ["| data | sites | test patients | network | CPU minutes | Dice (95 % interval) |", "|---" * 6 + "|"]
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
    """Train the federation on one data set, and the arms to compare it with."""
    results: dict[str, dict[str, Any]] = {}
    for name, arm in arms(sites, folder, settings).items():
        is_wanted = name == FEDERATED or is_among(name, wanted)
        if is_wanted or (folder / f"{name}.json").exists():
            length = {} if name in (FEDERATED, RELEASE) else length_of(arm, read_plan(folder / FEDERATED), sites)
            results[name] = result_of(name, replace(arm, settings={**arm.settings, **length}), folder, sites)
            write_table(results, folder / "table.md")
            yield Row(f"Dice: {name}", mean(results[name]["dice"]))
            yield Row("its CPU time", results[name]["seconds"] / 60, "min")
    if "pooled" in results:
        ratio = mean(results[FEDERATED]["dice"]) / mean(results["pooled"]["dice"])
        yield Row("federated to pooled", ratio, "x", 0.98, at_least=True)
    if RELEASE in results:
        yield Row(f"CPU time, to {RELEASE}", results[FEDERATED]["seconds"] / results[RELEASE]["seconds"], "x", 0.5)


def arms(sites: Mapping[str, Path], folder: Path, settings: Mapping[str, Any]) -> dict[str, Arm]:
    found = {FEDERATED: Arm(sites, settings), PLAIN: Arm(sites)}
    found[RELEASE] = Arm(sites, settings, releases.VERSIONS[RELEASE])
    found["pooled"] = Arm({"pooled": pool(sites, folder / "pooled-data")})
    found |= {f"alone-{name}": Arm({name: path}) for name, path in sites.items()}
    found["share-40"] = Arm(sites, filtered(name="percentile", keep=0.4))
    for absent in sites:
        others = {name: path for name, path in sites.items() if name != absent}
        found[f"without-{absent}"] = Arm(others)
    return found


def pool(sites: Mapping[str, Path], folder: Path, seed: int = 0) -> Path:
    """Copy the hospitals' cases into one data set, which trains and validates on the same cases as they do."""
    if folder.exists():
        return folder
    patients: dict[str, str] = {}
    split: dict[str, list[str]] = {"training": [], "validation": []}
    with tempfile.TemporaryDirectory(dir=folder.parent) as scratch:
        pooled = Path(scratch, "pooled")
        for name, site in sites.items():
            for file in site.glob("*Tr/*"):
                (pooled / file.parent.name).mkdir(parents=True, exist_ok=True)
                shutil.copyfile(file, pooled / file.parent.name / f"{name}-{file.name}")
            found = find_cases(site)
            parts = divide(site, found.cases, DATA, seed=seed)
            for case, patient, part in zip(found.cases, case_patients(found, DATA), parts, strict=True):
                patients[f"{name}-{case.name}"] = f"{name}-{patient}"
                split[part].append(f"{name}-{case.name}")
            declared = json.loads((site / "dataset.json").read_bytes())
        document = {key: declared[key] for key in ("channel_names", "labels")} | {"patients": patients}
        (pooled / "dataset.json").write_text(json.dumps(document))
        (pooled / "split.json").write_text(json.dumps(split))
        pooled.rename(folder)
    return folder


def result_of(name: str, arm: Arm, folder: Path, sites: Mapping[str, Path]) -> dict[str, Any]:
    """Train and predict the test patients of all hospitals, or return what an earlier call stored."""
    stored = folder / f"{name}.json"
    if not stored.exists():
        images = test_images(sites, folder / "test-images")
        found = folder / "found" / name
        if name == PLAIN:
            allowed = json.loads((folder / f"{FEDERATED}.json").read_text())["seconds"]
            seconds = cpu_seconds(
                "-m", "bench.plain_slices", allowed, find_weights(RESNET_18), images, found, *sites.values()
            )
            dice = scores_in(found, sites)
        else:
            options = [f"--site={site}={path}" for site, path in arm.sites.items()]
            options += [f"--set={key}={json.dumps(value)}" for key, value in arm.settings.items()]
            variables = releases.environment(arm.release) if arm.release else {}
            seconds = cpu_seconds(*FEDWARD, "run", *options, "--out", folder / name, **variables)
            dice = dice_of(folder / name, images, found, sites, **variables)
        stored.write_text(json.dumps({"seconds": seconds, "dice": dice}))
    return json.loads(stored.read_text())


def dice_of(run: Path, images: Path, found: Path, sites: Sites, **variables: str) -> Scores:
    """Predict the test images with a run's model, and score the results."""
    cpu_seconds(*FEDWARD, "predict", run, images, "--out", found, "--overwrite", **variables)
    return scores_in(found, sites)


def scores_in(found: Path, sites: Sites) -> Scores:
    return {site: score(site, test, found) for site, test in test_folders(sites).items()}


def length_of(arm: Arm, federated: Plan, sites: Mapping[str, Path]) -> dict[str, int]:
    """Return the federation's rounds. A single site takes as many steps in each as all hospitals do together."""
    training = federated.training
    rounds = {"rounds.count": federated.rounds.count}
    if training.local_steps:
        return rounds | {"training.localSteps": training.local_steps * (len(sites) if len(arm.sites) == 1 else 1)}
    if len(arm.sites) > 1:
        return rounds | {"training.localEpochs": training.local_epochs}
    cases = [list(divide(site, find_cases(site).cases, DATA, seed=0)).count("training") for site in sites.values()]
    steps = sum(math.ceil(count / training.batch_size) for count in cases)
    return rounds | {"training.localSteps": training.local_epochs * steps}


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


def score(site: str, test: Path, out: Path) -> dict[str, float]:
    """Return each patient's mean Dice over cases and labels, from the files that `fedward predict` writes."""
    found = find_cases(test)
    scores: dict[str, list[float]] = {}
    for case, patient in zip(found.cases, case_patients(found, DATA), strict=True):
        predicted = read(out / f"{site}-{case.label.path.name if case.label else f'{case.name}.nii.gz'}")
        for label, value in found.label_values.items():
            truth = read(case.label.path) == value if case.label else read(case.masks[label].path) > 0
            if size := np.sum(truth) + np.sum(predicted == value):
                scores.setdefault(patient, []).append(2 * np.sum(truth & (predicted == value)) / size)
    return {patient: float(np.mean(values)) for patient, values in scores.items()}


def read(path: Path) -> np.ndarray:
    return np.array(Image.open(path)) if path.suffix == ".png" else np.asanyarray(nibabel.load(path).dataobj)


def mean(scores: Scores) -> float:
    return float(np.mean([dice for site in scores.values() for dice in site.values()]))


def write_table(results: Mapping[str, Mapping[str, Any]], path: Path) -> None:
    """Write Markdown. A hospital that trains alone or is left out is compared on its own test patients."""
    reference: Scores = results[FEDERATED]["dice"]
    titles = ["training", "CPU minutes", "all", *(f"{site} ({len(own)})" for site, own in reference.items())]
    lines = [f"| {' | '.join(titles)} | minus federated (95 % interval) |", "|---" * (len(titles) + 1) + "|"]
    for name, result in results.items():
        scores: Scores = result["dice"]
        kind, _, site = name.partition("-")
        compared = [site] if kind in ("alone", "without") else list(reference)
        pairs = [dice - reference[each][who] for each in compared for who, dice in scores[each].items()]
        low, high = stats.ttest_1samp(pairs, 0).confidence_interval() if any(pairs) else (0, 0)
        difference = f"{np.mean(pairs):+.3f} ({low:+.3f} to {high:+.3f})" if name != FEDERATED else ""
        means = [mean(scores), *(mean({each: own}) for each, own in scores.items())]
        cells = [name, f"{result['seconds'] / 60:.0f}", *(f"{each:.3f}" for each in means), difference]
        lines.append(f"| {' | '.join(cells)} |")
    path.write_text("\n".join(lines) + "\n", encoding="utf-8")
