"""Show the figures that cover only some sites as theirs."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from fedward_cli.records import Score
from fedward_cli.records.metrics import OF_SITES
from fedward_cli.records.scores import PartialScore
from fedward_cli.report import wording
from fedward_cli.report.table import Table
from fedward_protocol.scores.region_metrics import AUXILIARY
from fedward_protocol.text import listed


def has_figure(scores: Iterable[Score], metric: str, label: str) -> bool:
    """Return whether any of these scores is of a metric, in its mixed form or not."""
    names = {(wording.unmixed(each.metric.removesuffix(OF_SITES)), each.label) for each in scores}
    return (wording.unmixed(metric), label) in names


def no_headline(term: str, name: str) -> str:
    """Return the sentence that takes the place of a split's main score."""
    return (
        f"There is no overall {term} {name}, because some hospitals have withheld scores. The figures of the others "
        "describe only those hospitals."
    )


def no_own_scores(sites: Sequence[str]) -> str:
    """Return the sentence that explains the empty rows of a secure sum's members."""
    return f"The test includes {listed(sites)}, whose own scores are withheld because they could reveal a small group."


def of_classes(scored: int, classes: int) -> str:
    """Return the end of a phrase on a mean of classes, if that lacks some of the model's classes."""
    return f"; {scored} of the {classes} classes have an AUC" if 0 < scored < classes else ""


def whose(score: PartialScore) -> str:
    """Return a phrase that names the sites which a partial score covers, and those which it lacks."""
    return f"only of {listed(score.sites)}; withheld by {listed(score.withheld_by)}"


def is_tabulated(score: PartialScore, others: Sequence[PartialScore]) -> bool:
    """Return False for an auxiliary score, and for a mixed one beside that of the drawn regions."""
    if score.metric in AUXILIARY:
        return False
    measure = wording.unmixed(score.metric)
    key = (measure, score.label, score.statistic)
    return measure == score.metric or all((each.metric, each.label, each.statistic) != key for each in others)


def table(scores: Iterable[PartialScore], name_of: Callable[[str, str], str]) -> Table:
    """Return a row for each partial score. `name_of` names a metric and a label for people."""
    rows = []
    for score in scores:
        name = name_of(score.metric, score.label) + (", gain over training alone" if score.statistic == "gain" else "")
        rows.append([name, wording.figure(score), wording.size(score), listed(score.sites), listed(score.withheld_by)])
    return Table(["metric of some hospitals only", "value (95% CI)", "scored on", "only of", "withheld by"], rows)
