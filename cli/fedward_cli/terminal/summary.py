"""What `fedward run` prints when a run has ended: its scores, its findings, and what to open."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Sequence
from itertools import starmap

from fedward_cli.errors import printable
from fedward_cli.records import REPORT, Result, Score
from fedward_cli.records.confusion import PREDICTIVE_VALUES, SENSITIVITY
from fedward_cli.records.derived import BALANCED_ACCURACY, WITHIN_SITES
from fedward_cli.report import partial, screening, wording
from fedward_cli.report.content import Report
from fedward_cli.report.overview import STEPS_ALONE
from fedward_cli.report.paired.tables import summary_lines
from fedward_cli.report.scoreboard import SplitScores
from fedward_cli.report.study import is_left_out, training_size
from fedward_cli.report.table import UNKNOWN, Table
from fedward_cli.tasks import commands_for
from fedward_cli.terminal.cautions import findings
from fedward_protocol.findings import Finding, comparison_warning
from fedward_protocol.kept_models import CASES
from fedward_protocol.scores.presence import FALSE_ALARMS
from fedward_protocol.text import listed

_MAX_METRICS = 16
_MAX_SITES = 4
_MAX_LABELS = 8
_DETAILS_OF_CLASSIFIERS = (*PREDICTIVE_VALUES, "log_loss")
"""The metrics of a built-in classifier that only the report shows."""


def scores(report: Report) -> Iterator[str]:
    """Yield the lines with a completed run's overall scores, followed by those of its sites."""
    return as_lines(_scores(report))


def headlines(report: Report) -> list[str]:
    """Return one line with the main score of each split that the summary shows."""
    return [_headline(split, split.headline, report.result) for split in _shown_splits(report) if split.headline]


def whole_summary(report: Report) -> Iterator[str | Table]:
    """Yield a run's scores, its cautions and the path of its report, for callers in Python."""
    result, folder = report.result, report.run.folder
    if result.state != "Completed":
        yield f"{result.name}: {result.state}, {result.rounds_done} of {result.rounds_planned} rounds done"
    yield from _scores(report)
    yield from findings(report)
    if (folder / REPORT).exists():
        yield f"report: {folder / REPORT}"


def as_lines(parts: Iterable[str | Table]) -> Iterator[str]:
    """Yield lines and tables as plain text. A table without a header is indented under the preceding line."""
    for part in parts:
        if isinstance(part, str):
            yield printable(part)
        elif any(part.header):
            yield from part.lines()
        else:
            _, *rows = part.lines()
            yield from (f"  {row}" for row in rows)


def problems(report: Report, printed: Sequence[Finding] = ()) -> Iterator[str]:
    """Yield the lines with a local run's findings, without repeating the warnings in `printed`.

    A last line says how to resume a stopped run, or where the logs of a failed run are.
    """
    yield from findings(report, printed)
    if report.result.state == "Stopped":
        yield "stopped; run the same command again to resume"
    elif report.result.state == "Failed":
        yield f"logs: {report.run.folder / 'logs'}"


def next_steps(report: Report) -> Iterator[str]:
    """Yield how to use the model of a completed run, and the page to open."""
    result, folder = report.result, report.run.folder
    if result.state != "Completed":
        return
    if result.only_tests:
        site = result.sites[0].name if len(result.sites) == 1 else "SITE"
        yield f"cases:  {folder / 'run/trainers' / site / CASES}"
    elif report.run.has_local_tensors:
        store = shlex.quote(str(folder / "run/gateways/SITE"))
        yield f"next:   fedward models get {result.name} --from {store} --out MODEL"
    elif result.task:
        out = commands_for(result.task).prediction_folder
        masks = " --masks MASKS" if result.decision_rule and result.decision_rule.lesion else ""
        yield f"next:   fedward predict {shlex.quote(str(folder))} SCANS{masks} --out {out}"
    else:
        yield f"model:  {folder / 'model.safetensors'}"
    yield f"report: {folder / REPORT}"


