"""The figures of a comparison, as SVG files for a paper."""

from __future__ import annotations

import io
import textwrap
import warnings
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import accumulate

import matplotlib
import numpy as np
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.layout_engine import ConstrainedLayoutEngine
from matplotlib.ticker import MaxNLocator

from fedward_cli.records import ComparedScore, read_rounds
from fedward_cli.report import wording
from fedward_cli.report.data import overall_curve
from fedward_cli.report.paired.scores import PairedScores, Trained
from fedward_cli.report.paired.tables import SplitTables, difference_text, heading_of, value_text

_BLUE, _GREY = "#0072b2", "#999999"
_COLOURS = (_BLUE, "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9", "#000000")
"""The palette of Okabe and Ito, which readers with colour blindness can tell apart."""
_LINES = ("-", "--", ":", "-.")
_STYLE = {"svg.fonttype": "none", "svg.hashsalt": "fedward", "text.parse_math": False}
_TITLE_WIDTH = 34


@dataclass(frozen=True, slots=True)
class Curve:
    """A run's validation score by round, and the number of steps that all its sites had taken by each round."""

    run: Trained
    scores: Mapping[int, float]
    steps: Mapping[int, int]


def curves_of(paired: PairedScores) -> list[Curve]:
    """Return the learning curve of each run that has validated a model."""
    curves = []
    for run in paired.trainings:
        by_round = run.steps_by_round()
        steps = {0: 0} | dict(zip(by_round, accumulate(by_round.values()), strict=True))
        if scores := overall_curve(read_rounds(run.folder), paired.metric):
            curves.append(Curve(run, scores, steps))
    return curves


def draw_scores(paired: PairedScores, tables: SplitTables) -> str:
    """Draw a forest plot of the scores, and one of their differences. Further metrics get both plots too."""
    blocks = [tables.scores]
    if secondary := [each.secondary for each in tables.scores if each.secondary]:
        blocks.append(secondary)
    if all(len(each.decisions) == 2 for each in tables.scores):  # more than two classes would fill pages
        blocks += zip(*(each.decisions for each in tables.scores), strict=True)
    columns = 2 if any(each.difference is not None for each in tables.scores) else 1
    lines = max(2, *(len(textwrap.wrap(each.title, _TITLE_WIDTH)) for each in tables.scores))
    height = sum(1.2 + 0.19 * lines * len(scores) for scores in blocks)
    with matplotlib.rc_context(_STYLE):
        figure = Figure(figsize=(3 + 4 * columns, height), layout=ConstrainedLayoutEngine(h_pad=0.1, wspace=0.06))
        for scores, panels in zip(blocks, figure.subplots(len(blocks), columns, squeeze=False), strict=True):
            _draw_values(panels[0], scores, paired)
            if columns == 2:
                _draw_differences(panels[1], scores)
        return _svg(figure)


def _draw_values(axes: Axes, scores: Sequence[ComparedScore], paired: PairedScores) -> None:
    dotted = ""
    for row, score in enumerate(scores):
        dots = paired.of_patients(score.variant, score.split) if score.metric == paired.metric else []
        if dots:
            dotted = f"dot: each {paired.counted}"
        elif len(score.seeds) > 1:
            dots = list(score.seeds.values())
            dotted = "dot: each seed"
        axes.plot(dots, row + np.linspace(0.15, 0.35, len(dots)), ".", color=_GREY, markersize=3)
        _draw_estimate(axes, row, score.value, score.value_low, score.value_high, value_text(score))
    axes.set_yticks(range(len(scores)), [textwrap.fill(each.title, _TITLE_WIDTH) for each in scores])
    has_intervals = any(each.value_low is not None for each in scores)
    _frame(axes, len(scores), heading_of(scores[0], paired.counted), has_intervals, dotted)


def _draw_differences(axes: Axes, scores: Sequence[ComparedScore]) -> None:
    axes.axvline(0, color=_GREY, linewidth=1)
    for row, score in enumerate(scores):
        if score.difference is not None:
            _draw_estimate(axes, row, score.difference, score.low, score.high, difference_text(score))
    axes.set_yticks([])
    reference = next((each.title for each in scores if each.variant == each.reference), scores[0].reference)
    _frame(axes, len(scores), f"minus {reference}", any(each.low is not None for each in scores))


def _draw_estimate(axes: Axes, row: int, value: float, low: float | None, high: float | None, text: str) -> None:
    if low is not None and high is not None:
        axes.plot([low, high], [row, row], "|-", color=_BLUE)
    axes.plot(value, row, "s", color=_BLUE, markersize=5)
    place = axes.get_yaxis_transform()
    axes.annotate(text, (1, row), (6, 0), xycoords=place, textcoords="offset points", va="center", fontsize=9)


def _frame(axes: Axes, rows: int, title: str, has_intervals: bool, dotted: str = "") -> None:
    axes.set_title(textwrap.fill(title, 44), loc="left", fontsize=10, fontweight="bold")
    key = "line: 95% CI" if has_intervals else "no CI"
    axes.set_xlabel(f"{key}; {dotted}" if dotted else key, fontsize=9)
    axes.set_ylim(rows - 0.5, -0.5)
    axes.locator_params(axis="x", nbins=4)
    axes.tick_params(left=False)
    axes.grid(axis="x", alpha=0.3)
    axes.spines[["top", "right", "left"]].set_visible(False)


def draw_curves(curves: Sequence[Curve], metric: str) -> str:
    """Draw the learning curves over the steps, or over the rounds if a run has not counted its steps."""
    has_steps = all(curve.steps.keys() >= curve.scores.keys() and any(curve.steps.values()) for curve in curves)
    variants = list(dict.fromkeys(curve.run.variant for curve in curves))
    with matplotlib.rc_context(_STYLE):
        figure = Figure(figsize=(9, max(4, 0.25 * len(variants))), layout="constrained")
        axes = figure.subplots()
        lines = {}
        for curve in curves:
            run = curve.run
            repeats, colour = divmod(variants.index(run.variant), len(_COLOURS))
            (lines[run.variant],) = axes.plot(
                [curve.steps[number] if has_steps else number for number in curve.scores],
                list(curve.scores.values()),
                color=_COLOURS[colour],
                linestyle=_LINES[repeats % len(_LINES)],
                marker=".",
                label=textwrap.fill(run.title or run.variant, _TITLE_WIDTH),
            )
        axes.set_xlabel("steps of all sites together" if has_steps else "round")
        axes.xaxis.set_major_locator(MaxNLocator(integer=True))
        names = {wording.curve_metric(metric, curve.run.result) for curve in curves} - {metric}
        axes.set_ylabel(f"validation {wording.title(min(names, default=metric))}")
        axes.grid(alpha=0.3)
        axes.spines[["top", "right"]].set_visible(False)
        # Matplotlib hides a label that starts with an underscore, so the texts are set afterwards.
        legend = figure.legend(list(lines.values()), [""] * len(lines), loc="outside right upper", frameon=False)
        for text, line in zip(legend.get_texts(), lines.values(), strict=True):
            text.set_text(line.get_label())
        return _svg(figure)


def _svg(figure: Figure) -> str:
    text = io.StringIO()
    with warnings.catch_warnings():
        # The file holds text instead of outlines, so the reader's fonts supply the letters that Matplotlib's lacks.
        warnings.filterwarnings("ignore", "Glyph .* missing from|Matplotlib currently does not support")
        figure.savefig(text, format="svg", metadata={"Date": None, "Creator": None})
    return text.getvalue()
