"""The geometry of the report's charts: curves over the rounds, intervals, ROC curves."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from fedward_cli.records import Result, RoundRecord, Score
from fedward_cli.records.rounds import loss_curves, overall_loss_curve, pooled_aucs
from fedward_cli.records.scores import RocCurve
from fedward_cli.report import data
from fedward_cli.report.scoreboard import SplitScores
from fedward_cli.report.table import UNKNOWN
from fedward_protocol.plan.evaluation import AUC, name_of_mean
from fedward_protocol.scores.estimates.intervals import Estimate

_MAX_COLOURED_SITES = 8
"""The most curves that get colours of their own. If there are more, they are drawn as faint lines."""
_MAX_CURVES_WITH_INTERVALS = 3
_PLOT_WIDTH, _PLOT_HEIGHT = 640, 300
_MIN_TOP = 4e-6


@dataclass(frozen=True, slots=True)
class Line:
    """One curve of a chart, with its SVG path, its last value, and the index of its colour (-1 draws it faintly)."""

    name: str
    path: str
    last: float
    colour: int
    intervals: str = ""
    """The SVG path of the error bars at the curve's points."""
    shown: float | None = None
    """The value that a learning curve's legend shows; None if the curve has none in that round."""

    @property
    def entry(self) -> str:
        """A learning curve's text in the legend."""
        return f"{self.name} {UNKNOWN if self.shown is None else format(self.shown, '.2f')}"


@dataclass(frozen=True, slots=True)
class Plot:
    """A chart of a metric over the rounds, with a curve for each site and one overall.

    Each tick of an axis is a pair of its text and its position.
    """

    title: str
    lines: list[Line]
    mean: Line
    x_ticks: list[tuple[str, float]]
    y_ticks: list[tuple[str, float]]
    width: int = _PLOT_WIDTH
    height: int = _PLOT_HEIGHT
    shown_round: int = 0
    """The round whose values the legend shows: that of the final model, or else the last one."""
    shown_x: float = 0.0
    is_delivered: bool = False
    """Whether `shown_round` is that of the final model."""

    @property
    def legend_title(self) -> str:
        return f"Round {self.shown_round}{' (final model)' if self.is_delivered else ''}:"

    @property
    def legend(self) -> list[Line]:
        """The lines to name in the legend: the coloured ones, or if all are faint the highest and the lowest."""
        coloured = [line for line in self.lines if line.colour >= 0]
        ranked = sorted((line for line in self.lines if line.shown is not None), key=lambda line: line.shown or 0.0)
        extremes = [ranked[-1], ranked[0]] if len(ranked) > 1 else ranked
        return coloured or extremes


def plot(title: str, records: tuple[RoundRecord, ...], metric: str, result: Result) -> Plot | None:
    """Lay out a metric's learning curves, one for each site and one overall; None unless two rounds have a value.

    The vertical axis runs from 0 to 1, and is extended if values lie outside that range.
    """
    overall = (_name_of_overall(metric, records, result), data.overall_curve(records, metric))
    return _plot(title, data.curves(records, metric), overall, result, least_top=1.0)


def loss_plot(records: Sequence[RoundRecord], result: Result) -> Plot | None:
    """Lay out the training loss of each site and of all together; None unless two rounds have one."""
    curves = loss_curves(records)
    highest = max((loss for curve in curves.values() for loss in curve.values()), default=0.0)
    return _plot("Training loss", curves, ("overall", overall_loss_curve(records)), result, _round_top(highest))


def _round_top(value: float) -> float:
    """Return the least top of an axis that reaches `value`, and whose quarter has one significant digit."""
    if value < _MIN_TOP:
        return _MIN_TOP
    unit = 4 * 10.0 ** math.floor(math.log10(value / 4))
    return math.ceil(value / unit) * unit


def _plot(
    title: str,
    curves: Mapping[str, dict[int, float]],
    overall: tuple[str, dict[int, float]],
    result: Result,
    least_top: float,
) -> Plot | None:
    """Lay out the sites' `curves` and the named `overall` one, on an axis from 0 to at least `least_top`."""
    name, mean = overall
    if not curves or not mean or len(set(mean).union(*curves.values())) < 2:
        return None
    values = [value for curve in (*curves.values(), mean) for value in curve.values()]
    low, high = min(0.0, *values), max(least_top, *values)
    rounds = max(result.rounds_done, *mean, 1)
    final_round = result.model.round if result.model and result.model.round in mean else None
    shown = max(mean) if final_round is None else final_round

    def line(name: str, curve: dict[int, float], colour: int) -> Line:
        points = (
            f"{number / rounds * _PLOT_WIDTH:.1f} {(high - value) / (high - low) * _PLOT_HEIGHT:.1f}"
            for number, value in sorted(curve.items())
        )
        path = f"M{'L'.join(points)}h0"  # h0 makes a single point visible
        return Line(name, path, curve[max(curve)], colour, shown=curve.get(shown))

    is_crowd = len(curves) > _MAX_COLOURED_SITES
    step = math.ceil(rounds / 6)
    return Plot(
        title,
        [line(site, curve, -1 if is_crowd else index) for index, (site, curve) in enumerate(curves.items())],
        line(name, mean, -1),
        [(str(number), number / rounds * _PLOT_WIDTH) for number in range(0, rounds + 1, step)],
        [(f"{low + part * (high - low):.3g}", (1 - part) * _PLOT_HEIGHT) for part in (0, 0.25, 0.5, 0.75, 1)],
        shown_round=shown,
        shown_x=round(shown / rounds * _PLOT_WIDTH, 1),
        is_delivered=final_round is not None,
    )


