"""The results by subgroup, for report and model card."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from fedward_cli.records import SPLITS, Result, Split
from fedward_cli.records.confusion import SENSITIVITY, SPECIFICITY
from fedward_cli.records.scores import SubgroupScore
from fedward_cli.report import wording
from fedward_cli.report.charts import Forest, forest
from fedward_cli.report.table import UNKNOWN, Table
from fedward_protocol.scores.known_metrics import direction_of

_Row = dict[str, SubgroupScore]
"""The scores of one subgroup and class, by metric."""


@dataclass(frozen=True, slots=True)
class SubgroupSection:
    """The section of the report that shows the scores by subgroup for one split.

    Attributes:
        metric: The title of the metric that the forest plot shows.
        weakest: Sentences that name the worst subgroup, and state whether the difference may be chance. For a
            classifier, they also name subgroups with a clearly lower sensitivity or specificity.
        term: The split's name for a reader.
    """

    split: Split
    metric: str
    table: Table
    forest: Forest | None
    weakest: str
    notes: Sequence[str]
    term: str = ""


def subgroup_sections(result: Result) -> Iterator[SubgroupSection]:
    """Yield a section for each split that has subgroups."""
    if result.task is None:
        return
    main = result.task.default_metric
    for split in SPLITS:
        scores = [each for each in result.subgroups if each.split == split]
        if not scores:
            continue
        rows: dict[tuple[str, str, str], _Row] = {}
        for score in scores:
            rows.setdefault((score.column, score.subgroup, score.label), {})[score.metric] = score
        sites = sum(site.is_external == (split == "external") for site in result.sites)
        weakest = _weakest([each for each in scores if each.metric == main], result)
        yield SubgroupSection(
            split=split,
            metric=wording.title(main),
            table=_table(list(rows.values()), main, sites, result),
            forest=forest([row.get(main) for row in rows.values()]),
            weakest=" ".join([weakest, *_worse_decisions(scores, result)]),
            notes=list(_notes(scores, sites)),
            term=wording.split_term(split, result),
        )


def _table(rows: Sequence[_Row], main: str, sites: int, result: Result) -> Table:
    metrics = list(dict.fromkeys([main, *(metric for row in rows for metric in row)]))
    lines = []
    for row in rows:
        first = next(iter(row.values()))
        released = {site for score in row.values() for site in score.sites}
        figures = [wording.figure(row.get(metric)) for metric in metrics]
        lines.append([_name(first), _class(first, result), _size(row), f"{len(released)} of {sites}", *figures])
    titles = [wording.title(metric) + wording.in_unit(metric, result) for metric in metrics]
    return Table(["subgroup", "class", f"{result.counted}s", "sites", *titles], lines).without_empty_columns()


def _name(score: SubgroupScore) -> str:
    return f"{score.column}: {score.subgroup}"


def _class(score: SubgroupScore, result: Result) -> str:
    return result.label_name(score.label)


def _size(row: _Row) -> str:
    about = "about " if any(score.has_noise for score in row.values()) else ""
    sides = {"positive": row.get("sensitivity"), "negative": row.get("specificity")}
    if any(sides.values()):
        return about + ", ".join(f"{score.patients:,} {side}" for side, score in sides.items() if score)
    patients = next(iter(row.values())).patients
    return f"{about}{patients:,}" if patients else UNKNOWN


def _weakest(scores: Sequence[SubgroupScore], result: Result) -> str:
    """Return sentences that name the weakest subgroup, and compare its interval with those of the other groups.

    The lowest of several scores is biased downwards, so its value alone would mislead.
    """
    if len({(score.column, score.subgroup) for score in scores}) < 2:
        return "Too few subgroups have a score to name the weakest."
    worst = min(scores, key=lambda score: -score.value if _is_error(score) else score.value)
    start = f'The weakest subgroup with a score is "{_name(worst)}": {_described(worst, result)}.'
    if worst.high is None or not _peers(worst, scores):
        return f"{start} The data do not allow a comparison with the other groups for that variable."
    if better := _clearly_better(worst, scores):
        side = "above" if _is_error(worst) else "below"
        return (
            f"{start} Its 95% CI lies {side} that of {' and of '.join(better)}. This is not corrected for multiple "
            "comparisons, and the groups may also differ in hospital or disease."
        )
    return (
        f"{start} Its 95% CI overlaps those of the other groups for that variable, so the difference may be due to "
        "chance. This does not prove equal performance."
    )


def _worse_decisions(scores: Sequence[SubgroupScore], result: Result) -> Iterator[str]:
    """Yield a sentence if a subgroup has a clearly lower sensitivity, and another for a lower specificity.

    An AUC does not change if all scores of a group are lower, but the threshold then misses its positive cases.
    """
    for metric in (SENSITIVITY, SPECIFICITY):
        worse = [each for each in scores if each.metric == metric and _clearly_better(each, scores)]
        if worse:
            lowest = min(worse, key=lambda score: score.value)
            yield (
                f'At its threshold, the model is worse for "{_name(lowest)}", which an AUC can hide: '
                f"{_described(lowest, result)}, with a 95% CI below that of "
                f"{' and of '.join(_clearly_better(lowest, scores))}."
            )


def _described(score: SubgroupScore, result: Result) -> str:
    of_class = f" for {_class(score, result)}" if score.label else ""
    return f"{wording.title(score.metric)}{of_class} {wording.figure(score)}, {wording.size(score, result.counted)}"


def _peers(score: SubgroupScore, scores: Sequence[SubgroupScore]) -> list[SubgroupScore]:
    """Return the scores with an interval that the column's other subgroups have for the same metric and class."""
    key = (score.column, score.label, score.metric)
    same = [each for each in scores if (each.column, each.label, each.metric) == key]
    return [each for each in same if each != score and each.low is not None]


def _clearly_better(score: SubgroupScore, scores: Sequence[SubgroupScore]) -> list[str]:
    if score.high is None:
        return []
    peers = _peers(score, scores)
    return [each.subgroup for each in peers if (_is_below(each, score) if _is_error(score) else _is_below(score, each))]


def _is_below(lower: SubgroupScore, upper: SubgroupScore) -> bool:
    """Return whether the interval of `lower` lies wholly below that of `upper`, after adding their error bounds."""
    return (upper.low or 0) - (upper.error_bound or 0) > (lower.high or 0) + (lower.error_bound or 0)


def _is_error(score: SubgroupScore) -> bool:
    return direction_of(score.metric) == "minimize"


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
    if any(len(score.sites) < sites for score in scores):
        yield (
            "Some figures leave out sites that have too few such patients or do not release the column. The groups "
            "then come from different hospitals, and the patients who are left out may fare worse."
        )
