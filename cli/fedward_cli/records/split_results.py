"""Everything that `result.json` lists of the evaluations of one split."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from fedward_cli.records.combined_evaluation import CombinedEvaluation
from fedward_cli.records.derived import WITHIN_SITES, mean_of_classes
from fedward_cli.records.metrics import means
from fedward_cli.records.partial_scores import Coverage, decisions_of_total
from fedward_cli.records.result import Classification, SiteResult
from fedward_cli.records.scan_scores import ScanScores
from fedward_cli.records.scores import CalibrationCurve, Heterogeneity, MistakenCases, RocCurve, Score, Split
from fedward_cli.records.site_evaluation import TOTAL, SiteEvaluation
from fedward_protocol.datasets.traits import Trait
from fedward_protocol.plan.evaluation import AUC
from fedward_protocol.scores.estimates.histograms import Histogram
from fedward_protocol.scores.estimates.rounding import MAIN_DIGITS
from fedward_protocol.scores.overall import WITHHELD
from fedward_protocol.scores.presence import DICE_PRESENT, FALSE_ALARMS, name_of
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb


def part_of_test(site: SiteResult, test: pb.Evaluation, *, is_beside_total: bool = False) -> SiteEvaluation:
    """Return the test of a site that is in no total."""
    if test.is_summed:
        return SiteEvaluation({}, withholds_all=True, main_scores={site.name: tuple(test.main_scores)})
    may_withhold = site.may_withhold_in_test(test.metrics)
    part = SiteEvaluation(means(test.metrics), Summaries.read(test.summaries), may_withhold=may_withhold)
    has_cells = any(each != Histogram() for each in part.summaries.histograms.values())
    is_too_small = Trait.TEST_TOO_SMALL in site.traits and not (part.scored or has_cells or WITHHELD in test.metrics)
    if is_beside_total and is_too_small:
        # It has no test of minCases patients, whatever their diagnoses. Without a sum, a rare class can be the reason.
        return SiteEvaluation({})
    return replace(part, withholds_all=part.is_empty and (site.may_withhold or WITHHELD in test.metrics))


class SplitResults:
    """The figures of one split. A figure without a site's name lacks no site that has withheld it.

    Args:
        parts: The sites' evaluations. The total of a secure sum takes the place of its members.
        smallest: A segmentation's smallest sizes, as in `ScanScores`.
        has_patients: Whether all sites declare their patients.

    Attributes:
        scores: The overall scores and those of single sites, except for `of_scans`.
        of_scans: The same of a segmentation's answers for whole scans.
        partial: The scores of several sites together that other sites have withheld.
        decisions: The total's own sensitivities and specificities.
    """

    def __init__(
        self,
        split: Split,
        parts: Mapping[str, SiteEvaluation],
        regions: Sequence[str],
        rule: Classification | None,
        smallest: Mapping[str, float] | None,
        *,
        has_patients: bool,
    ) -> None:
        self.coverage = Coverage(parts, regions)
        self._has_total = TOTAL in parts
        self._combined = CombinedEvaluation(split, parts, regions, rule)
        self._scans = ScanScores(split, parts, smallest, has_patients=has_patients)
        found = self._combined.scores()
        if self._has_total:
            # The total does not show which of its cases are from the same site.
            found = [score for score in found if score.metric != WITHIN_SITES]
        self.decisions = decisions_of_total(found)
        self.scores, self.partial = self.coverage.divide(found)
        self.of_scans, partial_scans = self.coverage.divide(self._scans.scores())
        self.partial += partial_scans
        has_classes = rule is not None and len(rule.labels) > 1
        for part in parts.values():
            for site, sent in part.main_scores.items():
                own = list(_rounded_scores(split, site, sent, has_classes=has_classes))
                self.scores += [*own, *_unmixed_gains(own, part)]

    def heterogeneity(self) -> list[Heterogeneity]:
        """Return how the sites differ; nothing with a total, whose members' rounded scores have no exact variances."""
        return [] if self._has_total else self._combined.heterogeneity()

    def roc(self) -> list[RocCurve]:
        return [curve for curve in self._combined.curves() if self.coverage.has_class(curve.label)]

    def size_roc(self) -> list[RocCurve]:
        return [curve for curve in self._scans.curves() if self.coverage.has_scans(curve.label)]

    def calibration(self) -> list[CalibrationCurve]:
        return [curve for curve in self._combined.calibration() if self.coverage.has_class(curve.label)]

    def mistakes(self) -> list[MistakenCases]:
        """Return the released cells of the confusion matrices. Those of the total have no site."""
        cells = self._combined.mistakes()
        return [cell.model_copy(update={"site": ""}) if cell.site == TOTAL else cell for cell in cells]


def _unmixed_gains(own: Iterable[Score], total: SiteEvaluation) -> Iterator[Score]:
    """Yield a member's gains in the mixed Dice under their second name, if the total has no case without the region."""
    sums = total.summaries.presence
    for score in own:
        is_drawn = name_of(DICE_PRESENT, score.label) in sums and name_of(FALSE_ALARMS, score.label) not in sums
        if score.statistic == "gain" and is_drawn and not total.withheld:
            yield score.model_copy(update={"metric": DICE_PRESENT})


def _rounded_scores(split: Split, site: str, sent: Iterable[pb.MainScore], *, has_classes: bool) -> Iterator[Score]:
    """Yield a site's main scores, which have no sample sizes. With `has_classes`, several classes are scored."""
    aucs = []
    for each in sent:
        is_auc = each.metric == AUC and not each.is_gain
        score = Score(
            split=split,
            site=site,
            metric=each.metric,
            label=each.label if has_classes or not is_auc else "",
            statistic="gain" if each.is_gain else "pooled" if is_auc else "mean",
            value=each.value,
            low=each.low if each.HasField("low") else None,
            high=each.high if each.HasField("high") else None,
            digits=MAIN_DIGITS,
        )
        if is_auc and score.label:
            aucs.append(score)
        yield score
    if aucs:
        yield mean_of_classes(aucs)
