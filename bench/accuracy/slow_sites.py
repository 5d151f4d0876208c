"""Measure what it costs in Dice if one site, which is seven times slower, takes fewer steps.

`python -m bench slow_sites DATA [OUT [SEEDS [STUDIES [ARMS]]]]` takes the folder of the public data, and lists such as
`0,1`, `glioblastoma` and `equal,largest-root`. OUT keeps each training's scores, so the command resumes, and several
can run side by side. The studies that end in `-small` or `-long` suit a CPU, and the others need a GPU.

In `equal`, all sites take their usual steps. The other arms name the slow site, and then what happens:

- `plain`, `root` and `linear`: it takes the steps for which it has time. Its update stays as it is, or grows by the
  square root of the cut, or by the cut itself, as in FedNova (Wang et al., 2020).
- `all`: every site's steps are cut by the same factor, which gives the same duration.

With `-half`, the slow site keeps at least half of its steps, and the others wait.
"""

from __future__ import annotations

import atexit
import json
import math
import shutil
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cache
from itertools import chain
from pathlib import Path
from statistics import fmean, stdev

import numpy as np
import torch

from bench import Row
from bench.accuracy.data_sets import hospitals_in
from bench.accuracy.mirroring import Study, dice_by_rule, plan_of
from bench.accuracy.recipes import SMALL_GRIDS
from bench.accuracy.simulation import RoundWork, federate
from fedward_imaging.datasets.job_cases import JobCases
from fedward_imaging.segmentation.cases import Item, load_cases
from fedward_protocol.plan import Plan
from fedward_protocol.plan.training import MUON_ROUND_STEPS
from fedward_protocol.splits import Split
from fedward_protocol.step_shares import steps_of_site

SLOWNESS = 7
_EXPONENTS = {"plain": 0.0, "root": 0.5, "linear": 1.0}
_RULES = (*_EXPONENTS, "all", *(f"{rule}-half" for rule in (*_EXPONENTS, "all")))
ARMS = ("equal", *(f"{site}-{rule}" for site in ("largest", "smallest") for rule in _RULES))


@dataclass(frozen=True)
class Federation:
    """A study with long rounds, as at the effort `full`, and those of its hospitals that have enough patients."""

    study: Study
    hospitals: tuple[str, ...]


_NARROW_UNET = {
    "model.network.name": "DynUNet",
    "model.network.args.filters": [16, 32, 64, 128],
    "training.spacing": [3.0, 3.0, 7.5],
    "training.patch": [64, 64, 24],
    "training.batchSize": 2,
    "training.localEpochs": 10,
}
_SMALL_UNET = {
    **SMALL_GRIDS["breast-ultrasound"],
    "model.network.name": "DynUNet",
    "model.network.args.filters": [8, 16, 32, 64],
    "training.batchSize": 2,
    "training.localEpochs": 1,
}
_ULTRASOUND = ("cairo", "poland", "spain")
_GLIOBLASTOMA = ("brats2013", "cbica", "tcia01", "tcia02")
_GLIOMA = ("cs", "du", "fg", "ht")
_SMALL_GRIDS = {**SMALL_GRIDS, "brain-tumour": {"training.patch": [48, 48, 1], "training.spacing": [4.5, 4.5, 7.5]}}


def _small(folder: str, epochs: int) -> Study:
    """Return a study of the pretrained network on small crops, which a CPU trains in minutes."""
    settings = {**_SMALL_GRIDS[folder], "training.batchSize": 4, "training.localEpochs": epochs}
    return Study(folder, "quick", 8, (), settings)


STUDIES = {
    "ultrasound": Federation(Study("breast-ultrasound", "quick", 12, (), {"training.localEpochs": 4}), _ULTRASOUND),
    "glioblastoma": Federation(Study("glioblastoma", "full", 12, (), {"training.localEpochs": 15}), _GLIOBLASTOMA),
    "brain-tumour": Federation(Study("brain-tumour", "full", 12, (), _NARROW_UNET), _GLIOMA),
    "ultrasound-small": Federation(Study("breast-ultrasound", "full", 12, (), _SMALL_UNET), _ULTRASOUND),
    "ultrasound-long": Federation(Study("breast-ultrasound", "full", 48, (), _SMALL_UNET), _ULTRASOUND),
    "glioblastoma-small": Federation(_small("glioblastoma", 7), _GLIOBLASTOMA),
    "brain-tumour-small": Federation(_small("brain-tumour", 13), _GLIOMA),
}


