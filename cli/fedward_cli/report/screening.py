"""Show how well the predicted size separates the scans or patients with a region from those without it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from fedward_cli.records import SPLITS, Result, Score, Split
from fedward_cli.records.scores import ANY_LABEL, RocCurve
from fedward_cli.report import charts, wording
from fedward_cli.report.scoreboard import SplitScores
from fedward_cli.report.table import UNKNOWN, Table
from fedward_protocol.scores.marked_sizes import OF_PATIENTS, OF_SCANS
from fedward_protocol.text import listed

TITLE = "Ill against healthy"
_COLUMNS = ("AUC of the marked size", "sensitivity", "specificity")
_MAX_REGIONS_IN_SUMMARY = 5
_AUC, _SENSITIVITY, _SPECIFICITY = OF_SCANS


@dataclass(frozen=True, slots=True)
class ScanAnswers:
    """The scores of one split's patients, or else of its scans.

    Attributes:
        term: The split's name for people.
        counted: "patients" or "scans".
        overall: A row for each region.
        by_site: A row for each site and region; empty if there is only one site.
        lines: Each region's ROC curve, with bars for the 95% CIs at its smallest size.
        is_smoothed: Whether `minCases` has merged the sizes behind a curve.
    """

    split: Split
    term: str
    counted: str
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
        counted, scores = _of_one_unit(scores)
        pooled = [score for score in scores if not score.site]
        of_sites = [score for score in scores if score.site]
        by_site = _table(of_sites if len({score.site for score in of_sites}) > 1 else [], "hospital")
        curves = [curve for curve in result.size_roc if curve.split == split]
        notes = list(_notes(scores))
        lines = _lines(curves, pooled)
        is_smoothed = any(curve.error_bound is None for curve in curves)
        overall = _table(pooled, "structure")
        found.append(ScanAnswers(split, terms.get(split, split), counted, overall, by_site, notes, lines, is_smoothed))
    return found


def _of_one_unit(scores: Sequence[Score]) -> tuple[str, list[Score]]:
    """Return the scores of patients if there are any, and otherwise those of scans. Both get the latter's names."""
    names = dict(zip(OF_PATIENTS, OF_SCANS, strict=True))
    of_patients = [
        score.model_copy(update={"metric": names[score.metric]}) for score in scores if score.metric in names
    ]
    return ("patients", of_patients) if of_patients else ("scans", list(scores))


def rules(result: Result) -> Iterator[str]:
    """Yield a sentence for each scored region: when a scan is positive, and where that rule comes from."""
    scores = list(filter(result.is_of_scans, result.scores))
    labels = {score.label for score in scores}
    if result.scored_masks:
        yield "A scan is positive with any mark."
    elif task := result.task_record:
        yield from map(task.size_rule, sorted(labels - {ANY_LABEL}))
        if ANY_LABEL in labels:
            yield f"It is positive for {ANY_LABEL} if it is positive for one of the structures."
    if any(score.metric in OF_PATIENTS for score in scores):
        yield "A patient is positive if one of their scans is."


def summary(result: Result, shown: Sequence[ScanAnswers]) -> Iterator[str | Table]:
    """Yield the lines for a terminal."""
    if any(len(each.overall.rows) > _MAX_REGIONS_IN_SUMMARY + 1 for each in shown):
        yield from ("", "The report says for each structure how well the model finds the scans that have it.")
    elif shown:
        yield ""
        yield from rules(result)
        for each in shown:
            yield Table([f"{each.term} {each.counted}", *each.overall.header[1:]], each.overall.rows)
            yield from (f"  {note}" for note in each.notes)


def table_of(scores: Sequence[Score]) -> Table:
    """Return a row for each region with the three scores of all sites' patients, or else of their scans."""
    counted, scores = _of_one_unit(scores)
    return _table(scores, f"structure, in {counted}")


def _table(scores: Sequence[Score], heading: str) -> Table:
    """Return a row for each region, or for each site and region."""
    rows: dict[tuple[str, str], dict[str, Score]] = {}
    for score in scores:
        rows.setdefault((score.site, score.label), {})[score.metric] = score
    has_regions = len({region for _, region in rows}) > 1
    cells = []
    for (site, region), own in rows.items():
        name = f"{site}, {region}" if site and has_regions else site or region
        cells.append([name, *(_cell(own.get(metric)) for metric in OF_SCANS)])
    return Table([heading, *_COLUMNS], cells)


def _cell(score: Score | None) -> str:
    if score is None:
        return UNKNOWN
    text = wording.figure(score.model_copy(update={"label": ""}))  # the notes name the missing sites
    if score.metric == _AUC or score.error_bound or not score.cases:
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
        yield f"Similar sizes are counted together, so the pooled AUC is an estimate, off by about {error}."
    if any(score.error_bound for score in scores):
        yield f"Values marked {wording.APPROXIMATELY} are estimated from merged sizes."


def _lines(curves: Sequence[RocCurve], pooled: Sequence[Score]) -> list[charts.Line]:
    found = {(score.label, score.metric): score for score in pooled}
    areas = {score.label: score.value for score in pooled if score.metric == _AUC}
    lines = []
    for line in charts.curve_lines(curves, areas):
        if line.colour < 0 or line.name == ANY_LABEL:  # the union has no smallest size of its own
            lines.append(line)
        else:
            cross = _cross(found[line.name, _SENSITIVITY], found[line.name, _SPECIFICITY])
            lines.append(replace(line, intervals=cross))
    return lines


def _cross(sensitivity: Score, specificity: Score) -> str:
    """Return the SVG path of the two 95% CIs at one point of a ROC curve. Without a CI, its bar is a dot."""
    y, bottom, top = _positions(sensitivity)
    x, right, left = _positions(specificity)
    return f"M{x} {bottom}V{top}M{left} {y}H{right}"


def _positions(score: Score) -> list[str]:
    values = (score.value if each is None else each for each in (score.value, score.low, score.high))
    return [f"{100 * (1 - value):.1f}" for value in values]
