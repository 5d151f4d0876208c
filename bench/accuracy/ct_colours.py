"""Whether a segmentation's pretrained network should see a CT's three windows as its colours.

`python -m bench ct_colours DATA [OUT [SEEDS [ROUNDS]]]` takes the folder with head-neck, and a list such as `0,1`. Both
trainings have the automatic plan of `quick`, apart from the rounds. OUT keeps their scores, so the command resumes.
It can use a GPU.
"""

from __future__ import annotations

import json
import math
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from statistics import fmean, stdev
from typing import Any

import numpy as np
import torch

from bench import Row
from bench.accuracy.simulation import federate
from fedward_autoconfig.spec.draft import Draft
from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.regions import region_names
from fedward_imaging.segmentation.cases import INSIDE, Item, load_cases, original_parts
from fedward_imaging.segmentation.inference import segment_without_postprocessing
from fedward_imaging.segmentation.scores import dice
from fedward_imaging.survey import survey
from fedward_imaging.training.allocation import reuse_freed_memory
from fedward_operator.api.job import FederatedJob
from fedward_operator.hub.planning import configured, resolve
from fedward_protocol.ct_windows import CT_WINDOWS
from fedward_protocol.plan import Normalization, Plan

WINDOWS = [
    Normalization(method="window", lower=black, upper=white, mean=(black + white) / 2, std=(white - black) / 4)
    for black, white in CT_WINDOWS.values()
]
"""Each window reaches from -2 to 2, about as a colour of the pretraining's photographs does."""
_SETTINGS = {"data.validationFraction": 0.3, "data.splitSeed": 0, "training.predictionChecks": False}

Scores = list[dict[str, float]]
"""The Dice of each validation patient, by the regions that the patient has."""


def rows(source: str = "", out: str = "out/ct-colours", seeds: str = "0,1", rounds: str = "32") -> Iterator[Row]:
    hospitals = sorted(Path(source, "head-neck").glob("*/"))
    if not (hospitals and all(map(str.isdigit, [*seeds.split(","), rounds]))):
        sys.exit("usage: python -m bench ct_colours DATA [OUT [SEEDS [ROUNDS]]]")
    torch.set_num_threads(1)
    reuse_freed_memory()
    Path(out).mkdir(parents=True, exist_ok=True)
    plan = _plan(hospitals, int(rounds))
    runs: dict[str, list[Scores]] = {"automatic": [], "colours": []}
    with tempfile.TemporaryDirectory() as scratch:
        for seed in map(int, seeds.split(",")):
            for way, channels in (("automatic", plan.training.normalization), ("colours", WINDOWS)):
                path = Path(out, f"{way}-{rounds}-{seed}.json")
                if not path.exists():
                    started = time.process_time()
                    scores = _train(hospitals, plan.model_copy(update={"seed": seed}), channels, Path(scratch))
                    path.write_text(json.dumps({"dice": scores, "seconds": time.process_time() - started}))
                runs[way].append(json.loads(path.read_text())["dice"])
    regions = region_names(plan.data)
    for name, wanted in {"all regions": regions, **{region: [region] for region in regions}}.items():
        means = {way: np.array([_means(run, wanted) for run in own]) for way, own in runs.items()}
        for way, scored in means.items():
            by_seed = ", ".join(f"{each:.4f}" for each in scored.mean(axis=1))
            yield Row(f"{name}, {way}: Dice of {scored.shape[1]} patients", scored.mean(), f"({by_seed})")
        gains = (means["colours"] - means["automatic"]).mean(axis=0)
        yield Row("  gain of the colours", fmean(gains), f"± {stdev(gains) / math.sqrt(len(gains)):.4f}")


def _means(scores: Scores, regions: Sequence[str]) -> list[float]:
    """Return the mean Dice of each patient who has any of the regions."""
    patients = ([own[region] for region in regions if region in own] for own in scores)
    return [fmean(own) for own in patients if own]


def _plan(hospitals: Sequence[Path], rounds: int) -> Plan:
    sites = {each.name: survey(each, Selection(min_cases=1)).statistics for each in hospitals}
    draft = Draft({"data": {"dataset": "data"}, "sites": {"names": list(sites)}}, "quick")
    for path, value in {**_SETTINGS, "model.auto": {"effort": "quick"}, "rounds.count": rounds}.items():
        draft.overwrite(path, value, reason="")
    metadata = {"name": "colours", "namespace": "bench", "uid": "0123456789"}
    document = {"apiVersion": "fedward.io/v1alpha1", "kind": "FederatedJob", "metadata": metadata, "spec": draft.spec}
    job, _ = configured(FederatedJob.model_validate(document), sites, has_gpu=False)
    return resolve(job, {name: {} for name in sites}, None, "example.org")


def _train(hospitals: Sequence[Path], plan: Plan, channels: Sequence[Normalization], scratch: Path) -> Scores:
    """Train a network that receives the CT once for each of `channels`, and score the validation patients."""
    sites = []
    validation = []
    for hospital in hospitals:
        splits = [load_cases([hospital], _with_channels(plan, [each]), 1, scratch) for each in channels]
        sites.append([_joined(items) for items in zip(*(split.training for split in splits), strict=True)])
        validation += [_joined(items) for items in zip(*(split.validation for split in splits), strict=True)]
    plan = _with_channels(plan, channels)
    with tempfile.TemporaryDirectory() as folder:
        network = federate(plan, sites, Path(folder), "cuda" if torch.cuda.is_available() else "cpu")
    scores = []
    for item in validation:
        case = item()
        found = segment_without_postprocessing(network, case["image"], case["origin"], plan)
        own = {}
        for index, region in enumerate(region_names(plan.data)):
            truth = (case["parts"].numpy()[:, index] == INSIDE)[original_parts(case)]
            if truth.any():
                own[region] = dice(truth, found.mask(index))
        scores.append(own)
    return scores


def _with_channels(plan: Plan, channels: Sequence[Normalization]) -> Plan:
    data = plan.data.model_copy(update={"modalities": ("ct", "ct_1", "ct_2")[: len(channels)]})
    training = plan.training.model_copy(update={"normalization": tuple(channels)})
    return plan.model_copy(update={"data": data, "training": training})


def _joined(items: Sequence[Item]) -> Item:
    """Return a case whose channels are the images of `items`, which differ only in their scaling."""
    cases = [item() for item in items]
    case: dict[str, Any] = cases[0] | {"image": torch.cat([each["image"] for each in cases])}
    return lambda: case
