"""Held-out cases with heat maps, for the report of a local run."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from fedward.scores import CaseScores
from fedward_imaging.arrays import Floats
from fedward_imaging.classification.heat_maps import class_direction, heat_map
from fedward_imaging.classification.inference import load_classifier
from fedward_imaging.classification.logistic import log_probabilities
from fedward_imaging.classification.pictures import pictures_of_scan
from fedward_imaging.datasets import Case, Selection
from fedward_imaging.datasets.checking import read_case
from fedward_imaging.datasets.opening import case_reader, open_dataset
from fedward_imaging.datasets.views import examples_of_job
from fedward_imaging.samples import evenly, from_worst_to_best
from fedward_imaging.training.device import prepare_device
from fedward_protocol.classifier import (
    explained_class,
    given_thresholds,
    has_volumes,
    logit_counts,
    show_class,
    show_probability,
    thresholds_by_target,
    weights_by_target,
)
from fedward_protocol.decision import predicted_class
from fedward_protocol.files import replacing
from fedward_protocol.plan import Plan

_MAX_PICTURES = 60
_MAX_VOLUMES = 6
"""The number of volumes among which the examples are chosen if no scores are stored. Each needs a forward pass."""


@dataclass(frozen=True, slots=True)
class _Answer:
    """A case's given class of one target, and the model's probability of each class of that target."""

    case: Case
    target: int
    given: int
    probabilities: Floats
    threshold: float | None
    weights: Sequence[float] | None

    @property
    def predicted(self) -> int:
        return predicted_class(self.probabilities, self.threshold, self.weights)

    @property
    def is_correct(self) -> bool:
        return self.predicted == self.given

    @property
    def agreement(self) -> float:
        return float(self.probabilities[self.given])

    @property
    def is_negative(self) -> bool:
        return len(self.probabilities) == 2 and self.given == 0


def write_examples(
    plan: Plan,
    model: Path,
    data: Path,
    out: Path,
    count: int = 3,
    thresholds: Mapping[str, float] | None = None,
    scores: CaseScores | None = None,
) -> None:
    """Write heat maps of `count` held-out cases: by default the worst, the median and the best prediction.

    `thresholds` are the final model's decision thresholds, by the key of a class. With the model's `scores`, all
    held-out cases are ranked. Otherwise a sample of them is predicted and ranked.

    The .npz file has `labels`, "case 1" and so on, because a case's own name may be a patient's; and for case i:

    pixels_i, heat_i, caption_i: the attributes of the `HeatMap` of the class that `explained_class` chooses.
    explained_i: the name of that class.
    note_i: a sentence with the given class and the model's probabilities.
    rank_i: such as "worst of 12".

    Raises:
        RefusedError: the dataset cannot be used.
    """
    device, threads = prepare_device()
    dataset = open_dataset(data, Selection.for_job(plan, is_external=plan.only_tests))
    split = examples_of_job(dataset.check(case_reader(dataset.channels, threads)))
    classifier = load_classifier(plan, model).to(device)
    counts = logit_counts(plan.data)
    by_target = thresholds_by_target(plan.data, {**(thresholds or {}), **given_thresholds(plan.data)})
    weights = weights_by_target(plan.data)

    held_out = split.test if plan.only_tests else split.validation
    predicted = _stored_probabilities(scores.of_scans, plan) if scores else {}
    if not predicted:
        for example in evenly(held_out, _MAX_VOLUMES if has_volumes(plan.training) else _MAX_PICTURES):
            pictures = pictures_of_scan(read_case(dataset.table, example.kept, dataset.channels), plan)
            logarithms = log_probabilities(classifier.logits(classifier.inputs(pictures))[None], counts)
            predicted[example.case.name] = [np.exp(each[0]) for each in logarithms]

    answers = []
    for example in held_out:
        for target, probabilities in enumerate(predicted.get(example.case.name, ())):
            given = example.classes[target]
            if given is not None:
                rule = (by_target.get(target), weights.get(target))
                answers.append(_Answer(example.kept, target, given, probabilities, *rule))

    chosen = _chosen(answers, count)
    arrays: dict[str, NDArray[Any]] = {"labels": np.array([f"case {number + 1}" for number in range(len(chosen))])}
    for index, (rank, answer) in enumerate(chosen):
        scan = read_case(dataset.table, answer.case, dataset.channels)
        explained = explained_class(answer.probabilities, answer.predicted)
        direction = class_direction(counts, answer.target, explained)
        found = heat_map(scan, classifier.evidence(pictures_of_scan(scan, plan), direction), plan)
        arrays |= {
            f"pixels_{index}": found.pixels,
            f"heat_{index}": found.heat,
            f"caption_{index}": np.array(found.caption),
            f"explained_{index}": np.array(show_class(plan.data, answer.target, explained)),
            f"note_{index}": np.array(_note(answer, plan)),
            f"rank_{index}": np.array(rank),
        }
    with replacing(out) as file:
        np.savez_compressed(file, **arrays)  # type: ignore[arg-type]


def _stored_probabilities(scores: CaseScores, plan: Plan) -> dict[str, list[Floats]]:
    """Return each target's class probabilities, by the name of the case."""
    boundaries = np.cumsum(logit_counts(plan.data))[:-1]
    by_case = {}
    for case, row in zip(scores.cases, scores.probabilities or (), strict=False):
        targets = np.split(np.array(row), boundaries)
        # Of two classes, only the positive one is stored.
        by_case[case] = [np.append(1 - each, each) if len(each) == 1 else each for each in targets]
    return by_case


def _chosen(answers: Sequence[_Answer], count: int) -> list[tuple[str, _Answer]]:
    """Rank the cases by their worst answer, and return `count` of them with the names of their ranks."""
    worst: dict[str, _Answer] = {}
    for answer in sorted(answers, key=lambda each: (each.is_correct, each.agreement)):
        worst.setdefault(answer.case.name, answer)
    chosen = from_worst_to_best(list(worst.values()), count)

    true_positives = [each for each in answers if each.is_correct and not each.is_negative]
    if len(chosen) > 1 and true_positives:
        # A shortcut, such as a marker that only ill patients have, shows best in the most confident true positive.
        best = max(true_positives, key=lambda each: each.agreement)
        if all(answer.case is not best.case for _, answer in chosen):
            chosen[-1] = ("best true positive", best)
    return chosen


def _note(answer: _Answer, plan: Plan) -> str:
    def name(position: int) -> str:
        return show_class(plan.data, answer.target, position)

    def probability(position: int) -> str:
        return show_probability(answer.probabilities[position])

    conjunction = "and" if answer.is_correct else "but"
    decision = f"The ground truth is {name(answer.given)}, {conjunction} the model predicts {name(answer.predicted)}"
    if answer.threshold is not None:
        return (
            f"{decision}. It gives {name(1)} {probability(1)}; the threshold is {show_probability(answer.threshold)}."
        )
    is_most_probable = answer.predicted == predicted_class(answer.probabilities, None)
    cause = "" if is_most_probable else ", because of that class's weight"
    if answer.is_correct:
        return f"{decision} ({probability(answer.predicted)}){cause}."
    return f"{decision} ({probability(answer.predicted)} against {probability(answer.given)}){cause}."
