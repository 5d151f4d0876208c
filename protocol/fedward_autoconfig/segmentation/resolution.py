"""Estimate the Dice between true masks and their resampled versions, which a model at that spacing can hardly beat."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise

from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics
from fedward_autoconfig.spec.draft import Draft, show_names
from fedward_protocol.datasets.label_values import matching_labels
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.datasets.statistics import COARSENINGS, LabelStatistics, Statistics
from fedward_protocol.findings import Finding, doubt
from fedward_protocol.plan import Network, Plan
from fedward_protocol.plan.base import LONGEST_SIDE

_MIN_CEILING = 0.9
"""A plan warns about a label whose true masks keep a lower Dice after resampling."""
_ROUNDED_TO_ONE = 0.997
"""The Dice that is assumed if a site reports the rounded value 1.00."""

Regions = Mapping[str, Sequence[str]]


@dataclass(frozen=True, slots=True)
class Grid:
    """The grid that scans are brought onto.

    Attributes:
        spacing: The millimetres between voxels, as in `training.spacing`.
        size: The pixels that every 2D image is resized to. It replaces `spacing`.
        slice_axis: The axis along which a 2D network slices a volume. Along it, each scan keeps its own spacing.
    """

    spacing: Sequence[float] | None = None
    size: Sequence[int] | None = None
    slice_axis: int | None = None

    def coarsening(self, site: Statistics) -> float:
        """Return how many times coarser the grid is than a site's scans, along their two finest resampled axes."""
        resized = [length / pixels for length, pixels in zip(site.extent, self.size or (), strict=False)]
        steps = resized or self.spacing or site.spacing
        if len(steps) != len(site.spacing):  # such a job is refused for its dimensions
            return 1.0
        resampled = [axis for axis in range(len(steps)) if axis != self.slice_axis]
        finest = sorted(resampled, key=lambda axis: site.spacing[axis])[:2]
        return sum(max(1.0, steps[axis] / site.spacing[axis]) for axis in finest) / 2


def trained_labels(regions: Regions | None, site: Statistics) -> Iterator[LabelStatistics]:
    """Yield the statistics of a site's labels that are among `trained_names`."""
    wanted = trained_names(regions, {label.name for label in site.labels})
    return (label for label in site.labels if label.name in wanted)


def trained_names(regions: Regions | None, declared: set[str]) -> set[str]:
    """Return the declared labels that belong to one of the job's `regions`.

    If `regions` is None, as in a job with the BraTS defaults, these are all of them.
    """
    if regions is None:
        return declared
    return matching_labels([name for labels in regions.values() for name in labels], declared)


def withheld_labels(draft: Draft, pool: CombinedStatistics) -> list[str]:
    """Return the trained labels that some patients have, but too few at each site for it to describe them."""
    if draft.is_private or all(site.min_cases <= 1 for site in draft.site_sizes):
        return []  # a private job uses nothing that was measured in masks
    occurring: dict[str, str] = {}
    described = set()
    for site in pool.sites.values():
        for label in trained_labels(draft.get("data.regions"), site):
            if label.is_described:
                described.add(label_name(label.name))
            elif label.drawn and label.cases is None:
                occurring.setdefault(label_name(label.name), label.name)
    return [name for spelling, name in occurring.items() if spelling not in described]


def ceilings(regions: Regions | None, sites: Iterable[Statistics], grid: Grid) -> dict[str, float]:
    """Return an upper bound on the Dice for each label: that of its true masks after resampling to `grid`.

    Each value is that of the worst site, and the lowest comes first. A label is left out if no site reports how much
    Dice it loses by resampling.
    """
    found: dict[str, float] = {}
    for site in sites:
        factor = grid.coarsening(site)
        for label in trained_labels(regions, site):
            if label.kept_dice is not None:
                found[label.name] = min(found.get(label.name, 1.0), _interpolated(label.kept_dice, factor))
    return dict(sorted(found.items(), key=lambda pair: (pair[1], pair[0])))


def state_ceilings(draft: Draft, pool: CombinedStatistics) -> None:
    """Extend the recorded reason for the chosen spacing or resizing, if that downsamples any site's scans.

    The added text gives the Dice between the true masks and their resampled versions, which a model can hardly beat.
    """
    resizes = draft.get("training.resize")
    across = Network.model_validate(draft.get("model.network") or {}).slice_axis(pool.dimensions)
    size = draft.get("training.pictureSize") or draft.get("training.patch")
    grid = Grid(size=size) if resizes else Grid(draft.get("training.spacing"), slice_axis=across)
    if not any(grid.coarsening(site) > 1 for site in pool.sites.values()):
        return
    field = "training.resize" if resizes else "training.spacing"
    if found := ceilings(draft.get("data.regions"), pool.sites.values(), grid):
        text = f"the resampled ground truth has a Dice of about {', '.join(_shown(found))} against the original"
        draft.explain(field, text)
    if unknown := withheld_labels(draft, pool):
        draft.explain(field, f"the detail that this costs {show_names(unknown)} is unknown, as minCases withholds it")


def ceiling_warning(plan: Plan, sites: Iterable[Statistics]) -> Finding | None:
    """Return a warning if the plan's grid is too coarse for a label."""
    training = plan.training
    across = (plan.model.network or Network()).slice_axis(len(training.patch))
    grid = Grid(size=training.resized_shape) if training.resize else Grid(training.spacing, slice_axis=across)
    found = ceilings(plan.data.regions, sites, grid)
    low = {name: ceiling for name, ceiling in found.items() if round(ceiling, 2) < _MIN_CEILING}
    if not low:
        return None
    loss = (
        "this resolution is too coarse: after resampling, even the ground truth reaches a Dice of only about "
        f"{show_names(_shown(low))}"
    )
    if LONGEST_SIDE in (training.resized_shape or ()):
        return doubt(loss, "export the images at one scale, and set training.resize to false")
    size = "training.pictureSize" if training.picture_size else "training.patch"
    remedy = f"a larger {size}" if training.resize else "a finer training.spacing"
    return doubt(loss, f"set {remedy}, or use full effort on GPUs, which chooses it for you")


def _shown(found: Mapping[str, float]) -> list[str]:
    return [f"{ceiling:.2f} for {name}" for name, ceiling in found.items()]


def _interpolated(kept_dice: tuple[float, ...], factor: float) -> float:
    points = [(1, 1.0), *zip(COARSENINGS, kept_dice, strict=True)]
    for (finer, more), (coarser, less) in pairwise(points):
        if factor <= coarser:
            return more + (less - more) * (factor - finer) / (coarser - finer)
    # Beyond the last measure, the loss grows with the width of a pixel, as the uncertain rim of a mask does.
    return math.pow(min(kept_dice[-1], _ROUNDED_TO_ONE), factor / COARSENINGS[-1])
