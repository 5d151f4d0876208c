"""Score a segmentation's answer for each scan, from the sites' histograms of marked sizes."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, replace
from typing import Any

from fedward_cli.records.scores import UNBOUNDED, RocCurve, Score, Split
from fedward_cli.records.site_evaluation import SiteEvaluation
from fedward_protocol.scores.estimates import roc
from fedward_protocol.scores.estimates.histograms import Histogram
from fedward_protocol.scores.estimates.thresholds import at_threshold, curve_error, decision_errors
from fedward_protocol.scores.marked_sizes import (
    ANY_SIZE,
    SCAN_AUC,
    SCAN_SENSITIVITY,
    SCAN_SPECIFICITY,
    share_of_unknown_sizes,
    sizes_at,
    threshold_of,
)


class ScanScores:
    """The AUC, sensitivity and specificity of one split's scans, for each region that some of them lack.

    Args:
        smallest: The model's smallest sizes, by region. With None, each site's decisions count as it has made them,
            as in the folds of a cross-validation, whose models have sizes of their own.
    """

    def __init__(self, split: Split, sites: Mapping[str, SiteEvaluation], smallest: Mapping[str, float] | None) -> None:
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
            if region in (smallest or ()) or any(each.negative.cells for each in by_site.values())
        }

    def scores(self) -> Iterator[Score]:
        """Yield the scores of all sites together, and of each one."""
        for region, by_site in self._regions.items():
            # The labels and the policy decide which sites are missing, so the others are no biased selection.
            missing = tuple(name for name in self._sites if name not in by_site)
            yield from self._scores(region, by_site, mean_without=missing)
            for name, histogram in by_site.items():
                yield from self._scores(region, {name: histogram}, site=name)

    def curves(self) -> Iterator[RocCurve]:
        """Yield each region's pooled ROC curve, with sizes as thresholds."""
        for region, by_site in self._regions.items():
            histograms = list(by_site.values())
            if points := roc.roc_curve(histograms):
                thresholds = [each.threshold for each in points]
                sized = zip(sizes_at(thresholds), points, strict=True)
                yield RocCurve(
                    split=self._split,
                    label=region,
                    points=tuple((size, each.sensitivity, each.specificity) for size, each in sized),
                    error_bound=None if self._are_coarse(list(by_site)) else curve_error(histograms, thresholds),
                )

    def _scores(self, region: str, by_site: Mapping[str, Histogram], **fields: Any) -> Iterator[Score]:
        fields |= {"split": self._split, "label": region, "statistic": "pooled"}
        histograms = list(by_site.values())
        if auc := roc.auc_interval(histograms):
            cases = sum(each.positive.cases + each.negative.cases for each in histograms)
            unknown = share_of_unknown_sizes(histograms)
            if auc.high is not None:
                auc = replace(auc, high=min(1.0, auc.high + unknown))
            binning_error = roc.binning_error(histograms) + unknown
            yield Score(metric=SCAN_AUC, cases=cases, binning_error=binning_error, **asdict(auc), **fields)

        errors = (0, 0)
        is_unbounded = False
        if self._smallest is not None:
            # The validation cases were scored before they chose the size.
            threshold = threshold_of(self._smallest.get(region, ANY_SIZE))
            errors = decision_errors(histograms, threshold)
            is_unbounded = self._are_coarse([name for name, each in by_site.items() if each.threshold != threshold])
            histograms = [at_threshold(each, threshold) for each in histograms]
        sides = ([each.positive for each in histograms], [each.negative for each in histograms])
        for metric, groups, error in zip((SCAN_SENSITIVITY, SCAN_SPECIFICITY), sides, errors, strict=True):
            if share := roc.share_correct(groups):
                cases = sum(group.cases for group in groups)
                patients = sum(group.patients for group in groups)
                bound = UNBOUNDED if is_unbounded else error / cases or None
                yield Score(metric=metric, patients=patients, cases=cases, error_bound=bound, **asdict(share), **fields)

    def _are_coarse(self, names: Sequence[str]) -> bool:
        """Return whether `minCases` has rounded the sizes at any of these sites, so that their sums bound no error."""
        return any(self._sites[name].may_withhold for name in names)
