"""The classifier's linear head on skin lesions and blood cells: its features, decisions, privacy and checks.

`python -m bench heads DATA [OUT [PARTS]]` takes a folder with the datasets skin and blood-cells. PARTS are separated by
commas, and the default is all of them:

    skin, cells   AUC and accuracies by cross-validation, also with the last block alone and other decision weights.
    rare-cells    the same decision weights, if the training set has only a few cells of some kinds.
    private       the cells' AUC with differential privacy, with and without the centering steps.
    unfamiliar    how often the check of unfamiliar scans flags skin lesions, and blood cells, for a head of either.
    border        how often a heat map of a skin lesion has its peak at the border, also if that border is cut off.

The folds and the solver are those of `lesions`. Features are kept in OUT, which is out/heads by default.
"""

from __future__ import annotations

import sys
from collections import defaultdict
from collections.abc import Iterator
from functools import cached_property
from pathlib import Path

import numpy as np
import torch
from sklearn.metrics import recall_score
from torch.nn import functional

from bench import Row
from bench.accuracy.lesions import (
    LAST_BLOCK,
    Cases,
    Job,
    auc_of,
    fit_head,
    folds,
    planned,
    probabilities_of,
    read_cases,
)
from fedward_autoconfig.classification.decision_weights import EXPONENT, weights_for
from fedward_imaging.classification import head
from fedward_imaging.classification.head_check import calibrate_head, distances
from fedward_imaging.classification.heat_maps import class_direction
from fedward_imaging.classification.inference import FrozenFeatures, LinearClassifier
from fedward_imaging.classification.pictures import pictures_of_scan
from fedward_imaging.classification.private_fit import PrivateFit
from fedward_imaging.datasets.checking import read_images
from fedward_imaging.datasets.inputs import find_scans
from fedward_imaging.prediction_checks.limits import Limits, first_rows
from fedward_imaging.training.allocation import reuse_freed_memory
from fedward_imaging.training.pretrained import find_weights
from fedward_node.trainer.programs.private_sums import PrivateSums
from fedward_protocol.classifier import logit_counts
from fedward_protocol.decision import predicted_class
from fedward_protocol.linear_head import Tensors, with_rounded_statistics
from fedward_protocol.plan import Plan
from fedward_protocol.pretrained import DINOV2_SMALL
from fedward_protocol.profiles import VALIDATION_PROFILE

EXPONENTS = (0, 0.5, 0.75, 1, 1.25)
RAREST_SHARE = 0.1
"""The share of its training cells that the rarest kind keeps in `rare-cells`."""
PRIVATE = "training.differentialPrivacy.targetEpsilon=8"
DRAWS = 2
EXPLAINED = 16
MARGIN = 32
"""The pixels that `border` cuts off each side of a picture of 224 × 224."""


class Dataset:
    """A dataset's automatic plan, its cases' features, and the heads of a cross-validation."""

    def __init__(self, job: Job, source: str, store: Path) -> None:
        self.name = job.dataset
        self.sites = sorted(path.parent for path in Path(source, job.dataset).glob("*/labels.csv"))
        if not self.sites:
            sys.exit(f"name a folder that holds {job.dataset}: python -m bench heads DATA")
        self._job = job
        self._store = store

    def plan_with(self, *settings: str) -> Plan:
        return planned(self._job, self.sites, "", *settings)

    @cached_property
    def cases(self) -> Cases:
        return read_cases(self.sites, self.plan_with(), self._store)

    @cached_property
    def variants(self) -> dict[str, tuple[Plan, Cases]]:
        return {
            "four blocks": (self.plan_with(), self.cases),
            "last block": (self.plan_with(LAST_BLOCK), self.cases.of_last_block()),
        }

    @cached_property
    def heads(self) -> dict[str, list[Tensors]]:
        """Each variant's head for each fold."""
        return {
            name: [fit_head(known, plan) for known, _ in folds(cases, 0)]
            for name, (plan, cases) in self.variants.items()
        }


