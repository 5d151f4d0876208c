"""The results by subgroup, for report and model card."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from operator import attrgetter

from fedward_cli.records import SPLITS, Result, Split
from fedward_cli.records.confusion import SENSITIVITY, SPECIFICITY
from fedward_cli.records.scores import SubgroupScore
from fedward_cli.report import wording
from fedward_cli.report.charts import Forest, forest
from fedward_cli.report.presence import MIXED_DICE, as_shown, without_rates_of_the_ill
from fedward_cli.report.table import UNKNOWN, Figure, Table
from fedward_protocol.scores.estimates.intervals import Estimate, independent_difference
from fedward_protocol.scores.presence import FALSE_ALARMS

_Row = dict[str, SubgroupScore]
"""The scores of one subgroup and class, by the report's name for their metric."""
_UNCORRECTED = (
    "The CIs of the differences are not corrected for multiple comparisons, and the groups may also differ in "
    "hospital or disease. A CI that includes 0 does not prove equal performance."
)


@dataclass(frozen=True, slots=True)
class SubgroupSection:
    """The section of the report that shows the scores by subgroup for one split.

    Attributes:
        metric: The title of the metric that the forest plot shows.
        differences: Each subgroup's scores minus those of the first group of its column.
        term: The split's name for a reader.
    """

    split: Split
    metric: str
    table: Table
    forest: Forest | None
    differences: Table
    notes: Sequence[str]
    term: str = ""


@dataclass(frozen=True, slots=True)
class Difference:
    """A subgroup's score minus that of the subgroup `reference`."""

    reference: str
    estimate: Estimate


def subgroup_sections(result: Result) -> Iterator[SubgroupSection]:
    """Yield a section for each split that has subgroups."""
    if result.task is None:
        return
    main = result.task.default_metric
    for split in SPLITS:
        rows: dict[tuple[str, str, str], _Row] = {}
        for stored in without_rates_of_the_ill([each for each in result.subgroups if each.split == split], result):
            shown = as_shown(stored, result)
            rows.setdefault((stored.column, stored.subgroup, shown.label), {})[shown.metric] = stored
        if not rows:
            continue
        for row in rows.values():
            if main in row:
                row.pop(wording.MIXED.get(main, ""), None)
        scores = [score for row in rows.values() for score in row.values()]
        sites = len(result.sites_of(split))
        differences = _differences(list(rows.values()), main, result)
        notes = list(_notes(scores, sites))
        if any(wording.MIXED.get(main) in row for row in rows.values()):
            notes.append(MIXED_DICE)
        yield SubgroupSection(
            split=split,
            metric=wording.title(main),
            table=_table(list(rows.values()), main, sites, result),
            forest=forest([row.get(main) for row in rows.values()]),
            differences=differences,
            notes=[_UNCORRECTED, *notes] if differences else notes,
            term=wording.split_term(split, result),
        )


def difference_of(score: SubgroupScore, result: Result) -> Difference | None:
    """Return how a score of `result.subgroups` differs from that of the first group of its column that has one.

    The job orders the groups, so the results do not choose the reference. A mixed Dice has no difference.
    """
    metric = as_shown(score, result).metric
    if metric != wording.unmixed(metric):
        return None
    key = attrgetter("split", "column", "label", "metric")
    reference = next(other for other in result.subgroups if key(other) == key(score))
    if reference.subgroup == score.subgroup:
        return None
    return Difference(reference.subgroup, independent_difference(_widened(score), _widened(reference)))


def _widened(score: SubgroupScore) -> Estimate:
    if score.low is None or score.high is None:
        return Estimate(score.value)
    error = score.error_bound or 0
    return Estimate(score.value, max(score.low - error, 0), min(score.high + error, 1))


def _metrics(rows: Sequence[_Row], main: str) -> list[str]:
    return list(dict.fromkeys([main, *(metric for row in rows for metric in row)]))


