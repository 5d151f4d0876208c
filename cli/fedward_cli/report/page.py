"""`report.html`: one self-contained page about a run."""

from __future__ import annotations

import math
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

from jinja2 import Environment, PackageLoader, StrictUndefined

from fedward_cli.report import data
from fedward_cli.report.examples import BRATS_NAMES, read_examples
from fedward_cli.report.examples import Example as Example
from fedward_cli.results import (
    REPORT,
    Network,
    Result,
    RoundRecord,
    read_baselines,
    read_configuration,
    read_result,
    read_rounds,
    read_warnings,
    shown_metric,
)
from fedward_protocol.files import write_file

_MAX_COLOURED_SITES = 8
"""More sites are drawn as faint lines around the mean."""
_PLOT_WIDTH, _PLOT_HEIGHT = 640, 240


def write_report(out: Path) -> Path:
    """Write `report.html` into a run's folder, and return its path.

    Needs `result.json`; the other records are optional.

    Raises:
        FileNotFoundError: there is no `result.json`.
        InputError: a file is damaged.
    """
    result, records = read_result(out), read_rounds(out)
    found = (metrics for metrics in (*(s.metrics for s in result.sites), *(r.metrics for r in records)))
    metric = shown_metric(result.metric, (name for metrics in found for name in metrics))
    titles = {metric: "Mean Dice of the regions" if metric == "dice" else metric}
    titles |= {f"dice_{region}": f"Dice of the {name}" for region, name in BRATS_NAMES.items()}
    environment = Environment(
        loader=PackageLoader("fedward_cli.report", "template"),
        autoescape=True,  # sites choose their names
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    environment.filters["duration"] = lambda seconds: str(timedelta(seconds=round(seconds)))
    task = result.segmentation
    is_2d = task is not None and task.dimensions == 2
    warnings = read_warnings(out)
    text = environment.get_template("report.html").render(
        result=result,
        trained=result.network or Network(),
        metric=metric,
        columns=data.columns(result),
        plots=[drawn for name, title in titles.items() if (drawn := plot(title, records, name, result))],
        arms=data.compare(result, read_baselines(out), metric),
        examples=read_examples(out, is_2d=is_2d),
        is_2d=is_2d,
        labels=[] if task and task.is_brats else data.label_scores(result),
        warnings=warnings,
        configuration=read_configuration(out),
        filters=data.filters(records),
        timings=data.timings(records),
        stages=data.STAGES,
        troubles=data.troubles(result, with_skipped=not warnings),
        explain=data.explain,
    )
    path = out / REPORT
    write_file(path, text)
    return path


@dataclass(frozen=True, slots=True)
class Line:
    """A curve: its SVG path, its last value, and the number of its colour (-1 is faint)."""

    name: str
    path: str
    last: float
    colour: int


@dataclass(frozen=True, slots=True)
class Plot:
    """Curves over the rounds, with ticks as (text, position)."""

    title: str
    lines: list[Line]
    mean: Line
    x_ticks: list[tuple[str, float]]
    y_ticks: list[tuple[str, float]]
    width: int = _PLOT_WIDTH
    height: int = _PLOT_HEIGHT

    @property
    def legend(self) -> list[Line]:
        """The coloured lines, or else the best and the worst one."""
        coloured = [line for line in self.lines if line.colour >= 0]
        ranked = sorted(self.lines, key=lambda line: line.last)
        return coloured or [ranked[-1], ranked[0]]


def plot(title: str, records: tuple[RoundRecord, ...], metric: str, result: Result) -> Plot | None:
    """Draw a metric's curves between 0 and 1, or its range if that is wider; None if it was never measured."""
    curves = data.curves(records, metric)
    if not curves:
        return None
    mean = data.mean_curve(curves)
    values = [value for curve in curves.values() for value in curve.values()]
    low, high = min(0.0, *values), max(1.0, *values)
    rounds = max(result.rounds_done, *mean, 1)

    def line(name: str, curve: dict[int, float], colour: int) -> Line:
        points = (
            f"{number / rounds * _PLOT_WIDTH:.1f} {(high - value) / (high - low) * _PLOT_HEIGHT:.1f}"
            for number, value in sorted(curve.items())
        )
        return Line(name, f"M{'L'.join(points)}h0", curve[max(curve)], colour)  # h0 makes a single point visible

    is_crowd = len(curves) > _MAX_COLOURED_SITES
    step = math.ceil(rounds / 6)
    return Plot(
        title,
        [line(site, curve, -1 if is_crowd else index) for index, (site, curve) in enumerate(curves.items())],
        line("mean", mean, -1),
        [(str(number), number / rounds * _PLOT_WIDTH) for number in range(0, rounds + 1, step)],
        [(f"{low + part * (high - low):.3g}", (1 - part) * _PLOT_HEIGHT) for part in (0, 0.25, 0.5, 0.75, 1)],
    )
