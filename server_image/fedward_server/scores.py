"""Combine the sites' evaluations of one model."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from fedward_protocol.plan.evaluation import AUC, name_of_mean
from fedward_protocol.scores.estimates.histograms import Histogram
from fedward_protocol.scores.estimates.noisy import pooled
from fedward_protocol.scores.estimates.roc import pooled_auc
from fedward_protocol.scores.estimates.thresholds import choose_thresholds
from fedward_protocol.scores.marked_sizes import choose_smallest_sizes
from fedward_protocol.scores.overall import WITHHELD, mean_over_cases
from fedward_protocol.scores.presence import BY_PRESENCE, is_healthy
from fedward_protocol.scores.shown_metrics import AUC_OF_RELEASED_CLASSES
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events

Evaluated = events.Report | events.SiteEvaluated


def combine(reports: Sequence[Evaluated], names: Iterable[str]) -> dict[str, float]:
    """Combine the sites' evaluations into each metric's mean over all cases, and the AUC of all cases together.

    If the sites sent sums with privacy noise, the scores are computed from those. If an AUC is only the mean of several
    sites' AUCs, it is also returned under a second name that says so, from `name_of_mean`.
    """
    summaries = _summaries(reports)
    if noisy := pooled(each.noisy for each in summaries):
        wanted = {AUC, *names}
        return {name: value for name, (value, _) in noisy.scores().items() if name in wanted}
    auc = pooled_auc(each.histograms for each in summaries)
    scores = {} if auc is None else {AUC: auc}
    for name in sorted(set(names) - scores.keys()):
        means = [each.metrics[name] for each in reports if name in each.metrics and each.metrics[name].count]
        if (overall := mean_over_cases(means)) is not None:
            scores[name] = overall
        if len(means) > 1:
            scores.setdefault(name_of_mean(name), scores[name])
    return scores | _pooled_by_presence(reports) if scores else {}


def mark_released_classes(scores: dict[str, float], reports: Iterable[Evaluated]) -> dict[str, float]:
    """Add the pooled AUC under a second name if it lacks a class that a site has withheld beside its other ones."""
    if AUC not in scores:
        return scores
    by_site = ([each == Histogram() for each in site.histograms.values()] for site in _summaries(list(reports)))
    if any(any(withheld) and not all(withheld) for withheld in by_site):
        return scores | {AUC_OF_RELEASED_CLASSES: scores[AUC]}
    return scores


def means_by_presence(report: Evaluated) -> dict[str, events.Mean]:
    """Return a segmentation's Dice of the drawn regions and its false-positive rate, as sums over patients."""
    sent = pb.Summaries.FromString(report.summaries).presence
    return {name: events.Mean(sum=sent[name].sum, count=sent[name].patients) for name in BY_PRESENCE if name in sent}


def _pooled_by_presence(reports: Sequence[Evaluated]) -> dict[str, float]:
    by_site = [means_by_presence(report) for report in reports]
    if any(has_score(report) and not means for report, means in zip(reports, by_site, strict=True)):
        return {}
    overall = {name: mean_over_cases(means[name] for means in by_site if name in means) for name in BY_PRESENCE}
    return {name: value for name, value in overall.items() if value is not None}


def has_score(report: Evaluated, metric: str = "") -> bool:
    """Return whether a site's evaluation adds to the overall value of a metric or, if that is empty, of any metric."""
    if any(mean.count for name, mean in report.metrics.items() if name != WITHHELD and metric in (name, "")):
        return True
    (summaries,) = _summaries([report])
    has_histograms = any(each != Histogram() for each in summaries.histograms.values())
    return bool(summaries.noisy) or (has_histograms and metric in (AUC, ""))


def scores_only_healthy(reports: Sequence[Evaluated], metric: str) -> bool:
    """Return whether a segmentation's metric comes only from sites at which no validation case has a region."""
    scored = _summaries([report for report in reports if has_score(report, metric)])
    return bool(scored) and all(is_healthy(scores.presence) for scores in scored)


def thresholds(reports: Sequence[Evaluated]) -> dict[str, float]:
    """Return each class's decision threshold, chosen on the validation cases of all sites together."""
    summaries = _summaries(reports)
    if noisy := pooled(each.noisy for each in summaries):
        return noisy.thresholds()
    return choose_thresholds(each.histograms for each in summaries)


def smallest_sizes(reports: Sequence[Evaluated]) -> dict[str, float]:
    """Return a segmentation's smallest size of each region, chosen on the validation cases of all sites together."""
    return choose_smallest_sizes(each.marked_sizes for each in _summaries(reports))


def _summaries(reports: Sequence[Evaluated]) -> list[Summaries]:
    return [Summaries.read(pb.Summaries.FromString(each.summaries)) for each in reports]
