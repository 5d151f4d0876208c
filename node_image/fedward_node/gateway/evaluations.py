"""Decide what leaves of an evaluation beyond its means, and let a job test only one model."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import astuple
from pathlib import Path

from pydantic import JsonValue

from fedward_protocol.files import write_file
from fedward_protocol.job_token import EvaluationLimits, JobToken
from fedward_protocol.plan import Plan
from fedward_protocol.plan.evaluation import AUC
from fedward_protocol.scores.estimates.histograms import Group, Histogram, protect
from fedward_protocol.scores.estimates.means import Moments
from fedward_protocol.scores.shown_metrics import most_important
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb

Report = pb.Evaluation | pb.UpdateReport

_WITHHELD = Histogram()


def release(received: Report, leaving: Report, token: JobToken, plan: Plan) -> None:
    """Add the summaries that the policy allows to `leaving`, and remove the means that would undo their protection.

    Args:
        received: the trainer's message.
        leaving: the same as `egress` has rebuilt it.
        token: has the hospital's limits.
        plan: the job.

    Raises:
        RefusedError: BAD_METRICS.
    """
    limits = token.evaluation or EvaluationLimits()
    given = Summaries.read(received.summaries)
    given.check(received.metrics)
    is_test = isinstance(leaving, pb.Evaluation) and leaving.test

    histograms = _protected(given.histograms, token.min_cases)
    if any(each == _WITHHELD != given.histograms[name] for name, each in histograms.items()):
        leaving.metrics.pop(AUC, None)  # it is a mean that includes the withheld class
    if limits.max_classes is not None and len(histograms) > limits.max_classes:
        histograms = {}
    for name, each in given.moments.items():
        if is_test and each.patients < token.min_cases:
            leaving.metrics.pop(name, None)
    if limits.max_metrics is not None:
        _cap_metrics(leaving, limits.max_metrics, plan.evaluation.metric)

    def allowed(found: Mapping[str, Moments]) -> dict[str, Moments]:
        fewest = max(token.min_cases, 1)
        return {name: each for name, each in found.items() if name in leaving.metrics and each.patients >= fewest}

    moments = allowed(given.moments) if limits.intervals else {}
    gains = allowed(given.gains) if is_test and plan.evaluation.train_alone and limits.train_alone else {}
    for name, each in moments.items():
        if token.min_cases > 1 and each.cases > each.patients:
            # The sum over cases minus that over patients would describe the few patients with several cases.
            leaving.metrics[name].sum = each.mean * leaving.metrics[name].count
    if moments or histograms or gains:
        leaving.summaries.CopyFrom(Summaries(moments, histograms, gains).message())


def _cap_metrics(leaving: Report, most: int, selecting: str) -> None:
    for name in set(leaving.metrics) - set(most_important(leaving.metrics, selecting, most)):
        del leaving.metrics[name]


def _protected(given: Mapping[str, Histogram], min_cases: int) -> dict[str, Histogram]:
    """Merge small cells, and withhold small classes."""
    released = {name: protect(each, min_cases) for name, each in given.items()}
    positives = sum(each.positive.cases for each in given.values())
    are_exclusive = all(each.positive.cases + each.negative.cases == positives for each in given.values())
    hidden = sum(each.positive.patients for name, each in given.items() if released[name] == _WITHHELD)
    others = [name for name, each in released.items() if each.positive.cells]
    if are_exclusive and others and 0 < hidden < min_cases:
        # The total minus the other classes would be the size of the small one.
        released[min(others, key=lambda name: given[name].positive.patients)] = _WITHHELD
    return released


def summary_facts(leaving: Report) -> dict[str, JsonValue]:
    """Return every number of a message's summaries as fields of its audit record."""
    found = Summaries.read(leaving.summaries)
    facts: dict[str, JsonValue] = {
        "moments": {name: list(astuple(each)) for name, each in found.moments.items()},
        "gains": {name: list(astuple(each)) for name, each in found.gains.items()},
        "histograms": {
            name: {"positive": _group_facts(each.positive), "negative": _group_facts(each.negative), "auc": each.auc}
            for name, each in found.histograms.items()
        },
    }
    return {name: value for name, value in facts.items() if value}


def _group_facts(group: Group) -> JsonValue:
    cells: list[JsonValue] = [list(astuple(cell)) for cell in group.cells]
    return {"cells": cells, "correct": group.correct, "design_effect": group.design_effect}


class Splits:
    """Decides on which cases a site may report. It stores the one model that each plan has tested."""

    def __init__(self, state: Path) -> None:
        self._folder = state / "tested"

    def allow(self, evaluation: pb.Evaluation, token: JobToken, plan: Plan) -> bool:
        """Return whether an evaluation may leave; a test only of the first model that was tested."""
        if not evaluation.test:
            return not plan.is_external(token.site)
        if token.site not in plan.test_sites:
            return False
        record = self._folder / token.plan_digest
        if not record.exists():
            write_file(record, evaluation.model_digest.hex())
        return record.read_text() == evaluation.model_digest.hex()
