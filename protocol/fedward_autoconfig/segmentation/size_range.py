"""Record in a plan how large the 2D training images are, so that predictions can note an image of another size."""

from __future__ import annotations

from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics
from fedward_autoconfig.spec.draft import Draft
from fedward_protocol.datasets.image_sizes import range_around


def choose_size_range(draft: Draft, pool: CombinedStatistics) -> None:
    """Choose `training.imageSizeRange` for a job that trains on 2D images without a spacing."""
    in_pixels = [site for site in pool.sites.values() if site.is_in_pixels]
    if not in_pixels or draft.only_evaluates:
        return
    limits: list[tuple[int, ...]] = []
    for site in pool.sites.values() if draft.get("training.resize") else in_pixels:
        size = [length / step for length, step in zip(site.extent, site.spacing, strict=True)]
        limits += range_around(size, is_mixed=site.image_sizes not in (None, "OneSize"))
    widths, heights = zip(*limits, strict=True)
    usual = (min(widths), min(heights)), (max(widths), max(heights))
    draft.choose("training.imageSizeRange", usual, "predictions note images that are far from the sites' median sizes")
