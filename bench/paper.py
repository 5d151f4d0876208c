"""The experiment of Li et al. (2019): thirteen unequal sites against pooled training, with and without privacy.

`python -m bench paper DIR [OUT [EFFORT]]` takes any data set that Fedward reads. Run it again to resume. OUT (out/paper
by default) gets the runs, `table.md` and `figure.svg`.
"""

from __future__ import annotations

import json
import math
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

import numpy as np

from bench import Row
from bench.accuracy import FEDWARD, TEST_SHARE, cpu_seconds, with_patients
from bench.paper_report import Outcome, mean_dice, write_figure, write_table
from fedward_cli.data.split import split_dataset
from fedward_imaging.datasets.dataset import case_patients, divide, read_case
from fedward_imaging.datasets.discovery.layouts import find_cases, wanted_channels
from fedward_imaging.segmentation.cases import INSIDE, UNKNOWN, label_parts
from fedward_imaging.segmentation.inference import segment
from fedward_imaging.segmentation.networks import load_network
from fedward_imaging.training.device import prepare_device
from fedward_protocol.plan import Data, Plan

SHARES = (77, 32, 30, 20, 18, 13, 11, 11, 9, 7, 6, 5, 3)
"""Training cases of the paper's institutions."""


@dataclass(frozen=True)
class Arm:
    """One row of the table.

    Attributes:
        sites: pattern of its data folders.
        trains_longer: whether it gets twice the epochs of pooled training, as federated training needed in the paper.
    """

    name: str
    title: str
    sites: str = "sites/*"
    seeds: int = 1
    trains_longer: bool = True
    settings: dict[str, Any] = field(default_factory=dict)


def filtered(**rule: object) -> dict[str, Any]:
    return {"privacy.filters": [rule]}


POOLED = Arm("pooled", "pooled", "whole/north", seeds=3, trains_longer=False)
FEDERATED = Arm("federated", "federated, 13 sites", seeds=3)
LARGEST = Arm("largest", "the largest site alone", "sites/north", trains_longer=False)
SMALL = Arm("small", "a small site alone", "sites/site-10", trains_longer=False)
SHARING = Arm("share-40", "sharing 40 %", settings=filtered(name="percentile", keep=0.4))
ARMS = (
    POOLED,
    FEDERATED,
    LARGEST,
    SMALL,
    SHARING,
    Arm("share-10", "sharing 10 %", settings=filtered(name="percentile", keep=0.1)),
    Arm("svt", "sparse vector technique, 40 %", settings=filtered(name="svt", keep=0.4, clip=0.01)),
    Arm("dp-sgd", "DP-SGD, ε = 8", trains_longer=False, settings={"training.differentialPrivacy.targetEpsilon": 8}),
)


def rows(source: str = "", out: str = "out/paper", effort: str = "quick") -> Iterator[Row]:
    if not source or not Path(source).is_dir():
        sys.exit("name the folder of a data set: python -m bench paper Task04_Hippocampus")
    folder = Path(out).resolve()
    prepare(Path(source).resolve(), folder, effort)
    outcomes: dict[str, list[Outcome]] = {}
    for seed in range(max(arm.seeds for arm in ARMS)):
        for arm in (each for each in ARMS if seed < each.seeds):
            outcome = outcome_of(arm, seed, folder, effort)
            outcomes.setdefault(arm.title, []).append(outcome)
            write_table(outcomes, POOLED.title, folder / "table.md")
            write_figure(outcomes, folder / "figure.svg")
            yield Row(f"Dice: {arm.title}, seed {seed}", mean_dice([outcome]))

    dice = {title: mean_dice(runs) for title, runs in outcomes.items()}
    yield Row("federated to pooled", dice[FEDERATED.title] / dice[POOLED.title], "x", 0.99, at_least=True)
    for arm in (LARGEST, SMALL):
        yield Row(f"federated minus {arm.title}", dice[FEDERATED.title] - dice[arm.title], "", 0, at_least=True)
    yield Row("cost of sharing 40 %", dice[FEDERATED.title] - dice[SHARING.title], "", 0.01)


