"""The tables that only a classifier has: its confusion matrix and its calibration."""

from __future__ import annotations

from collections.abc import Iterator

from fedward_cli.records import Result, Score
from fedward_cli.records.confusion import POOLED, PREDICTIVE_VALUES, Confusion, Count
from fedward_cli.records.scores import CALIBRATION_INTERCEPT, CALIBRATION_SLOPE, UNBOUNDED
from fedward_cli.report import wording
from fedward_cli.report.scoreboard import SplitScores
from fedward_cli.report.table import UNKNOWN, Table

_CELLS = ("true positive", "false negative", "true negative", "false positive")


def confusion_table(split: SplitScores, result: Result) -> Table:
    """Return a classifier's confusion matrix on one split as a table.

    With a single yes-or-no prediction it is the 2 × 2 matrix. Otherwise each class has a row with its four counts and
    its predictive values.
    """
    if matrix := split.matrices.get(("", "")):
        targets = result.decision_rule.targets if result.decision_rule else ()
        negative, positive = targets[0].classes[:2] if targets else ("negative", "positive")
        found, missed, cleared, mistaken = _cells(matrix)
        header = [f"{'patients' if matrix.sides[0].has_noise else 'cases'} that are", f"called {positive}"]
        return Table([*header, f"called {negative}"], [[positive, found, missed], [negative, mistaken, cleared]])
    rows = []
    for label in split.labels:
        if matrix := split.matrices.get(("", label)):
            values = (split.get("", POOLED + name, label) or split.get("", name, label) for name in PREDICTIVE_VALUES)
            rows.append([split.label_name(label), *_cells(matrix), *map(wording.figure, values)])
    return Table(["class", *_CELLS, *map(wording.title, PREDICTIVE_VALUES)], rows).without_empty_columns()


def _cells(matrix: Confusion) -> list[str]:
    sides = (matrix.sensitivity, matrix.sensitivity, matrix.specificity, matrix.specificity)
    return [_cell(count, side) for count, side in zip(matrix.counts(), sides, strict=True)]


def _cell(count: Count, side: Score | None) -> str:
    if side is None:
        return UNKNOWN
    if side.has_noise or side.error_bound == UNBOUNDED:
        return f"about {count.cases:,}"
    if count.least < count.most:
        return f"{wording.APPROXIMATELY}{count.cases:,} (between {count.least:,} and {count.most:,})"
    return f"{count.cases:,}"


def calibration_table(board: list[SplitScores]) -> Table:
    """Return a table of the calibration intercept and slope of each split and class that has either."""
    rows = []
    for split in board:
        for label in split.labels or [""]:
            scores = [split.get("", metric, label) for metric in (CALIBRATION_INTERCEPT, CALIBRATION_SLOPE)]
            if any(scores):
                rows.append([split.split, split.label_name(label), *map(_coefficient, scores)])
    return Table(["split", "class", "intercept (95 % interval)", "slope (95 % interval)"], rows).without_empty_columns()


def _coefficient(score: Score | None) -> str:
    if score and (error := round(score.binning_error or 0, 3)):
        return f"{wording.APPROXIMATELY}{wording.figure(score)}, off by up to about {error}"
    return wording.figure(score)


def calibration_notes(split: SplitScores, result: Result) -> Iterator[str]:
    """Yield a caption if a split's calibration curves are smoothed or lack intervals."""
    curves = [curve for curve in result.calibration if curve.split == split.split]
    if not all(curve.details for curve in curves):
        yield "An earlier release stored no intervals. Where sites set minCases, the curve is smoothed."
    elif bound := max((bound for curve in curves for *_, bound in curve.details), default=0):
        yield f"Smoothed, because sites merge similar scores: a share is off by at most {wording.bound(bound)}."


def roc_notes(split: SplitScores, result: Result) -> Iterator[str]:
    """Yield a caption if a split's ROC curves are smoothed or drawn from noisy counts."""
    bounds = [curve.error_bound for curve in result.roc if curve.split == split.split]
    if any(score.has_noise for score in split.overall):
        yield "Drawn through noisy counts at fixed thresholds."
    elif None in bounds:
        yield "Where sites set minCases, the curve is smoothed."
    elif bound := max(filter(None, bounds), default=0):
        yield f"Smoothed, because sites merge similar scores: a point is off by at most {wording.bound(bound)}."