def _scores(report: Report) -> Iterator[str | Table]:
    result = report.result
    if result.state != "Completed":
        return
    shown = _shown_splits(report)
    yield ""
    if result.only_tests:
        yield report.title
    for split in shown:
        yield from _result(split, result)
    if not shown:
        yield "No site reported a score of this model."
    yield from wording.decisions(result)
    if thresholds := wording.threshold_table(result):
        yield thresholds
    yield from _checkpoint(result)
    for site in result.sites if result.rounds_planned == 0 and not result.is_built_in else ():
        means = (f"{name} {mean.value:.4g}" for name, mean in site.metrics.items() if mean.value is not None)
        if not site.is_external:
            yield f"{site.name}: {', '.join(means) or 'no metrics'}"
    for split in shown:
        yield from _sites(split, result)
    splits = {split.split for split in shown}
    yield from screening.summary(result, [answers for answers in report.scan_answers if answers.split in splits])
    if baselines := report.run.baselines:
        yield from summary_lines(report.compared)
        yield from (comparison_warning(each).line() for each in baselines.warnings)


def _shown_splits(report: Report) -> list[SplitScores]:
    # Validation scores are optimistic, so they stand in only for a missing test.
    return [split for split in report.board if split.split != "validation"] or report.board


def _headline(split: SplitScores, score: Score, result: Result) -> str:
    name = f"{split.term.capitalize()} {split.name(score.metric, score.label)}"
    synthetic = ", on synthetic scans" if result.synthetic else ""
    return f"{name} {wording.figure(score, names_interval=True)}, {split.basis(score)}{synthetic}"


def _checkpoint(result: Result) -> Iterator[str]:
    if result.ended_early:
        yield result.ended_early
    if result.metric and result.model and result.model.round < result.rounds_done:
        metric = f"{wording.curve_cases(result)} {wording.title(wording.curve_metric(result.metric, result))}"
        chosen = f"round {result.model.round} of {result.rounds_done}"
        has_score = result.metric in result.metrics or any(result.metric in site.metrics for site in result.sites)
        if has_score and not (result.network and result.network.keeps_last_model):
            has_absences = any(site.rounds < result.rounds_done for site in result.sites if not site.is_external)
            by_sites = " and by the sites that were present" if has_absences and result.model.sites else ""
            yield f"Best checkpoint: {chosen}, by {metric}{by_sites}."
        else:
            # A linear head that nobody has validated ends with its middle penalty.
            yield f"Final model: {chosen}."


def _sites(split: SplitScores, result: Result) -> Iterator[str | Table]:
    """Yield the table of the sites' scores. If it has to be cut short, the worst site comes first."""
    if not split.shows_sites:
        return
    table = _by_site(split, result)
    if len(table.header) < 2:
        return
    if len(table.rows) > _MAX_SITES and (worst := split.worst(*split.main)):
        _, *cells = next(row for row in table.rows if row[0] == worst.site)
        others = [row for row in table.rows if row[0] != worst.site]
        table = Table(table.header, [[f"{worst.site} (worst)", *cells], *others])
    yield ""
    yield from _first_rows(table, _MAX_SITES)
    if split.missing_own_scores:
        yield split.missing_own_scores


def _by_site(split: SplitScores, result: Result) -> Table:
    """Return each site's main score, beside that of the model which it trained alone."""
    if not (result.is_built_in or split.gains()):  # any metric of a program may be the one that matters
        return split.by_site()
    fitted = [site for site in result.sites if site.rounds and not is_left_out(site, result)]
    trained = {site.name: training_size(site, result) for site in fitted if site.training_cases}
    gains = {gain.site: gain for gain in split.gains() if [(gain.metric, gain.label)] == split.site_columns[:1]}
    first, *others = split.site_columns or [split.main]
    rows = []
    for site in split.sites:
        # A gain covers all of the site's classes, so the score beside it must too.
        score = split.get(site, *first) if gains else split.compared(site, *first)
        further = [split.get(site, *column) for column in others]
        row = [site, trained.get(site, UNKNOWN), split.size(site, [score, *further])]
        if score and (gain := gains.get(site)):
            row += [wording.number(score.value, score), split.alone(gain), wording.figure(gain)]
        else:
            row += [wording.figure(score), UNKNOWN, UNKNOWN]
        rows.append([*row, *map(split.cell, further)])
    main = f"{split.term} {split.name(*first) if gains else split.compared_name(*first)}"
    header = ["site", "trained on", "scored on", main, "alone", "gain (95% CI)", *starmap(split.name, others)]
    return Table(header, rows).without_empty_columns()


