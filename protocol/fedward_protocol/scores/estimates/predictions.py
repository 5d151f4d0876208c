"""Check a classifier's probabilities and labels, and divide them into one yes-or-no question for each class."""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import ArrayLike, NDArray

from fedward_protocol.classifier import MOST_SCORED_CLASSES, THRESHOLD

Floats = NDArray[np.float64]


@dataclass(frozen=True, slots=True)
class Predictions:
    """One class against the rest. Each array has an entry for each case; patients are numbered from 0."""

    scores: Floats
    is_positive: NDArray[np.bool_]
    is_predicted: NDArray[np.bool_]
    patients: NDArray[np.int64]

    @property
    def has_both_labels(self) -> bool:
        return bool(self.is_positive.any() and not self.is_positive.all())


def by_class(
    scores: ArrayLike, labels: ArrayLike, patients: Iterable[Hashable] | None, classes: Sequence[str] | None = None
) -> dict[str, Predictions]:
    """Split a classifier's probabilities and labels into one-against-the-rest predictions, by the name of each class.

    `scores` has the shape (cases,) or (cases, classes). `labels` holds class numbers, or 0 and 1 in the shape of
    `scores`, with NaN for unknown. Without `patients` each case is a patient, and without `classes` they are numbered.
    """
    probabilities = _columns(scores, "scores")
    truth = _columns(labels, "labels")
    cases, width = probabilities.shape
    owners = number_patients(range(cases) if patients is None else patients)
    if not cases == len(truth) == len(owners):
        raise ValueError(f"{cases} scores, {len(truth)} labels and {len(owners)} patients: pass one for each case")
    if not cases:
        return {}
    if np.isnan(probabilities).any():
        raise ValueError("some scores are NaN: check the inputs, and whether training has diverged")
    if probabilities.min() < 0 or probabilities.max() > 1:
        raise ValueError("scores must be probabilities from 0 to 1: apply sigmoid or softmax to logits")
    if width > MOST_SCORED_CLASSES:
        raise ValueError(f"scores of {width} classes, {MOST_SCORED_CLASSES} at most: pass the shape (cases, classes)")

    is_exclusive = truth.shape[1] == 1
    if width == 1:
        probabilities = np.hstack([1 - probabilities, probabilities])
    if is_exclusive:
        truth = _one_hot(truth, probabilities.shape[1])
        is_predicted = probabilities.argmax(axis=1)[:, None] == np.arange(probabilities.shape[1])
    elif truth.shape[1] == width and np.isin(truth[~np.isnan(truth)], (0, 1)).all():
        is_predicted = probabilities > THRESHOLD
    else:
        raise ValueError("labels in several columns must have the shape of the scores, and be 0, 1 or NaN (unknown)")

    found = {}
    for column, name in _names(classes, probabilities.shape[1], is_binary=is_exclusive and width <= 2).items():
        known = ~np.isnan(truth[:, column])
        is_positive = truth[known, column] == 1
        found[name] = Predictions(probabilities[known, column], is_positive, is_predicted[known, column], owners[known])
    return found


def share_below(scores: Floats, others: Floats) -> Floats:
    """Return for each score the share of `others` below it. Ties count half."""
    ordered = np.sort(others)
    twice = np.searchsorted(ordered, scores, "left") + np.searchsorted(ordered, scores, "right")
    return np.asarray(twice / (2 * len(ordered)), np.float64)


def _columns(values: ArrayLike, what: str) -> Floats:
    try:
        array = np.asarray(values, np.float64)
    except (TypeError, ValueError):
        # NumPy's message would quote a value.
        raise ValueError(f"{what} must be numbers, equally many for each case") from None
    if array.ndim not in (1, 2) or 0 in array.shape[1:]:
        raise ValueError(f"{what} have the shape {array.shape}: pass (cases,) or (cases, classes)")
    return array[:, None] if array.ndim == 1 else array


def number_patients(patients: Iterable[Hashable]) -> NDArray[np.int64]:
    """Return the number of each case's patient, from 0."""
    numbers: dict[Hashable, int] = {}
    return np.array([numbers.setdefault(patient, len(numbers)) for patient in patients], np.int64)


def _one_hot(labels: Floats, width: int) -> Floats:
    is_unknown = np.isnan(labels)
    if not np.isin(labels[~is_unknown], np.arange(width)).all():
        raise ValueError(f"labels must be whole numbers from 0 to {width - 1}; more classes need a score for each")
    return np.where(is_unknown, np.nan, labels == np.arange(width))


def _names(classes: Sequence[str] | None, width: int, *, is_binary: bool) -> dict[int, str]:
    """Return the class name of each score column to report. Of two exclusive classes, only the second is reported."""
    names = [str(name) for name in (range(width) if classes is None else classes)]
    if is_binary and len(names) in (1, 2):
        return {1: names[-1]}
    if not width == len(names) == len(set(names)):
        raise ValueError(f"the scores are of {width} classes: pass {width} different names")
    return dict(enumerate(names))
