"""What `fedward run` prints when a run has ended: its scores, its findings, and what to open."""

from __future__ import annotations

import math
import shlex
from collections.abc import Iterator
from pathlib import Path

from fedward_cli.folders.run import Folder
from fedward_cli.records import REPORT, Finding, Result, Score, read_baselines, read_rounds
from fedward_cli.records.derived import WITHIN_SITES
from fedward_cli.records.findings import LABELS_CONTRADICTED
from fedward_cli.report import wording
from fedward_cli.report.classifier import confusion_matrices
from fedward_cli.report.data import overall_curve
from fedward_cli.report.findings import findings_of, label_pages
from fedward_cli.report.findings.course import has_local_tensors
from fedward_cli.report.findings.labels import contradicted_cases
from fedward_cli.report.overview import STEPS_ALONE
from fedward_cli.report.paired.tables import baseline_tables, summary_lines
from fedward_cli.report.scoreboard import SplitScores, scoreboard
from fedward_cli.report.study import training_size
from fedward_cli.report.table import UNKNOWN, Table
from fedward_cli.tasks import commands_for
from fedward_cli.terminal.curve import ROUNDS_IN_A_ROW, curve_lines
from fedward_protocol.kept_models import CASES
from fedward_protocol.plan.evaluation import AUC
from fedward_protocol.text import listed

_MOST_ROWS = 16
_MOST_LABELS = 8
_WIDEST_MATRIX = 120
_MOST_EVALUATIONS = 3 * ROUNDS_IN_A_ROW


def achievements(result: Result, folder: Path) -> Iterator[str]:
    """Yield the lines that a completed run prints to standard output: its scores, and the next steps."""
    yield from scores(result, folder)
    yield from next_steps(result, folder)


def scores(result: Result, folder: Path) -> Iterator[str]:
    """Yield the lines with a completed run's learning curve, its scores by site, and its overall scores."""
    if result.state != "Completed":
        return
    yield from _training(result, folder)
    for site in result.sites if result.rounds_planned == 0 and not result.is_built_in else ():
        means = (f"{name} {mean.value:.4g}" for name, mean in site.metrics.items() if mean.value is not None)
        if not site.is_external:
            yield f"{site.name}: {', '.join(means) or 'no metrics'}"
    board = scoreboard(result)
    has_test = any(split.split == "test" for split in board)
    shown = [split for split in board if split.split != "validation" or not has_test]
    for split in shown:
        if len(split.sites) > 1:
            yield from _spaced(_by_site(split, result))
        if split is shown[0]:
            yield from _classes(split, result)
    yield from wording.decisions(result)
    yield ""
    for split in shown:
        yield from _result(split, result)
    if not board:
        yield "No site reported a score of this model."
    if baselines := read_baselines(folder):
        yield from summary_lines(baseline_tables(baselines.shown, result))
        yield from (f"warning: {each}" for each in baselines.warnings)


def findings(result: Result, folder: Path) -> Iterator[str]:
    """Yield the lines with a run's errors, warnings and notes."""
    for finding in findings_of(result, folder):
        yield f"{finding.severity}: {finding} [{finding.code}]"
        if finding.severity != "note" or finding.code == LABELS_CONTRADICTED:
            yield from _pages(finding, folder)


def problems(result: Result, folder: Path) -> Iterator[str]:
    """Yield the lines with a local run's findings.

    A last line says how to resume a stopped run, or where the logs of a failed run are.
    """
    yield from findings(result, folder)
    if result.state == "Stopped":
        yield "stopped; run the same command again to resume"
    elif result.state == "Failed":
        yield f"logs: {folder / 'logs'}"


def next_steps(result: Result, folder: Path) -> Iterator[str]:
    """Yield how to use the model of a completed run, and the page to open."""
    if result.state != "Completed":
        return
    if result.only_tests:
        site = result.sites[0].name if len(result.sites) == 1 else "SITE"
        yield f"cases:  {folder / 'run/trainers' / site / CASES}"
    elif has_local_tensors(result, folder):
        store = shlex.quote(str(folder / "run/gateways/SITE"))
        yield f"next:   fedward models get {result.name} --from {store} --out MODEL"
    elif result.task:
        out = commands_for(result.task).prediction_folder
        masks = " --masks MASKS" if result.decision_rule and result.decision_rule.lesion else ""
        yield f"next:   fedward predict {shlex.quote(str(folder))} SCANS{masks} --out {out}"
    else:
        yield f"model:  {folder / 'model.safetensors'}"
    yield f"report: {folder / REPORT}"


def _training(result: Result, folder: Path) -> Iterator[str]:
    curve = overall_curve(read_rounds(folder), result.metric)
    if trained := [number for number in curve if number > 0]:
        every = math.ceil(len(trained) / _MOST_EVALUATIONS)
        shown = {number: curve[number] for number in trained[::-every]}
        yield from curve_lines(f"{wording.curve_cases(result)} {wording.title(result.metric)}", result.metric, shown)
    if result.ended_early:
        yield result.ended_early
    if result.metric and result.model and result.model.round < result.rounds_done:
        yield f"the model is that of round {result.model.round} of {result.rounds_done}, with the best {result.metric}"


