"""Estimate whether larger pictures without a spacing show more of the body, or the same view in more pixels."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable
from statistics import geometric_mean

from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics, combine_statistics
from fedward_autoconfig.segmentation.resolution import Regions, trained_labels
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.datasets.statistics import Statistics

_CLEAR_RATIO = 1.5
"""The ratio of label thicknesses between sites that shows different scales. Patients alone can cause a smaller one."""


def differs_in_resolution(regions: Regions | None, pool: CombinedStatistics) -> bool:
    """Return whether the sites' labels get clearly more alike in thickness if all pictures have one size.

    If only some sites record a spacing, it is enough that the labels are alike in thickness at one size.
    """
    in_pixels = _spread(regions, pool, lambda site: site.spacing)
    in_pictures = _spread(regions, pool, lambda site: site.extent)
    if in_pixels is None or in_pictures is None:
        return False
    has_mixed_units = not all(site.is_in_pixels for site in pool.sites.values())
    return in_pixels > _CLEAR_RATIO * in_pictures or (has_mixed_units and in_pictures < _CLEAR_RATIO)


def at_one_size(pool: CombinedStatistics) -> CombinedStatistics:
    """Return the pooled statistics as if all sites' pictures were stretched to the extent of the largest site's."""
    return combine_statistics({name: _stretched(site, pool.largest_site.extent) for name, site in pool.sites.items()})


def _stretched(site: Statistics, extent: tuple[float, ...]) -> Statistics:
    factors = [wanted / own for wanted, own in zip(extent, site.extent, strict=True)]
    spacing = tuple(step * factor for step, factor in zip(site.spacing, factors, strict=True))
    mean = geometric_mean(factors)
    labels = tuple(
        each.model_copy(update={"thickness": each.thickness and each.thickness * mean}) for each in site.labels
    )
    spacings = dict.fromkeys(("spacing", "fine_spacing", "coarse_spacing"), spacing)
    return site.model_copy(update={"extent": extent, "labels": labels, **spacings})


def _spread(
    regions: Regions | None, pool: CombinedStatistics, unit: Callable[[Statistics], tuple[float, ...]]
) -> float | None:
    """Return how many times thicker a label is at one site than at another, beyond what rounding explains.

    Thickness is measured relative to the lengths that `unit` returns for a site: a pixel's, or a whole picture's. The
    result is the geometric mean over the labels that several sites have measured, or None without such a label.
    """
    bounds = defaultdict(list)
    for site in pool.sites.values():
        length = geometric_mean(unit(site))
        for label in trained_labels(regions, site):
            if label.thickness:
                bounds[label_name(label.name)].append([each / length for each in _before_rounding(label.thickness)])
    shared = [each for each in bounds.values() if len(each) > 1]
    ratios = [max(low for low, _ in each) / min(high for _, high in each) for each in shared]
    return geometric_mean(max(1.0, ratio) for ratio in ratios) if ratios else None


def _before_rounding(thickness: float) -> tuple[float, float]:
    """Return the range of values that round to `thickness` at one significant digit, such as 9.5 to 15 for 10."""
    digit = 10.0 ** math.floor(math.log10(thickness))
    return max(thickness - digit / 2, 0.95 * digit), thickness + digit / 2
