"""Decide which cases and regions a compared score covers. They are the same for all runs, and follow from the labels.

The own Dice of two models covers different patients, because a false positive adds a Dice of 0. A comparison therefore
scores the drawn regions, and counts false positives apart, by the rule of `fedward_protocol.scores.presence`.

Some stored runs, and researchers' programs, have no record of the drawn regions. A region is then known to be
absent if one run has no Dice for it.
"""

from __future__ import annotations

import math
import re
from collections.abc import Mapping, Sequence

from fedward_cli.records import Result
from fedward_cli.report.paired.cases import CaseKey, ScoredCase
from fedward_protocol.scores.known_metrics import is_quality, split_name
from fedward_protocol.scores.presence import (
    ALL_REGIONS,
    WHERE_PRESENT,
    Labels,
    false_positive,
    has_single_regions,
    labels_in_scope,
    mean_where_present,
    name_of,
)
from fedward_protocol.scores.region_metrics import TOO_LARGE

ByRun = dict[CaseKey, list[float]]
"""Each run's value for each covered case."""

_OVERLAP = re.compile("dice|dsc|iou|jaccard", re.IGNORECASE)


class Coverage:
    """One metric of several runs on the same cases and regions.

    Args:
        metric: the name of the score.
        result: the result of any of the runs.
        cases: each run's scores of each case.

    Attributes:
        values: the scores.
        false_alarms: 1 if a run predicts any region and otherwise 0, for the cases that have none.
        unequal: the number of cases that are left out because only some runs have a score, for an unknown reason.
        unclear: the number of cases in which a score of 0 in every run may be a miss or a false positive.
    """

    def __init__(self, metric: str, result: Result, cases: Mapping[CaseKey, Sequence[ScoredCase]]) -> None:
        self.values: ByRun = {}
        self.false_alarms: ByRun = {}
        self.unequal = 0
        self.unclear = 0
        self._metric = metric
        self._measure, self._label = split_name(metric, result.regions) if result.regions else (metric, "")
        self._regions = result.regions
        self._overlap = "dice" if result.regions else metric
        self._has_sizes = bool(result.regions) and any(TOO_LARGE in runs[0].values for runs in cases.values())
        if result.regions:  # BraTS scores every region of every case
            has_false_alarms = self._measure in WHERE_PRESENT and not result.is_brats
        else:
            has_false_alarms = is_quality(metric) and bool(_OVERLAP.search(metric))
        for key, runs in cases.items():
            if has_false_alarms:
                self._add_regions(key, runs)
            else:
                self._add(key, [_value(case, metric) for case in runs])
        if not result.regions and not any(map(any, self.false_alarms.values())):
            self.false_alarms = {}  # the program may skip empty labels, whatever is predicted
        if not self.false_alarms and len(result.regions) < 2:
            self.unclear = 0

    def _add(self, key: CaseKey, values: list[float]) -> None:
        if not any(map(math.isnan, values)):
            self.values[key] = values
        elif not all(map(math.isnan, values)):
            self.unequal += 1

    def _add_regions(self, key: CaseKey, runs: Sequence[ScoredCase]) -> None:
        labels = self._recorded_labels(runs) or self._inferred_labels(runs)
        if any(labels.values()):
            self._add(key, [self._mean_over(labels, case) for case in runs])
        elif labels:
            self.false_alarms[key] = [false_positive(self._overlap, labels, case.values) for case in runs]

    def _recorded_labels(self, runs: Sequence[ScoredCase]) -> Labels:
        """Return whether a case's label has each region that its site draws; nothing if no run has recorded that."""
        labels = next((case.drawn for case in runs if case.drawn), {})
        is_by_region = all(has_single_regions(case.values, self._regions) for case in runs)
        return labels_in_scope(labels, self._label, is_by_region=is_by_region)

    def _inferred_labels(self, runs: Sequence[ScoredCase]) -> dict[str, bool]:
        if any(case.drawn for case in runs):
            return {}
        # A site has no column for a region that it does not draw.
        regions = [region for region in self._regions if any(name_of("dice", region) in case.values for case in runs)]
        regions = [self._label] if self._label else regions or [ALL_REGIONS]
        # The built-in task compares the sizes of prediction and label wherever something is drawn.
        if self._has_sizes and math.isnan(_value(runs[0], TOO_LARGE)):
            return dict.fromkeys(regions, False)
        scores = {region: [self._dice(case, region) for case in runs] for region in regions}
        if len(self._regions) > 1 or not self._has_sizes:
            self.unclear += any(set(own) == {0} for own in scores.values())
        return {region: set(own) == {0} or any(each > 0 for each in own) for region, own in scores.items()}

    def _mean_over(self, labels: Labels, case: ScoredCase) -> float:
        names = [name_of(self._measure, region) for region, is_drawn in labels.items() if is_drawn]
        if not any(name in case.values for name in names):
            return _value(case, self._metric)
        return mean_where_present(self._measure, labels, case.values)

    def _dice(self, case: ScoredCase, region: str) -> float:
        return _value(case, name_of(self._overlap, region))


def _value(case: ScoredCase, metric: str) -> float:
    return case.values.get(metric, math.nan)
