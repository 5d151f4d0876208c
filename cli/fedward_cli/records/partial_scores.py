"""Keep a figure that lacks the sites which withheld it apart from the overall figures.

A site may be missing from an overall figure because the figure does not apply to it, as if no case there has a label.
If it has withheld the figure instead, the others' figure describes only them. The sites with few ill patients are
missing most often, and their results can be quite different.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from fedward_cli.records.confusion import SENSITIVITY, SPECIFICITY
from fedward_cli.records.metrics import OF_SITES
from fedward_cli.records.overall_figures import has_only_dice, lacks_region
from fedward_cli.records.presence_scores import MEASURE_OF
from fedward_cli.records.scores import ANY_LABEL, PartialScore, Score
from fedward_cli.records.site_evaluation import TOTAL, SiteEvaluation, site_names
from fedward_protocol.scores.estimates.histograms import Histogram
from fedward_protocol.scores.marked_sizes import OF_PATIENTS, OF_SCANS
from fedward_protocol.scores.presence import name_of
from fedward_protocol.scores.sized_regions import ANY_FINDING


class Coverage:
    """Finds the parts of one split that have withheld a figure. A part is a site, or the total of a secure sum.

    `regions` are those of the built-in segmentation, and are empty for any other model.
    """

    def __init__(self, parts: Mapping[str, SiteEvaluation], regions: Sequence[str] = ()) -> None:
        self._parts = parts
        self._regions = regions
        self._classes = {name for part in parts.values() for name in part.summaries.histograms}
        self._has_noise = any(part.summaries.noisy for part in parts.values())

    def divide(self, scores: Iterable[Score]) -> tuple[list[Score], list[PartialScore]]:
        """Return the overall and the single sites' scores, and apart from them those of several sites but not all.

        The `scores` of the site `TOTAL` are those of the total alone. They stand in for a figure that cannot be pooled.
        """
        scores = list(scores)
        pooled = {_key(score) for score in scores if not score.site}
        whole = []
        partial = []
        for score in scores:
            if score.site == TOTAL:
                if _key(score) not in pooled:
                    partial.append(self._partial(score, [name for name in self._parts if name != TOTAL]))
            elif score.site:
                whole.append(score)
            elif withholding := self.withholding(score):
                partial.append(self._partial(score, withholding))
            else:
                without = site_names(self._parts, score.mean_without)
                whole.append(score.model_copy(update={"mean_without": without}))
        # The figure of a single site is among that site's scores, unless the noise hides it there.
        return whole, [score for score in partial if len(score.sites) > (0 if self._has_noise else 1)]

    def withholding(self, score: Score) -> list[str]:
        """Return the parts that a pooled score lacks because they have withheld it."""
        return [name for name, part in self._parts.items() if self._withholds(part, score)]

    def has_class(self, label: str) -> bool:
        """Return whether no part has withheld a class, or any class if `label` is empty."""
        return not any(self._withholds_class(part, label) for part in self._parts.values())

    def has_scans(self, region: str) -> bool:
        """Return whether no part has withheld a region's marked sizes."""
        return not any(self._withholds_scans(part, region) for part in self._parts.values())

    def withholding_mean(self, metric: str) -> list[str]:
        """Return the parts that have withheld the mean of this name, such as dice_liver."""
        return [name for name, part in self._parts.items() if self._withholds_mean(part, metric)]

    def _partial(self, score: Score, withholding: Sequence[str]) -> PartialScore:
        missing = {*withholding, *score.mean_without}
        sites = site_names(self._parts, [name for name in self._parts if name not in missing])
        fields = dict(score) | {"site": "", "mean_without": ()}
        return PartialScore(**fields, sites=sites, withheld_by=site_names(self._parts, withholding))

    def _withholds(self, part: SiteEvaluation, score: Score) -> bool:
        if self._regions and score.metric in (*OF_SCANS, *OF_PATIENTS):
            return self._withholds_scans(part, score.label)
        if score.statistic in ("pooled", "mean of classes", "within sites") and not self._regions:
            return self._withholds_class(part, score.label)
        metric = score.metric.removesuffix(OF_SITES)
        label = "" if score.label == ANY_LABEL else score.label
        name = name_of(MEASURE_OF.get(metric, metric) if self._regions else metric, label)
        if score.statistic == "gain" and part.may_withhold and part.has_mean(name) and part.summaries.gains:
            # A site without any gain has not trained alone.
            return name not in part.summaries.gains and name == name_of(metric, label)
        if name_of(metric, label) in part.summaries.presence:
            return False
        return self._withholds_mean(part, name)

    def _withholds_class(self, part: SiteEvaluation, label: str) -> bool:
        if part.is_empty or self._has_noise:
            return part.withholds_all
        released = {name for name in self._classes if any(_has_class(each, name) for each in self._parts.values())}
        wanted = {label} if label else released
        own = part.summaries.histograms
        if not (own or part.members):
            return bool(wanted)  # its policy lets no histogram leave
        # A site that does not label a target has no histogram of it, and not an empty one.
        return any(own.get(name) == Histogram() or name in part.withheld for name in wanted)

    def _withholds_scans(self, part: SiteEvaluation, label: str) -> bool:
        region = ANY_FINDING if label == ANY_LABEL else label
        if part.is_empty:
            return part.withholds_all
        if region in part.summaries.marked_sizes:
            return False
        if part.members:
            return region in part.withheld
        return part.may_withhold and not has_only_dice(part)

    def _withholds_mean(self, part: SiteEvaluation, name: str) -> bool:
        if part.is_empty or self._has_noise:
            return part.withholds_all
        # An empty mean states that no case has the score.
        if part.has_score(name) or name in part.metrics:
            return False
        if part.members:
            return name in part.withheld
        return part.may_withhold and not (self._regions and self._has_no_such_case(part, name))

    def _has_no_such_case(self, site: SiteEvaluation, name: str) -> bool:
        """Return whether a segmentation's other scores show that a site has nothing to withhold."""
        if site.is_healthy or (has_only_dice(site) and not name.startswith("dice")):
            return True
        region = max((each for each in self._regions if name.endswith(f"_{each}")), key=len, default="")
        return bool(region) and lacks_region(site, region, self._regions)


def decisions_of_total(scores: Iterable[Score]) -> tuple[Score, ...]:
    """Return the total's own sensitivity and specificity of each class, under no site's name."""
    own = (each for each in scores if each.site == TOTAL and each.statistic == "pooled")
    return tuple(each.model_copy(update={"site": ""}) for each in own if each.metric in (SENSITIVITY, SPECIFICITY))


def _has_class(part: SiteEvaluation, name: str) -> bool:
    return part.summaries.histograms.get(name, Histogram()) != Histogram()


def _key(score: Score) -> tuple[str, str, bool]:
    return score.metric.removesuffix(OF_SITES), score.label, score.statistic == "gain"
