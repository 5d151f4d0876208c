"""Show the thresholds of a classifier with many targets as one table, after a run and before a prediction."""

from __future__ import annotations

from collections.abc import Iterable

from fedward_cli.records.result import ClassifiedTarget
from fedward_cli.report.table import Figure, Table
from fedward_protocol.classifier import show_threshold

RULE = "Each of these targets is predicted as positive if its probability is at least its threshold:"
_MAX_SENTENCES = 2


def tabulated(targets: Iterable[ClassifiedTarget]) -> list[ClassifiedTarget]:
    """Return the targets with two classes if they are too many for a sentence each, and otherwise none."""
    binary = [target for target in targets if len(target.classes) == 2]
    return binary if len(binary) > _MAX_SENTENCES else []


def threshold_table(targets: Iterable[ClassifiedTarget]) -> Table:
    """Return a row for each of the `tabulated` targets. Findings need no columns for their classes."""
    rows = []
    for target in tabulated(targets):
        negative, positive = ("", "") if target.is_finding else target.classes
        threshold = show_threshold(0.5 if target.threshold is None else target.threshold)
        rows.append([target.name, positive, negative, Figure.of(threshold), _source(target)])
    return Table(["target", "positive", "negative", "threshold", "source"], rows).without_empty_columns()


def _source(target: ClassifiedTarget) -> str:
    if target.threshold is None:
        return "the default, because none could be chosen"
    if target.is_threshold_share:
        return "the positive class's share of the cases"
    return "fixed in advance" if target.is_threshold_given else "Youden's index on the validation set"
