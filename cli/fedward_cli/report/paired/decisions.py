"""Decide which cases the sensitivity and the specificity of compared classifiers cover, and who was right in them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from fedward_cli.report.paired.cases import CaseKey, ScoredCase
from fedward_cli.report.paired.coverage import ByRun


def right_decisions(cases: Mapping[CaseKey, Sequence[ScoredCase]]) -> dict[tuple[str, str], ByRun]:
    """Return 1 for each run that decides a case rightly and otherwise 0, by metric and class.

    A class's sensitivity covers the cases that have it, and its specificity the others. `cases` has each run's scores
    of each case. Each run decides by its own rule, such as the threshold that its validation has chosen.
    """
    found: dict[tuple[str, str], ByRun] = {}
    for key, runs in cases.items():
        for label, first in runs[0].predictions.items():
            if not all(label in case.predictions for case in runs):
                continue
            positive = found.setdefault(("sensitivity", label), {})
            negative = found.setdefault(("specificity", label), {})
            covered = positive if first.is_positive else negative
            covered[key] = [float(case.predictions[label].is_predicted == first.is_positive) for case in runs]
    return found
