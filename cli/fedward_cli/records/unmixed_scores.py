"""Recognise the mixed scores of a segmentation that contain no false positive, from the counts of its other scores.

They are scores of the drawn regions too, and get that name as well. This needs no sums, so it also serves stored runs.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TypeVar

from fedward_cli.records.scores import Heterogeneity, Score, Split, SubgroupScore
from fedward_protocol.scores.clinical import FALSE_LESIONS, LESION_SENSITIVITY, SENSITIVITY, VOLUME_ERROR
from fedward_protocol.scores.presence import (
    ALL_REGIONS,
    DICE_PRESENT,
    FALSE_ALARMS,
    WHERE_PRESENT,
    has_scores_by_presence,
)
from fedward_protocol.scores.region_metrics import TOO_LARGE

_Row = TypeVar("_Row", SubgroupScore, Heterogeneity)


class UnmixedScores:
    """Gives the scores of a run their second name wherever no false positive is part of them."""

    def __init__(self, scores: Sequence[Score], regions: Sequence[str]) -> None:
        self._scores = scores if has_scores_by_presence(regions) else ()
        self._regions = regions
        self._means = {_key(score): score for score in self._scores if score.statistic != "gain"}
        self._sites = list(dict.fromkeys(score.site for score in self._scores if score.site))

    def scores(self) -> Iterator[Score]:
        """Yield the scores that are not yet among the given ones."""
        taken = {(*_key(score), score.statistic == "gain") for score in self._scores}
        for score in self._scores:
            if score.metric not in WHERE_PRESENT:
                continue
            renamed = score.model_copy(update={"metric": WHERE_PRESENT[score.metric]})
            is_gain = score.statistic == "gain"
            # The model that was trained alone may have false positives wherever a case lacks a region.
            is_unmixed = self._holds(score.split, score.site, score.label, has_no_negatives=is_gain)
            if is_unmixed and (*_key(renamed), is_gain) not in taken:
                yield renamed

    def renamed(self, rows: Sequence[_Row]) -> Iterator[_Row]:
        """Yield the subgroups' scores or the heterogeneities under their second name, unless `rows` has that name."""
        taken = {(row.split, row.metric, row.label) for row in rows}
        for row in rows:
            metric = WHERE_PRESENT.get(row.metric)
            if metric and (row.split, metric, row.label) not in taken and self._holds(row.split, "", row.label):
                yield row.model_copy(update={"metric": metric})

    def _holds(self, split: Split, site: str, label: str, *, has_no_negatives: bool = False) -> bool:
        if not site:
            if any(score.digits for score in self._scores if score.split == split):
                return False  # the members of a secure sum have no counts of their own
            sites = [name for name in self._sites if (split, name, "dice", label) in self._means]
            verdicts = [self._holds(split, name, label, has_no_negatives=has_no_negatives) for name in sites]
            return bool(sites) and all(verdicts)
        if rate := self._means.get((split, site, FALSE_ALARMS, label)):
            return rate.value == 0 and not has_no_negatives
        dice = self._means.get((split, site, "dice", label))
        if dice is None or not _is_counted(dice):
            return False
        if has_no_negatives:
            everyone = self._means.get((split, site, FALSE_LESIONS, label))
            if not (everyone and everyone.cases == dice.cases):
                return False
        if present := self._means.get((split, site, DICE_PRESENT, label)):
            return (present.value, present.cases) == (dice.value, dice.cases)
        if label == ALL_REGIONS and len(self._regions) > 1:
            scored = [region for region in self._regions if (split, site, "dice", region) in self._means]
            # A gateway releases this score of all regions only if it withholds the Dice of none.
            is_whole = len(scored) == len(self._regions) or (split, site, FALSE_LESIONS, label) in self._means
            verdicts = [self._holds(split, site, region, has_no_negatives=has_no_negatives) for region in scored]
            return bool(scored) and is_whole and all(verdicts)
        # These cover just the cases that have the region.
        names = [(measure, label) for measure in (SENSITIVITY, LESION_SENSITIVITY, VOLUME_ERROR)]
        names += [(TOO_LARGE, ALL_REGIONS)] if len(self._regions) == 1 else []
        positives = filter(None, (self._means.get((split, site, *name)) for name in names))
        return any(_is_counted(score) and score.cases == dice.cases for score in positives)


def _key(score: Score) -> tuple[Split, str, str, str]:
    return score.split, score.site, score.metric, score.label


def _is_counted(score: Score) -> bool:
    """Return whether a score has its true number of cases. Without a number of patients, that can be padded."""
    return bool(score.patients and score.cases)
