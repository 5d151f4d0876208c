"""Compare two thresholds of a classifier: the positive class's share, and the best one on the validation patients.

`python -m bench thresholds DATA [OUT [PARTS]]` takes a folder with the datasets breast-ultrasound and skin. PARTS are
separated by commas, and the default is all of them:

    head        the default linear head on the ultrasound, at each country while it takes part and while it is left out.
    mobilenet   runs of a MobileNetV3 on small images of both datasets.
    dinov2      runs of a fine-tuned DINOv2 on small images of both datasets.

The heads' folds and solver are those of `lesions`. Features, heads and runs are kept in OUT, which is out/thresholds by
default, so run it again to resume.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np
from sklearn.metrics import roc_auc_score

from bench import Row
from bench.accuracy.classification import labelled, read_table
from bench.accuracy.lesions import Cases, Job, fit_head, folds, planned, probabilities_of, read_cases
from bench.commands import FEDWARD, cpu_seconds
from fedward_autoconfig.classification.thresholds import threshold_for
from fedward_imaging.training.allocation import reuse_freed_memory
from fedward_protocol.classifier import THRESHOLD
from fedward_protocol.plan import Plan
from fedward_protocol.scores.estimates.histograms import histograms_of
from fedward_protocol.scores.estimates.predictions import by_class
from fedward_protocol.scores.estimates.thresholds import choose_thresholds

ULTRASOUND = Job("breast-ultrasound", "diagnosis=benign,malignant")
MELANOMA = Job("skin", "diagnosis=nv,mel")
DRAWS = 4
"""How often a head is fitted with other validation patients."""
RESAMPLES = 200
"""How often the validation cases of a run are resampled, because training it again would take too long."""
NETWORKS = {
    "mobilenet": (("--effort=quick", "--set=model.network.name=MobileNetV3", "--set=training.patch=[64,64]"), 2),
    "dinov2": (("--effort=full", "--set=training.patch=[56,56]", "--rounds=10"), 1),
}
"""The options of each fine-tuned network, and its number of seeds."""


@dataclass(frozen=True, slots=True)
class Scored:
    """A model's probabilities of its test cases, with the threshold of each rule."""

    probabilities: np.ndarray
    is_positive: np.ndarray
    sites: np.ndarray
    thresholds: dict[str, float]

    def at(self, site: str) -> Scored:
        rows = self.sites == site
        return Scored(self.probabilities[rows], self.is_positive[rows], self.sites[rows], self.thresholds)


def rows(source: str = "", out: str = "out/thresholds", parts: str = "head,mobilenet,dinov2") -> Iterator[Row]:
    reuse_freed_memory()
    folder = Path(out).resolve()
    for part in parts.split(","):
        if part == "head":
            yield from linear_head(sites_of(ULTRASOUND, source), folder)
            continue
        for job in (ULTRASOUND, MELANOMA):
            yield from fine_tuned(part, job, sites_of(job, source), folder)


def sites_of(job: Job, source: str) -> list[Path]:
    sites = sorted(path.parent for path in Path(source, job.dataset).glob("*/labels.csv"))
    if not sites:
        sys.exit(f"name a folder that holds {job.dataset}: python -m bench thresholds DATA")
    return sites


def linear_head(sites: Sequence[Path], folder: Path) -> Iterator[Row]:
    """Score the same patients of each country by cross-validation, and with the heads of the other countries."""
    plan = planned(ULTRASOUND, sites, "")
    cases = read_cases(sites, plan, folder / "features")
    taking_part = []
    for draw in range(DRAWS):
        parts = enumerate(folds(cases, 0))
        taking_part.append([fitted(known, test, plan, draw, folder / f"fold-{fold}") for fold, (known, test) in parts])
    yield from compare("all countries", taking_part)
    for site in sites:
        yield from compare(f"{site.name}, taking part", [[fold.at(site.name) for fold in draw] for draw in taking_part])
        plan = planned(ULTRASOUND, [other for other in sites if other != site], "")
        is_left_out = cases.sites == site.name
        known, test = cases[~is_left_out], cases[is_left_out]
        left_out = [[fitted(known, test, plan, draw, folder / f"without-{site.name}")] for draw in range(DRAWS)]
        yield from compare(f"{site.name}, left out", left_out)