def _classes(split: SplitScores, result: Result) -> Iterator[str]:
    """Yield a classifier's confusion matrices, unless they are too wide for a terminal, and each class's scores."""
    for matrix in confusion_matrices(split, result):
        if max(map(len, matrix.table.lines())) <= _WIDEST_MATRIX:
            yield from _spaced(matrix.table)
            yield from matrix.notes
        else:
            yield from ("", "The confusion matrix is in the report.")
    if _has_classes(split, result):
        yield from _spaced(split.by_label(without=(WITHIN_SITES,)))


def _has_classes(split: SplitScores, result: Result) -> bool:
    return not result.regions and any(split.get("", AUC, label) for label in split.labels)


def _by_site(split: SplitScores, result: Result) -> Table:
    """Return each site's main score, beside that of the model which it trained alone."""
    if not (result.is_built_in or split.gains()):  # any metric of a program may be the one that matters
        return split.by_site()
    trained = {site.name: training_size(site, result) for site in result.sites if site.training_cases and site.rounds}
    gains = {gain.site: gain for gain in split.gains() if (gain.metric, gain.label) == split.main}
    rows = []
    for site in split.sites:
        # A gain covers all of the site's classes, so the score beside it must too.
        score = split.get(site, *split.main) if gains else split.compared(site, *split.main)
        row = [site, trained.get(site, UNKNOWN), wording.size(score) if score else UNKNOWN]
        if score and (gain := gains.get(site)):
            row += [wording.number(score.value, score), split.alone(gain), wording.figure(gain)]
        else:
            row += [wording.figure(score), UNKNOWN, UNKNOWN]
        rows.append(row)
    main = f"{split.term} {split.name(*split.main) if gains else split.compared_name(*split.main)}"
    header = ["site", "trained on", "scored on", main, "alone", "gain (95 % interval)"]
    return Table(header, rows).without_empty_columns()


def _result(split: SplitScores, result: Result) -> Iterator[str]:
    """Yield the lines with a split's scores over all sites.

    A segmentation shows its main metric and the clinical scores. Distances such as HD95 need the report's explanations.
    """
    headline = [split.headline] if split.headline else []
    others = [score for score in split.overall if score not in headline]
    if result.regions and headline:
        others = [score for score in others if score.metric in split.clinical]
    for score in headline:
        synthetic = ", on synthetic scans" if result.synthetic else ""
        name = f"{split.term.capitalize()} {split.name(score.metric, score.label)}"
        yield f"{name} {wording.figure(score, names_interval=True)}, {wording.basis(score)}{synthetic}"
        if cause := split.why_no_interval(score):
            yield f"  {cause}"
    if not headline:
        yield f"{split.term.capitalize()} scores"
    if split.split != "test":
        yield f"  {wording.sentence(split.meaning)}"
    if split.selection:
        yield f"  {split.selection}"
    if labels := _by_label(split, result):
        yield f"  {labels}"
    rows = [[split.name(score.metric), wording.figure(score), wording.basis(score)] for score in others]
    yield from (f"  {line}" for line in _first_rows(Table(["", "", ""], rows))[1:])
    if gains := split.gains():
        yield _gain(split, gains[0])
        yield f"  {STEPS_ALONE}"


def _by_label(split: SplitScores, result: Result) -> str:
    """Return one score for each label. Of many labels, the worst are shown."""
    metric = result.task.default_metric if result.task else split.main[0]
    found = [score for label in split.labels if (score := split.get("", metric, label))]
    if not found or len(result.regions) == 1 or _has_classes(split, result):
        return ""
    if len(found) > _MOST_LABELS:
        found.sort(key=lambda score: result.direction_of(metric) * score.value)
    without_intervals = (score.model_copy(update={"low": None, "high": None}) for score in found)
    parts = (f"{split.label_name(score.label)} {wording.figure(score)}" for score in without_intervals)
    return f"{split.name(metric)} of {listed(parts, _MOST_LABELS, '; ')}"


def _gain(split: SplitScores, gain: Score) -> str:
    where = f" at {gain.site}" if gain.site and len(split.sites) > 1 else ""
    difference = f"{split.name(gain.metric, gain.label)} {wording.figure(gain)}"
    return f"Compared with training alone{where}: {difference}, {split.verdict(gain)}"


def _pages(finding: Finding, folder: Path) -> Iterator[str]:
    """Yield a line with the path of each page that shows the doubtful labels behind a finding.

    The lines may name cases. Only terminal output does so, because reports are shared with others.
    """
    for site, page in label_pages(finding, folder).items():
        cases = contradicted_cases(Folder(folder), site) if finding.code == LABELS_CONTRADICTED else []
        yield f"  see {listed(cases, 3)} in {folder / page}" if cases else f"  see {folder / page}"


def _spaced(table: Table) -> list[str]:
    return ["", *_first_rows(table)] if len(table.header) > 1 else []


def _first_rows(table: Table) -> list[str]:
    header, *rows = table.lines()
    if len(rows) > _MOST_ROWS:
        rows[_MOST_ROWS - 1 :] = [f"… {len(rows) - _MOST_ROWS + 1} more in the report"]
    return [header, *rows]