def rows(
    source: str = "", out: str = "out/heads", parts: str = "skin,cells,rare-cells,private,unfamiliar,border"
) -> Iterator[Row]:
    reuse_freed_memory()
    skin = Dataset(Job("skin", "diagnosis"), source, Path(out, "features"))
    cells = Dataset(Job("blood-cells", "cell"), source, Path(out, "features"))
    measurements = {
        "skin": lambda: accuracy(skin, least_balanced=0.6),
        "cells": lambda: accuracy(cells),
        "rare-cells": lambda: with_rare_classes(cells),
        "private": lambda: private(cells),
        "unfamiliar": lambda: (*unfamiliar(skin, cells), *unfamiliar(cells, skin)),
        "border": lambda: border(skin),
    }
    for part in parts.split(","):
        yield from measurements[part]()


def accuracy(dataset: Dataset, least_balanced: float | None = None) -> Iterator[Row]:
    """Score the validation patients within each fold's training set, who choose the rule, and the fold itself."""
    for name, (plan, cases) in dataset.variants.items():
        aucs = []
        decisions = {"validation": Decisions(plan), "test": Decisions(plan)}
        for tensors, (known, test) in zip(dataset.heads[name], folds(cases, 0), strict=True):
            aucs.append(auc_of(tensors, test, plan))
            _, validation = next(folds(known, 0))
            decisions["validation"].add(tensors, known, validation)
            decisions["test"].add(tensors, known, test)
        yield Row(f"AUC: {dataset.name}, {name}", float(np.mean(aucs)))
        yield Row("its standard deviation between folds", float(np.std(aucs, ddof=1)))
        yield from decisions["validation"].rows("validation")
        yield from decisions["test"].rows("test", least_balanced if name == "four blocks" else None)


def with_rare_classes(dataset: Dataset) -> Iterator[Row]:
    """Thin out the classes in another order for each fold. The cells that are left out serve for validation."""
    plan, cases = dataset.variants["four blocks"]
    (count,) = logit_counts(plan.data)
    decisions = Decisions(plan)
    for seed, (known, _) in enumerate(folds(cases, 0)):
        random = np.random.default_rng(seed)
        shares = random.permutation(np.geomspace(1, RAREST_SHARE, count))
        is_kept = random.random(len(known.classes)) < shares[known.classes[:, 0]]
        is_kept &= random.random(len(is_kept)) < 0.8  # so that the commonest kind has validation cells too
        decisions.add(fit_head(known[is_kept], plan), known[is_kept], known[~is_kept])
    yield from decisions.rows("rare cells")


class Decisions:
    """Collects the predicted classes of all folds, for each exponent of the decision weights."""

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self._given: list[int] = []
        self._predicted: dict[float, list[int]] = defaultdict(list)

    def add(self, tensors: Tensors, known: Cases, scored: Cases) -> None:
        (probabilities,) = probabilities_of(tensors, scored, self._plan)
        counts = np.bincount(known.classes[:, 0], minlength=probabilities.shape[1]).tolist()
        self._given += scored.classes[:, 0].tolist()
        for exponent in EXPONENTS:
            weights = weights_for(counts, exponent)
            self._predicted[exponent] += [predicted_class(case, None, weights) for case in probabilities]

    def rows(self, split: str, least: float | None = None) -> Iterator[Row]:
        for exponent, predicted in self._predicted.items():
            balanced = float(recall_score(self._given, predicted, average="macro"))
            target = least if exponent == EXPONENT else None
            yield Row(f"{split}, exponent {exponent}: balanced accuracy", balanced, "", target, at_least=True)
            yield Row("  accuracy", float(np.mean(np.equal(self._given, predicted))))


