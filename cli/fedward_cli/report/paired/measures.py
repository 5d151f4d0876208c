"""Turn the cases of compared runs into a value for each patient, and into a score with its interval."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import fmean

import numpy as np

from fedward_cli.report.paired.cases import ScoredCase
from fedward_protocol.scores.estimates.histograms import histograms_of
from fedward_protocol.scores.estimates.intervals import Estimate, correlated_mean, macro_average
from fedward_protocol.scores.estimates.means import UNLIMITED, mean_interval, summarise
from fedward_protocol.scores.estimates.predictions import Predictions
from fedward_protocol.scores.estimates.roc import auc_interval, auc_pseudo_values

Patient = tuple[Path, str]
"""The folder of a patient's site, and their name there."""
ByPatient = dict[Patient, float]
"""A value for each patient. The mean of these values is the score."""


@dataclass(frozen=True, slots=True)
class Measured:
    """One score of a variant.

    Attributes:
        seeds: the score of each of its runs.
        by_patient: the patients' values, averaged over these runs.
        estimate: the mean of these values, with its interval.
        is_share: whether the score lies between 0 and 1.
        rare_classes: the classes that have too few patients for an interval of the AUC.
    """

    seeds: Sequence[float]
    by_patient: ByPatient
    estimate: Estimate
    is_share: bool
    rare_classes: Sequence[str] = ()

    def minus(self, reference: Measured) -> Estimate:
        """Return the difference from another variant's score of the same patients, with the paired interval."""
        difference = self.estimate.value - reference.estimate.value
        if self.rare_classes or self.by_patient.keys() != reference.by_patient.keys():
            return Estimate(difference)
        differences = summarise(own - reference.by_patient[who] for who, own in self.by_patient.items())
        return mean_interval(differences, (-1.0, 1.0) if self.is_share and reference.is_share else UNLIMITED)


def measure_mean(runs: Iterable[Iterable[tuple[Patient, float]]], limits: tuple[float, float]) -> Measured | None:
    """Return the mean over patients, given each run's value of each case; None if there is no finite mean."""
    cases = [list(run) for run in runs]
    if not all(cases) or not np.isfinite([value for run in cases for _, value in run]).all():
        return None
    by_run = [_mean_by_patient(run) for run in cases]
    by_patient = _mean_over_runs(by_run)
    estimate = mean_interval(summarise(by_patient.values()), limits)
    is_share = limits == (0.0, 1.0) and max(by_patient.values()) <= 1  # a program may report per cent
    return Measured([fmean(run.values()) for run in by_run], by_patient, estimate, is_share)


def measure_auc(runs: Iterable[Sequence[tuple[Patient, ScoredCase]]]) -> Measured | None:
    """Return the AUC, averaged over the classes and the runs; None if no class has positive and negative cases."""
    by_run, estimates, rare = [], [], []
    for cases in runs:
        patients = list(dict.fromkeys(patient for patient, _ in cases))
        classes = _by_class(cases, patients)
        aucs = {name: auc for name, each in histograms_of(classes).items() if (auc := auc_interval([each]))}
        if not aucs:
            return None
        by_run.append({patients[number]: value for number, value in auc_pseudo_values(classes.values()).items()})
        classes_of_cases = (sum(each.is_positive for each in case.predictions.values()) for _, case in cases)
        estimates.append(macro_average(list(aucs.values()), are_exclusive=max(classes_of_cases) == 1))
        rare = [name for name, auc in aucs.items() if auc.low is None]
    # The runs were scored on the same patients, so more seeds do not narrow the interval.
    estimate = correlated_mean(estimates, correlation=1)
    seeds = [fmean(run.values()) for run in by_run]
    return Measured(seeds, _mean_over_runs(by_run), estimate, is_share=True, rare_classes=rare)


def _by_class(cases: Sequence[tuple[Patient, ScoredCase]], patients: Sequence[Patient]) -> dict[str, Predictions]:
    numbers = {patient: number for number, patient in enumerate(patients)}
    by_class: dict[str, list[tuple[float, bool, bool, int]]] = defaultdict(list)
    for patient, case in cases:
        for name, prediction in case.predictions.items():
            by_class[name].append((*prediction, numbers[patient]))
    classes = {}
    for name, rows in by_class.items():
        probabilities, is_positive, is_predicted, owners = map(np.array, zip(*rows, strict=True))
        classes[name] = Predictions(probabilities, is_positive, is_predicted, owners)
    return classes


def _mean_over_runs(runs: Iterable[Mapping[Patient, float]]) -> ByPatient:
    return _mean_by_patient(pair for run in runs for pair in run.items())


def _mean_by_patient(values: Iterable[tuple[Patient, float]]) -> ByPatient:
    by_patient: dict[Patient, list[float]] = defaultdict(list)
    for patient, value in values:
        by_patient[patient].append(value)
    return {patient: fmean(own) for patient, own in by_patient.items()}
