"""One figure for all sites, and the rule by which it selects a model.

The overall score is the mean over cases, or the pooled AUC. It selects the model, and progress, status, Prometheus and
the report's curves show it. The report's tables count each patient once instead; see `estimates.means`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Protocol

from fedward_protocol.findings import Finding
from fedward_protocol.plan.evaluation import Evaluation
from fedward_protocol.scores.known_metrics import Direction, direction_of

WITHHELD = "withheld_after_departure"
"""The name of a placeholder metric that a gateway sends instead of exact scores once a split has lost a patient.

Scores from before and after the loss would reveal that patient's own score. Under `minCases`, it also follows a
corrected scan or label.
"""


class SiteMean(Protocol):
    """A metric at one site: its sum over cases, and their number."""

    @property
    def sum(self) -> float: ...

    @property
    def count(self) -> int: ...


def mean_over_cases(means: Iterable[SiteMean]) -> float | None:
    """Return the mean in which each case counts the same; None without cases."""
    measured = [mean for mean in means if mean.count]
    if not measured:
        return None
    return sum(mean.sum for mean in measured) / sum(mean.count for mean in measured)


def mean_of_sites(means: Iterable[SiteMean]) -> float | None:
    """Return the mean in which each site counts the same; None without cases."""
    values = [mean.sum / mean.count for mean in means if mean.count]
    return sum(values) / len(values) if values else None


def is_kept(score: float, best: float | None, direction: Direction) -> bool:
    """Return whether a model with `score` replaces the best one so far. On a tie it does, as it was trained longer."""
    if best is None:
        return True
    is_worse = score > best if direction == "minimize" else score < best
    return not is_worse


def is_gain(score: float, best: float | None, direction: Direction) -> bool:
    """Return whether `score` is strictly better than `best`, which resets the counter of early stopping."""
    return score != best and is_kept(score, best, direction)


def is_outdated(model_round: int, later_round: int) -> bool:
    """Return whether a model has had less than half of a later one's rounds, so that its sites set no standard."""
    return 2 * model_round < later_round


def awaits_first_score(model_round: int, planned_rounds: int) -> bool:
    """Return whether a running job shows no overall score for a model if a site has never sent one.

    That site may yet join, or get over its `minCases`, and the curve would then jump.
    """
    return 2 * model_round <= planned_rounds


def direction_warning(evaluation: Evaluation, regions: Collection[str] | None) -> Finding | None:
    """Return a warning if a job's direction contradicts what is known about its metric."""
    known = direction_of(evaluation.metric, regions or ())
    if known is None or known == evaluation.direction:
        return None
    better = "lower" if known == "minimize" else "higher"
    return Finding(
        code="WrongDirection",
        message=f"a {better} {evaluation.metric} is better, but the job's direction is {evaluation.direction}, "
        "which selects the worst model",
        remedy=f"set evaluation.direction to {known}",
    )