def private(dataset: Dataset) -> Iterator[Row]:
    """Train at the dataset's own sites, without the patients of the fold and those who would validate."""
    cases = dataset.cases.of_last_block()
    automatic = dataset.plan_with(PRIVATE)
    for name, plan in (("centering steps", automatic), ("noisy mean", without_centering(automatic))):
        aucs = []
        for known, test in folds(cases, 0):
            training, _ = next(folds(known, 0))
            aucs += [auc_of(fit_privately(training, plan), test, plan) for _ in range(DRAWS)]
        yield Row(f"AUC: ε = 8, {name}", float(np.mean(aucs)), "", 0.9 if plan is automatic else None, at_least=True)
        yield Row("its standard deviation between folds and draws", float(np.std(aucs, ddof=1)))


def without_centering(plan: Plan) -> Plan:
    settings = plan.training.differential_privacy.model_copy(update={"centering_rounds": None})
    return plan.model_copy(update={"training": plan.training.model_copy(update={"differential_privacy": settings})})


def fit_privately(cases: Cases, plan: Plan) -> Tensors:
    counts = logit_counts(plan.data)
    sites = [cases[cases.sites == site] for site in np.unique(cases.sites)]
    fits = [PrivateFit(site.features, site.classes, site.patients, counts, PrivateSums(plan)) for site in sites]
    weights = [fit.patients for fit in fits]
    model = head.first_head(cases.features.shape[1], sum(counts))
    for number in range(1, plan.rounds.count + 1):
        submitted = [{name: values.copy() for name, values in model.items()} for _ in fits]
        for fit, tensors in zip(fits, submitted, strict=True):
            fit.take_round(tensors, number, plan)
        for name in model:
            model[name][...] = np.average([tensors[name] for tensors in submitted], axis=0, weights=weights)
    return model


def unfamiliar(dataset: Dataset, other: Dataset) -> Iterator[Row]:
    for name, (_, cases) in dataset.variants.items():
        _, strangers = other.variants[name]
        own = []
        strange = []
        for fitted, (known, test) in zip(dataset.heads[name], folds(cases, 0), strict=True):
            tensors = fitted | {VALIDATION_PROFILE: first_rows(regions=0)}
            _, validation = next(folds(known, 0))
            calibrate_head(tensors, list(validation.features))
            rounded = with_rounded_statistics(tensors)
            limit = Limits.read(rounded[VALIDATION_PROFILE]).distance
            own += list(distances(test.features, rounded) > limit)
            strange += list(distances(strangers.features, rounded) > limit)
        yield Row(f"head of {dataset.name}, {name}: own kind flagged", 100 * float(np.mean(own)), "%")
        yield Row(f"  {other.name} flagged", 100 * float(np.mean(strange)), "%")


def border(dataset: Dataset) -> Iterator[Row]:
    """A peak that stays at the border when the image's own border is cut off comes from the network."""
    files = sorted(file for site in dataset.sites for file in (site / "images").iterdir())
    for name, (plan, _) in dataset.variants.items():
        frozen = FrozenFeatures(plan, find_weights(DINOV2_SMALL), torch.device("cpu"))
        model = LinearClassifier(frozen, dataset.heads[name][0], is_volume=False)
        peaks = defaultdict(list)
        for case in find_scans(files[:: len(files) // EXPLAINED][:EXPLAINED], plan.data.modalities):
            whole = pictures_of_scan(read_images(case, plan.data.modalities), plan).float()
            inner = functional.interpolate(whole[..., MARGIN:-MARGIN, MARGIN:-MARGIN], whole.shape[2:], mode="bilinear")
            direction = class_direction(logit_counts(plan.data), 0, int(model.logits(model.inputs(whole)).argmax()))
            for view, pictures in (("whole image", whole), ("border cut off", inner)):
                (heat,) = model.evidence(pictures, direction)
                peaks[view].append(heat.max() > heat[1:-1, 1:-1].max())
        for view, at_border in peaks.items():
            yield Row(f"peaks at the border: {name}, {view}", sum(at_border), f"of {EXPLAINED}")
    yield Row("expected by chance", EXPLAINED * (1 - heat[1:-1, 1:-1].size / heat.size), f"of {EXPLAINED}")
