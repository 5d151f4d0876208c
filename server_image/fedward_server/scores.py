"""Combine the sites' evaluations of one model."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from fedward_protocol.estimates.roc import pooled_auc
from fedward_protocol.plan.evaluation import AUC, name_of_mean
from fedward_protocol.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events

Evaluated = events.Report | events.SiteEvaluated


def combine(reports: Sequence[Evaluated], names: Iterable[str]) -> dict[str, float]:
    """Return each metric's mean over all cases, and the AUC of the pooled histograms.

    A mean of several sites' AUCs gets the name that `name_of_mean` returns.
    """
    auc = pooled_auc(Summaries.read(pb.Summaries.FromString(each.summaries)).histograms for each in reports)
    scores = {} if auc is None else {AUC: auc}
    for name in sorted(set(names) - scores.keys()):
        means = [each.metrics[name] for each in reports if name in each.metrics and each.metrics[name].count]
        if means:
            shown = name_of_mean(name) if len(means) > 1 else name
            scores[shown] = sum(mean.sum for mean in means) / sum(mean.count for mean in means)
    return scores
