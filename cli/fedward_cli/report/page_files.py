"""Write each table of a page as a CSV file, and each chart as an SVG file, for a paper.

They are taken from the finished HTML, so a new section gets its files without further code, and they cannot differ
from the page. Pictures of scans and the scores of single patients are left out.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from decimal import Decimal
from html.parser import HTMLParser
from pathlib import Path
from xml.etree.ElementTree import Element, TreeBuilder

from fedward_cli.report.csv_files import csv_content
from fedward_cli.report.standalone_svg import Palette, draw_chart, draw_forest, text_of
from fedward_protocol.files import write_file

_VOID_TAGS = frozenset({"meta", "img", "br", "hr"})
_HEADINGS = frozenset({"h2", "h3", "h4", "summary"})
_NUMBER = re.compile(r"-?(0|[1-9]\d*)(\.\d+)?")
_MAX_NAME_LENGTH = 80


def files_folder(page: Path) -> Path:
    """Return the folder of a page's tables and figures, such as `report-files` for `report.html`."""
    return page.with_name(f"{page.stem}-files")


def write_page(page: Path, html: str) -> None:
    """Write a page, and replace the files of its tables and figures."""
    write_file(page, html)
    folder = files_folder(page)
    for stale in (*folder.glob("*.csv"), *folder.glob("*.svg")):
        stale.unlink()
    root = _Parser().parse(html)
    palette = Palette(root.findtext(".//style", ""))
    names: Counter[str] = Counter()

    def write(title: str, suffix: str, content: bytes) -> None:
        # A title can contain any name that a user has chosen.
        name = "-".join(re.findall("[a-z0-9]+", title.lower()))[:_MAX_NAME_LENGTH].strip("-") or "untitled"
        names[name + suffix] += 1
        number = names[name + suffix]
        path = folder / (f"{name}_{number}{suffix}" if number > 1 else name + suffix)
        folder.mkdir(exist_ok=True)
        path.write_bytes(content)  # syncing dozens of files would take longer than the whole report

    for title, element in _exhibits(root, []):
        if element.tag == "figure":
            write(title, ".svg", draw_chart(element, title, palette).encode())
            continue
        header, *rows = ([_value(cell) for cell in row if cell.get("class") != "forest"] for row in element.iter("tr"))
        write(title, ".csv", csv_content(map(str, header), rows))
        if element.find(".//svg") is not None:
            write(title, ".svg", draw_forest(element, title, palette).encode())


def _exhibits(parent: Element, outer_headings: list[str]) -> Iterator[tuple[str, Element]]:
    """Yield the tables and charts below an element, each with a title from the headings above it."""
    headings = outer_headings
    for element in parent:
        if element.tag in _HEADINGS:
            above = [] if element.tag == "h2" else headings[:1]
            headings = [*above, text_of(element)]
        elif element.tag == "table" and element.get("class") != "dots":
            yield ": ".join(headings), element
        elif element.tag == "figure" and element.find("svg") is not None:
            # A chart's caption replaces the subheading, which may be that of a table above it.
            yield ": ".join([*headings[:1], *map(text_of, element.findall("figcaption"))]), element
        else:
            # A section's own heading makes sense without that of its chapter.
            has_heading = element.tag == "section" and any(each.tag in _HEADINGS for each in element.iter())
            yield from _exhibits(element, [] if has_heading else headings)


def _value(cell: Element) -> str | Decimal:
    """Return a cell's text, or its number with the same digits. A heading stays text, because users name it."""
    text = text_of(cell)
    return Decimal(text) if cell.tag == "td" and _NUMBER.fullmatch(text) else text


class _Parser(HTMLParser):
    """Builds the tree of one of our own pages, which close every element."""

    def __init__(self) -> None:
        super().__init__()
        self._builder = TreeBuilder()

    def parse(self, html: str) -> Element:
        self.feed(html)
        return self._builder.close()

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        if tag not in _VOID_TAGS:
            self._builder.start(tag, {name: value or "" for name, value in attrs})

    def handle_endtag(self, tag: str) -> None:
        if tag not in _VOID_TAGS:
            self._builder.end(tag)

    def handle_data(self, data: str) -> None:
        self._builder.data(data)
