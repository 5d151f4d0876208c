"""Write a page, with each of its tables as a CSV file and each chart as an SVG file, for a paper.

The macros of `parts.html` pass on what they show, so the files cannot differ from the page. Pictures of scans and the
scores of single patients use other markup, and get no file.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

from fedward_cli.report.charts import Forest, Line, Plot
from fedward_cli.report.csv_files import csv_content
from fedward_cli.report.rendering import render
from fedward_cli.report.standalone_svg import draw_forest, draw_plot, draw_square
from fedward_cli.report.table import Table
from fedward_protocol.files import write_file

_MAX_NAME_LENGTH = 80


class PageFiles:
    """The contents of a page's files by their names, which a template adds while it is rendered."""

    def __init__(self) -> None:
        self.contents: dict[str, bytes] = {}
        self._uses: Counter[str] = Counter()

    def add_table(self, title: str, table: Table, forest: Forest | None = None, axis: str = "") -> None:
        self._add(title, ".csv", csv_content(*table.for_spreadsheet()))
        if forest:
            self._add(title, ".svg", draw_forest(title, table, forest, axis).encode())

    def add_plot(self, title: str, plot: Plot) -> None:
        self._add(title, ".svg", draw_plot(title, plot).encode())

    def add_square(self, title: str, lines: Sequence[Line], axes: tuple[str, str], notes: Sequence[str]) -> None:
        self._add(title, ".svg", draw_square(title, lines, axes, notes).encode())

    def _add(self, title: str, suffix: str, content: bytes) -> None:
        # A title can contain any name that a user has chosen.
        name = "-".join(re.findall("[a-z0-9]+", title.lower()))[:_MAX_NAME_LENGTH].strip("-") or "untitled"
        self._uses[name + suffix] += 1
        number = self._uses[name + suffix]
        self.contents[f"{name}_{number}{suffix}" if number > 1 else name + suffix] = content


def files_folder(page: Path) -> Path:
    """Return the folder of a page's tables and figures, such as `report-files` for `report.html`."""
    return page.with_name(f"{page.stem}-files")


def write_page(page: Path, template: str, **values: object) -> None:
    """Render a page, and replace the files of its tables and figures."""
    files = PageFiles()
    write_file(page, render(template, files=files, **values))
    folder = files_folder(page)
    for stale in (*folder.glob("*.csv"), *folder.glob("*.svg")):
        stale.unlink()
    for name, content in files.contents.items():
        folder.mkdir(exist_ok=True)
        (folder / name).write_bytes(content)  # syncing dozens of files would take longer than the whole report
