"""Combine the sites' evaluations of one model."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from fedward_protocol.plan.evaluation import AUC, name_of_mean
from fedward_protocol.scores.estimates.histograms import Histogram
from fedward_protocol.scores.estimates.roc import pooled_auc
from fedward_protocol.scores.estimates.thresholds import choose_thresholds
from fedward_protocol.scores.overall import mean_over_cases
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events

Evaluated = events.Report | events.SiteEvaluated


def combine(reports: Sequence[Evaluated], names: Iterable[str]) -> dict[str, float]:
    """Return each metric's mean over all cases, and the AUC of the pooled histograms.

    A mean of several sites' AUCs is repeated under `name_of_mean`, by which views tell it from a pooled one.
    """
    auc = pooled_auc(_histograms(reports))
    scores = {} if auc is None else {AUC: auc}
    for name in sorted(set(names) - scores.keys()):
        means = [each.metrics[name] for each in reports if name in each.metrics and each.metrics[name].count]
        if (overall := mean_over_cases(means)) is not None:
            scores[name] = overall
        if len(means) > 1:
            scores.setdefault(name_of_mean(name), scores[name])
    return scores


def thresholds(reports: Sequence[Evaluated]) -> dict[str, float]:
    """Return the threshold of each class, chosen on the validation cases of all sites."""
    return choose_thresholds(_histograms(reports))


def _histograms(reports: Sequence[Evaluated]) -> list[Mapping[str, Histogram]]:
    return [Summaries.read(pb.Summaries.FromString(each.summaries)).histograms for each in reports]
