"""What `fedward run` prints when a run has ended."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from pathlib import Path

from fedward_cli.folders.run import Folder
from fedward_cli.records import MODEL_CARD, TABLES, Result, read_warnings
from fedward_cli.report.classifier import confusion_table
from fedward_cli.report.label_check import label_notes, label_warnings
from fedward_cli.report.scoreboard import SplitScores, cautions, scoreboard, unit_notes
from fedward_cli.report.table import Table
from fedward_cli.report.weaknesses import weaknesses
from fedward_cli.report.wording import decisions
from fedward_cli.tasks import commands_for
from fedward_protocol.kept_models import LABELS_PAGE
from fedward_protocol.reasons import Reason

_MOST_ROWS = 16


def achievements(result: Result, folder: Path) -> Iterator[str]:
    """Yield the scores and files of a completed run, and the command that applies its model."""
    if result.state != "Completed":
        return
    if result.ended_early:
        yield result.ended_early
    for site in result.sites if result.rounds_planned == 0 else ():
        means = (f"{name} {mean.value:.4g}" for name, mean in site.metrics.items() if mean.value is not None)
        if not (site.is_external or result.decision_rule):  # whose accuracy may be from before its threshold
            yield f"{site.name}: {', '.join(means) or 'no metrics'}"
    board = scoreboard(result)
    for split in board:
        yield from _scores(split, result, in_detail=split is board[0] or split.split == "external")
    yield from unit_notes(board, result)
    yield from decisions(result)
    yield from cautions(board)
    yield from weaknesses(board, result)
    yield from label_notes(result)
    if result.metric and result.model and result.model.round < result.rounds_done:
        yield f"the model is that of round {result.model.round} of {result.rounds_done}, with the best {result.metric}"
    yield from _files(result, folder)


def _files(result: Result, folder: Path) -> Iterator[str]:
    yield f"model:  {folder / 'model.safetensors'}"
    yield f"report: {folder / 'report.html'}"
    if (folder / MODEL_CARD).exists():
        yield f"card:   {folder / MODEL_CARD}"
        yield f"tables: {folder / TABLES}"
    run = Folder(folder)
    if any((run.trainer(site.name) / "cases.csv").exists() for site in result.sites):
        yield f"cases:  {folder / run.trainer('SITE').relative_to(run.out) / 'cases.csv'}, each case's scores"
    if any((run.trainer(site.name) / LABELS_PAGE).exists() for site in result.sites):
        yield f"labels: {folder / run.trainer('SITE').relative_to(run.out) / LABELS_PAGE}, the most doubtful ones"
    if result.task and result.task.needs_bundle:
        yield f"bundle: {run.bundle}, the whole model to pass on"
    if result.task:
        out = commands_for(result.task).prediction_folder
        yield f"next:   fedward predict {shlex.quote(str(folder))} SCANS --out {out}"


def _scores(split: SplitScores, result: Result, *, in_detail: bool) -> Iterator[str]:
    yield f"{split.split}: {split.meaning}"
    yield from _indented(split.overview())
    if split.selection:
        yield f"  {split.selection}"
    if not in_detail:
        return
    if ("", "") in split.matrices:
        yield from _indented(confusion_table(split, result))
    if len(split.sites) > 1:
        yield from _indented(split.by_site())
    yield from _indented(split.by_label())
    if split.unscored:
        yield f"  {split.unscored}"
    if gains := split.worth_joining():
        yield "compared with training alone, on the same test patients and for as many steps as each site takes here"
        yield from _indented(gains)


def _indented(table: Table) -> Iterator[str]:
    """Yield a table's first rows and an empty line."""
    if not table:
        return
    header, *rows = table.lines()
    if len(rows) > _MOST_ROWS:
        rows[_MOST_ROWS - 1 :] = [f"… {len(rows) - _MOST_ROWS + 1} more in the report"]
    yield from (f"  {line}" for line in (header, *rows))
    yield ""


def problems(result: Result, folder: Path) -> Iterator[str]:
    """Yield why a run stopped or failed, or the warnings of a completed one."""
    if result.state == "Stopped":
        yield "stopped; run the same command again to resume"
    elif result.state == "Failed":
        why = f": {result.failure.reason} {result.failure.detail}" if result.failure else ""
        yield f"error: the job failed{why}"
        yield from _of_sites(result)
        yield f"logs: {folder / 'logs'}"
    else:
        yield from (f"warning: {each.detail}" for each in result.problems if each.site is None)
        yield from (f"warning: {line}" for line in _of_sites(result))
        yield from (f"warning: site {line}" for line in label_warnings(result))
        if skipped := [f"{site.skipped_cases} at {site.name}" for site in result.sites if site.skipped_cases]:
            yield f"warning: cases were skipped: {', '.join(skipped)}"
        if codes := sorted({each.code for each in read_warnings(folder)}):
            yield f"warning: the report explains problems of the data: {', '.join(codes)}"


def _of_sites(result: Result) -> Iterator[str]:
    for each in result.problems:
        if each.site and each.reason != Reason.ROUND_CLOSED:
            yield f"site {each.site}: {each.detail}"
