"""Metrics as sites report them each round, and what their names mean."""

from __future__ import annotations

from collections.abc import Iterable

from fedward_cli.results.records import (
    Count,
    Record,
    Value,
)


class Mean(Record):
    """A mean over cases, as sum and count."""

    sum: Value
    count: Count

    @property
    def value(self) -> float | None:
        """The mean; None without cases."""
        return self.sum / self.count if self.count else None


Metrics = dict[str, Mean]
"""By name: dice, dice_wt, hd95_wt, or whatever the training program reports."""


def shown_metric(chosen: str, found: Iterable[str]) -> str:
    """Return the job's metric, or else dice, or the first that its program reports."""
    names = set(found)
    return chosen or ("dice" if "dice" in names else min(names, default=""))


def mean_over_sites(by_site: dict[str, Metrics]) -> dict[str, float]:
    """Return the mean of each metric over the sites that measured it; each site counts the same."""
    values: dict[str, list[float]] = {}
    for metrics in by_site.values():
        for name, mean in metrics.items():
            if mean.value is not None:
                values.setdefault(name, []).append(mean.value)
    return {name: sum(found) / len(found) for name, found in sorted(values.items())}