def _table(rows: Sequence[_Row], main: str, sites: int, result: Result) -> Table:
    metrics = _metrics(rows, main)
    lines = []
    for row in rows:
        first = next(iter(row.values()))
        released = len({site for score in row.values() for site in score.sites})
        released -= max(score.absent_sites for score in row.values())
        figures = [wording.figure(row.get(metric)) for metric in metrics]
        size = _size(row, result)
        of_sites = Figure(f"{released} of {sites}", value=released, all=sites)
        lines.append([_name(first), _class(first, result), size, of_sites, *figures])
    titles = [wording.title_in(metric, result) for metric in metrics]
    return Table(["subgroup", "class", f"{result.counted}s", "sites", *titles], lines).without_empty_columns()


def _differences(rows: Sequence[_Row], main: str, result: Result) -> Table:
    metrics = _metrics(rows, main)
    lines: dict[tuple[str, str], dict[str, str]] = {}
    for row in rows:
        for metric, score in row.items():
            if found := difference_of(score, result):
                line = lines.setdefault((f"{_name(score)} minus {found.reference}", _class(score, result)), {})
                line[metric] = _signed(found.estimate)
    header = ["difference (95% CI)", "class", *(wording.title_in(metric, result) for metric in metrics)]
    cells = [[*key, *(line.get(metric, UNKNOWN) for metric in metrics)] for key, line in lines.items()]
    return Table(header, cells).without_empty_columns()


def _signed(difference: Estimate) -> Figure:
    value = f"{difference.value:+.3f}"
    if difference.low is None:
        return Figure(f"{value} (no CI)", value=value)
    low, high = f"{difference.low:+.3f}", f"{difference.high:+.3f}"
    return Figure(f"{value} ({low} to {high})", value=value, low=low, high=high)


def _name(score: SubgroupScore) -> str:
    return f"{score.column}: {score.subgroup}"


def _class(score: SubgroupScore, result: Result) -> str:
    return result.label_name(as_shown(score, result).label)


def _size(row: _Row, result: Result) -> str:
    about = "about " if any(score.has_noise for score in row.values()) else ""
    note = "approximate" if about else ""
    negative, positive = "negative", "positive"
    if result.decision_rule and result.decision_rule.unordered_classes:
        negative, positive = result.decision_rule.unordered_classes
    sides = {positive: row.get(SENSITIVITY), negative: row.get(SPECIFICITY)}
    if FALSE_ALARMS in row:
        structure = result.regions[0] if len(result.regions) == 1 else "a structure"
        sides = {f"with {structure}": row.get("dice"), "without": row[FALSE_ALARMS]}
    if any(sides.values()):
        counts = {side: score.patients for side, score in sides.items() if score}
        text = ", ".join(f"{patients:,} {side}" for side, patients in counts.items())
        return Figure(about + text, note, **{f"n {side}": patients for side, patients in counts.items()})
    patients = next(iter(row.values())).patients
    return Figure(f"{about}{patients:,}", note, value=patients) if patients else UNKNOWN


def _notes(scores: Sequence[SubgroupScore], sites: int) -> Iterator[str]:
    yield "A patient is included in a subgroup only if all of their cases belong to it."
    if any(score.statistic == "within sites" for score in scores):
        yield "A subgroup's AUC compares only cases of the same hospital, so it can differ from the pooled AUC."
    if any(score.has_noise for score in scores):
        yield "The sites added noise to the scores and patient counts. The CIs account for it."
    if bound := max(score.error_bound or 0 for score in scores):
        yield (
            f"Values marked {wording.APPROXIMATELY} are interpolated between the fixed thresholds of noisy counts. "
            f"That adds an error of at most {wording.bound(bound)}, which the CIs do not include."
        )
    if any(score.absent_sites for score in scores):
        yield (
            "Some subgroups are partial, because sites have kept them out of the secure sum. The sum shows only how "
            "many sites that are, and with several regions their results can be the reason."
        )
    if any(len(score.sites) - score.absent_sites < sites for score in scores):
        yield (
            "Some figures leave out sites that have too few such patients or do not release the column. The groups "
            "then come from different hospitals, and the patients who are left out may fare worse."
        )
