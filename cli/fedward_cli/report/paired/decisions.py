"""Decide which cases the sensitivity and the specificity of compared classifiers cover, and who was right in them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from fedward_cli.records import Result
from fedward_cli.report.paired.cases import CaseKey, ScoredCase
from fedward_cli.report.paired.coverage import ByRun


def right_decisions(cases: Mapping[CaseKey, Sequence[ScoredCase]], result: Result) -> dict[tuple[str, str], ByRun]:
    """Return 1 for each run that decides a case rightly and otherwise 0, by metric and the name of the class.

    A class's sensitivity covers the cases that have it, and its specificity the others. `cases` has each run's scores
    of each case. Each run decides by its own rule, such as the threshold that its validation has chosen.
    `result` is that of any of the runs.
    """
    found: dict[tuple[str, str], ByRun] = {}
    labels = {label for runs in cases.values() for label in runs[0].predictions}
    names = {label: _names(label, result) for label in labels}
    for key, runs in cases.items():
        for label, first in runs[0].predictions.items():
            if not all(label in case.predictions for case in runs):
                continue
            positive, negative = (found.setdefault(name, {}) for name in names[label])
            covered = positive if first.is_positive else negative
            covered[key] = [float(case.predictions[label].is_predicted == first.is_positive) for case in runs]
    return found


def _names(label: str, result: Result) -> list[tuple[str, str]]:
    """Return metric and class for the cases that have a scored class, and for the others."""
    if classes := result.decision_rule and result.decision_rule.unordered_classes:
        # Neither of the two is known to be the positive one.
        return [("sensitivity", name) for name in reversed(classes)]
    return [(metric, result.label_name(label)) for metric in ("sensitivity", "specificity")]
