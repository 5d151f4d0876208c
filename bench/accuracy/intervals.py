"""Coverage and width of the 95% CIs, beside SciPy's bootstrap: `python -m bench intervals [RUN]...`.

Each RUN is the folder of a local segmentation. The Dice scores of its cases become a population, from which the
simulated patients are drawn. Without a RUN, the populations are made-up scores and classifiers.
"""

from __future__ import annotations

import csv
from collections.abc import Iterator, Sequence
from pathlib import Path

import numpy as np
from numpy.typing import NDArray
from scipy import stats
from scipy.special import softmax
from sklearn.metrics import roc_auc_score

from bench import Row
from bench.scoring import histograms
from fedward_protocol.scores.estimates.intervals import Estimate, macro_average
from fedward_protocol.scores.estimates.means import FEWEST_PATIENTS, UNLIMITED, mean_interval, summarise
from fedward_protocol.scores.estimates.predictions import Floats
from fedward_protocol.scores.estimates.roc import auc_interval

PATIENTS = (10, 30, 100)
STUDIES_OF_MEANS = 1000
STUDIES_OF_CLASSIFIERS = 200
RESAMPLES = 499
POPULATION = 50_000
SHARE = (0.0, 1.0)
CLASSIFIERS = {
    "3 grades": ((1, 1, 1), 1.5 * np.arange(3)[:, None]),
    "5 classes, 3 rare": ((12, 5, 1, 1, 1), 2 * np.eye(5)),
    "8 classes": ((1,) * 8, 2.5 * np.eye(8)),
    "8 classes, weak model": ((1,) * 8, 0.7 * np.eye(8)),
}
"""The relative frequencies of the classes, and their centres among features that have a standard deviation of 1."""


def rows(*runs: str) -> Iterator[Row]:
    random = np.random.default_rng(0)
    for run in map(Path, runs):
        dice = _dice_of(run)
        yield Row(f"{run.name}: mean Dice of {len(dice)} cases", dice.mean())
        yield from _means(run.name, dice, SHARE, random)
    if runs:
        return
    good = random.beta(18, 2, POPULATION)
    yield from _means("skewed Dice", random.beta(8, 1.5, POPULATION), SHARE, random)
    yield from _means("rare failures", good * (random.random(POPULATION) > 0.05), SHARE, random)
    yield from _means("differences", good - random.beta(8, 2, POPULATION), UNLIMITED, random)
    yield from _means("distances", random.lognormal(0, 1, POPULATION), (0.0, np.inf), random)
    for name, (frequencies, centres) in CLASSIFIERS.items():
        yield from _aucs(name, np.divide(frequencies, sum(frequencies)), centres, random)


def _dice_of(run: Path) -> Floats:
    tables = (table.read_text("utf-8-sig").splitlines() for table in sorted(run.glob("run/trainers/*/cases.csv")))
    dice = [float(row["dice"]) for table in tables for row in csv.DictReader(table) if row.get("dice")]
    if not dice:
        raise SystemExit(f"{run}: has no Dice of single cases; name the --out folder of a completed segmentation")
    return np.array(dice)


def _means(name: str, population: Floats, limits: tuple[float, float], random: np.random.Generator) -> Iterator[Row]:
    for patients in PATIENTS:
        studies = random.choice(population, (STUDIES_OF_MEANS, patients))
        bootstrap = stats.bootstrap((studies,), np.mean, axis=1, n_resamples=RESAMPLES, batch=20, rng=random)
        methods = {
            "Fedward": _limits([mean_interval(summarise(each), limits) for each in studies.tolist()]),
            "Student": np.clip(stats.ttest_1samp(studies, 0, axis=1).confidence_interval(), *limits),
            "BCa": np.array(bootstrap.confidence_interval),
        }
        yield from _judge(f"{name}, {patients} patients", methods, population.mean())


def _aucs(name: str, shares: Floats, centres: Floats, random: np.random.Generator) -> Iterator[Row]:
    """Simulate the mean AUC. The rarest classes get the fewest patients for which Fedward gives an interval."""
    for patients in PATIENTS:
        counts = np.maximum(FEWEST_PATIENTS, (shares * patients).astype(int))
        counts[0] += patients - counts.sum()
        if counts[0] < FEWEST_PATIENTS:
            continue
        labels = np.repeat(np.arange(len(counts)), counts)
        everyone = np.tile(labels, (POPULATION // patients, 1))
        population = _probabilities(centres, everyone, random)
        truth = roc_auc_score(everyone.ravel(), population.reshape(-1, len(counts)), multi_class="ovr")
        studies = population[:STUDIES_OF_CLASSIFIERS]
        of_classes = ([auc_interval([each]) for each in histograms(study, labels).values()] for study in studies)
        methods = {
            "Fedward": _limits([macro_average(each, are_exclusive=True) for each in of_classes]),
            "percentile": np.transpose([_bootstrap_auc(study, labels, random) for study in studies]),
        }
        yield from _judge(f"{name}, AUC {truth:.2f}, {patients} patients", methods, truth)


def _probabilities(centres: Floats, labels: NDArray[np.int64], random: np.random.Generator) -> Floats:
    features = random.normal(centres[labels])
    return softmax(features @ centres.T - (centres**2).sum(axis=1) / 2, axis=-1)


def _bootstrap_auc(probabilities: Floats, labels: NDArray[np.int64], random: np.random.Generator) -> Floats:
    """Return the percentile interval of the mean AUC, with the cases resampled within each class."""
    classes = [np.flatnonzero(labels == each) for each in np.unique(labels)]
    # The AUC is a weighted count of the pairs that are in order, and resampling only changes how often a case counts.
    pairs = np.zeros((len(labels), len(labels)))
    for label, cases in enumerate(classes):
        is_in_order = (probabilities[cases, label, None] > probabilities[:, label]) & (labels != label)
        pairs[cases] = is_in_order / (len(cases) * (len(labels) - len(cases)) * len(classes))

    def mean_auc(*drawn: NDArray[np.int64], axis: int) -> Floats:
        cases = np.atleast_2d(np.concatenate(drawn, axis)).astype(int)
        times = np.zeros(cases.shape)
        np.add.at(times, (np.arange(len(cases))[:, None], cases), 1)
        return ((times @ pairs) * times).sum(axis=1)

    found = stats.bootstrap(classes, mean_auc, n_resamples=RESAMPLES, method="percentile", rng=random)
    return np.array(found.confidence_interval)


def _limits(estimates: Sequence[Estimate]) -> Floats:
    return np.array([(each.low, each.high) for each in estimates], float).T


def _judge(name: str, methods: dict[str, Floats], truth: float) -> Iterator[Row]:
    """Yield each method's coverage and width, given its limits (2, studies). A missing interval covers nothing."""
    for method, (low, high) in methods.items():
        yield Row(f"{name}, {method}: coverage", 100 * np.mean((low <= truth) & (truth <= high)), "%")
        yield Row("    mean width", np.nanmean(high - low))
