"""Compare the effort `full` at the sites with nnU-Net on their pooled training patients.

`python -m bench nnunet DIR [OUT [SETS [ARMS]]]` takes the folder above the public datasets of `data_sets.py`. SETS and
ARMS are shell patterns, such as `heart` and `nnunet,full`. OUT (out/nnunet by default) keeps each finished training,
so that a second call repeats none.

Both sides get the same split, batch size and number of samples, and schedules that end there.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
from scipy import stats

from bench import Row
from bench.accuracy.data_sets import DATA_SETS, Sites, files_of
from bench.accuracy.hospitals import DATA, Arm, Scores, is_among, mean, result_of, scores_in, test_folders
from bench.commands import cpu_seconds
from fedward_imaging.datasets.discovery.layouts import find_cases
from fedward_imaging.datasets.splits.split import divide

NNUNET = "nnunet"
FULL = "full"
SHORT = "half"
"""`full` with half of the steps."""
ROUNDS = 30


@dataclass(frozen=True)
class Contest:
    """What both sides get on one dataset.

    Attributes:
        configuration: of nnU-Net.
        labels: how many the dataset has.
        narrowing: the divisor of nnU-Net's filters, so that a CPU can train it.
        batch_size: crops in a step.
        steps: of all sites together.
        network: the settings that narrow Fedward's network alike.
    """

    configuration: str
    labels: int
    narrowing: int
    batch_size: int
    steps: int
    network: dict[str, Any]


CONTESTS = {
    "hippocampus": Contest(
        "3d_fullres",
        labels=2,
        narrowing=4,
        batch_size=2,
        steps=1200,
        network={"model.network.name": "DynUNet", "model.network.args.filters": [8, 16, 32, 64]},
    ),
    # A pretrained encoder cannot be narrowed. With half its filters, nnU-Net's network has more parameters.
    "heart": Contest("2d", labels=3, narrowing=2, batch_size=8, steps=2400, network={}),
}


def rows(source: str = "", out: str = "out/nnunet", sets: str = "*", arms: str = "*") -> Iterator[Row]:
    if not source or not all(Path(source, DATA_SETS[name][0]).is_dir() for name in CONTESTS):
        sys.exit(f"name the folder that holds {' and '.join(CONTESTS)}: python -m bench nnunet DATA")
    for name, contest in CONTESTS.items():
        if is_among(name, sets):
            data, make_sites = DATA_SETS[name]
            folder = Path(out, name).resolve()
            yield from compare(name, contest, make_sites(Path(source, data), folder / "data"), folder, arms)


def compare(name: str, contest: Contest, sites: Sites, folder: Path, arms: str) -> Iterator[Row]:
    results = {NNUNET: result_of_nnunet(contest, sites, folder)} if is_among(NNUNET, arms) else {}
    for arm, steps in {FULL: contest.steps, SHORT: contest.steps // 2}.items():
        if is_among(arm, arms):
            results[arm] = result_of(arm, Arm(sites, settings_of(contest, steps, sites)), folder, sites)
    for arm, result in results.items():
        yield Row(f"Dice on the {name}: {arm}", mean(result["dice"]))
        yield Row("its CPU time", result["seconds"] / 60, "min")
    if results.keys() >= {NNUNET, FULL}:
        ours, theirs = results[FULL]["dice"], results[NNUNET]["dice"]
        yield Row("full to nnU-Net", mean(ours) / mean(theirs), "x", 0.99, at_least=True)
        low, high = interval_of_difference(ours, theirs)
        yield Row("full minus nnU-Net, 95 % interval from", low)
        yield Row("to", high)


def interval_of_difference(ours: Scores, theirs: Scores) -> tuple[float, float]:
    pairs = [dice - theirs[site][patient] for site in ours for patient, dice in ours[site].items()]
    return stats.ttest_1samp(np.array(pairs), 0).confidence_interval()


def settings_of(contest: Contest, steps: int, sites: Sites) -> dict[str, Any]:
    """Return what shortens a `full` job; the rules choose everything else."""
    return contest.network | {
        "model.auto.effort": "full",
        "rounds.count": ROUNDS,
        "training.localSteps": steps // (ROUNDS * len(sites)),
        "training.batchSize": contest.batch_size,
    }


def result_of_nnunet(contest: Contest, sites: Sites, folder: Path) -> dict[str, Any]:
    """Train nnU-Net on the cases that the sites train on, or return what an earlier call stored."""
    stored = folder / f"{NNUNET}.json"
    if not stored.exists():
        task: dict[str, Any] = vars(contest) | {"device": "cpu", "training": [], "validation": [], "test": []}
        for name, site in sites.items():
            cases = find_cases(site).cases
            for case, part in zip(cases, divide(site, cases, DATA, seed=0), strict=True):
                task[part].append(files_of(case) | {"name": f"{name}-{case.name}"})
        tests = test_folders(sites)
        for name, test in tests.items():
            task["test"] += [files_of(case) | {"name": f"{name}-{case.name}"} for case in find_cases(test).cases]
        (folder / NNUNET).mkdir(exist_ok=True)
        (folder / NNUNET / "task.json").write_text(json.dumps(task))
        seconds = cpu_seconds("-m", "bench.accuracy.nnunet_pooled", folder / NNUNET, OMP_NUM_THREADS="1")
        dice = scores_in(folder / NNUNET / "found", sites)
        stored.write_text(json.dumps({"seconds": seconds, "dice": dice}))
    return json.loads(stored.read_text())
