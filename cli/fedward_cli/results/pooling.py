"""Turn the sites' evaluations of one model into scores for each site and for all together."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, astuple, dataclass, field, replace
from statistics import fmean
from typing import Any

from fedward_cli.results.metrics import OF_SITES, Metrics, split_name
from fedward_cli.results.records import LARGEST
from fedward_cli.results.scores import CalibrationCurve, RocCurve, Score, Split
from fedward_protocol.plan.evaluation import AUC, name_of_mean
from fedward_protocol.scores.estimates import noisy, roc
from fedward_protocol.scores.estimates.histograms import Histogram
from fedward_protocol.scores.estimates.means import UNLIMITED, Moments, mean_interval
from fedward_protocol.scores.estimates.thresholds import at_threshold, calibration_curve
from fedward_protocol.scores.known_metrics import known_metric
from fedward_protocol.scores.overall import mean_of_sites
from fedward_protocol.scores.summaries import Summaries


@dataclass(frozen=True, slots=True)
class SiteEvaluation:
    """What a site released about one split. A program that states no number of cases sends its means as of one."""

    metrics: Metrics
    summaries: Summaries = field(default_factory=Summaries)
    states_cases: bool = False
    thresholds: Mapping[str, float] = field(default_factory=dict)

    def at(self, thresholds: Mapping[str, float]) -> SiteEvaluation:
        """Return this with sensitivity and specificity at the thresholds of some classes."""
        histograms = {
            name: at_threshold(each, thresholds[name]) if name in thresholds else each
            for name, each in self.summaries.histograms.items()
        }
        return replace(self, summaries=replace(self.summaries, histograms=histograms), thresholds=thresholds)


class Pool:
    """The evaluations of one split, by site. `regions` are those of the built-in task."""

    def __init__(self, split: Split, sites: Mapping[str, SiteEvaluation], regions: Sequence[str] = ()) -> None:
        self._split = split
        self._sites = sites
        self._regions = regions
        self._classes = roc.per_class(site.summaries.histograms for site in sites.values())
        self._noisy = noisy.pooled(site.summaries.noisy for site in sites.values())
        self._reported = {name for site in sites.values() for name in site.metrics}

    def scores(self) -> list[Score]:
        """Return the scores of all sites together, then those of each."""
        found = self._scores("", list(self._sites.values()))
        for name, site in self._sites.items():
            found += self._scores(name, [site])
        return found

    def curves(self) -> list[RocCurve]:
        """Return the pooled ROC curve of each class that has one."""
        curves = {name: roc.roc_curve(histograms) for name, histograms in self._classes.items()}
        curves |= {name: noisy.roc_curve(sums) for name, sums in self._noisy.classes.items()}
        return [
            RocCurve(
                split=self._split,
                label=self._label(name),
                points=tuple((each.threshold, each.sensitivity, each.specificity) for each in points),
            )
            for name, points in curves.items()
            if points
        ]

    def calibration(self) -> list[CalibrationCurve]:
        """Return the pooled calibration curve of each class that has enough cases."""
        return [
            CalibrationCurve(split=self._split, label=self._label(name), points=tuple(map(astuple, points)))
            for name, histograms in self._classes.items()
            if (points := calibration_curve(histograms))
        ]

    def _scores(self, site: str, parts: Sequence[SiteEvaluation]) -> list[Score]:
        if self._noisy:
            return self._noisy_scores(site, parts)
        found = list(self._classification(site, parts))
        names = {name for part in parts for name, mean in part.metrics.items() if mean.count}
        names -= {score.metric for score in found}
        found += [self._mean(site, name, parts) for name in sorted(names)]
        gained = {name for part in parts for name, moments in part.summaries.gains.items() if _is_usable(moments)}
        return found + [self._gain(site, name, parts) for name in sorted(gained)]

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
            if (threshold := parts[0].thresholds.get(name)) is not None:
                shares = noisy.decision_scores(sums, threshold).items()
                of_classes += [scored(metric, self._label(name), share, statistic="pooled") for metric, share in shares]
        means = {name: mean for name, sums in summary.means.items() if (mean := noisy.mean_score(sums))}
        found = [scored(*split_name(name, self._regions), mean) for name, mean in means.items()]
        return [*self._with_means_of_classes(of_classes), *found]

    def _mean(self, site: str, name: str, parts: Sequence[SiteEvaluation]) -> Score:
        metric, label = split_name(name, self._regions)
        parts = [part for part in parts if name in part.metrics and part.metrics[name].count]
        moments = [part.summaries.moments.get(name, Moments()) for part in parts]
        if all(_is_usable(each) for each in moments):
            total = sum(moments, Moments())
            return self._score(site, metric, label, **_estimated(total, _limits(metric, total)))
        means = [part.metrics[name] for part in parts]
        value = mean_of_sites(means)
        is_counted = all(part.states_cases or part.metrics[name].count > 1 for part in parts)
        is_built_in = bool(self._regions)
        cases = sum(mean.count for mean in means) if is_counted or is_built_in else None
        if len(parts) == 1:
            return self._score(site, metric, label, value=value, cases=cases)
        return self._score(site, name_of_mean(metric), label, statistic="mean of sites", value=value, cases=cases)

    def _gain(self, site: str, name: str, parts: Sequence[SiteEvaluation]) -> Score:
        metric, label = split_name(name, self._regions)
        gains = [gain for part in parts if _is_usable(gain := part.summaries.gains.get(name, Moments()))]
        if metric == AUC and len(gains) > 1:
            metric += OF_SITES
        return self._score(site, metric, label, statistic="gain", **_estimated(sum(gains, Moments()), UNLIMITED))

    def _classification(self, site: str, parts: Sequence[SiteEvaluation]) -> Iterator[Score]:
        of_classes: list[Score] = []
        for name, histograms in roc.per_class(part.summaries.histograms for part in parts).items():
            of_classes += self._of_class(site, self._label(name), histograms)
        return self._with_means_of_classes(of_classes)

    def _with_means_of_classes(self, of_classes: Sequence[Score]) -> Iterator[Score]:
        by_metric: dict[str, list[Score]] = {}
        for score in of_classes:
            by_metric.setdefault(score.metric, []).append(score)
        for scores in by_metric.values():
            if self._has_several_classes:
                yield _mean_of_classes(scores)
            yield from scores

    def _of_class(self, site: str, label: str, histograms: Sequence[Histogram]) -> Iterator[Score]:
        positives = [each.positive for each in histograms]
        negatives = [each.negative for each in histograms]
        if auc := roc.auc_interval(histograms):
            # No number of patients: one can have positive and negative cases.
            cases = sum(group.cases for group in positives + negatives)
            error = roc.binning_error(histograms)
            yield self._score(site, AUC, label, statistic="pooled", cases=cases, binning_error=error, **asdict(auc))
        for name, groups in (("sensitivity", positives), ("specificity", negatives)):
            if share := roc.share_correct(groups):
                yield self._score(
                    site,
                    f"pooled_{name}" if name in self._reported else name,  # the program's may use another threshold
                    label,
                    statistic="pooled",
                    patients=sum(group.patients for group in groups),
                    cases=sum(group.cases for group in groups),
                    **asdict(share),
                )

    @property
    def _has_several_classes(self) -> bool:
        return len(self._classes or self._noisy.classes) > 1

    def _label(self, name: str) -> str:
        return name if self._has_several_classes else ""

    def _score(self, site: str, metric: str, label: str, **fields: Any) -> Score:
        if (fields["cases"] or 0) >= 2**64:  # trainers choose their counts
            fields["cases"] = None
        return Score(split=self._split, site=site, metric=metric, label=label, **fields)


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


def _mean_of_classes(scores: Sequence[Score]) -> Score:
    """Average values and limits. Such an interval holds however the classes are correlated, which is unknown."""
    fields: dict[str, Any] = {"label": "", "statistic": "mean of classes", "patients": None}
    fields["cases"] = max(score.cases or 0 for score in scores) if scores[0].metric == AUC else None
    if scores[0].has_noise and scores[0].metric == AUC:
        fields |= {"cases": None, "patients": max(score.patients or 0 for score in scores)}
    for name in ("value", "low", "high", "binning_error"):
        values = [getattr(score, name) for score in scores]
        fields[name] = None if None in values else fmean(values)
    return scores[0].model_copy(update=fields)
