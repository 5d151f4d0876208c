"""Decide what leaves of an evaluation beyond its means, and let a job test only one model."""

from __future__ import annotations

from collections.abc import Collection, Mapping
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
    withheld = _means_of_withheld_classes(given.histograms, histograms)
    if is_test:
        withheld |= {name for name, each in given.moments.items() if each.patients < token.min_cases}
    names = [name for name in leaving.metrics if name not in withheld]
    if limits.max_metrics is not None:
        names = list(most_important(names, plan.evaluation.metric, limits.max_metrics))

    has_histograms = limits.max_classes is None or len(histograms) <= limits.max_classes
    has_gains = is_test and plan.evaluation.train_alone and limits.train_alone
    summaries = Summaries(
        moments=_of_enough_patients(given.moments, names, token.min_cases) if limits.intervals else {},
        histograms=histograms if has_histograms else {},
        gains=_of_enough_patients(given.gains, names, token.min_cases) if has_gains else {},
    )
    means = {name: _mean(leaving.metrics[name], summaries.moments.get(name), token.min_cases) for name in names}
    _replace_scores(leaving, means, summaries)


def _means_of_withheld_classes(given: Mapping[str, Histogram], released: Mapping[str, Histogram]) -> set[str]:
    """Return the AUC if a class is withheld, because it is a mean that includes that class."""
    withheld = [name for name in given if released[name] == _WITHHELD and given[name] != _WITHHELD]
    return {AUC} if withheld else set()


def _of_enough_patients(sums: Mapping[str, Moments], names: Collection[str], min_cases: int) -> dict[str, Moments]:
    fewest = max(min_cases, 1)
    return {name: each for name, each in sums.items() if name in names and each.patients >= fewest}


def _mean(mean: pb.MeanMetric, moments: Moments | None, min_cases: int) -> pb.MeanMetric:
    """Return a mean as it may leave beside its sums over patients."""
    if moments is not None and min_cases > 1 and moments.cases > moments.patients:
        # The sum over cases minus that over patients would describe the few patients with several cases.
        return pb.MeanMetric(sum=moments.mean * mean.count, count=mean.count)
    return pb.MeanMetric(sum=mean.sum, count=mean.count)


def _replace_scores(leaving: Report, means: Mapping[str, pb.MeanMetric], summaries: Summaries) -> None:
    leaving.metrics.clear()
    for name, mean in means.items():
        leaving.metrics[name].CopyFrom(mean)
    if summaries != Summaries():
        leaving.summaries.CopyFrom(summaries.message())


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


def metric_facts(metrics: Mapping[str, pb.MeanMetric]) -> dict[str, JsonValue]:
    """Return metrics as the audit log has them: the sum over cases and their number, by name."""
    return {name: [mean.sum, mean.count] for name, mean in sorted(metrics.items())}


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
