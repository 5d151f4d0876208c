"""Write the page of `data check --html`: one file that loads nothing from elsewhere."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from itertools import chain, zip_longest
from pathlib import Path
from typing import Any

from fedward_cli.data.check import CheckReport
from fedward_cli.data.near_copy_pictures import shown_pairs
from fedward_cli.data.text import remedy_sentence, survey_facts
from fedward_cli.folders.synthetic import is_synthetic
from fedward_cli.report.rendering import write_private_page
from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.checking import read_case
from fedward_imaging.datasets.opening import open_dataset
from fedward_imaging.outlines import Colour, clearest_view, colour, data_url, fullest_slice, views_of
from fedward_imaging.survey import Survey
from fedward_imaging.survey.measurements import mask_of
from fedward_imaging.survey.slices import draw_slices
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.findings import Code
from fedward_protocol.text import listed


def write_page(path: Path, report: CheckReport, most_cases: int) -> None:
    """Write the HTML page of `data check`, with its problems, its warnings and slices of some cases of each dataset.

    Only the file's owner can read it.
    """
    palette: dict[str, Colour] = {}
    names = report.names
    datasets = [
        {
            "name": names[root],
            "folder": root,
            "found": found.inspection.cases or 0,
            "usable": found.inspection.complete or 0,
            "facts": list(survey_facts(found)),
            "cases": list(_cases(root, report, found, most_cases, palette)) if found.cases_used else [],
        }
        for root, found in report.surveys.items()
    ]
    write_private_page(
        path,
        "check.html",
        report=report,
        datasets=datasets,
        problems=[(names[root], each) for root, found in report.surveys.items() for each in found.problems],
        causes=report.causes(),
        pairs=shown_pairs(report.near_copies, names_sites=len(names) > 1),
        is_synthetic=all(map(is_synthetic, report.surveys)),
        listed=listed,
        remedy_sentence=remedy_sentence,
    )


def _chosen(found: Survey, most: int) -> list[str]:
    """Choose at most `most` cases to draw, and return their names, with the cases that have a warning first.

    Cases are taken in turn from each warning and from an evenly spaced sample of the dataset. Near-duplicates have
    their own section.
    """
    names = [case.name for case, _ in found.cases_used]
    spread = names[:: max(1, len(names) // most)]
    rarest_first = sorted((each.cases for each in found.notices if each.code != Code.NEAR_COPIES), key=len)
    turns = chain.from_iterable(zip_longest(*rarest_first, spread))
    usable = set(names)
    chosen = [name for name in dict.fromkeys(turns) if name in usable][:most]
    warned = set(chain.from_iterable(rarest_first))
    return sorted(chosen, key=lambda name: name not in warned)


def _cases(
    root: Path, report: CheckReport, found: Survey, most: int, palette: dict[str, Colour]
) -> Iterator[dict[str, Any]]:
    """Yield the name, classes, warnings and slice pictures of at most `most` cases, for the HTML page.

    `palette` collects each label's colour, so that a label has the same colour in all datasets.
    """
    folder = open_dataset(root, Selection.for_check(report.data, targets=report.targets)).table
    cases = {case.name: case for case, _ in found.cases_used}
    drawn = [report.data.lesion] if report.data.lesion else list(folder.label_values)
    colours = {name: palette.setdefault(label_name(name), colour(len(palette))) for name in drawn}
    for name in _chosen(found, most):
        scan = read_case(folder, cases[name], folder.channels)
        scan = replace(scan, legend=folder.in_own_spelling(scan.legend))
        if lesion := cases[name].lesion:
            values = frozenset().union(*(lesion.labels[label] for label in lesion.names))
            scan = replace(scan, legend=dict.fromkeys(drawn, values))
        is_labelled = mask_of(scan, colours)
        level = fullest_slice(is_labelled, 2)
        clearest = clearest_view(scan.image[..., level], folder.channels, is_labelled[..., level])
        views = views_of(folder.channels)
        in_order = dict.fromkeys([clearest, *views])
        slices = [(view, each) for view in in_order for each in draw_slices(scan, views[view], colours)]
        shown = {label for _, each in slices for label in each.labels}
        yield {
            "name": name,
            "classes": cases[name].classes,
            "warnings": sorted({notice.code for notice in found.notices if name in notice.cases}),
            "pictures": [(data_url(each.picture), f"{view}, {each.plane}") for view, each in slices],
            "legend": {label: value for label, value in colours.items() if label in shown},
        }
