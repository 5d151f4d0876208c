"""Inspect a dataset for the site's operator."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from fedward_imaging.cpu import reading_threads
from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.opening import open_dataset
from fedward_imaging.datasets.views import inspect
from fedward_imaging.progress import Position, ProgressLines
from fedward_imaging.survey import survey
from fedward_protocol.datasets.inspection import (
    LONGEST_OPT_OUT_MESSAGE,
    MIN_CASES_VARIABLE,
    PARTS_VARIABLE,
    Inspection,
    Obstacle,
    OptOutCheck,
    Report,
)
from fedward_protocol.datasets.opt_out_matching import Doubt
from fedward_protocol.datasets.opt_outs import UnreadableOptOutsError, read_opt_outs
from fedward_protocol.datasets.pools import is_pool
from fedward_protocol.datasets.statistics import DatasetSize
from fedward_protocol.findings import Code
from fedward_protocol.reasons import RefusedError

_OF_OPT_OUTS = (Code.OPT_OUT_UNKNOWN, Code.OPT_OUT_UNCLEAR)
"""The notices about opt-outs. They are left out of the report's warnings, which a policy can share with the hub."""
_MAX_STANDSTILL_S = 4 * 3600


class InspectionWatcher:
    """A watcher, to be called once a second, that logs an inspection's progress and ends one that stands still.

    Args:
        end: ends the process, whose other threads may hang in the storage.
    """

    def __init__(self, write: Callable[[str], object], end: Callable[[], object]) -> None:
        self._lines = ProgressLines(write)
        self._write = write
        self._end = end
        self._last: Position | None = None
        self._still_s = 0

    def __call__(self, now: Position | None) -> None:
        self._lines(now)
        self._still_s = self._still_s + 1 if now == self._last else 0
        self._last = now
        if self._still_s == _MAX_STANDSTILL_S:
            self._write("the inspection has made no progress for four hours; check the dataset's storage")
            self._end()


def end_as_unreadable(out: Path, code: int) -> None:
    """Report to `out` that the dataset cannot be read, and end this process at once with an exit code."""
    try:
        out.write_text(Inspection(obstacle=Obstacle.DATASET_UNREADABLE).write())
    finally:
        os._exit(code)


def write_report(data: Path, layout: str, out: Path) -> Inspection:
    """Inspect the dataset in the folder `data`, and write the report for the site's operator to `out`.

    Environment variables, which the operator sets, decide whether the report also covers opt-outs and statistics. If
    the report is too long for one container's termination message, the rest is written to numbered files in a folder
    that one of these variables names.
    """
    if is_pool(data) or MIN_CASES_VARIABLE not in os.environ:
        # The policy grants one folder, and a pool names others.
        found = Inspection(obstacle=Obstacle.DATASET_FORMAT_UNKNOWN) if is_pool(data) else inspect(data, layout)
        out.write_text(found.write())
        return found
    folder = os.environ.get(PARTS_VARIABLE, "")
    try:
        opt_outs = _check_opt_outs(data, layout)
    except UnreadableOptOutsError as refused:
        report = Report(Inspection(obstacle=Obstacle.DATASET_UNREADABLE), opt_outs=OptOutCheck(message=refused.detail))
    else:
        report = _survey(data, layout, opt_outs, with_statistics=bool(folder))
    first, *others = report.parts()
    out.write_text(first)
    for number, part in enumerate(others, 1):
        Path(folder, str(number)).write_text(part)
    return report.inspection


def _survey(data: Path, layout: str, opt_outs: OptOutCheck, *, with_statistics: bool) -> Report:
    if layout == "files":
        return Report(inspect(data, layout), opt_outs=opt_outs)
    try:
        min_cases = max(int(os.environ[MIN_CASES_VARIABLE]), 1)
        selection = replace(Selection.for_check(layout=layout), min_cases=min_cases)
        found = survey(data, selection, threads=reading_threads(), any_task=True)
    except RefusedError as refused:
        return Report(inspect(data, layout), refusal=refused.detail, opt_outs=opt_outs)  # with the obstacle
    warnings: Counter[str] = Counter()
    for notice in found.notices:
        if notice.code not in _OF_OPT_OUTS:
            warnings[notice.code] += notice.count
    # Only the scans show the cases that are held back for resembling a patient who has opted out.
    doubts = [notice for notice in found.notices if notice.code in _OF_OPT_OUTS]
    if unclear := sum(notice.count for notice in doubts if notice.code == Code.OPT_OUT_UNCLEAR):
        message = "; ".join(notice.message for notice in doubts)[:LONGEST_OPT_OUT_MESSAGE]
        opt_outs = opt_outs.model_copy(update={"unclear": unclear, "message": message})
    statistics = found.statistics if with_statistics else None
    return Report(
        found.inspection,
        warnings,
        statistics,
        found.patients,
        found.small_groups,
        opt_outs=opt_outs,
        declares_patients=found.declares_patients,
        declared_split=found.declared_split,
        content_digest=found.content_digest,
        size=DatasetSize.of(found.statistics) if found.statistics and not with_statistics else None,
    )


def _check_opt_outs(data: Path, layout: str) -> OptOutCheck:
    """Count the lines of a dataset's opt-out lists, the patients whom they exclude, and the unclear lines.

    With the layout "files", only the training program knows the cases, so only the lines are counted.
    """
    if not os.access(data, os.R_OK | os.X_OK):
        return OptOutCheck()  # the inspection reports that obstacle
    lines = sum(not line.is_header for line in read_opt_outs(data).lines)
    if not lines:
        return OptOutCheck(lines=0, patients=0)
    if layout == "files":
        return OptOutCheck(lines=lines)
    try:
        dataset = open_dataset(data, Selection.for_check(layout=layout))
    except RefusedError:
        return OptOutCheck(lines=lines)
    dataset.check_opt_outs()
    matches = dataset.opt_outs
    doubts = [each.doubt for each in matches.verdicts if each.doubt]
    unknown = doubts.count(Doubt.NOBODY)
    message = "; ".join(each.message for each in matches.objections())[:LONGEST_OPT_OUT_MESSAGE]
    patients = len(matches.excluded)
    return OptOutCheck(lines=lines, patients=patients, unknown=unknown, unclear=len(doubts) - unknown, message=message)