def prepare(source: Path, folder: Path, effort: str) -> None:
    """Write the test set, the pooled set and the sites. Pooled and federated runs train on the same cases."""
    origin = json.dumps({"source": str(source), "effort": effort})
    if (folder / "data").exists():
        begun = (folder / "data/origin.json").read_text()
        if begun != origin:
            sys.exit(f"{folder} was begun with {begun}; name another folder after the data set")
        return
    folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=folder) as scratch:
        data = Path(scratch, "data")
        split_dataset(with_patients(source, Path(scratch)), data / "whole", sites=1, test=TEST_SHARE)
        pooled = data / POOLED.sites
        cases = find_cases(pooled).cases
        split: dict[str, list[str]] = {"training": [], "validation": []}
        for case, side in zip(cases, divide(pooled, cases, Data(dataset="data"), seed=0), strict=True):
            split[side].append(case.name)
        (pooled / "split.json").write_text(json.dumps(split))
        split_dataset(pooled, data / "sites", shares=SHARES)
        (data / "origin.json").write_text(origin)
        data.rename(folder / "data")


def outcome_of(arm: Arm, seed: int, folder: Path, effort: str) -> Outcome:
    """Train and test, or return what an earlier call stored."""
    run = folder / f"{arm.name}-{seed}"
    stored = run.with_suffix(".json")
    if stored.exists():
        return Outcome(**json.loads(stored.read_text()))
    sites = sorted((folder / "data").glob(arm.sites))
    settings = {"seed": seed, "model.auto.effort": effort} | arm.settings
    if arm.trains_longer:
        settings |= twice_the_epochs(read_plan(folder / f"{POOLED.name}-0"), len(sites))
    options = [f"--site={site.name}={site}" for site in sites]
    options += [f"--set={name}={json.dumps(value)}" for name, value in settings.items()]
    cpu_seconds(*FEDWARD, "run", *options, "--out", run)

    plan = read_plan(run)
    result = json.loads((run / "result.json").read_text())
    cases = sum(site["trainingCases"] for site in result["sites"])
    epochs = plan.training.local_epochs
    if plan.training.local_steps:
        epochs = plan.training.local_steps * plan.training.batch_size * len(sites) / cases
    outcome = Outcome(cases, epochs * result["roundsDone"], dice_by_patient(run, folder / "data/whole/test"))
    unfinished = run.with_suffix(".tmp")
    unfinished.write_text(json.dumps(asdict(outcome)))
    unfinished.replace(stored)
    return outcome


def twice_the_epochs(pooled: Plan, sites: int) -> dict[str, int]:
    """Return settings for twice as many rounds, in each of which the sites share the work of a pooled round."""
    rounds = {"rounds.count": 2 * pooled.rounds.count}
    if pooled.training.local_steps:
        return rounds | {"training.localSteps": max(1, math.floor(pooled.training.local_steps / sites))}
    return rounds | {"training.localEpochs": pooled.training.local_epochs}


def read_plan(run: Path) -> Plan:
    return Plan.parse((run / "run/plan.json").read_bytes())


def dice_by_patient(run: Path, test: Path) -> dict[str, float]:
    """Return each test patient's mean Dice over cases and regions, on the scans' own grids."""
    plan = read_plan(run)
    device, _ = prepare_device()
    network = load_network(plan, run / "model.safetensors").to(device)
    folder = find_cases(test)
    scores: dict[str, list[float]] = {}
    for case, patient in zip(folder.cases, case_patients(folder, plan.data), strict=True):
        scan = read_case(folder, case, wanted_channels(plan.data))
        labels, parts = label_parts(scan, folder, plan)
        segmentation = segment(network, scan.image, scan.affine, plan)
        for index, belongs in enumerate(parts.T):
            truth = belongs[labels] == INSIDE
            found = segmentation.mask(index) & (belongs[labels] != UNKNOWN)
            if total := truth.sum() + found.sum():
                scores.setdefault(patient, []).append(2 * (truth & found).sum() / total)
    return {patient: float(np.mean(values)) for patient, values in scores.items()}
