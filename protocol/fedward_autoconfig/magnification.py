"""Tell whether larger pictures without a spacing show more of the body, or the same view in more pixels."""

from __future__ import annotations

import math
from collections import defaultdict

from fedward_autoconfig.pool import Pool, pool_sites
from fedward_autoconfig.resolution import Regions, trained_labels
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.datasets.statistics import Statistics

_CLEARLY_CLOSER = 1.5
"""Sites round a thickness to one digit, and their patients differ, so a smaller factor shows nothing."""


def differs_in_resolution(regions: Regions | None, pool: Pool) -> bool:
    """Return whether the sites' labels get clearly more alike in thickness if all pictures have one size."""
    return _spread(regions, pool) > _CLEARLY_CLOSER * _spread(regions, at_one_size(pool))


def at_one_size(pool: Pool) -> Pool:
    """Return the statistics as if every site's pictures covered the extent of the largest site's."""
    return pool_sites({name: _stretched(site, pool.largest_site.extent) for name, site in pool.sites.items()})


def _stretched(site: Statistics, extent: tuple[float, ...]) -> Statistics:
    factors = [wanted / own for wanted, own in zip(extent, site.extent, strict=True)]
    spacing = tuple(step * factor for step, factor in zip(site.spacing, factors, strict=True))
    mean = math.sqrt(math.prod(factors))
    labels = tuple(
        each.model_copy(update={"thickness": each.thickness and each.thickness * mean}) for each in site.labels
    )
    spacings = dict.fromkeys(("spacing", "fine_spacing", "coarse_spacing"), spacing)
    return site.model_copy(update={"extent": extent, "labels": labels, **spacings})


def _spread(regions: Regions | None, pool: Pool) -> float:
    """Return the ratio of a label's largest to its smallest thickness at any site, as a geometric mean over labels."""
    thicknesses = defaultdict(list)
    for site in pool.sites.values():
        for label in trained_labels(regions, site):
            if label.thickness:
                thicknesses[label_name(label.name)].append(label.thickness)
    ratios = [max(each) / min(each) for each in thicknesses.values() if len(each) > 1]
    return math.prod(math.pow(ratio, 1 / len(ratios)) for ratio in ratios)
