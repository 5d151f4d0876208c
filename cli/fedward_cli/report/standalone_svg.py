"""Turn a chart of a page into an SVG file that needs nothing of that page.

The page styles its charts with CSS, and has their titles and legends in HTML. Word processors and drawing programs read
neither, so the file has plain attributes and SVG text. Matplotlib is no option, because only the extra `node` has it.
"""

from __future__ import annotations

import re
import textwrap
from copy import deepcopy
from unicodedata import east_asian_width
from xml.etree.ElementTree import Element, SubElement, tostring

from fedward_cli.errors import visible

_MARGIN = 12
_FONT_SIZE = 13
_LINE_HEIGHT = 19
_LETTER_WIDTH = 7.5
"""A generous mean width of a Latin letter. Only the reader's program has the font."""
_CHART_WIDTH = 440
_FOREST_WIDTH = 240


def text_of(element: Element) -> str:
    """Return an element's text as a browser shows it."""
    return " ".join("".join(element.itertext()).split())


class Palette:
    """The light colours of a page, by the name of their variable in its style sheet."""

    def __init__(self, style: str) -> None:
        self._colours: dict[str, str] = dict(reversed(re.findall(r"--(\w+): (#\w+)", style)))

    def __getitem__(self, name: str) -> str:
        return self._colours[name]

    def of_series(self, element: Element) -> str:
        """Return the colour of a curve, or of its entry in the legend."""
        series = re.search(r"\b[te](\d)\b", element.get("class", ""))
        return self[f"c{series[1]}" if series else "ink"]


class _Drawing:
    """An SVG document that grows downwards from its title."""

    def __init__(self, title: str, width: float, palette: Palette) -> None:
        self.root = Element("svg", {"xmlns": "http://www.w3.org/2000/svg", "fill": palette["ink"]})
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


def draw_chart(figure: Element, title: str, palette: Palette) -> str:
    """Return a `<figure>` of a page with its chart, its legend and its notes."""
    drawing = _Drawing(title, _CHART_WIDTH, palette)
    (chart,) = figure.findall("svg")
    left, top, width, height = map(float, chart.attrib["viewbox"].split())
    scale = _CHART_WIDTH / width
    transform = f"translate({_MARGIN} {drawing.top:g}) scale({scale:g}) translate({-left:g} {-top:g})"
    group = SubElement(drawing.root, "g", {"transform": transform, "font-size": f"{_FONT_SIZE / scale:g}"})
    group.extend(deepcopy(chart))
    for path in group.iter("path"):
        path.attrib = {"d": path.attrib["d"], **_stroke(path, scale, palette)}
    for element in group.iter():
        element.text = visible(text_of(element)) if element.tag in ("text", "title") else None
        # Few programs know this attribute of a browser.
        if baseline := element.attrib.pop("dominant-baseline", ""):
            element.set("dy", "0.8em" if baseline == "hanging" else "0.35em")
    drawing.top += height * scale
    for paragraph in figure.findall("p"):
        for entry in paragraph if paragraph.get("class") == "legend" else [paragraph]:
            drawing.add_paragraph(text_of(entry), {"fill": palette.of_series(entry)})
    return drawing.finish()


def _stroke(path: Element, scale: float, palette: Palette) -> dict[str, str]:
    """Return the attributes that the style sheet gives a path."""
    classes = path.get("class", "").split()
    attributes = {"fill": "none", "stroke": palette.of_series(path), "stroke-linejoin": "round"}
    width = 1.0
    if "delivered" in classes:
        attributes |= {"stroke": palette["soft"], "stroke-dasharray": f"{3 / scale:g}"}
    elif "grid" in classes:
        attributes["stroke"] = palette["rule"]
    elif "interval" in classes:
        attributes["opacity"] = "0.55"
    else:
        width = 2.6 if "mean" in classes else 1.6
        attributes["stroke-linecap"] = "round"
    if "t-1" in classes:
        attributes["opacity"] = "0.25"
    return attributes | {"stroke-width": f"{width / scale:g}"}


def draw_forest(table: Element, title: str, palette: Palette) -> str:
    """Return a table of a page whose last column is a forest plot."""
    header, *rows = table.iter("tr")
    texts = [[text_of(cell) for cell in row[:-1]] for row in (header, *rows)]
    widths = [(max(map(_letters, column)) + 2) * _LETTER_WIDTH for column in zip(*texts, strict=True)]
    plot_left = sum(widths)
    drawing = _Drawing(title, plot_left + _FOREST_WIDTH, palette)
    low, name, high = map(text_of, header[-1][0])
    for row, cells in zip((header, *rows), texts, strict=True):
        for column, text in enumerate(cells):
            drawing.add_text(text, sum(widths[:column]), {"fill": palette["soft"]} if row is header else None)
        for marks in row.iter("svg"):
            _add_marks(drawing, marks, plot_left, palette)
        drawing.top += _LINE_HEIGHT

    axis = f"M{_MARGIN + plot_left:g} {drawing.top + 4:g}v-4h{_FOREST_WIDTH}v4"
    SubElement(drawing.root, "path", d=axis, fill="none", stroke=palette["soft"])
    drawing.top += 4
    for text, share, anchor in ((low, 0, "start"), (name, 0.5, "middle"), (high, 1, "end")):
        drawing.add_text(text, plot_left + share * _FOREST_WIDTH, {"text-anchor": anchor})
    drawing.top += _LINE_HEIGHT
    return drawing.finish()


def _letters(text: str) -> int:
    """Return a text's width in Latin letters."""
    return sum(2 if east_asian_width(each) in "WF" else 1 for each in text)


def _add_marks(drawing: _Drawing, marks: Element, plot_left: float, palette: Palette) -> None:
    """Add the estimate, its interval and the reference line to the current row. The page places them in per cent."""

    def place(mark: Element, name: str) -> str:
        return f"{_MARGIN + plot_left + float(mark.attrib[name].removesuffix('%')) / 100 * _FOREST_WIDTH:g}"

    middle = f"{drawing.top + _LINE_HEIGHT / 2:g}"
    for mark in marks:
        if mark.tag == "circle":
            SubElement(drawing.root, "circle", cx=place(mark, "cx"), cy=middle, r="3.5", fill=palette["accent"])
        elif mark.get("class") == "reference":
            line = f"M{place(mark, 'x1')} {drawing.top:g}v{_LINE_HEIGHT}"
            SubElement(drawing.root, "path", d=line, stroke=palette["soft"])
        else:
            line = f"M{place(mark, 'x1')} {middle}H{place(mark, 'x2')}"
            SubElement(drawing.root, "path", {"d": line, "stroke": palette["accent"], "stroke-width": "1.5"})
