"""What the final model loses if hospitals are absent, against the same job with everybody present.

`python -m bench absence DIR [OUT [TASKS [SEEDS]]]` takes the folder above `blood-cells` and `breast-ultrasound`. TASKS
are among `head,segmentation`, and SEEDS is their number. The aggregator's state machine chooses the model and stops the
training, and the trainer's own steps make the models. All runs in this process, without gateways. Each hospital is the
absent one in turn, and a quarter of its patients test the final model. Run it again to resume from OUT (out/absence).
"""

from __future__ import annotations

import hashlib
import json
import math
import pickle
import random
import shutil
import sys
import tempfile
from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cache, partial
from itertools import product
from pathlib import Path
from statistics import fmean, stdev
from typing import Any

import numpy as np
import torch
from PIL import Image

from bench import Row
from bench.accuracy import simulation
from bench.accuracy.data_sets import hospitals_in
from bench.reading import load_examples
from bench.scoring import score_case
from fedward_autoconfig.spec.draft import Draft
from fedward_imaging.classification import head
from fedward_imaging.classification.exact_fit import ExactFit, first_tensors, penalty_in
from fedward_imaging.classification.inference import FrozenFeatures
from fedward_imaging.classification.logistic import log_losses
from fedward_imaging.classification.pictures import pictures_of_scan
from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.job_cases import JobCases
from fedward_imaging.segmentation.cases import load_cases
from fedward_imaging.survey import survey
from fedward_imaging.training.allocation import reuse_freed_memory
from fedward_imaging.training.pretrained import find_weights
from fedward_operator.api.job import FederatedJob
from fedward_operator.hub.planning import configured, resolve
from fedward_protocol.classifier import logit_counts
from fedward_protocol.linear_head import Tensors
from fedward_protocol.plan import Plan
from fedward_protocol.pretrained import DINOV2_SMALL, MOBILENET_V3
from fedward_server import events
from fedward_server.state import JobState, Phase
from fedward_server.transitions import apply, begin

History = tuple[tuple[str, ...], ...]
"""The sites of each round so far. It determines a model, so jobs share the rounds before they differ."""
Sites = Mapping[str, JobCases[Any]]

MANY = 10
_SIDE = 48
DRAWS = {"head": 10, "segmentation": 2}
"""The number of random patterns of absence for each seed."""
_SPLITS = {"data.validationFraction": 0.2, "data.testFraction": 0.25}


def rows(
    source: str = "", out: str = "out/absence", tasks: str = "head,segmentation", seeds: str = "3"
) -> Iterator[Row]:
    if not source:
        sys.exit("name the folder above blood-cells and breast-ultrasound: python -m bench absence data")
    torch.set_num_threads(1)
    reuse_freed_memory()
    for task in tasks.split(","):
        kind = {"head": Head, "segmentation": Segmentation}[task]
        folder = Path(out, task)
        folder.mkdir(parents=True, exist_ok=True)
        found: dict[Case, list[Loss]] = defaultdict(list)
        for seed in range(int(seeds)):
            for case, loss in losses(kind, Path(source), folder, seed, DRAWS[task]):
                print(f"{task}, seed {seed}, {case.name}: {loss}", file=sys.stderr, flush=True)
                found[case].append(loss)
        for case, measured in found.items():
            values = [loss.now for loss in measured]
            error = stdev(values) / math.sqrt(len(values))
            yield Row(f"{task}: {case.name}", fmean(values), f"± {error:.3f}", case.goal)
            yield Row(f"the worst of these {len(values)} jobs", max(values))
            yield Row("their mean if overall scores alone choose", fmean(loss.by_scores for loss in measured))


@dataclass(frozen=True)
class Case:
    """A kind of absence, and the largest loss of accuracy or Dice that it should cause."""

    name: str
    goal: float | None


JOINS = Case("joins after a third, loss there", 0.02)
LEAVES = Case("leaves after 3/4, loss there", 0.02)
MISSES_LAST = Case("misses the last round, loss there", 0.02)
LEAVES_EARLY = Case("leaves after a fifth, loss of the others", 0.0)
RANDOM = Case("ten miss a tenth each, overall loss", 0.01)


@dataclass(frozen=True)
class Loss:
    """The test score that a job has lost, with the aggregator's rule and with that of release 0.10."""

    now: float
    by_scores: float


