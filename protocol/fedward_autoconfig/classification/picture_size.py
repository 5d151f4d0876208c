"""Choose the size to which a classifier's 2D pictures are resized."""

from __future__ import annotations

import math

from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics
from fedward_autoconfig.spec.draft import Draft

SIDE = 224
"""The side of the pictures on which the backbones were trained. Its multiples suit the strides of all of them."""
_LARGEST_MULTIPLE = 3
"""A step then has nine times the pixels, and takes at least nine times as long."""
_USUAL_SHRINKING = 4
"""Radiographs of 1,024 pixels are commonly classified at 224, so a side may shrink by this factor and a little more."""
_FEWEST_IN_A_BATCH = 8


def choose_picture_size(draft: Draft, pool: CombinedStatistics, least: int, reason: str, fitting: float) -> list[int]:
    """Choose `training.patch` for 2D images, and return it.

    Args:
        least: The side for ordinary pictures.
        reason: Why that side is right for them.
        fitting: The number of cases of 224 × 224 pixels that fit the memory in training. With 0 the size cannot grow.
    """
    # Detail that only some sites have would show the site.
    pixels = min(math.prod(site.extent) / math.prod(site.spacing) for site in pool.sites.values())
    wanted = round(math.sqrt(pixels)) // (_USUAL_SHRINKING * SIDE)
    affordable = math.isqrt(int(max(fitting, 0) / (draft.get("training.batchSize") or _FEWEST_IN_A_BATCH)))
    multiple = 1 if draft.is_quick else min(wanted, affordable, _LARGEST_MULTIPLE)
    side = least
    if multiple > 1:
        side = multiple * SIDE
        reason = "large pictures keep more detail, as far as time and memory allow"
    if wanted > 1:
        reason += f"; one pixel then stands for {pixels / side**2:,.0f}, so small findings can vanish"
    return draft.choose("training.patch", [side, side], reason)
