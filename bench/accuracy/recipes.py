"""Compare the rules for many and for unequal sites with their alternatives, on small versions of three datasets.

`python -m bench recipes DATA [OUT [SEEDS [QUESTIONS]]]` takes the folder of the public data, and lists such as `0,1,2`
and `roots,pooled`. Each question pairs two trainings with the same seed, and prints the mean gain of the alternative in
validation Dice, with its standard error over the pairs. The simpler rule wins unless the other gains more than twice
that error. OUT keeps each training's score by its settings, so the command resumes, and can run once for each seed.
Use a new OUT after a change of the trainer.
"""

from __future__ import annotations

import hashlib
import json
import math
import random
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import accumulate, pairwise, product
from pathlib import Path
from statistics import fmean, stdev
from typing import Any

import torch

from bench import Row
from bench.accuracy.data_sets import hospitals_in
from bench.accuracy.simulation import federate
from bench.scoring import score_case
from fedward_autoconfig.spec.draft import Draft
from fedward_imaging.datasets import Selection
from fedward_imaging.segmentation.cases import Item, load_cases
from fedward_imaging.segmentation.specification import has_slice_network
from fedward_imaging.survey import survey
from fedward_imaging.training.allocation import reuse_freed_memory
from fedward_imaging.training.cache import Cache
from fedward_operator.api.job import FederatedJob
from fedward_operator.hub.planning import configured, resolve
from fedward_protocol.plan import Plan
from fedward_protocol.pretrained import MOBILENET_V3
from fedward_protocol.splits import Split

Settings = Mapping[str, object]

SMALL_GRIDS: Mapping[str, Settings] = {
    "heart": {"training.patch": [48, 48, 1], "training.spacing": [3.5, 3.5, 10]},
    "glioblastoma": {"training.patch": [48, 48, 1], "training.spacing": [3.5, 3.5, 15.5]},
    "breast-ultrasound": {"training.patch": [48, 48], "training.resize": True},
}
_EXTERNAL = "external"
"""The deal that leaves the second largest hospital out of the training, and scores all of its cases."""
DEALS = {
    "pooled": (104,),
    "few": (32, 24, 24, 24),
    "many": (8,) * 13,
    "unequal": (44, 16, 12, 8, 7, 7, 4, 4, 2),
    _EXTERNAL: (20, 20, 20),
    "three": (64, 28, 12),
    "thirty": (26, 10, 8, 6, *(3,) * 6, *(2,) * 16, *(1,) * 4),
}
"""The training cases of each site. They are dealt in the order of the real hospitals, so that the sites differ."""
_FEDERATIONS = ("few", "many", "unequal")
_VALIDATION_FRACTION = 0.3
_COMMON = {"data.validationFraction": _VALIDATION_FRACTION, "data.splitSeed": 0, "training.predictionChecks": False}
_COMMON |= {"training.largestComponent": [], "training.cpuAmp": False, "rounds.count": 20}

_SLICES = {
    "model.auto": {"effort": "quick"},
    "model.network": {"name": "MobileNetUNet", "pretrained": MOBILENET_V3.name},
    "training.localEpochs": 3,
}
_SHORT = _SLICES | {"rounds.count": 10}
_UNET = {
    "model.auto": {"effort": "full"},
    "model.network": {"name": "DynUNet", "args": {"filters": [8, 16, 32, 64]}},
    "training.batchSize": 2,
    "training.localEpochs": 1,
    "training.mirrorPrediction": False,
}
_NO_BLUR = {"training.augmentation.noise": 0, "training.augmentation.blur": 0}
AUGMENTATION_IN_3D = {
    "training.augmentation.noise": 0.1,
    "training.augmentation.blur": 1,
    "training.augmentation.probability": 0.36,
    "training.augmentation.rotation": 30,
    "training.augmentation.scaling": 0.3,
    "training.augmentation.translation": 0,
    "training.augmentation.intensity": 0.1,
}
_ADAMW = {"training.optimizer.name": "AdamW"}
_SHORT_UNET = _UNET | AUGMENTATION_IN_3D | {"training.optimizer.name": "Muon"}
_FULL = _SHORT_UNET | _ADAMW
_CLIPPED = _FULL | {"privacy.filters": [{"name": "normClip", "maxNorm": 5}]}
_ROOTS = {"aggregation.weightExponent": 0.5, "aggregation.serverLearningRate": 1.5}
_NO_MOMENTUM = {"aggregation.algorithm": "FedAvg"}
_EQUAL_STEPS = {"training.localSteps": 6}
"""About as many steps in a round as the unequal sites take with `_FULL`."""
_LONG_UNET = _UNET | {"training.localEpochs": 8}
_LONG_SLICES = _SLICES | {"model.auto": {"effort": "full"}, "training.localEpochs": 6}