def _name_of_overall(metric: str, records: Sequence[RoundRecord], result: Result) -> str:
    may_be_withheld = any(site.may_withhold for site in result.sites_of("validation"))
    if may_be_withheld and result.scores and metric not in result.metrics:
        return "sites that released it"
    if metric == AUC and pooled_aucs(records):
        return "pooled"
    return "overall" if name_of_mean(metric) == metric else "mean of the sites"


@dataclass(frozen=True, slots=True)
class Forest:
    """A forest plot beside the rows of a table. Positions are in per cent of an axis from `low` to `high`."""

    low: str
    high: str
    marks: list[Estimate | None]
    reference: float | None


def forest(scores: Sequence[Score | None], reference: float | None = None) -> Forest | None:
    """Lay out a forest plot of scores with a reference line; None if there are no values, or all are equal."""
    numbers = [number for score in scores if score for number in (score.value, score.low, score.high)]
    known = [number for number in (*numbers, reference) if number is not None]
    if not known or math.isclose(min(known), max(known), abs_tol=1e-9):
        return None
    step = 10.0 ** math.floor(math.log10((max(known) - min(known)) / 2))
    low = math.floor(min(known) / step) * step
    high = math.ceil(max(known) / step) * step

    def place(value: float) -> float:
        return round(100 * (value - low) / (high - low), 1)

    def mark(score: Score) -> Estimate:
        ends = (score.value if end is None else end for end in (score.low, score.high))
        return Estimate(place(score.value), *map(place, ends))

    marks = [mark(score) if score else None for score in scores]
    return Forest(f"{low:g}", f"{high:g}", marks, None if reference is None else place(reference))


def forest_of_sites(split: SplitScores) -> Forest | None:
    """Lay out a forest plot of each site's main score, with the score of all sites as the reference line."""
    if not split.ranks(*split.main):
        return None
    overall = split.compared("", *split.main)
    return forest([split.compared(site, *split.main) for site in split.sites], overall.value if overall else None)


def roc_lines(result: Result, split: SplitScores) -> list[Line]:
    """Return each class's ROC curve in a 100 × 100 square, with its AUC."""
    curves = [curve for curve in result.roc if curve.split == split.split]
    areas = {curve.label: score.value for curve in curves if (score := split.get("", AUC, curve.label))}
    return curve_lines(curves, areas)


def curve_lines(curves: Sequence[RocCurve], areas: Mapping[str, float]) -> list[Line]:
    """Return ROC curves in a 100 × 100 square. If there are many, only the best and the worst AUC have a colour."""
    ranked = sorted(areas, key=areas.__getitem__)
    coloured = list(areas) if len(areas) <= _MAX_COLOURED_SITES else [ranked[-1], ranked[0]]
    lines = []
    for curve in curves:
        points = (f"{100 * (1 - specificity):.1f} {100 * (1 - found):.1f}" for _, found, specificity in curve.points)
        colour = coloured.index(curve.label) if curve.label in coloured else -1
        lines.append(Line(curve.label, f"M{'L'.join(points)}", areas.get(curve.label, math.nan), colour))
    return sorted(lines, key=lambda line: line.colour)


def square_legend(lines: Sequence[Line]) -> list[tuple[str, int]]:
    """Return the text and the colour of each entry in the legend of ROC or calibration curves."""
    entries = []
    for line in lines:
        area = "" if math.isnan(line.last) else f"AUC {line.last:.3f}"
        if line.colour >= 0 and (line.name or area):
            entries.append((": ".join(filter(None, (line.name, area))), line.colour))
    return entries


def calibration_lines(result: Result, split: SplitScores) -> list[Line]:
    """Return each class's calibration curve in a 100 × 100 square, in the colour of its ROC curve.

    Error bars are drawn only if there are few classes.
    """
    colours = {line.name: line.colour for line in roc_lines(result, split)}
    curves = [curve for curve in result.calibration if curve.split == split.split]
    lines = []
    for curve in curves:
        points = (f"{100 * predicted:.1f} {100 * (1 - observed):.1f}" for predicted, observed, _ in curve.points)
        details = curve.details if len(curves) <= _MAX_CURVES_WITH_INTERVALS else ()
        intervals = "".join(
            f"M{100 * predicted:.1f} {100 * (1 - low):.1f}V{100 * (1 - high):.1f}"
            for (predicted, _, _), (low, high, _, _) in zip(curve.points, details, strict=False)
        )
        lines.append(Line(curve.label, f"M{'L'.join(points)}", math.nan, colours.get(curve.label, -1), intervals))
    return sorted(lines, key=lambda line: line.colour)
