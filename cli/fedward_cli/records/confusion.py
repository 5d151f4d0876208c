"""A class's confusion matrix and the figures that follow from it, given its sensitivity and specificity."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import asdict, dataclass

from fedward_cli.records.scores import UNBOUNDED, Score, Split
from fedward_protocol.plan.evaluation import ACCURACY
from fedward_protocol.scores.estimates.intervals import Estimate, wilson_count, wilson_interval

SENSITIVITY, SPECIFICITY = "sensitivity", "specificity"
PREDICTIVE_VALUES = ("ppv", "npv")
POOLED = "pooled_"
"""The prefix that marks a pooled metric if the training program reports its own metric of the same name."""

Key = tuple[Split, str, str]
"""The key of a confusion matrix: split, site and label."""


@dataclass(frozen=True, slots=True)
class Count:
    """One cell of a confusion matrix, with the lower and upper bounds of its count."""

    cases: int
    least: int
    most: int
    design_effect: float | None
    """The ratio of the cases to their effective sample size; None if the patients are too few for an interval."""


@dataclass(frozen=True, slots=True)
class Confusion:
    """The confusion matrix of one class against the rest.

    It counts cases, or patients if the scores have noise. A site may lack the sensitivity or the specificity.
    """

    sensitivity: Score | None = None
    specificity: Score | None = None

    @property
    def sides(self) -> list[Score]:
        return [side for side in (self.sensitivity, self.specificity) if side]

    @property
    def positives(self) -> int:
        return _size(self.sensitivity)

    @property
    def negatives(self) -> int:
        return _size(self.specificity)

    def counts(self) -> tuple[Count, Count, Count, Count]:
        """Return true positives, false negatives, true negatives and false positives."""
        return (*_right_and_wrong(self.sensitivity), *_right_and_wrong(self.specificity))

    def figures(self) -> Iterator[Score]:
        """Yield accuracy, PPV and NPV, each only if its denominator is not zero. Noisy counts yield nothing."""
        first = self.sides[0]
        if first.has_noise:
            return
        found, missed, cleared, mistaken = self.counts()
        shares = {ACCURACY: ([found, cleared], [missed, mistaken])}
        if self.sensitivity and self.specificity:
            shares |= dict(zip(PREDICTIVE_VALUES, (([found], [mistaken]), ([cleared], [missed])), strict=True))
        is_unbounded = any(side.error_bound == UNBOUNDED for side in self.sides)
        for metric, (right, wrong) in shares.items():
            if cases := sum(count.cases for count in right + wrong):
                estimate = _share(right, wrong)
                bound = UNBOUNDED if is_unbounded else _error_bound(estimate.value, right, wrong)
                fields = {"metric": metric, "patients": None, "cases": cases, "error_bound": bound}
                yield first.model_copy(update=fields | asdict(estimate))


def confusions(scores: Iterable[Score]) -> dict[Key, Confusion]:
    """Return a confusion matrix for each split, site and class for which `scores` has a sensitivity or specificity.

    Only scores whose `statistic` is "pooled" are used.
    """
    sides: dict[Key, dict[str, Score]] = {}
    for score in scores:
        metric = score.metric.removeprefix(POOLED)
        if score.statistic == "pooled" and metric in (SENSITIVITY, SPECIFICITY) and _size(score):
            sides.setdefault((score.split, score.site, score.label), {})[metric] = score
    return {key: Confusion(**found) for key, found in sides.items()}


def accuracy_of(matrices: Iterable[Confusion]) -> Estimate:
    """Return the share of correct predictions, given the matrix of every class of one target."""
    found, missed = zip(*(_right_and_wrong(matrix.sensitivity) for matrix in matrices), strict=True)
    return _share(list(found), list(missed))


def _size(side: Score | None) -> int:
    return (side.cases or side.patients or 0) if side else 0


def _right_and_wrong(side: Score | None) -> tuple[Count, Count]:
    if side is None:
        return Count(0, 0, 0, 1.0), Count(0, 0, 0, 1.0)
    size = _size(side)
    right = round(side.value * size)
    error = round((side.error_bound or 0) * size)
    least, most = max(0, right - error), min(size, right + error)
    independent = wilson_count(Estimate(side.value, side.low, side.high))
    design_effect = size / independent if independent else None
    return Count(right, least, most, design_effect), Count(size - right, size - most, size - least, design_effect)


def _share(right: list[Count], wrong: list[Count]) -> Estimate:
    counts = [count for count in right + wrong if count.cases]
    cases = sum(count.cases for count in counts)
    share = sum(count.cases for count in right) / cases
    if any(count.design_effect is None for count in counts):
        return Estimate(share)
    return wilson_interval(share, cases**2 / sum(count.cases * (count.design_effect or 1) for count in counts))


def _error_bound(share: float, right: list[Count], wrong: list[Count]) -> float | None:
    if all(count.least == count.most for count in right + wrong):
        return None
    least_right, most_right = sum(count.least for count in right), sum(count.most for count in right)
    least_wrong, most_wrong = sum(count.least for count in wrong), sum(count.most for count in wrong)
    lowest = least_right / (least_right + most_wrong) if most_wrong else 1.0
    highest = most_right / (most_right + least_wrong) if most_right else 0.0
    return max(share - lowest, highest - share) or None
