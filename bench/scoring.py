"""Score predictions as a site does, but outside a job."""

from __future__ import annotations

import math
from collections.abc import Hashable, Iterable, Sequence
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from numpy.typing import ArrayLike

from fedward_protocol.plan import Plan
from fedward_protocol.scores.estimates.histograms import Histogram, histograms_of
from fedward_protocol.scores.estimates.predictions import by_class

if TYPE_CHECKING:
    import torch


def score_case(network: torch.nn.Module, case: dict[str, Any], plan: Plan) -> dict[str, float]:
    """Segment a preprocessed case, and return the metrics that it has."""
    from fedward_imaging.segmentation.validation import score_cases  # imports torch

    task = SimpleNamespace(stopped=False, progress=lambda *_, **__: None)
    columns = score_cases(network, [lambda: case], [("case", "patient")], plan, task, threads=0).single.values
    return {name: float(value) for name, (value,) in columns.items() if not math.isnan(value)}


def histograms(
    scores: ArrayLike,
    labels: ArrayLike,
    patients: Iterable[Hashable] | None = None,
    classes: Sequence[str] | None = None,
) -> dict[str, Histogram]:
    """Return a histogram for each class; of two exclusive classes only for the second.

    Args:
        scores: probabilities, (cases,) or (cases, classes).
        labels: class numbers (cases,), or 0 and 1 (cases, classes) if a case can have several. NaN means unknown.
        patients: each case's patient. Without them, each case is a patient.
        classes: the names of the classes; by default their numbers.

    Raises:
        ValueError: the arguments do not fit together, or the scores are no probabilities.
    """
    return histograms_of(by_class(scores, labels, patients, classes))
