"""The names of the metrics that the built-in segmentation reports. The hub needs them too, for planning."""

from __future__ import annotations

from collections.abc import Sequence

from fedward_protocol.plan import MOST_METRICS, needed_metrics
from fedward_protocol.scores.known_metrics import METRICS

MEASURES = tuple(each.name for each in sorted(METRICS, key=lambda each: each.region_rank) if each.region_rank)
"""What is measured of each region. If a job allows too few metrics, the last ones are reported only as means."""


def metric_names(regions: Sequence[str], most: int = MOST_METRICS, with_surface_dice: bool = False) -> list[str]:
    """Return the metrics that a case can have, in a job that allows `most`."""
    means = [metric for metric in MEASURES if with_surface_dice or metric != "surface_dice"]
    names = list(means)
    if "et" in regions and len(means) + 2 * len(regions) < needed_metrics(len(regions)):
        names.append("dice_et_present")
    for metric in means:
        if len(names) + len(regions) <= most:
            names += [f"{metric}_{region}" for region in regions]
    return names
