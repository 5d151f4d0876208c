"""Metrics as sites report them each round, and what their names mean."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from fedward_cli.records.files import LARGEST, Count, Value
from fedward_protocol.plan.evaluation import AUC, name_of_mean
from fedward_protocol.records import Record
from fedward_protocol.scores.known_metrics import by_relevance
from fedward_protocol.scores.overall import WITHHELD, mean_of_sites, mean_over_cases

if TYPE_CHECKING:
    from fedward_protocol.wire import federation_pb2 as pb

OF_SITES = name_of_mean(AUC).removeprefix(AUC)
"""The suffix of a metric's name that marks a mean of the sites' AUCs, as opposed to the AUC of all cases."""


class Mean(Record):
    """A mean over cases, as sum and count."""

    sum: Value
    count: Count

    @property
    def value(self) -> float | None:
        """The mean; None without cases."""
        return self.sum / self.count if self.count else None


Metrics = dict[str, Mean]
"""A site's means by name: dice, dice_wt, hd95_wt, or whatever the training program reports."""


def means(metrics: Mapping[str, pb.MeanMetric]) -> dict[str, Mean]:
    """Convert protobuf metrics to `Mean` records.

    Sums that are infinite or NaN are dropped. So is the placeholder that a gateway sends in place of withheld scores.
    """
    return {
        name: Mean(sum=mean.sum, count=mean.count)
        for name, mean in sorted(metrics.items())
        if abs(mean.sum) <= LARGEST and name != WITHHELD
    }


def shown_metric(chosen: str, found: Iterable[str]) -> str:
    """Return the metric to display: `chosen`, or if that is empty the most relevant of the reported metrics `found`."""
    return chosen or next(iter(by_relevance(found)), "")


def shown_overall(chosen: str, overall: Mapping[str, float]) -> tuple[str, str]:
    """Return the key of the metric to display from a job's overall metrics, and its display name.

    The two differ only for a mean of the sites' AUCs, whose display name ends in `_mean_of_sites`.
    """
    metric = shown_metric(chosen, overall)
    return metric, name_of_mean(metric) if name_of_mean(metric) in overall else metric


def overall_metrics(by_site: dict[str, Metrics], pooled_auc: float | None) -> dict[str, float]:
    """Return the means over sites, except that `auc` is the pooled AUC if there is one."""
    found = mean_over_sites(by_site)
    if pooled_auc is not None:
        found[AUC] = pooled_auc
    return found


def mean_over_sites(by_site: dict[str, Metrics]) -> dict[str, float]:
    """Return the mean of each metric over the sites that measured it; each site counts the same."""
    names = sorted({name for metrics in by_site.values() for name in metrics})
    means = {name: mean_of_sites(_means(name, by_site.values())) for name in names}
    return {name: value for name, value in means.items() if value is not None}


def overall_score(metric: str, sites: Iterable[Metrics], pooled_auc: float | None) -> float | None:
    """Return the figure by which the aggregator selects a model: the pooled AUC, or else the mean over cases."""
    if metric == AUC and pooled_auc is not None:
        return pooled_auc
    return mean_over_cases(_means(metric, sites))


def _means(metric: str, sites: Iterable[Metrics]) -> list[Mean]:
    return [metrics[metric] for metrics in sites if metric in metrics]
