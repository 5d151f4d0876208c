"""Score a segmentation's answer for each scan and for each patient, from the sites' histograms of marked sizes."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, replace
from typing import Any

from fedward_cli.records.scores import ANY_LABEL, UNBOUNDED, RocCurve, Score, Split
from fedward_cli.records.site_evaluation import SiteEvaluation
from fedward_protocol.scores.estimates import roc
from fedward_protocol.scores.estimates.histograms import Histogram
from fedward_protocol.scores.estimates.thresholds import at_threshold, curve_error, decision_errors
from fedward_protocol.scores.marked_sizes import (
    ANY_SIZE,
    OF_PATIENTS,
    OF_SCANS,
    share_of_unknown_sizes,
    sizes_at,
    threshold_of,
)
from fedward_protocol.scores.sized_regions import ANY_FINDING, is_single_region, of_patients

_ByRegion = Mapping[str, Mapping[str, Histogram]]
"""The histograms by region and site."""


class ScanScores:
    """The AUC, sensitivity and specificity of one split's scans, for each region that some of them lack.

    The union of several regions has them too, and so have the patients, if each site with scans has sent those.

    Args:
        smallest: The model's smallest sizes, by region. With None, each site's decisions count as it has made them,
            as in the folds of a cross-validation, whose models have sizes of their own.
        has_patients: Whether all sites declare their patients.
    """

    def __init__(
        self,
        split: Split,
        sites: Mapping[str, SiteEvaluation],
        smallest: Mapping[str, float] | None,
        *,
        has_patients: bool = False,
    ) -> None:
        self._split = split
        self._sites = sites
        self._smallest = smallest
        by_region: dict[str, dict[str, Histogram]] = {}
        for name, site in sites.items():
            for region, sizes in site.summaries.marked_sizes.items():
                by_region.setdefault(region, {})[name] = sizes.for_estimates()
        self._regions = {
            region: by_site
            for region, by_site in sorted(by_region.items())
            if is_single_region(region) and (region in (smallest or ()) or _has_healthy(by_site))
        }
        # A figure of only the sites without minCases would stand beside those of all sites.
        senders = {name for by_site in self._regions.values() for name in by_site}
        if (union := by_region.get(ANY_FINDING, {})).keys() >= senders and _has_healthy(union):
            self._regions = {ANY_FINDING: union} | self._regions
        self._patients = _of_patients(self._regions, by_region) if has_patients else {}

    def scores(self) -> Iterator[Score]:
        """Yield the scores of all sites together, and of each one."""
        for metrics, regions in ((OF_SCANS, self._regions), (OF_PATIENTS, self._patients)):
            for region, by_site in regions.items():
                # The labels and the policy decide which sites are missing, so the others are no biased selection.
                missing = tuple(name for name in self._sites if name not in by_site)
                yield from self._scores(metrics, region, by_site, mean_without=missing)
                for name, histogram in by_site.items():
                    yield from self._scores(metrics, region, {name: histogram}, site=name)

    def curves(self) -> Iterator[RocCurve]:
        """Yield each region's pooled ROC curve, with sizes as thresholds. It is that of the patients, if possible."""
        for region, by_site in (self._patients or self._regions).items():
            histograms = list(by_site.values())
            if points := roc.roc_curve(histograms):
                thresholds = [each.threshold for each in points]
                sized = zip(sizes_at(thresholds), points, strict=True)
                yield RocCurve(
                    split=self._split,
                    label=_label(region),
                    points=tuple((size, each.sensitivity, each.specificity) for size, each in sized),
                    error_bound=None if self._are_coarse(list(by_site)) else curve_error(histograms, thresholds),
                )

    def _scores(
        self, metrics: Sequence[str], region: str, by_site: Mapping[str, Histogram], **fields: Any
    ) -> Iterator[Score]:
        fields |= {"split": self._split, "label": _label(region), "statistic": "pooled"}
        histograms = list(by_site.values())
        if auc := roc.auc_interval(histograms):
            cases = sum(each.positive.cases + each.negative.cases for each in histograms)
            unknown = share_of_unknown_sizes(histograms)
            if auc.high is not None:
                auc = replace(auc, high=min(1.0, auc.high + unknown))
            binning_error = roc.binning_error(histograms) + unknown
            yield Score(metric=metrics[0], cases=cases, binning_error=binning_error, **asdict(auc), **fields)

        errors = (0, 0)
        is_unbounded = False
        if region == ANY_FINDING:
            # Each region has a smallest size of its own, so the union's sizes cannot give other decisions.
            if not all(map(self._has_final_sizes, by_site)):
                return
        elif self._smallest is not None:
            # The validation cases were scored before they chose the size.
            threshold = threshold_of(self._smallest.get(region, ANY_SIZE))
            errors = decision_errors(histograms, threshold)
            is_unbounded = self._are_coarse([name for name, each in by_site.items() if each.threshold != threshold])
            histograms = [at_threshold(each, threshold) for each in histograms]
        sides = ([each.positive for each in histograms], [each.negative for each in histograms])
        for metric, groups, error in zip(metrics[1:], sides, errors, strict=True):
            if share := roc.share_correct(groups):
                cases = sum(group.cases for group in groups)
                patients = sum(group.patients for group in groups)
                bound = UNBOUNDED if is_unbounded else error / cases or None
                yield Score(metric=metric, patients=patients, cases=cases, error_bound=bound, **asdict(share), **fields)

    def _has_final_sizes(self, site: str) -> bool:
        """Return whether a site has counted its decisions at the model's smallest sizes."""
        sizes = self._sites[site].summaries.marked_sizes
        return self._smallest is None or all(
            sizes[region].smallest == self._smallest.get(region, ANY_SIZE) for region in filter(is_single_region, sizes)
        )

    def _are_coarse(self, names: Sequence[str]) -> bool:
        """Return whether `minCases` has rounded the sizes at any of these sites, so that their sums bound no error."""
        return any(self._sites[name].may_withhold for name in names)


def _of_patients(of_scans: _ByRegion, sent: _ByRegion) -> _ByRegion:
    """Return the patients' histograms of the same regions and sites; none if some lack, or no patient is healthy."""
    found = {}
    for region, by_site in of_scans.items():
        own = sent.get(of_patients(region), {})
        if own.keys() != by_site.keys():
            return {}
        found[region] = {site: replace(own[site], threshold=scans.threshold) for site, scans in by_site.items()}
    return found if any(map(_has_healthy, found.values())) else {}


def _has_healthy(by_site: Mapping[str, Histogram]) -> bool:
    return any(each.negative.cells for each in by_site.values())


def _label(region: str) -> str:
    return ANY_LABEL if region == ANY_FINDING else region
