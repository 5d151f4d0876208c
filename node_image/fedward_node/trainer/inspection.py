"""Inspect a data set for the site's operator."""

from __future__ import annotations

import os
from collections import Counter
from pathlib import Path

from fedward_imaging.datasets.dataset import inspect
from fedward_imaging.survey import survey
from fedward_protocol.datasets.inspection import MIN_CASES_VARIABLE, PARTS_VARIABLE, Inspection, Report
from fedward_protocol.reasons import RefusedError


def write_report(data: Path, layout: str, out: Path) -> Inspection:
    """Inspect a data set, and write as much of the report as the environment requests."""
    if MIN_CASES_VARIABLE not in os.environ or layout == "files":
        return _write_counts(data, layout, out)
    try:
        found = survey(data, layout=layout, min_cases=max(int(os.environ[MIN_CASES_VARIABLE]), 1), any_task=True)
    except RefusedError:
        return _write_counts(data, layout, out)  # with the obstacle
    warnings: Counter[str] = Counter()
    for notice in found.notices:
        warnings[notice.code] += notice.count
    folder = os.environ.get(PARTS_VARIABLE, "")
    statistics = found.statistics if folder else None
    first, *others = Report(found.inspection, warnings, statistics, found.patients, found.small_groups).parts()
    out.write_text(first)
    for number, part in enumerate(others, 1):
        Path(folder, str(number)).write_text(part)
    return found.inspection


def _write_counts(data: Path, layout: str, out: Path) -> Inspection:
    found = inspect(data, layout)
    out.write_text(found.write())
    return found