def rows(
    source: str = "", out: str = "out/slow-sites", seeds: str = "0,1", wanted: str = "", arms: str = ""
) -> Iterator[Row]:
    names = wanted.split(",") if wanted else list(STUDIES)
    chosen = arms.split(",") if arms else list(ARMS)
    if not (source and STUDIES.keys() >= set(names) and set(ARMS) >= set(chosen)):
        sys.exit(f"usage: python -m bench slow_sites DATA [OUT [SEEDS [{','.join(STUDIES)} [{','.join(ARMS)}]]]]")
    torch.set_num_threads(1)
    Path(out).mkdir(parents=True, exist_ok=True)
    for name in names:
        equal = None
        for arm in chosen:
            runs = [_result(Path(source), Path(out), name, arm, int(seed)) for seed in seeds.split(",")]
            # Each patient's mean over the seeds, by site.
            dice = {site: np.mean([run["dice"][site] for run in runs], axis=0) for site in runs[0]["dice"]}
            by_seed = ", ".join(f"{fmean(chain(*run['dice'].values())):.4f}" for run in runs)
            overall = np.concatenate(list(dice.values()))
            yield Row(f"{name}, {arm}: Dice of {len(overall)} patients", fmean(overall), f"({by_seed})")
            if arm == "equal":
                equal = dice
            elif equal is not None:
                slow = runs[0]["slow"]
                yield _loss("  minus equal", overall - np.concatenate(list(equal.values())))
                yield _loss(f"  at {slow}, with {runs[0]['share']:.0%} of its steps", dice[slow] - equal[slow])


def _loss(name: str, differences: np.ndarray) -> Row:
    error = stdev(differences) / math.sqrt(len(differences))
    return Row(name, fmean(differences), f"± {error:.4f}", -0.01, at_least=True)


def _result(source: Path, out: Path, name: str, arm: str, seed: int) -> dict:
    """Return the Dice of each site's validation patients, and train for it unless an earlier run has."""
    path = out / f"{name}-{arm}-{seed}.json"
    if not path.exists():
        plan, splits = _loaded(source, out, name)
        plan = plan.model_copy(update={"seed": seed})
        usual = {site: steps_of_site(plan.training, site, len(split.training)) for site, split in splits.items()}
        slow, works = _works(usual, arm)
        device = "cuda" if torch.cuda.is_available() else "cpu"
        with tempfile.TemporaryDirectory() as folder:
            cases = [split.training for split in splits.values()]
            network = federate(plan, cases, Path(folder), device, list(works.values()))
        dice = {}
        for site, split in splits.items():
            patients = defaultdict(list)
            for item, (_, patient) in zip(split.validation, split.names[Split.VALIDATION], strict=True):
                patients[patient].append(dice_by_rule(network, item, plan)["all components"])
            dice[site] = [fmean(each) for each in patients.values()]
        share = works[slow].steps / usual[slow]
        path.write_text(json.dumps({"slow": slow, "share": share, "usual": usual, "dice": dice}))
    return dict(json.loads(path.read_text()))


@cache
def _loaded(source: Path, out: Path, name: str) -> tuple[Plan, dict[str, JobCases[Item]]]:
    """Return a study's plan, and each hospital's preprocessed cases, which all arms and seeds share."""
    federation = STUDIES[name]
    hospitals = [each for each in hospitals_in(source / federation.study.folder) if each.name in federation.hospitals]
    plan = plan_of(federation.study, hospitals, {})
    folder = Path(tempfile.mkdtemp(prefix="cases-", dir=out))
    atexit.register(shutil.rmtree, folder)
    return plan, {each.name: load_cases([each], plan, 1, folder) for each in hospitals}


def _works(usual: Mapping[str, int], arm: str) -> tuple[str, dict[str, RoundWork]]:
    """Return the slow site, and each site's steps and the factor on its update."""
    which, _, rule = arm.partition("-")
    slow = (min if which == "smallest" else max)(usual, key=usual.__getitem__)
    works = {site: RoundWork(steps) for site, steps in usual.items()}
    steps = min(usual[slow], max(MUON_ROUND_STEPS, round(max(usual.values()) / SLOWNESS)))
    if rule.endswith("-half"):
        rule = rule.removesuffix("-half")
        steps = max(steps, round(usual[slow] / 2))
    cut = usual[slow] / steps
    if rule == "all":
        works = {site: RoundWork(max(1, round(steps / cut))) for site, steps in usual.items()}
    elif rule:
        works[slow] = RoundWork(steps, cut ** _EXPONENTS[rule])
    return slow, works
