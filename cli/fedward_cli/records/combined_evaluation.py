"""Turn the sites' evaluations of one model into scores for each site and for all together."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict
from functools import partial
from statistics import fmean
from typing import Any

from fedward_cli.records.confusion import POOLED, SENSITIVITY, SPECIFICITY
from fedward_cli.records.derived import has_exclusive_classes, mean_of_classes, with_derived
from fedward_cli.records.files import LARGEST
from fedward_cli.records.metrics import OF_SITES
from fedward_cli.records.overall_figures import has_overall_figure, has_overall_gain
from fedward_cli.records.presence_scores import presence_scores, sums_where_present
from fedward_cli.records.result import Classification
from fedward_cli.records.scores import (
    CALIBRATION_INTERCEPT,
    CALIBRATION_SLOPE,
    CalibrationCurve,
    Heterogeneity,
    MistakenCases,
    RocCurve,
    Score,
    Split,
)
from fedward_cli.records.site_evaluation import SiteEvaluation
from fedward_cli.records.unmixed_scores import UnmixedScores
from fedward_protocol.plan.evaluation import ACCURACY, AUC, name_of_mean
from fedward_protocol.scores.clinical import OF_LESIONS, clinical_measure
from fedward_protocol.scores.estimates import heterogeneity, noisy, roc
from fedward_protocol.scores.estimates.calibration import calibration_coefficient
from fedward_protocol.scores.estimates.histograms import Histogram
from fedward_protocol.scores.estimates.means import UNLIMITED, Moments, mean_interval
from fedward_protocol.scores.estimates.thresholds import at_threshold, calibration_curve, curve_error, decision_errors
from fedward_protocol.scores.known_metrics import known_metric, split_name
from fedward_protocol.scores.overall import mean_of_sites


class CombinedEvaluation:
    """Combines the sites' evaluations of one split into scores and curves.

    `regions` and `classification` describe the built-in task, if the job has one.
    """

    def __init__(
        self,
        split: Split,
        sites: Mapping[str, SiteEvaluation],
        regions: Sequence[str] = (),
        classification: Classification | None = None,
    ) -> None:
        self._split = split
        self._sites = sites
        self._regions = regions
        self._decision_rule = classification
        self._thresholds = classification.thresholds() if classification else {}
        self._beside_other_targets = classification.classes_beside_other_targets() if classification else []
        self._classes = roc.per_class(site.summaries.histograms for site in sites.values())
        self._noisy = noisy.pooled(site.summaries.noisy for site in sites.values())
        self._scored_classes = len(self._classes or self._noisy.classes)
        if classification and any(site.members for site in sites.values()):
            self._scored_classes = len(classification.labels)  # a total has no histogram of a class that it lacks
        self._reported = {name for site in sites.values() for name in site.metrics}

    def scores(self) -> list[Score]:
        """Return the scores of all sites together and of each single site, including derived and calibration scores."""
        found = self._scores("", list(self._sites.values()))
        for name, site in self._sites.items():
            found += self._scores(name, [site])
        by_presence = presence_scores(self._split, self._sites, self._regions)
        found = [*with_derived(found, self._decision_rule), *self._calibration_scores(), *by_presence]
        return [*found, *UnmixedScores(found, self._regions).scores()]

    def heterogeneity(self) -> list[Heterogeneity]:
        """Return how much each class's AUC, and each mean, differs between the sites."""
        found = {(AUC, self._label(name)): heterogeneity.of_aucs(each) for name, each in self._classes.items()}
        for name in sorted(self._reported - {AUC, ACCURACY} if self._decision_rule else self._reported):
            if not self._has_overall_figure(name):
                continue
            parts = [part for part in self._sites.values() if part.has_score(name)]
            moments = [part.summaries.moments.get(name, Moments()) for part in parts]
            if all(map(_is_usable, moments)) and self._is_comparable(name, parts):
                found.setdefault(split_name(name, self._regions), heterogeneity.of_means(moments))
        for metric, region, by_site in sums_where_present(self._sites, self._regions):
            found[metric, region] = heterogeneity.of_means(filter(_is_usable, by_site))
        return [
            Heterogeneity(split=self._split, metric=metric, label=label, i_squared=each.i_squared, **asdict(each))
            for (metric, label), each in found.items()
            if each and each.q <= LARGEST
        ]

    def _has_overall_figure(self, name: str) -> bool:
        return has_overall_figure(name, self._sites, self._regions)

    def _is_comparable(self, name: str, sites: Sequence[SiteEvaluation]) -> bool:
        """Return whether a metric can be compared between sites. A mean over different sets of regions cannot."""
        _, label = split_name(name, self._regions)
        scored = {frozenset(each for each in self._regions if site.has_mean(f"dice_{each}")) for site in sites}
        return bool(label) or len(scored - {frozenset()}) <= 1

    def curves(self) -> list[RocCurve]:
        """Return the pooled ROC curve of each class that has one."""
        curves = {name: roc.roc_curve(histograms) for name, histograms in self._classes.items()}
        curves |= {name: noisy.roc_curve(sums) for name, sums in self._noisy.classes.items()}
        return [
            RocCurve(
                split=self._split,
                label=self._label(name),
                points=tuple((each.threshold, each.sensitivity, each.specificity) for each in points),
                error_bound=None if self._noisy else curve_error(self._classes[name], [p.threshold for p in points]),
            )
            for name, points in curves.items()
            if points
        ]

    def calibration(self) -> list[CalibrationCurve]:
        """Return the pooled calibration curve of each class that has enough cases."""
        return [
            CalibrationCurve(
                split=self._split,
                label=self._label(name),
                points=tuple((each.predicted, each.observed, each.cases) for each in points),
                details=tuple((each.low, each.high, each.below, each.error_bound) for each in points),
            )
            for name, histograms in self._classes.items()
            if (points := calibration_curve(histograms))
        ]

    def mistakes(self) -> list[MistakenCases]:
        """Return the cells that the sites released of their confusion matrices."""
        return [
            MistakenCases(split=self._split, site=site, label=label, called=each.called, cases=each.cases)
            for site, part in self._sites.items()
            for label, histogram in part.summaries.histograms.items()
            for each in histogram.mistakes
        ]

    def _calibration_scores(self) -> Iterator[Score]:
        for name, histograms in self._classes.items():
            cases = sum(each.positive.cases + each.negative.cases for each in histograms)
            for metric in (CALIBRATION_INTERCEPT, CALIBRATION_SLOPE):
                found = calibration_coefficient(histograms, is_slope=metric == CALIBRATION_SLOPE)
                if found and metric not in self._reported:
                    fields = {"cases": cases, "binning_error": found.binning_error, **asdict(found.estimate)}
                    yield self._score("", metric, self._label(name), statistic="pooled", **fields)

    def _scores(self, site: str, parts: Sequence[SiteEvaluation]) -> list[Score]:
        if self._noisy:
            return self._noisy_scores(site, parts)
        found = list(self._classification(site, parts))
        names = {name for part in parts for name in part.scored}
        if not site:
            names = set(filter(self._has_overall_figure, names))
        names -= {score.metric for score in found}
        if not all(self._has_counted_at_thresholds(part) for part in parts if ACCURACY in part.metrics):
            names.discard(ACCURACY)
        found += [self._mean(site, name, parts) for name in sorted(names)]
        gained = {name for part in parts for name, moments in part.summaries.gains.items() if _is_usable(moments)}
        if not site:
            gained = {name for name in gained if has_overall_gain(name, self._sites, self._regions)}
        if self._thresholds:
            gained.discard(ACCURACY)  # a site may have compared it at a probability of 0.5
        return found + [self._gain(site, name, parts) for name in sorted(gained)]

    def _has_counted_at_thresholds(self, part: SiteEvaluation) -> bool:
        histograms = part.summaries.histograms
        return all(histograms.get(name, Histogram()).threshold == each for name, each in self._thresholds.items())

    def _noisy_scores(self, site: str, parts: Sequence[SiteEvaluation]) -> list[Score]:
        summary = noisy.pooled(part.summaries.noisy for part in parts)

        def scored(metric: str, label: str, score: noisy.NoisyScore, **fields: Any) -> Score:
            fields |= {"patients": score.patients, "cases": None, "has_noise": True}
            return self._score(site, metric, label, **asdict(score.estimate), **fields)

        of_classes = []
        for name, sums in summary.classes.items():
            if auc := noisy.auc_score(sums):
                error = noisy.binning_error(sums)
                of_classes.append(scored(AUC, self._label(name), auc, statistic="pooled", binning_error=error))
            if (threshold := self._thresholds.get(name)) is not None:
                errors = noisy.interpolation_errors(sums, threshold)
                of_classes += [
                    scored(metric, self._label(name), share, statistic="pooled", error_bound=errors.get(metric) or None)
                    for metric, share in noisy.decision_scores(sums, threshold).items()
                ]
        found = list(self._with_means_of_classes(of_classes))
        for name, sums in summary.means.items():
            if mean := noisy.mean_score(sums):
                lacking = tuple(each for each, part in self._sites.items() if name not in part.summaries.noisy.means)
                found.append(scored(*split_name(name, self._regions), mean, mean_without=() if site else lacking))
        return found

    def _mean(self, site: str, name: str, parts: Sequence[SiteEvaluation]) -> Score:
        metric, label = split_name(name, self._regions)
        lacking = () if site else tuple(each for each, part in self._sites.items() if not part.has_score(name))
        scored = partial(self._score, site, label=label, mean_without=lacking)
        parts = [part for part in parts if part.has_score(name)]
        if self._regions and clinical_measure(name) in OF_LESIONS:
            scored = partial(scored, lesion_definition=parts[0].summaries.lesion_definition or None)
        if any(name in part.summaries.rounded for part in parts):
            return scored(metric, **_with_rounded_sums(name, parts))
        moments = [part.summaries.moments.get(name, Moments()) for part in parts]
        if all(_is_usable(each) for each in moments):
            total = sum(moments, Moments())
            return scored(metric, **_estimated(total, _limits(metric, total)))
        means = [part.metrics[name] for part in parts]
        value = mean_of_sites(means)
        is_counted = all(part.states_cases or part.metrics[name].count > 1 for part in parts)
        is_built_in = bool(self._regions)
        cases = sum(mean.count for mean in means) if is_counted or is_built_in else None
        if is_built_in and any(part.summaries.moments and name not in part.summaries.moments for part in parts):
            cases = None  # minCases has padded that site's count
        if len(parts) == 1:
            return scored(metric, value=value, cases=cases)
        return scored(name_of_mean(metric), statistic="mean of sites", value=value, cases=cases)

    def _gain(self, site: str, name: str, parts: Sequence[SiteEvaluation]) -> Score:
        metric, label = split_name(name, self._regions)
        gains = [gain for part in parts if _is_usable(gain := part.summaries.gains.get(name, Moments()))]
        if metric == AUC and (len(gains) > 1 or any(part.members for part in parts)):
            metric += OF_SITES
        by_site = {each: part.summaries.gains.get(name, Moments()) for each, part in self._sites.items()}
        lacking = () if site else tuple(each for each, own in by_site.items() if not _is_usable(own))
        estimate = _estimated(sum(gains, Moments()), UNLIMITED)
        return self._score(site, metric, label, statistic="gain", mean_without=lacking, **estimate)

    def _classification(self, site: str, parts: Sequence[SiteEvaluation]) -> Iterator[Score]:
        of_classes: list[Score] = []
        for name, histograms in roc.per_class(part.summaries.histograms for part in parts).items():
            of_classes += self._auc(site, name, histograms)
            of_classes += self._decisions(site, name, histograms)
        return self._with_means_of_classes(of_classes)

    def _with_means_of_classes(self, of_classes: Sequence[Score]) -> Iterator[Score]:
        by_metric: dict[str, list[Score]] = {}
        for score in of_classes:
            by_metric.setdefault(score.metric, []).append(score)
        for scores in by_metric.values():
            if self._has_several_classes:
                yield mean_of_classes(scores, has_exclusive_classes(of_classes, scores[0].site))
            yield from scores

    def _auc(self, site: str, name: str, histograms: Sequence[Histogram]) -> Iterator[Score]:
        if auc := roc.auc_interval(histograms):
            # No number of patients: one can have positive and negative cases.
            cases = sum(each.positive.cases + each.negative.cases for each in histograms)
            fields = {"cases": cases, "binning_error": roc.binning_error(histograms), **asdict(auc)}
            yield self._score(site, AUC, self._label(name), statistic="pooled", **fields)

    def _decisions(self, site: str, name: str, histograms: Sequence[Histogram]) -> Iterator[Score]:
        """Yield a class's sensitivity and specificity under the final model's decision rule.

        Nothing is yielded if a site has counted its predictions by a different rule, so that the counts cannot be
        pooled.
        """
        released = [each for each in histograms if each != Histogram()]
        if name in self._beside_other_targets and not all(each.is_most_probable for each in released):
            return
        errors = (0, 0)
        if (threshold := self._thresholds.get(name)) is not None:
            errors = decision_errors(released, threshold)
            released = [at_threshold(each, threshold) for each in released]
        sides = ([each.positive for each in released], [each.negative for each in released])
        for metric, groups, error in zip((SENSITIVITY, SPECIFICITY), sides, errors, strict=True):
            if share := roc.share_correct(groups):
                cases = sum(group.cases for group in groups)
                yield self._score(
                    site,
                    POOLED + metric if metric in self._reported else metric,
                    self._label(name),
                    statistic="pooled",
                    patients=sum(group.patients for group in groups),
                    cases=cases,
                    error_bound=error / cases or None,
                    **asdict(share),
                )

    @property
    def _has_several_classes(self) -> bool:
        return self._scored_classes > 1

    def _label(self, name: str) -> str:
        return name if self._has_several_classes else ""

    def _score(self, site: str, metric: str, label: str, **fields: Any) -> Score:
        if (fields["cases"] or 0) >= 2**64:  # trainers choose their counts
            fields["cases"] = None
        return Score(split=self._split, site=site, metric=metric, label=label, **fields)


