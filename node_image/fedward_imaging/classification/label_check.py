"""Compare the classes that a site has given its cases with the probabilities of the federated model."""

from __future__ import annotations

import itertools
import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from statistics import fmean
from typing import Any

import numpy as np

from fedward_imaging.arrays import Floats
from fedward_imaging.classification.logistic import log_probabilities
from fedward_imaging.datasets.job_cases import Listed
from fedward_imaging.datasets.views import Example
from fedward_imaging.label_check.ranking import Doubt, by_patient
from fedward_protocol.classifier import logit_counts
from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.label_check.doubts import class_note
from fedward_protocol.label_check.evidence import FEWEST_PATIENTS, Cause, Estimate, Evidence, label_names
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import Split

_STANDARD_ERRORS = 3.0
_ERROR_STEP = 0.05
"""The reported standard error is rounded up to a multiple of this, because the exact one would reveal class sizes."""
_SWAPPED = -0.3
"""The agreement, 2 × AUC - 1, below which two classes count as swapped."""


@dataclass(frozen=True, slots=True)
class _Prediction:
    """A case's given classes and the log probabilities of all classes, both by their position in `label_names`."""

    given: frozenset[int]
    logarithms: Floats
    is_held_out: bool


def check_classes(
    logits_of: Callable[[Example[Any]], Floats], plan: Plan, cases: Iterable[Listed[Example[Any]]], min_cases: int = 0
) -> tuple[list[Doubt], Evidence]:
    """Return how doubtful each case's class is, and how well the site's classes agree with the model.

    The agreement leaves out classes of fewer than `min_cases` patients, for which the gateway would withhold it.

    Raises:
        RefusedError: a case can no longer be read, or the model's output is not finite.
    """
    ends = itertools.accumulate(map(len, (plan.data.wanted_classes or {}).values()), initial=0)
    targets = [range(start, end) for start, end in itertools.pairwise(ends)]
    names = label_names(plan)
    predictions = []
    for case in cases:
        logits = logits_of(case.kept)
        if not np.isfinite(logits).all():
            raise RefusedError(Reason.TRAINING_FAILED, "the model's output is not finite")
        known = (target[own] for target, own in zip(targets, case.kept.classes, strict=True) if own is not None)
        logarithms = np.hstack(log_probabilities(logits[None], logit_counts(plan.data)))[0]
        predictions.append((case, _Prediction(frozenset(known), logarithms, case.split != Split.TRAINING)))
    doubts = [_doubt(case, prediction, targets, names) for case, prediction in predictions]
    patients = by_patient(predictions)
    of_all = _evidence(patients, targets, names, min_cases)
    # Even a linear head learns the swapped classes of a small site. So training cases can accuse it, but not clear it.
    held_out = [[each for each in own if each.is_held_out] for own in patients]
    return doubts, of_all if of_all.cause else _evidence(held_out, targets, names, min_cases)


def _doubt(case: Listed[Any], prediction: _Prediction, targets: Sequence[range], names: Sequence[str]) -> Doubt:
    probabilities = np.exp(prediction.logarithms)
    doubts = []
    for target in targets:
        for given in prediction.given.intersection(target):
            note = class_note(names[given], {names[label]: probabilities[label] for label in target})
            doubts.append(Doubt(case, 1 - float(probabilities[given]), note))
    return max(doubts, key=lambda each: (bool(each.note), each.value))


def _evidence(
    patients: Sequence[Sequence[_Prediction]], targets: Sequence[range], names: Sequence[str], min_cases: int
) -> Evidence:
    """Summarise how well a site's classes agree with the model, and detect two classes that seem to be swapped.

    The agreement is based on the AUC, which does not depend on how common a class is at the site.
    """
    pairs = dict(_agreements(patients, targets))
    # If no pair is large enough, the small ones still serve the hospital's own page.
    shared = {pair: each for pair, each in pairs.items() if not is_small_group(each.patients, min_cases)} or pairs
    if not pairs:
        return Evidence(is_of_classes=True)
    agreement = Estimate(
        fmean(each.mean for each in shared.values()),
        _ERROR_STEP * math.ceil(fmean(each.error for each in shared.values()) / _ERROR_STEP),
        min(each.patients for each in shared.values()),
    )
    evidence = Evidence(agreement=agreement, is_of_classes=True)
    for pair, each in sorted(pairs.items(), key=lambda item: (item[0] not in shared, item[1].mean)):
        if each.mean < min(_SWAPPED, -_STANDARD_ERRORS * each.error):
            swapped = tuple(names[label] for label in pair)
            return replace(evidence, cause=Cause.SWAPPED, cause_patients=each.patients, swapped=swapped)
    return evidence


def _agreements(
    patients: Sequence[Sequence[_Prediction]], targets: Sequence[range]
) -> Iterator[tuple[tuple[int, int], Estimate]]:
    """Yield each pair of classes of a target, with how well the model tells their patients apart (2 × AUC - 1).

    Each estimate includes the number of patients in the smaller class, which decides whether it may leave the site.
    """
    members: dict[int, list[Floats]] = {}
    for cases in patients:
        for label in frozenset[int]().union(*(each.given for each in cases)):
            own = [each.logarithms for each in cases if label in each.given]
            members.setdefault(label, []).append(np.mean(own, axis=0))
    tables = {label: np.stack(rows) for label, rows in members.items() if len(rows) >= FEWEST_PATIENTS}
    for target in targets:
        for one, other in itertools.combinations(filter(tables.__contains__, target), 2):
            first, second = (np.sort(tables[label][:, one] - tables[label][:, other]) for label in (one, other))
            twice_the_wins = np.searchsorted(second, first, "left") + np.searchsorted(second, first, "right")
            agreement = float(twice_the_wins.mean()) / len(second) - 1
            # That of the Mann-Whitney statistic for labels that have nothing to do with the model.
            error = math.sqrt((len(first) + len(second) + 1) / (3 * len(first) * len(second)))
            yield (one, other), Estimate(agreement, error, min(len(first), len(second)))