@dataclass(frozen=True)
class Question:
    """An alternative to the automatic plan of a job.

    Attributes:
        deals: The sites. They take turns, so that each dataset meets each of three deals once in three seeds.
        job: The settings of both trainings.
        change: The further settings of the alternative.
        other_deal: The alternative's sites, if it has other ones.
    """

    deals: Sequence[str]
    job: Settings
    change: Settings = field(default_factory=dict)
    other_deal: str | None = None


QUESTIONS = {
    "roots": Question(["unequal"], _SLICES, _ROOTS),
    "one-rate": Question(_FEDERATIONS, _SLICES, {"training.optimizer.lr": 0.002}),
    "no-logit-scale": Question(["few", "pooled", "pooled"], _SLICES, {"model.network.args.logit_scale": 1}),
    "pooled": Question(_FEDERATIONS, _SLICES, other_deal="pooled"),
    "no-momentum": Question(_FEDERATIONS, _SLICES, _NO_MOMENTUM),
    "short-no-momentum": Question(_FEDERATIONS, _SHORT, _NO_MOMENTUM),
    "adamw": Question(_FEDERATIONS, _SHORT_UNET, _ADAMW),
    "longer-adamw": Question(["many"], _SHORT_UNET | {"training.localEpochs": 3}, _ADAMW),
    "half-budget": Question(_FEDERATIONS, _SLICES, {"rounds.count": 10}),
    "unet-blur": Question([_EXTERNAL], _LONG_UNET, AUGMENTATION_IN_3D),
    "pretrained-no-blur": Question([_EXTERNAL], _LONG_SLICES, _NO_BLUR | {"training.optimizer.weightDecay": 0.1}),
    "full-equal-steps": Question(["unequal"], _FULL, _EQUAL_STEPS),
    "clipped-equal-steps": Question(["unequal"], _CLIPPED, _EQUAL_STEPS),
    "full-roots": Question(["unequal"], _FULL, _ROOTS),
    "full-roots-alone": Question(["unequal"], _FULL, {"aggregation.weightExponent": 0.5}),
    "mirrored-prediction": Question(["unequal"], _FULL, {"training.mirrorPrediction": True}),
}


def rows(source: str = "", out: str = "out/recipes", seeds: str = "0,1,2", wanted: str = "") -> Iterator[Row]:
    names = wanted.split(",") if wanted else list(QUESTIONS)
    has_data = all(Path(source, name).is_dir() for name in SMALL_GRIDS)
    if not (has_data and QUESTIONS.keys() >= set(names) and all(map(str.isdigit, seeds.split(",")))):
        sys.exit(f"usage: python -m bench recipes DATA [OUT [SEEDS [{','.join(QUESTIONS)}]]]")
    torch.set_num_threads(1)
    reuse_freed_memory()
    Path(out).mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as scratch:
        cache = Cache(Path(scratch))
        studies = [Study(Path(source, name), Path(out), cache) for name in SMALL_GRIDS]
        for name in names:
            question = QUESTIONS[name]
            gains = []
            for seed, (place, study) in product(map(int, seeds.split(",")), enumerate(studies)):
                deal = question.deals[(seed + place) % len(question.deals)]
                job = {**question.job, "seed": seed}
                usual = study.dice(deal, job)
                other = study.dice(question.other_deal or deal, {**job, **question.change})
                print(f"{name}: {study.name}, {deal}, seed {seed}: {usual:.4f} to {other:.4f}", file=sys.stderr)
                gains.append(other - usual)
            error = stdev(gains) / math.sqrt(len(gains))
            yield Row(f"gain of {name}, {len(gains)} pairs", fmean(gains), f"± {error:.4f}")


