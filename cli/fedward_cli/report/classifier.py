"""The tables that only a classifier has: its confusion matrix and its calibration."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import product, starmap

from fedward_cli.records import Result, Score
from fedward_cli.records.class_matrix import ClassMatrix, class_matrices
from fedward_cli.records.confusion import POOLED, PREDICTIVE_VALUES, Confusion, Count, confusions
from fedward_cli.records.scores import CALIBRATION_INTERCEPT, CALIBRATION_SLOPE, UNBOUNDED
from fedward_cli.records.site_evaluation import TOTAL
from fedward_cli.report import wording
from fedward_cli.report.scoreboard import SplitScores
from fedward_cli.report.table import UNKNOWN, Figure, Table
from fedward_protocol.text import listed

_CELLS = ("true positive", "false negative", "true negative", "false positive")
_PARTIAL = " (some sites)"


@dataclass(frozen=True, slots=True)
class Matrix:
    """A table of given against predicted classes, and the sentences below it."""

    table: Table
    notes: tuple[str, ...] = ()


def confusion_matrices(split: SplitScores, result: Result) -> list[Matrix]:
    """Return a split's matrices: that of a single yes-or-no prediction, or one for each target with more classes."""
    if matrix := split.matrices.get(("", "")):
        negative, positive = split.two_classes
        found, missed, cleared, mistaken = _cells(matrix)
        unit = "patient" if matrix.sides[0].has_noise else result.case_noun
        header = [f"ground truth ({unit}s)", f"predicted {positive}"]
        rows = [[positive, found, missed], [negative, mistaken, cleared]]
        return [Matrix(Table([*header, f"predicted {negative}"], rows))]
    return [
        Matrix(_table(matrix, result.case_noun), (*_gaps(matrix), *_kappa(matrix)))
        for matrix in matrices_of(split, result)
    ]


def matrices_of(split: SplitScores, result: Result) -> list[ClassMatrix]:
    """Return the counts of each target that has more than two classes."""
    mistakes = [each for each in result.mistakes if each.split == split.split]
    # A site that withheld everything has no scores, but its cases are missing too.
    expected = [site.name for site in result.sites_of(split.split)]
    sites = list(dict.fromkeys([*split.sites, *expected]))
    matrices = dict(split.matrices)
    if (total := result.summed_test) and total.members and split.split == "test":
        sites = [TOTAL, *(site for site in sites if site not in total.members)]
        matrices |= {(TOTAL, label): each for (_, _, label), each in confusions(total.decisions).items()}
        mistakes = [each.model_copy(update={"site": each.site or TOTAL}) for each in mistakes]
    return list(class_matrices(matrices, mistakes, split.labels, sites, result.decision_rule))


def _table(matrix: ClassMatrix, unit: str) -> Table:
    rows = []
    for label, name in matrix.names.items():
        is_withheld = bool(matrix.without(label))
        if is_withheld and not matrix.cases(label):
            rows.append([name, *[UNKNOWN] * (len(matrix.names) + 1)])
            continue
        cells = [_range(*matrix.limits(label, called)) for called in matrix.names]
        rows.append([name + _PARTIAL * is_withheld, *cells, Figure.of(matrix.cases(label))])
    corner = f"true {matrix.target or 'class'}"
    return Table([corner, *(f"predicted {name}" for name in matrix.names.values()), f"{unit}s"], rows)


def _range(least: int, most: int) -> str:
    return Figure.of(least) if least == most else Figure(f"{least:,} to {most:,}", low=least, high=most)


def _gaps(matrix: ClassMatrix) -> Iterator[str]:
    """Yield sentences on the counts that sites have not released."""
    if any(least < most for least, most in starmap(matrix.limits, product(matrix.names, repeat=2))):
        keeping = [name for name, site in matrix.sites.items() if any(site.missed.values())]
        yield (
            f"A range stands for a count that {listed(keeping)} did not release, because of minCases or a version "
            "before 0.7. The range is derived from the row and column totals."
        )
    withheld: dict[str, list[str]] = {}
    for label, name in matrix.names.items():
        if sites := matrix.without(label):
            withheld.setdefault(listed(sites), []).append(name)
    for sites_listed, names in withheld.items():
        yield f"The rows of {listed(names)} exclude the cases from {sites_listed}, which did not release these classes."


def _kappa(matrix: ClassMatrix) -> Iterator[str]:
    if not matrix.grades:
        return
    kappa = matrix.kappa()
    if kappa is None:
        yield "Quadratic weighted kappa is unknown: it needs cases of two grades, from sites that withhold no class."
        return
    least, most = f"{kappa.least:.3f}", f"{kappa.most:.3f}"
    value = least if least == most else f"between {least} and {most}, as far as the released counts show"
    if kappa.estimate and kappa.estimate.low is not None:
        value += f" (95% CI {kappa.estimate.low:.3f} to {kappa.estimate.high:.3f})"
    without = f", without {listed(kappa.without)}," if kappa.without else ""
    yield f"Quadratic weighted kappa{without} is {value}. It treats the classes as ordered grades."


def against_the_rest(split: SplitScores) -> Table:
    """Return a row for each of several classes or findings, with its four counts and its predictive values."""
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
        return Figure(f"about {count.cases:,}", "approximate", value=count.cases)
    if count.least < count.most:
        text = f"{wording.APPROXIMATELY}{count.cases:,} (between {count.least:,} and {count.most:,})"
        return Figure(text, "approximate", value=count.cases, low=count.least, high=count.most)
    return Figure.of(count.cases)


def calibration_table(board: list[SplitScores]) -> Table:
    """Return a table of the calibration intercept and slope of each split and class that has either."""
    rows = []
    for split in board:
        for label in split.labels or [""]:
            scores = [split.get("", metric, label) for metric in (CALIBRATION_INTERCEPT, CALIBRATION_SLOPE)]
            if any(scores):
                rows.append([split.term, split.label_name(label), *map(_coefficient, scores)])
    return Table(["split", "class", "intercept (95% CI)", "slope (95% CI)"], rows).without_empty_columns()


def _coefficient(score: Score | None) -> str:
    cell = wording.figure(score)
    if score and (error := round(score.binning_error or 0, 3)):
        note = f"off by up to about {error}"
        return cell.extended(f"{wording.APPROXIMATELY}{cell}, {note}", note)
    return cell


def calibration_notes(split: SplitScores, result: Result) -> Iterator[str]:
    """Yield a caption if a split's calibration curves are smoothed or lack intervals."""
    curves = [curve for curve in result.calibration if curve.split == split.split]
    if not all(curve.details for curve in curves):
        yield "An earlier release stored no intervals. Where sites set minCases, the curve is smoothed."
    elif bound := max((bound for curve in curves for *_, bound in curve.details), default=0):
        yield (
            "The curve is smoothed, because sites bin similar probabilities. Each frequency is off by at most "
            f"{wording.bound(bound)}."
        )


def roc_notes(split: SplitScores, result: Result) -> Iterator[str]:
    """Yield a caption if a split's ROC curves are smoothed or drawn from noisy counts."""
    bounds = [curve.error_bound for curve in result.roc if curve.split == split.split]
    if any(score.has_noise for score in split.overall):
        yield "The curve is based on noisy counts at fixed thresholds."
    elif None in bounds:
        yield "Where sites set minCases, the curve is smoothed."
    elif bound := max(filter(None, bounds), default=0):
        yield (
            "The curve is smoothed, because sites bin similar probabilities. Each point is off by at most "
            f"{wording.bound(bound)}."
        )