def _with_rounded_sums(name: str, parts: Sequence[SiteEvaluation]) -> dict[str, Any]:
    """Return the fields of a mean for which some sites sent a rounded sum. It has an error bound, but no interval."""
    means: list[float] = []
    errors: list[float] = []
    patients: list[int] = []
    cases = 0
    for part in parts:
        rounded = part.summaries.rounded.get(name)
        sums = rounded or part.summaries.moments.get(name, Moments())
        if sums.patients and abs(sums.sum) <= LARGEST:
            means.append(sums.sum / sums.patients)
        else:
            means.append(part.metrics[name].sum / part.metrics[name].count)
        errors.append(rounded.largest_error / rounded.patients if rounded else 0.0)
        patients.append(sums.patients)
        cases += sums.cases
    if not all(patients):
        # A site has not released its number of patients.
        return {"statistic": "mean of sites", "value": fmean(means), "error_bound": fmean(errors), "cases": None}
    error = fmean(errors, patients)
    return {"value": fmean(means, patients), "error_bound": error, "patients": sum(patients), "cases": cases}


def _is_usable(moments: Moments) -> bool:
    return moments.patients > 0 and moments.squares <= LARGEST


def _limits(metric: str, moments: Moments) -> tuple[float, float]:
    known = known_metric(metric)
    if known and known.limits:
        return known.limits
    is_binary = moments.sum == moments.squares == moments.cubes
    return (0.0, 1.0) if is_binary else UNLIMITED


def _estimated(moments: Moments, limits: tuple[float, float]) -> dict[str, Any]:
    return asdict(mean_interval(moments, limits)) | {"patients": moments.patients, "cases": moments.cases}