class Study:
    """One dataset, whose training cases can be dealt to any sites."""

    def __init__(self, folder: Path, out: Path, cache: Cache) -> None:
        self.name = folder.name
        self._hospitals = hospitals_in(folder)
        self._statistics = survey(self._hospitals[0], Selection(min_cases=1)).statistics
        self._out = out
        self._cache = cache

    def dice(self, deal: str, settings: Settings) -> float:
        """Return the mean Dice of the validation patients, and train for it unless an earlier run has."""
        plan = self.plan(DEALS[deal], settings)
        described = plan.model_dump(mode="json", include={"seed", "model", "training", "aggregation"})
        described |= {"rounds": plan.rounds.count, "sites": DEALS[deal]}
        described |= {each.name: each.model_dump() for each in plan.privacy.filters}
        digest = hashlib.sha256(json.dumps(described, sort_keys=True).encode()).hexdigest()
        path = self._out / f"{self.name}-{deal}-{digest[:12]}.json"
        if not path.exists():
            started = time.process_time()
            scores = self.train_and_score(plan, deal)
            path.write_text(json.dumps(described | {"dice": scores, "seconds": time.process_time() - started}))
        return fmean(json.loads(path.read_text())["dice"])

    def plan(self, sizes: Sequence[int], settings: Settings) -> Plan:
        sites = {}
        for number, size in enumerate(sizes):
            cases = round(size / (1 - _VALIDATION_FRACTION))
            sites[f"site-{number}"] = self._statistics.model_copy(update={"cases": cases, "patients": cases})
        draft = Draft({"data": {"dataset": "data"}, "sites": {"names": list(sites)}}, "quick")
        for path, value in {**_COMMON, **SMALL_GRIDS[self.name], **settings}.items():
            draft.overwrite(path, value, reason="")
        metadata = {"name": "recipe", "namespace": "bench", "uid": "0123456789"}
        document = {"apiVersion": "fedward.io/v1alpha1", "kind": "FederatedJob", "metadata": metadata}
        job, _ = configured(FederatedJob.model_validate(document | {"spec": draft.spec}), sites, has_gpu=False)
        return resolve(job, {name: {} for name in sites}, None, "example.org")

    def train_and_score(self, plan: Plan, deal: str, train: Callable[..., torch.nn.Module] = federate) -> list[float]:
        """Return the Dice of each validation patient. `train` has the arguments of `federate`."""
        splits = [load_cases([hospital], plan, 1, self._cache) for hospital in self._hospitals]
        scored = [
            ((number, patient), item)
            for number, split in enumerate(splits)
            for item, (_, patient) in zip(split.validation, split.names[Split.VALIDATION], strict=True)
        ]
        if deal == _EXTERNAL:
            splits.sort(key=lambda split: len(split.training))
            unseen = splits.pop(-2)
            scored = [((number, ""), item) for number, item in enumerate([*unseen.training, *unseen.validation])]
        sites = _dealt([item for split in splits for item in split.training], DEALS[deal], plan.seed)
        if not has_slice_network(plan):
            plan = _in_two_dimensions(plan)
        # oneDNN costs so small a DynUNet more time than it saves.
        torch.backends.mkldnn.enabled = has_slice_network(plan)  # type: ignore[assignment]
        with tempfile.TemporaryDirectory() as scratch:
            network = train(plan, sites, Path(scratch))
        scores = defaultdict(list)
        for patient, item in scored:
            scores[patient].append(score_case(network, item(), plan)["dice"])
        return [fmean(each) for each in scores.values()]


def _in_two_dimensions(plan: Plan) -> Plan:
    """Give a DynUNet 2D kernels. On crops of one slice, a third axis would only double its time."""
    assert plan.model.network is not None
    args: dict[str, Any] = dict(plan.model.network.args)
    for name in ("kernel_size", "strides", "upsample_kernel_size"):
        args[name] = [size[:2] for size in args[name]]
    model = plan.model.model_copy(update={"network": plan.model.network.model_copy(update={"args": args})})
    training = plan.training.model_copy(update={"patch": plan.training.patch[:2]})
    return plan.model_copy(update={"model": model, "training": training})


def _dealt(cases: Sequence[Item], sizes: Sequence[int], seed: int) -> list[list[Item]]:
    """Draw the cases of all sites, and cut them into consecutive runs. The seed also decides where the first begins."""
    draw = random.Random(seed)
    drawn = [cases[index] for index in sorted(draw.sample(range(len(cases)), sum(sizes)))]
    first = draw.randrange(len(drawn))
    drawn = drawn[first:] + drawn[:first]
    return [drawn[start:stop] for start, stop in pairwise(accumulate(sizes, initial=0))]
