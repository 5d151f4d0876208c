"""Write the page of `data check --html`: one file that loads nothing from elsewhere."""

from __future__ import annotations

import base64
import io
from collections.abc import Iterator
from itertools import chain, zip_longest
from pathlib import Path
from typing import Any

from jinja2 import Environment, PackageLoader, StrictUndefined
from PIL import Image

from fedward_cli.data.check import Report
from fedward_cli.data.text import differences_text, survey_text, visible
from fedward_imaging.datasets.dataset import read_case
from fedward_imaging.datasets.opening import open_dataset
from fedward_imaging.datasets.selection import Selection
from fedward_imaging.survey import Survey
from fedward_imaging.survey.slices import Colour, colour, draw_slices
from fedward_protocol.datasets.labels import label_name


def write_page(path: Path, report: Report, most_cases: int) -> None:
    """Write the report with slices of some cases of each data set. A new file is readable only by its owner."""
    environment = Environment(
        loader=PackageLoader("fedward_cli.data", "template"), autoescape=True, undefined=StrictUndefined
    )
    environment.filters["visible"] = visible
    environment.filters["data_url"] = _data_url
    palette: dict[str, Colour] = {}
    datasets = [
        {
            "name": str(root),
            "text": survey_text("", found).strip("\n"),
            "cases": _cases(root, report, found, most_cases, palette) if found.sides else (),
        }
        for root, found in report.surveys.items()
    ]
    differences = differences_text(report) if report.differences else ""
    path.touch(mode=0o600)
    with path.open("w", encoding="utf-8") as file:
        file.writelines(environment.get_template("check.html").generate(datasets=datasets, differences=differences))


def _chosen(found: Survey, most: int) -> list[str]:
    """Take cases in turn from each warning and from an even selection of all."""
    names = [case.name for case, _ in found.sides]
    spread = names[:: max(1, len(names) // most)]
    rarest_first = sorted((notice.cases for notice in found.notices), key=len)
    turns = chain.from_iterable(zip_longest(*rarest_first, spread))
    usable = set(names)
    return [name for name in dict.fromkeys(turns) if name in usable][:most]


def _cases(
    root: Path, report: Report, found: Survey, most: int, palette: dict[str, Colour]
) -> Iterator[dict[str, Any]]:
    """Draw one case at a time. The palette gives a label the same colour in all data sets."""
    folder = open_dataset(root, Selection.for_check(report.data, targets=report.targets)).folder
    cases = {case.name: case for case, _ in found.sides}
    colours = {name: palette.setdefault(label_name(name), colour(len(palette))) for name in folder.label_values}
    for name in _chosen(found, most):
        scan = read_case(folder, cases[name], folder.channels)
        channels = {channel: draw_slices(scan, index, colours) for index, channel in enumerate(folder.channels)}
        shown = {label for each in channels[folder.channels[0]] for label in each.labels}
        yield {
            "name": name,
            "classes": cases[name].classes,
            "warnings": [notice.code for notice in found.notices if name in notice.cases],
            "channels": channels,
            "legend": {label: value for label, value in colours.items() if label in shown},
        }


def _data_url(picture: Image.Image) -> str:
    stored = io.BytesIO()
    picture.save(stored, "PNG")
    return "data:image/png;base64," + base64.b64encode(stored.getvalue()).decode()
