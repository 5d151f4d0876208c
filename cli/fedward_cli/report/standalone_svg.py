"""Draw a chart of a page as an SVG file that needs nothing of that page.

The page styles its charts with CSS, and has their titles and legends in HTML. Word processors and drawing programs read
neither, so the file has plain attributes and SVG text. Matplotlib is no option, because only the extra `node` has it.
"""

from __future__ import annotations

import functools
import re
import textwrap
from collections.abc import Sequence
from importlib import resources
from unicodedata import east_asian_width
from xml.etree.ElementTree import Element, SubElement, tostring

from fedward_cli.errors import visible
from fedward_cli.report.charts import Forest, Line, Plot, square_legend
from fedward_cli.report.table import Table

_MARGIN = 12
_FONT_SIZE = 13
_LINE_HEIGHT = 19
_LETTER_WIDTH = 7.5
"""A generous mean width of a Latin letter. Only the reader's program has the font."""
_CHART_WIDTH = 440
_FOREST_WIDTH = 240


@functools.cache
def _palette() -> dict[str, str]:
    """Return the light colours of the pages, by the name of their variable in the style sheet."""
    style = resources.files("fedward_cli.report").joinpath("template/page.css").read_text("utf-8")
    return dict(reversed(re.findall(r"--(\w+): (#\w+)", style)))


def _colour(series: int) -> str:
    return _palette()[f"c{series}" if series >= 0 else "ink"]


class _Drawing:
    """An SVG document that grows downwards from its title."""

    def __init__(self, title: str, width: float) -> None:
        self.root = Element("svg", {"xmlns": "http://www.w3.org/2000/svg", "fill": _palette()["ink"]})
        self.root.attrib |= {"font-family": "Helvetica, Arial, sans-serif", "font-size": str(_FONT_SIZE)}
        SubElement(self.root, "title").text = visible(title)
        SubElement(self.root, "rect", width="100%", height="100%", fill="#fff")
        self.width = width
        self.top = float(_MARGIN)
        self.add_paragraph(title, {"font-weight": "bold"})

    def add_text(self, text: str, left: float, attributes: dict[str, str] | None = None) -> None:
        """Add text to the current line."""
        place = {"x": f"{_MARGIN + left:g}", "y": f"{self.top + _FONT_SIZE:g}"}
        SubElement(self.root, "text", place | (attributes or {})).text = visible(text)

    def add_paragraph(self, text: str, attributes: dict[str, str]) -> None:
        for line in textwrap.wrap(text, int(self.width / _LETTER_WIDTH)):
            self.add_text(line, 0, attributes)
            self.top += _LINE_HEIGHT

    def finish(self) -> str:
        width = f"{self.width + 2 * _MARGIN:.0f}"
        height = f"{self.top + _MARGIN:.0f}"
        self.root.attrib |= {"width": width, "height": height, "viewBox": f"0 0 {width} {height}"}
        return tostring(self.root, encoding="unicode", xml_declaration=False) + "\n"


class _Chart(_Drawing):
    """A drawing with one chart, in the coordinates that it has on the page."""

    def __init__(self, title: str, left: float, top: float, width: float, height: float) -> None:
        super().__init__(title, _CHART_WIDTH)
        self._scale = _CHART_WIDTH / width
        transform = f"translate({_MARGIN} {self.top:g}) scale({self._scale:g}) translate({-left:g} {-top:g})"
        font_size = f"{_FONT_SIZE / self._scale:g}"
        self._group = SubElement(self.root, "g", {"transform": transform, "font-size": font_size})
        self.top += height * self._scale

    def add_label(self, text: str, x: float, y: float, anchor: str = "middle", *, is_upright: bool = False) -> None:
        place = {"x": f"{x:g}", "y": f"{y:g}", "dy": "0.35em", "text-anchor": anchor}
        if is_upright:
            place["transform"] = f"rotate(-90 {x:g} {y:g})"
        SubElement(self._group, "text", place).text = visible(text)

    def add_path(self, path: str, colour: str, width: float = 1.0, opacity: float = 1.0) -> Element:
        stroke = {"stroke": colour, "stroke-width": f"{width / self._scale:g}", "opacity": f"{opacity:g}"}
        shape = {"d": path, "fill": "none", "stroke-linejoin": "round", "stroke-linecap": "round"}
        return SubElement(self._group, "path", shape | stroke)

    def add_curve(self, line: Line, *, is_overall: bool = False) -> None:
        opacity = 0.25 if line.colour < 0 and not is_overall else 1.0
        curve = self.add_path(line.path, _colour(line.colour), 2.6 if is_overall else 1.6, opacity)
        SubElement(curve, "title").text = visible(line.name)
        if line.intervals:
            self.add_path(line.intervals, _colour(line.colour), opacity=min(opacity, 0.55))

    def add_legend(self, entries: Sequence[tuple[str, int]]) -> None:
        for text, series in entries:
            self.add_paragraph(text, {"fill": _colour(series)})


