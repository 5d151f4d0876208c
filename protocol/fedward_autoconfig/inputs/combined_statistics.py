"""Combine the sites' statistics into those of the pooled data, weighted by cases as in FednnU-Net."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from itertools import accumulate

from fedward_autoconfig.spec.draft import ConfigurationError, show_names
from fedward_protocol.datasets.statistics import Statistics

_MASKED_BELOW = 0.75
"""A background counts as removed if the box of non-zero voxels is a smaller share of the scan, as in nnU-Net."""


@dataclass(frozen=True, slots=True)
class CombinedStatistics:
    """The estimated statistics of all sites' data together, such as the typical spacing and extent of a scan.

    The fields mean the same as in one site's `Statistics`. `sites` holds those of each site, the one with most cases
    first.
    """

    sites: Mapping[str, Statistics]
    cases: int
    spacing: tuple[float, ...]
    fine_spacing: tuple[float, ...]
    extent: tuple[float, ...]
    nonzero_fraction: float

    @property
    def dimensions(self) -> int:
        return len(self.spacing)

    @property
    def is_masked(self) -> bool:
        """Return whether the scans have a wide border of zeros, as after skull stripping."""
        return self.nonzero_fraction < _MASKED_BELOW

    @property
    def largest_site(self) -> Statistics:
        return next(iter(self.sites.values()))

    def shape(self, spacing: Iterable[float]) -> tuple[int, ...]:
        """Return the shape of the median scan in voxels, after resampling to `spacing`."""
        return tuple(max(1, round(length / step)) for length, step in zip(self.extent, spacing, strict=True))


def combine_statistics(statistics: Mapping[str, Statistics]) -> CombinedStatistics:
    """Estimate the statistics of the pooled data.

    Raises:
        ConfigurationError: a site has no cases, or 2D images meet volumes.
    """
    names = sorted(statistics, key=lambda name: (-statistics[name].cases, name))
    sites = {name: statistics[name] for name in names}
    _check(sites)
    each = list(sites.values())
    axes = range(len(each[0].spacing))
    return CombinedStatistics(
        sites=sites,
        cases=sum(site.cases for site in each),
        spacing=tuple(_percentile(_spacings(each, axis), 50) for axis in axes),
        fine_spacing=tuple(_percentile(_spacings(each, axis), 10) for axis in axes),
        extent=tuple(_percentile([(site.extent[axis], site.cases) for site in each], 50) for axis in axes),
        nonzero_fraction=_percentile([(site.nonzero_fraction, site.cases) for site in each], 50),
    )


def _check(sites: Mapping[str, Statistics]) -> None:
    if not sites:
        raise ConfigurationError(
            "no site has shared statistics; ask the sites to share them, or replace model.auto with explicit settings"
        )
    for name, site in sites.items():
        if not (site.cases and site.patients):
            raise ConfigurationError(f"{name} has no usable case; run `fedward data check` there, or leave it out")
        sizes = (site.spacing, site.fine_spacing, site.coarse_spacing, site.extent)
        is_plausible = all(1e-9 <= length <= 1e9 for size in sizes for length in size)
        if len(set(map(len, sizes))) > 1 or not is_plausible:
            raise ConfigurationError(f"{name} reports impossible scan sizes; run `fedward data check` there")
    flat = [name for name, site in sites.items() if len(site.spacing) == 2]
    solid = [name for name in sites if name not in flat]
    if flat and solid:
        raise ConfigurationError(
            f"there are 2D images at {show_names(flat)} and volumes at {show_names(solid)}; run a job for each kind"
        )


def _spacings(sites: Iterable[Statistics], axis: int) -> list[tuple[float, int]]:
    """Return pairs of a spacing along an axis and its weight, which approximate the spacings of all cases.

    A site's fine, median and coarse spacing stand for 30 %, 40 % and 30 % of its cases.
    """
    return [
        (spacing[axis], tenths * site.cases)
        for site in sites
        for spacing, tenths in ((site.fine_spacing, 3), (site.spacing, 4), (site.coarse_spacing, 3))
    ]


def _percentile(weighted: list[tuple[float, int]], percent: int) -> float:
    ordered = sorted(weighted)
    totals = list(accumulate(weight for _, weight in ordered))
    return next(value for (value, _), total in zip(ordered, totals, strict=True) if 100 * total >= percent * totals[-1])