def _further_scores(split: SplitScores, result: Result) -> list[Score]:
    """Return the overall scores that follow the headline."""
    others = [score for score in split.overall if score != split.headline]
    if result.regions and split.headline:
        # Distances such as HD95 need the report's explanations.
        others = [score for score in others if score.metric in (FALSE_ALARMS, *split.clinical)]
    if result.decision_rule and split.headline:
        others = [score for score in others if score.metric not in _DETAILS_OF_CLASSIFIERS]
    if result.decision_rule and BALANCED_ACCURACY in split.metrics:
        # The mean sensitivity is the same figure.
        others = [score for score in others if score.metric != SENSITIVITY]
    if len(split.sites) == 1:
        # With one site, this would only repeat the AUC.
        others = [score for score in others if score.metric != WITHIN_SITES]
    return others


def _metrics(split: SplitScores, scores: Sequence[Score]) -> Iterator[str | Table]:
    rows = [[split.name(score.metric), wording.figure(score), split.basis(score)] for score in scores]
    yield from _first_rows(Table(["", "", ""], rows), _MAX_METRICS)


def _result(split: SplitScores, result: Result) -> Iterator[str | Table]:
    """Yield the lines with a split's scores over all sites."""
    if split.headline:
        yield _headline(split, split.headline, result)
        if cause := split.why_no_interval(split.headline):
            yield f"  {cause}"
    else:
        yield f"{split.term.capitalize()} scores"
    if split.split != "test":
        yield f"  {wording.sentence(split.meaning)}"
    if split.mixed_note:
        yield f"  {split.mixed_note}"
    if split.selection:
        yield f"  {split.selection}"
    metric = result.task.default_metric if result.task else split.main[0]
    for name in (metric, wording.MIXED[metric], FALSE_ALARMS) if result.regions else (metric,):
        if labels := _by_label(split, name, result):
            yield f"  {labels}"
    others = _further_scores(split, result)
    yield from _metrics(split, [score for score in others if not split.is_apart(score.metric)])
    if of_patients := [score for score in others if split.is_apart(score.metric)]:
        yield "  Averaged within each patient:"
        yield from _metrics(split, of_patients)
    yield from _partial(split)
    if gains := split.gains():
        yield _gain(split, gains[0])
        yield f"  {STEPS_ALONE}"


def _partial(split: SplitScores) -> Iterator[str]:
    """Yield the main score of the sites that have released it, if it has no overall figure. The report has more."""
    if split.why_no_headline:
        yield f"  {split.why_no_headline}"
    scores = [score for score in split.partial if score.metric == split.main[0] and score.statistic != "gain"]
    for score in [score for score in scores if not score.label] or scores[:_MAX_LABELS]:
        yield f"  {split.name(score.metric, score.label)} {wording.figure(score)}, {partial.whose(score)}"


def _by_label(split: SplitScores, metric: str, result: Result) -> str:
    """Return one score for each label. Of many labels, the worst are shown."""
    found = [score for label in split.labels if (score := split.get("", metric, label))]
    if not found or len(result.regions) == 1:
        return ""
    if len(found) > _MAX_LABELS:
        found.sort(key=lambda score: result.direction_of(metric) * score.value)
    without_intervals = (score.model_copy(update={"low": None, "high": None}) for score in found)
    parts = (f"{split.label_name(score.label)} {wording.figure(score)}" for score in without_intervals)
    return f"{split.name(metric)} of {listed(parts, _MAX_LABELS, '; ')}"


def _gain(split: SplitScores, gain: Score) -> str:
    where = f" at {gain.site}" if gain.site and split.shows_sites else ""
    return f"Compared with training alone{where}: {split.gain_text(gain)}"


def _first_rows(table: Table, most: int) -> Iterator[str | Table]:
    if len(table.rows) > most:
        yield Table(table.header, table.rows[: most - 1])
        yield f"… and {len(table.rows) - most + 1} more in the report"
    elif table:
        yield table