def losses(kind: type[Study], source: Path, folder: Path, seed: int, draws: int) -> Iterator[tuple[Case, Loss]]:
    """Yield the loss in each job of one seed, which also draws the validation and test patients."""
    with tempfile.TemporaryDirectory() as scratch:
        plan, sites = kind.read(source, folder, seed, Path(scratch))
        study = kind(plan, sites, folder, Path(scratch))
        count = plan.rounds.count
        end = count + 2  # round count + 1 stands for the last validation
        missed = {
            MISSES_LAST: [count],
            LEAVES: range(3 * count // 4 + 1, end),
            JOINS: range(1, count // 3 + 1),
            LEAVES_EARLY: range(count // 5 + 1, end),
        }
        for (case, rounds), site in product(missed.items(), sites):
            tested = [other for other in sites if other != site] if case is LEAVES_EARLY else [site]
            yield case, study.loss({site: rounds}, tested)

        many = dealt(sites, MANY)
        study = kind(plan.model_copy(update={"sites": tuple(many)}), many, folder, Path(scratch))
        draw = random.Random(seed)
        for _ in range(draws):
            absences = {site: draw.sample(range(1, count + 1), round(count / 10)) for site in many}
            yield RANDOM, study.loss(absences, list(many))


def dealt(sites: Sites, count: int) -> Sites:
    """Return `count` equal sites. Each takes consecutive cases, so they differ as the hospitals do."""

    def share(part: str, number: int) -> list[Any]:
        cases = [case for split in sites.values() for case in getattr(split, part)]
        return cases[number * len(cases) // count : (number + 1) * len(cases) // count]

    return {
        f"site-{number}": JobCases(
            share("training", number), share("validation", number), 0, test=share("test", number)
        )
        for number in range(count)
    }


@cache
def _statistics(hospital: Path, target: str = "") -> Any:
    return survey(hospital, Selection(targets={target: ()} if target else None, min_cases=1)).statistics


def plan_of(statistics: Mapping[str, Any], settings: Mapping[str, object]) -> Plan:
    """Return the plan that a quick job with these settings gets."""
    draft = Draft({"data": {"dataset": "data"}, "sites": {"names": list(statistics)}}, "quick")
    for path, value in {"model.auto": {"effort": "quick"}, "rounds.quorum": 1, **_SPLITS, **settings}.items():
        draft.overwrite(path, value, reason="")
    metadata = {"name": "absence", "namespace": "bench", "uid": "0123456789"}
    document = {"apiVersion": "fedward.io/v1alpha1", "kind": "FederatedJob", "metadata": metadata, "spec": draft.spec}
    job, _ = configured(FederatedJob.model_validate(document), statistics, has_gpu=False)
    return resolve(job, {name: {} for name in statistics}, None, "example.org")


class Study(ABC):
    """The jobs of one plan and its sites. The scores of their models are kept in a file."""

    def __init__(self, plan: Plan, sites: Sites, folder: Path, scratch: Path) -> None:
        self.plan = plan
        self.sites = sites
        self.scratch = scratch
        self._file = folder / f"scores-{plan.digest().hex()[:12]}.json"
        self._scores = json.loads(self._file.read_text()) if self._file.exists() else {}

    @classmethod
    @abstractmethod
    def read(cls, source: Path, folder: Path, seed: int, scratch: Path) -> tuple[Plan, Sites]:
        """Return the plan and each hospital's cases."""

    @abstractmethod
    def score(self, history: History, part: str) -> dict[str, list[float]]:
        """Return each site's scores of a model, for each of its "validation" or "test" cases."""

    def loss(self, absences: Mapping[str, Sequence[int]], tested: Sequence[str]) -> Loss:
        """Return how much the test patients of some sites lose if sites miss these rounds."""

        def test(history: History) -> float:
            return fmean(value for site in tested for value in self._known_score(history, "test")[site])

        reference = test(self._run({}, compares_sites=True))
        now, before = (test(self._run(absences, compares_sites=rule)) for rule in (True, False))
        self._file.write_text(json.dumps(self._scores))
        return Loss(round(reference - now, 4), round(reference - before, 4))

    def _run(self, absences: Mapping[str, Sequence[int]], *, compares_sites: bool) -> History:
        """Give the aggregator's state the events of a job, and return the final model."""

        def present(number: int) -> tuple[str, ...]:
            return tuple(site for site in self.sites if number not in absences.get(site, ()))

        def made(state: JobState, number: int) -> JobState:
            model = events.Model(round=number, digest=b"", nbytes=0)
            rules = events.SELECTION_RULES if compares_sites else events.SelectionRules.OVERALL_SCORE
            return apply(state, events.ModelMade(at=0, model=model, seconds=0, shares={}, rules=rules))

        state = apply(made(begin(self.plan), 0), events.TrainingStarted(at=0))
        history: History = ()
        while state.phase is Phase.TRAINING:
            sites = present(state.round)
            for site in sites:
                metrics = self._validation(history, site) if self.plan.validates(len(history)) else {}
                state = apply(state, _update(site, state.round, metrics))
            counted = dict.fromkeys(sites, b"")
            state = apply(state, events.RoundClosed(at=0, round=state.round, counted=counted, missing=(), why=""))
            state = made(state, state.round)
            history += (sites,)
        for site in present(len(history) + 1):
            metrics = self._validation(history[: state.validated.round], site)
            state = apply(state, events.SiteEvaluated(at=0, site=site, round=state.round, metrics=metrics, seconds=0))
        return history[: apply(state, events.JobCompleted(at=0, missing=())).best.round]

    def _validation(self, history: History, site: str) -> dict[str, events.Mean]:
        values = self._known_score(history, "validation")[site]
        return {self.plan.evaluation.metric: events.Mean(sum=sum(values), count=len(values))}

    def _known_score(self, history: History, part: str) -> dict[str, list[float]]:
        key = f"{_name_of(history)} {part}"
        if key not in self._scores:
            self._scores[key] = self.score(history, part)
        return self._scores[key]


def _name_of(history: History) -> str:
    return hashlib.sha256(repr(history).encode()).hexdigest()[:16]


def _update(site: str, number: int, metrics: Mapping[str, events.Mean]) -> events.UpdateArrived:
    report = events.Report(metrics=metrics, train_loss=0, fetch_seconds=0, evaluate_seconds=0, train_seconds=0, steps=0)
    facts = {"attempt": 1, "digest": b"", "nbytes": 0, "samples": 1, "release": None, "submit_seconds": 0}
    return events.UpdateArrived(at=0, site=site, round=number, report=report, **facts)


class Head(Study):
    """A linear head for eight kinds of blood cells, at four sites of which three lack classes. It tests accuracy."""

    def __init__(self, plan: Plan, sites: Sites, folder: Path, scratch: Path) -> None:
        super().__init__(plan, sites, folder, scratch)
        self._counts = logit_counts(plan.data)
        features = len(next(iter(sites.values())).training[0].kept)
        self._history: History = ()
        self._models = [first_tensors(features, sum(self._counts))]

    @classmethod
    def read(cls, source: Path, folder: Path, seed: int, scratch: Path) -> tuple[Plan, Sites]:
        stored = folder / f"cases-{seed}.pickle"
        if stored.exists():
            return pickle.loads(stored.read_bytes())
        hospitals = sorted(path.parent for path in source.glob("blood-cells/*/labels.csv"))
        settings = {"seed": seed, "data.targets": [{"name": "cell"}], "training.patch": [84, 84]}
        plan = plan_of({each.name: _statistics(each, "cell") for each in hospitals}, settings)
        known = folder / "features.pickle"
        features = pickle.loads(known.read_bytes()) if known.exists() else {}
        compute = FrozenFeatures(plan, find_weights(DINOV2_SMALL), torch.device("cpu"))

        def keep(case: Any, scan: Any) -> np.ndarray:
            if case.name not in features:
                features[case.name] = compute(pictures_of_scan(scan, plan))
            return features[case.name]

        sites = {}
        for each in hospitals:
            split = load_examples(each, plan.data, plan.data.wanted_classes, seed, keep)
            sites[each.name] = JobCases(split.training, split.validation, 0, test=split.test)
        known.write_bytes(pickle.dumps(features))
        stored.write_bytes(pickle.dumps((plan, sites)))
        return plan, sites

    def score(self, history: History, part: str) -> dict[str, list[float]]:
        model = self._model(history)
        scores = {}
        for site, split in self.sites.items():
            features, classes = _columns(getattr(split, part))
            logits = head.logits_of(features, model)
            is_right = logits.argmax(axis=1) == classes[:, 0]
            values = is_right if part == "test" else log_losses(logits, classes, self._counts)
            scores[site] = values.astype(float).tolist()
        return scores

    def _model(self, history: History) -> Tensors:
        """Fit the head. Only the models of one job are kept, because each holds the solver's memory."""
        for done, sites in enumerate(history):
            if self._history[done : done + 1] != (sites,):
                self._history = history[: done + 1]
                self._models[done + 1 :] = [self._next_model(self._models[done], done + 1, sites)]
        return self._models[len(history)]

    def _next_model(self, model: Tensors, number: int, sites: Sequence[str]) -> Tensors:
        # One fit on the cases of those present equals the sites' weighted mean, and takes the solver's step only once.
        cases = [case for site in sites for case in self.sites[site].training]
        penalty = penalty_in(number, self.plan.rounds.count, self.plan.training.penalties)
        model = {name: values.copy() for name, values in model.items()}
        ExactFit(*_columns(cases), self._counts).take_round(model, number, penalty)
        return model


def _columns(examples: Sequence[Any]) -> tuple[np.ndarray, np.ndarray]:
    return np.array([each.kept for each in examples]), np.array([each.classes for each in examples])


def _shrunk(hospital: Path, folder: Path) -> Path:
    """Return a copy of a hospital's dataset whose images have the network's size, which saves most of the time."""
    if not (folder / "dataset.json").exists():
        for kind, resampling in (("imagesTr", Image.Resampling.LANCZOS), ("labelsTr", Image.Resampling.NEAREST)):
            (folder / kind).mkdir(parents=True, exist_ok=True)
            for path in (hospital / kind).iterdir():
                Image.open(path).resize((_SIDE, _SIDE), resampling).save(folder / kind / path.name)
        for name in ("labels.csv", "dataset.json"):
            shutil.copyfile(hospital / name, folder / name)
    return folder


class Segmentation(Study):
    """A MobileNetUNet for breast lesions in ultrasound from three countries, on 48 × 48 pixels. It tests Dice."""

    def __init__(self, plan: Plan, sites: Sites, folder: Path, scratch: Path) -> None:
        super().__init__(plan, sites, folder, Path(tempfile.mkdtemp(dir=scratch)))
        self._folder_of(()).mkdir()
        self._network = simulation.start(plan, self._folder_of(()))

    @classmethod
    def read(cls, source: Path, folder: Path, seed: int, scratch: Path) -> tuple[Plan, Sites]:
        hospitals = [_shrunk(each, folder / each.name) for each in hospitals_in(source / "breast-ultrasound")]
        settings = {
            "seed": seed,
            "model.network": {"name": "MobileNetUNet", "pretrained": MOBILENET_V3.name},
            "training.patch": [_SIDE, _SIDE],
            "training.resize": True,
            "training.localSteps": 2,
            "training.batchSize": 8,
            "training.predictionChecks": False,
            "training.largestComponent": [],
            "training.mirrorPrediction": False,
            "training.cpuAmp": False,
            "rounds.count": 20,
            "evaluation.every": 5,
        }
        # The settings leave little to the statistics, so those of one hospital do for all.
        statistics = _statistics(hospitals[-1])
        plan = plan_of({each.name: statistics for each in hospitals}, settings)
        return plan, {each.name: load_cases([each], plan, 1, scratch) for each in hospitals}

    def score(self, history: History, part: str) -> dict[str, list[float]]:
        network = simulation.load_model(self._network, self._model(history))
        dice = partial(score_case, network, plan=self.plan)
        return {site: [dice(case())["dice"] for case in getattr(split, part)] for site, split in self.sites.items()}

    def _folder_of(self, history: History) -> Path:
        return self.scratch / _name_of(history)

    def _model(self, history: History) -> Path:
        folder = self._folder_of(history)
        if not folder.exists():
            source = self._model(history[:-1])
            folder.mkdir()
            cases = {site: self.sites[site].training for site in history[-1]}
            simulation.train_round(self._network, self.plan, cases, len(history), source, folder)
        return folder
