"""Lay out a strip plot of each held-out patient's Dice.

The values come from the trainers' own folders, which only a local run has. They are patient data, so the report shows
them only beside the example scans, and every copy that omits those omits the plot too.
"""

from __future__ import annotations

import math
import zlib
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import fmean, median

from fedward_cli.errors import InputError
from fedward_cli.records import SPLITS, Split
from fedward_cli.report.paired.cases import held_out_cases
from fedward_cli.report.wording import split_term
from fedward_cli.runs import Run
from fedward_protocol.scores.presence import (
    ALL_REGIONS,
    has_scores_by_presence,
    has_single_regions,
    labels_in_scope,
    mean_where_present,
)
from fedward_protocol.scores.region_metrics import TOO_LARGE


@dataclass(frozen=True, slots=True)
class Strip:
    """The Dice of each patient in one split at one site. The values are sorted, so their order identifies nobody."""

    site: str
    term: str
    values: Sequence[float]

    @property
    def median(self) -> float:
        return median(self.values)


def patient_strips(run: Run) -> list[Strip]:
    """Return a strip for each site's test patients, or for its validation patients if the run has no test."""
    result = run.result
    if not result.regions:
        return []
    try:
        cases = held_out_cases(run).values()
    except (OSError, InputError, ValueError, EOFError, zlib.error):
        # The rest of the report does not depend on the trainers' files.
        return []

    groups: dict[tuple[Split, str], dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    for case in cases:
        dice = case.values.get("dice", math.nan)
        if has_scores_by_presence(result.regions) and case.drawn:
            is_by_region = has_single_regions(case.values, result.regions)
            labels = labels_in_scope(case.drawn, ALL_REGIONS, is_by_region=is_by_region)
            dice = mean_where_present("dice", labels, case.values)
        elif not result.is_brats and math.isnan(case.values.get(TOO_LARGE, 0)):
            continue  # a run that has not recorded the drawn regions has this score just for the cases with one
        if not math.isnan(dice):
            groups[case.split, case.site][case.patient].append(dice)

    strips = []
    for split, site in sorted(groups, key=lambda key: SPLITS.index(key[0])):
        means = sorted(map(fmean, groups[split, site].values()))
        strips.append(Strip(site, split_term(split, result), means))
    return strips
