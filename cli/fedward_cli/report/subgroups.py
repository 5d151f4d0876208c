"""The results by subgroup, for report and model card."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from fedward_cli.report import wording
from fedward_cli.report.charts import Forest, forest
from fedward_cli.report.table import UNKNOWN, Table
from fedward_cli.results import SPLITS, Result, Split
from fedward_cli.results.scores import SubgroupScore

_Row = dict[str, SubgroupScore]
"""The scores of one subgroup and class, by metric."""


@dataclass(frozen=True, slots=True)
class SubgroupSection:
    """The subgroups of one split.

    Attributes:
        metric: the title of the one that `forest` draws.
        weakest: names the subgroup with the lowest score, and says how much that means.
    """

    split: Split
    metric: str
    table: Table
    forest: Forest | None
    weakest: str
    notes: Sequence[str]


def subgroup_sections(result: Result) -> Iterator[SubgroupSection]:
    """Yield a section for each split that has subgroups."""
    main = "auc" if result.classification else "dice"
    for split in SPLITS:
        scores = [each for each in result.subgroups if each.split == split]
        if not scores:
            continue
        rows: dict[tuple[str, str, str], _Row] = {}
        for score in scores:
            rows.setdefault((score.column, score.subgroup, score.label), {})[score.metric] = score
        sites = sum(site.is_external == (split == "external") for site in result.sites)
        yield SubgroupSection(
            split=split,
            metric=wording.title(main),
            table=_table(list(rows.values()), main, sites, result),
            forest=forest([row.get(main) for row in rows.values()]),
            weakest=_weakest([each for each in scores if each.metric == main], result),
            notes=list(_notes(scores, sites)),
        )


def _table(rows: Sequence[_Row], main: str, sites: int, result: Result) -> Table:
    metrics = list(dict.fromkeys([main, *(metric for row in rows for metric in row)]))
    lines = []
    for row in rows:
        first = next(iter(row.values()))
        released = {site for score in row.values() for site in score.sites}
        figures = [wording.figure(row.get(metric)) for metric in metrics]
        lines.append([_name(first), _class(first, result), _size(row), f"{len(released)} of {sites}", *figures])
    return Table(
        ["subgroup", "class", "patients", "sites", *map(wording.title, metrics)], lines
    ).without_empty_columns()


def _name(score: SubgroupScore) -> str:
    return f"{score.column}: {score.subgroup}"


def _class(score: SubgroupScore, result: Result) -> str:
    return result.classification.labels.get(score.label, score.label) if result.classification else ""


def _size(row: _Row) -> str:
    about = "about " if any(score.has_noise for score in row.values()) else ""
    sides = {"positive": row.get("sensitivity"), "negative": row.get("specificity")}
    if any(sides.values()):
        return about + ", ".join(f"{score.patients:,} {side}" for side, score in sides.items() if score)
    patients = next(iter(row.values())).patients
    return f"{about}{patients:,}" if patients else UNKNOWN


def _weakest(scores: Sequence[SubgroupScore], result: Result) -> str:
    """The lowest of several scores is too low on average, so the sentence compares intervals."""
    if len({(score.column, score.subgroup) for score in scores}) < 2:
        return "Too few subgroups have a score to name the weakest."
    lowest = min(scores, key=lambda score: score.value)
    of_class = f" for {_class(lowest, result)}" if lowest.label else ""
    figure = f"{wording.title(lowest.metric)}{of_class} {wording.figure(lowest)}, {wording.size(lowest)}"
    start = f'The weakest subgroup with a score is "{_name(lowest)}": {figure}.'
    peers = [each for each in scores if (each.column, each.label) == (lowest.column, lowest.label) and each != lowest]
    peers = [each for each in peers if each.low is not None]
    if lowest.high is None or not peers:
        return f"{start} The data do not allow a comparison with the other groups of its column."
    if better := [each.subgroup for each in peers if each.low is not None and each.low > lowest.high]:
        return (
            f"{start} Its interval lies below that of {' and of '.join(better)}. This is not corrected for the number "
            "of comparisons, and the groups may also differ in hospital or disease."
        )
    return (
        f"{start} Its interval overlaps those of the other groups of its column, so the difference may be chance. "
        "That does not show that the model is equally good for them."
    )


def _notes(scores: Sequence[SubgroupScore], sites: int) -> Iterator[str]:
    yield "A patient counts in a subgroup only if all of their cases have its value."
    if any(score.statistic == "within sites" for score in scores):
        yield "A subgroup's AUC compares only cases of the same hospital, so it can differ from the pooled AUC."
    if any(score.has_noise for score in scores):
        yield "The sites added noise, also to the numbers of patients. The intervals include it."
    if any(len(score.sites) < sites for score in scores):
        yield (
            "Some figures leave out sites that have too few such patients or do not release the column. The groups "
            "then come from different hospitals, and the patients who are left out may fare worse."
        )
