"""Choose and name the metrics that live views show; the journal and the report keep all of them."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from fedward_protocol.plan.evaluation import AUC, name_of_mean
from fedward_protocol.scores.known_metrics import known_metric
from fedward_protocol.scores.presence import DICE_PRESENT, may_be_mixed

IN_A_STATUS = 4096
"""The most metrics of all sites in a job's status. With the longest names, they take half of an object in etcd."""
IN_A_SCRAPE = 16_384
"""The most metrics of all sites in a scrape. Prometheus discards one above the chart's sampleLimit of 30,000."""
AUC_OF_RELEASED_CLASSES = "auc_of_released_classes"
"""A site's mean AUC over the classes that it releases. Among a job's metrics, it marks `auc` as lacking the others."""


def most_important(names: Iterable[str], score: str, most: int) -> list[str]:
    """Return up to `most` metric names: first `score` (dice if empty), then overall metrics, then per-region ones."""
    first = score or "dice"

    def rank(name: str) -> tuple[bool, bool, str]:
        is_of_a_region = "_" in name and known_metric(name) is None
        return name != first, is_of_a_region, name

    return sorted(names, key=rank)[:most]


def true_name(metric: str, reported: Collection[str], *, has_mixed_scores: bool = False) -> str:
    """Return the name under which one of a job's `reported` overall metrics is shown, such as "mixed Dice"."""
    if metric == AUC_OF_RELEASED_CLASSES or (metric == AUC and AUC_OF_RELEASED_CLASSES in reported):
        return "AUC of released classes"
    if metric == DICE_PRESENT:
        return "Dice of drawn regions"
    known = known_metric(metric)
    name = known.label if known else metric
    if name_of_mean(metric) != metric and name_of_mean(metric) in reported:
        return f"{name} within each site"
    return f"mixed {name}" if has_mixed_scores and may_be_mixed(metric, reported) else name
