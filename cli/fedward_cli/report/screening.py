"""Show how well the predicted size separates the scans with a region from those without it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from fedward_cli.records import SPLITS, Result, Score, Split
from fedward_cli.records.scores import RocCurve
from fedward_cli.report import charts, wording
from fedward_cli.report.scoreboard import SplitScores
from fedward_cli.report.table import UNKNOWN, Table
from fedward_protocol.scores.marked_sizes import OF_SCANS, SCAN_AUC
from fedward_protocol.text import listed

TITLE = "Which scans are positive"
_COLUMNS = ("AUC of the marked size", "sensitivity", "specificity")
_MAX_REGIONS_IN_SUMMARY = 5


@dataclass(frozen=True, slots=True)
class ScanAnswers:
    """The scores of one split's scans.

    Attributes:
        term: The split's name for people.
        overall: A row for each region.
        by_site: A row for each site and region; empty if there is only one site.
        lines: Each region's ROC curve, with bars for the 95% CIs at its smallest size.
        is_smoothed: Whether `minCases` has merged the sizes behind a curve.
    """

    split: Split
    term: str
    overall: Table
    by_site: Table
    notes: Sequence[str]
    lines: Sequence[charts.Line]
    is_smoothed: bool


def scan_answers(result: Result, board: Sequence[SplitScores]) -> list[ScanAnswers]:
    """Return the splits that have such scores, the test first. `board` supplies their names."""
    terms = {each.split: each.term for each in board}
    found = []
    for split in SPLITS:
        scores = [score for score in result.scores if score.split == split and result.is_of_scans(score)]
        if not scores:
            continue
        pooled = [score for score in scores if not score.site]
        of_sites = [score for score in scores if score.site]
        by_site = table_of(of_sites if len({score.site for score in of_sites}) > 1 else [])
        curves = [curve for curve in result.size_roc if curve.split == split]
        notes = list(_notes(scores))
        lines = _lines(curves, pooled)
        is_smoothed = any(curve.error_bound is None for curve in curves)
        found.append(ScanAnswers(split, terms.get(split, split), table_of(pooled), by_site, notes, lines, is_smoothed))
    return found


def rules(result: Result) -> Iterator[str]:
    """Yield a sentence for each scored region: when a scan is positive, and where that rule comes from."""
    if result.scored_masks:
        yield "A scan is positive with any mark."
    elif task := result.task_record:
        yield from map(task.size_rule, sorted({score.label for score in result.scores if result.is_of_scans(score)}))


def summary(result: Result, shown: Sequence[ScanAnswers]) -> Iterator[str | Table]:
    """Yield the lines for a terminal."""
    if any(len(each.overall.rows) > _MAX_REGIONS_IN_SUMMARY for each in shown):
        yield from ("", "The report says for each structure how well the model finds the scans that have it.")
    elif shown:
        yield ""
        yield from rules(result)
        for each in shown:
            yield Table([f"{each.term} scans", *each.overall.header[1:]], each.overall.rows)
            yield from (f"  {note}" for note in each.notes)


def table_of(scores: Sequence[Score]) -> Table:
    """Return a row for each region, or for each site and region, with the three scores of its scans."""
    rows: dict[tuple[str, str], dict[str, Score]] = {}
    for score in scores:
        rows.setdefault((score.site, score.label), {})[score.metric] = score
    has_sites = any(site for site, _ in rows)
    has_regions = len({region for _, region in rows}) > 1
    cells = []
    for (site, region), own in rows.items():
        name = f"{site}, {region}" if site and has_regions else site or region
        cells.append([name, *(_cell(own.get(metric)) for metric in OF_SCANS)])
    return Table(["hospital" if has_sites else "structure", *_COLUMNS], cells)


def _cell(score: Score | None) -> str:
    if score is None:
        return UNKNOWN
    text = wording.figure(score.model_copy(update={"label": ""}))  # the notes name the missing sites
    if score.metric == SCAN_AUC or score.error_bound or not score.cases:
        return text
    correct = round(score.value * score.cases)
    return text.extended(f"{text}, {correct:,} of {score.cases:,}", correct=correct, n=score.cases)


def _notes(scores: Sequence[Score]) -> Iterator[str]:
    pooled = [score for score in scores if not score.site]
    if missing := sorted({site for score in pooled for site in score.mean_without}):
        yield (
            f"Scans of {listed(missing)} are left out. A site sends none with fewer ill or healthy patients than "
            "minCases, under a policy without histograms, or in a job that was planned for version 0.12."
        )
    if error := round(max((score.binning_error or 0 for score in pooled), default=0), 3):
        yield f"The sites merge similar sizes, so the pooled AUC is an estimate, off by about {error}."
    if any(score.error_bound for score in scores):
        yield f"Values marked {wording.APPROXIMATELY} are estimated from merged sizes."


def _lines(curves: Sequence[RocCurve], pooled: Sequence[Score]) -> list[charts.Line]:
    found = {(score.label, score.metric): score for score in pooled}
    areas = {score.label: score.value for score in pooled if score.metric == SCAN_AUC}
    lines = []
    for line in charts.curve_lines(curves, areas):
        sensitivity, specificity = (found[line.name, metric] for metric in OF_SCANS[1:])
        lines.append(replace(line, intervals=_cross(sensitivity, specificity)) if line.colour >= 0 else line)
    return lines


def _cross(sensitivity: Score, specificity: Score) -> str:
    """Return the SVG path of the two 95% CIs at one point of a ROC curve. Without a CI, its bar is a dot."""
    y, bottom, top = _positions(sensitivity)
    x, right, left = _positions(specificity)
    return f"M{x} {bottom}V{top}M{left} {y}H{right}"


def _positions(score: Score) -> list[str]:
    values = (score.value if each is None else each for each in (score.value, score.low, score.high))
    return [f"{100 * (1 - value):.1f}" for value in values]