def draw_plot(title: str, plot: Plot) -> str:
    """Return learning curves with their legend."""
    chart = _Chart(title, -64, -16, plot.width + 78, plot.height + 80)
    for text, y in plot.y_ticks:
        chart.add_path(f"M0 {y}h{plot.width}", _palette()["rule"])
        chart.add_label(text, -10, y, "end")
    for text, x in plot.x_ticks:
        chart.add_label(text, x, plot.height + 18)
    chart.add_label("round", plot.width / 2, plot.height + 48)
    if plot.is_delivered:
        chart.add_path(f"M{plot.shown_x} 0v{plot.height}", _palette()["soft"]).set("stroke-dasharray", "5")
    for line in plot.lines:
        chart.add_curve(line)
    chart.add_legend([(plot.legend_title, -1), *((line.entry, line.colour) for line in plot.legend)])
    if len(plot.lines) > 1:
        chart.add_curve(plot.mean, is_overall=True)
        chart.add_legend([(plot.mean.entry, -1)])
    return chart.finish()


def draw_square(title: str, lines: Sequence[Line], axes: tuple[str, str], notes: Sequence[str]) -> str:
    """Return ROC or calibration curves with their legend and notes. `axes` names the horizontal axis first."""
    chart = _Chart(title, -19, -4, 124, 122)
    for tick in (0, 25, 50, 75, 100):
        chart.add_path(f"M0 {tick}h100M{tick} 0v100", _palette()["rule"])
        chart.add_label(f"{tick / 100:g}", tick, 105)
        chart.add_label(f"{tick / 100:g}", -2, 100 - tick, "end")
    chart.add_path("M0 100L100 0", _palette()["rule"])
    chart.add_label(axes[0], 50, 113)
    chart.add_label(axes[1], -16, 50, is_upright=True)
    for line in lines:
        chart.add_curve(line)
    chart.add_legend([*square_legend(lines), *((note, -1) for note in notes)])
    return chart.finish()


def draw_forest(title: str, table: Table, forest: Forest, axis: str) -> str:
    """Return a table with a forest plot beside its rows."""
    palette = _palette()
    widths = [
        (max(map(_letters, column)) + 2) * _LETTER_WIDTH for column in zip(table.header, *table.rows, strict=True)
    ]
    plot_left = sum(widths)
    drawing = _Drawing(title, plot_left + _FOREST_WIDTH)

    def add_cells(cells: Sequence[str], colour: str) -> None:
        for column, text in enumerate(cells):
            drawing.add_text(text, sum(widths[:column]), {"fill": colour})

    def place(per_cent: float | None) -> str:
        return f"{_MARGIN + plot_left + (per_cent or 0) / 100 * _FOREST_WIDTH:g}"

    add_cells(table.header, palette["soft"])
    drawing.top += _LINE_HEIGHT
    for row, mark in zip(table.rows, forest.marks, strict=True):
        add_cells(row, palette["ink"])
        if forest.reference is not None:
            line = f"M{place(forest.reference)} {drawing.top:g}v{_LINE_HEIGHT}"
            SubElement(drawing.root, "path", d=line, stroke=palette["soft"])
        if mark:
            middle = f"{drawing.top + _LINE_HEIGHT / 2:g}"
            line = f"M{place(mark.low)} {middle}H{place(mark.high)}"
            SubElement(drawing.root, "path", {"d": line, "stroke": palette["accent"], "stroke-width": "1.5"})
            SubElement(drawing.root, "circle", cx=place(mark.value), cy=middle, r="3.5", fill=palette["accent"])
        drawing.top += _LINE_HEIGHT

    line = f"M{place(0)} {drawing.top + 4:g}v-4h{_FOREST_WIDTH}v4"
    SubElement(drawing.root, "path", d=line, fill="none", stroke=palette["soft"])
    drawing.top += 4
    for text, share, anchor in ((forest.low, 0, "start"), (axis, 0.5, "middle"), (forest.high, 1, "end")):
        drawing.add_text(text, plot_left + share * _FOREST_WIDTH, {"text-anchor": anchor})
    drawing.top += _LINE_HEIGHT
    return drawing.finish()


def _letters(text: str) -> int:
    """Return a text's width in Latin letters."""
    return sum(2 if east_asian_width(each) in "WF" else 1 for each in text)
