"""Choose the metrics that live views show; the journal and the report keep all of them."""

from __future__ import annotations

from collections.abc import Iterable

from fedward_protocol.scores.known_metrics import known_metric

IN_A_STATUS = 4096
"""The most metrics of all sites in a job's status. With the longest names, they take half of an object in etcd."""
IN_A_SCRAPE = 16_384
"""The most metrics of all sites in a scrape. Prometheus discards one above the chart's sampleLimit of 30,000."""


def most_important(names: Iterable[str], score: str, most: int) -> list[str]:
    """Return up to `most` metric names: first `score` (dice if empty), then overall metrics, then per-region ones."""
    first = score or "dice"

    def rank(name: str) -> tuple[bool, bool, str]:
        is_of_a_region = "_" in name and known_metric(name) is None
        return name != first, is_of_a_region, name

    return sorted(names, key=rank)[:most]