def fitted(known: Cases, test: Cases, plan: Plan, draw: int, folder: Path) -> Scored:
    stored = folder / f"{draw}.npz"
    if not stored.exists():
        folder.mkdir(parents=True, exist_ok=True)
        np.savez(stored, **fit_head(known, plan, draw))
    with np.load(stored) as arrays:
        tensors = dict(arrays)
    _, validation = next(folds(known, draw))
    (of_validation,) = probabilities_of(tensors, validation, plan)
    (of_test,) = probabilities_of(tensors, test, plan)
    thresholds = {
        "validation": best_threshold(of_validation[:, 1], validation.classes[:, 0]),
        "share": threshold_for(*np.bincount(known.classes[:, 0])),
    }
    return Scored(of_test[:, 1], test.classes[:, 0] == 1, test.sites, thresholds)


def fine_tuned(network: str, job: Job, sites: Sequence[Path], folder: Path) -> Iterator[Row]:
    """Run the job at the real sites, and read its held-out cases from their tables."""
    options, seeds = NETWORKS[network]
    column, _, names = job.target.partition("=")
    negative, positive = names.split(",")
    classes = [row[column] for site in sites for _, row in labelled(site)]
    share = threshold_for(classes.count(negative), classes.count(positive))
    named = [f"--site={site.name}={site}" for site in sites]
    for seed in range(seeds):
        run = folder / f"{network}-{job.dataset}-{seed}"
        if not (run / "result.json").exists():
            settings = [f"--target={job.target}", "--test-fraction=0.4", f"--set=seed={seed}", *options]
            cpu_seconds(*FEDWARD, "run", *named, *settings, "--out", run)
        probabilities, is_positive = held_out(run, "validation", positive)
        test = held_out(run, "test", positive)
        random = np.random.default_rng(seed)
        draws = []
        for _ in range(RESAMPLES):
            drawn = random.integers(len(probabilities), size=len(probabilities))
            thresholds = {"validation": best_threshold(probabilities[drawn], is_positive[drawn]), "share": share}
            draws.append([Scored(*test, np.array([]), thresholds)])
        yield from compare(f"{network}, {job.dataset}, seed {seed}", draws)


def held_out(run: Path, split: str, positive: str) -> tuple[np.ndarray, np.ndarray]:
    """Return the probability of each case in a split, and whether it is positive."""
    cases = [row for table in run.glob("run/trainers/*/cases.csv") for row in read_table(table)]
    cases = [row for row in cases if row["split"] == split and row[f"probability_{positive}"]]
    probabilities = np.array([float(row[f"probability_{positive}"]) for row in cases])
    return probabilities, np.array([float(row[f"label_{positive}"]) == 1 for row in cases])


def best_threshold(probabilities: np.ndarray, is_positive: np.ndarray) -> float:
    """Return the threshold that the hub would choose on these validation cases."""
    histograms = histograms_of(by_class(probabilities, is_positive.astype(int), None, ["positive"]))
    return choose_thresholds([histograms]).get("positive", THRESHOLD)


def compare(name: str, draws: Sequence[Sequence[Scored]]) -> Iterator[Row]:
    """Yield the means over the draws of validation patients. Each draw has a model for each fold of the test cases."""
    is_positive = np.concatenate([fold.is_positive for fold in draws[0]])
    aucs = [roc_auc_score(is_positive, np.concatenate([fold.probabilities for fold in draw])) for draw in draws]
    yield Row(f"AUC: {name}, {len(is_positive)} cases", float(np.mean(aucs)))
    for rule in ("validation", "share"):
        sensitivities = []
        specificities = []
        for draw in draws:
            is_predicted = np.concatenate([fold.probabilities >= fold.thresholds[rule] for fold in draw])
            sensitivities.append(is_predicted[is_positive].mean())
            specificities.append(1 - is_predicted[~is_positive].mean())
        yield Row(f"  threshold by {rule}: balanced accuracy", float(np.mean([sensitivities, specificities])))
        yield Row("    sensitivity", float(np.mean(sensitivities)))
        yield Row("    its standard deviation between draws", float(np.std(sensitivities, ddof=1)))
        yield Row("    specificity", float(np.mean(specificities)))
