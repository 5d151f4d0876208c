"""The main figure of the best model in each split, for the job's status and dashboards. The report has all others."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from fedward_protocol.plan import Plan
from fedward_protocol.plan.evaluation import AUC
from fedward_protocol.scores.estimates.histograms import Histogram
from fedward_protocol.scores.estimates.means import Moments
from fedward_protocol.scores.estimates.noisy import pooled
from fedward_protocol.scores.estimates.roc import pooled_auc
from fedward_protocol.scores.known_metrics import by_relevance
from fedward_protocol.scores.overall import mean_of_sites
from fedward_protocol.scores.presence import DICE_PRESENT, has_scores_by_presence, is_healthy
from fedward_protocol.scores.shown_metrics import true_name
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.scores.summed_test import Kind, summaries_of
from fedward_protocol.splits import Split
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server.scores import Evaluated, has_score, mark_released_classes

EXTERNAL = "external"
"""The split of the external sites' tests, which are never pooled with those of the training sites."""


@dataclass(frozen=True, slots=True)
class Headline:
    """A figure whose `name` states what it covers, as in "log loss at 2 of 3 sites". It has no value if withheld."""

    split: str
    name: str = ""
    value: float | None = None


class _Test(NamedTuple):
    """One site's clear test, or the total of several."""

    summaries: Summaries
    means: Mapping[str, pb.MeanMetric]


def has_mixed_scores(plan: Plan) -> bool:
    """Return whether a job's Dice counts a false positive as 0."""
    return plan.model.is_built_in and has_scores_by_presence(plan.data.region_names)


def of_validation(plan: Plan, reports: Mapping[str, Evaluated], scores: dict[str, float]) -> Headline:
    """Return a model's score by the job's metric or, if no site has released that, by the most relevant other one.

    `scores` are the combined `reports`.
    """
    scores = mark_released_classes(scores, reports.values())
    metric = plan.evaluation.metric
    if metric not in scores:
        metric = next(iter(by_relevance(scores)), "")
    if not math.isfinite(scores.get(metric, math.nan)):
        return Headline(Split.VALIDATION.value)
    name = true_name(metric, scores, has_mixed_scores=has_mixed_scores(plan))
    sites = sum(has_score(report, metric) for report in reports.values())
    return Headline(Split.VALIDATION.value, name + _coverage(sites, len(plan.training_sites)), scores[metric])


def of_tests(
    plan: Plan, tests: Mapping[str, bytes], total: pb.TestTotal | None, too_small: Collection[str] = ()
) -> Iterator[Headline]:
    """Yield the pooled test of the training sites, and that of the external sites. `tests` are serialised messages.

    The sites `too_small` have fewer than `minCases` test patients, so no result can be why a total lacks them.
    """
    training = [site for site in plan.test_sites if not plan.is_external(site)]
    external = [site for site in plan.test_sites if plan.is_external(site)]
    for split, sites, summed in ((Split.TEST.value, training, total), (EXTERNAL, external, None)):
        members = summed.members if summed else ()
        skipped = {*members, *too_small} if summed else set()
        clear = [pb.Evaluation.FromString(tests[site]) for site in sites if site in tests and site not in skipped]
        parts = [_Test(Summaries.read(test.summaries), test.metrics) for test in clear]
        if summed:
            parts.append(_read_total(summed))
        if not parts:
            continue
        lacks_class = summed is not None and any(each.kind == Kind.HISTOGRAMS for each in summed.withheld)
        found = None if lacks_class else _pool(plan, parts)
        if found is None or not math.isfinite(found[1]):
            yield Headline(split)
        else:
            name, value = found
            yield Headline(split, name + _coverage(len(members) + len(clear), len(sites)), value)


def _read_total(total: pb.TestTotal) -> _Test:
    summaries = summaries_of(total)
    if any(each.name == DICE_PRESENT for each in total.withheld):
        # The other sums alone would look like those of healthy patients.
        summaries = replace(summaries, presence={})
    return _Test(summaries, {})


def _coverage(sites: int, planned: int) -> str:
    return f" at {sites} of {planned} sites" if sites < planned else ""


def _pool(plan: Plan, parts: Sequence[_Test]) -> tuple[str, float] | None:
    """Return the name and value of the main figure; None if it would lack what a site has withheld."""
    summaries = [part.summaries for part in parts]
    if noisy := pooled(each.noisy for each in summaries):
        scores = noisy.scores()
        if not (scores and all(each.noisy for each in summaries)):
            return None
        metric = by_relevance(scores, plan.evaluation.metric)[0]
        return f"{true_name(metric, scores, has_mixed_scores=has_mixed_scores(plan))} with noise", scores[metric][0]

    if plan.data.has_classes or any(each.histograms for each in summaries):
        if any(not each.histograms or Histogram() in each.histograms.values() for each in summaries):
            return None
        auc = pooled_auc(each.histograms for each in summaries)
        return None if auc is None else (true_name(AUC, ()), auc)

    if all(DICE_PRESENT in each.presence or is_healthy(each.presence) for each in summaries):
        present = sum((each.presence.get(DICE_PRESENT, Moments()) for each in summaries), Moments())
        if present.patients:
            return true_name(DICE_PRESENT, ()), present.mean
    return _pool_means(plan, parts)


def _pool_means(plan: Plan, parts: Sequence[_Test]) -> tuple[str, float] | None:
    reported = {name for part in parts for name in (*part.means, *part.summaries.moments)}
    metric = plan.evaluation.metric or next(iter(by_relevance(reported)), "")
    name = true_name(metric, reported, has_mixed_scores=has_mixed_scores(plan))
    moments = [part.summaries.moments.get(metric, Moments()) for part in parts]
    if all(each.patients for each in moments):
        return name, sum(moments, Moments()).mean

    # Without moments, the numbers of patients are unknown.
    means = [part.means[metric] for part in parts if metric in part.means and part.means[metric].count]
    value = mean_of_sites(means)
    if value is None or len(means) < len(parts):
        return None
    return (f"{name}, mean of sites" if len(parts) > 1 else name), value
