"""Score the cases that have a region apart from those that lack it. Reports and comparisons share this rule.

A case's own Dice leaves out a region that is neither drawn nor predicted, and is 0 for one that is only predicted. Its
mean thus mixes misses with false positives, and depends on the prevalence. Here the ground truth decides instead: the
drawn regions get their Dice, and the others count as marked or not.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from statistics import fmean

from fedward_protocol.scores.brats import is_brats
from fedward_protocol.scores.estimates.means import Moments, summarise

DICE_PRESENT = "dice_present"
"""The Dice of the regions that a case's ground truth has."""
FALSE_ALARMS = "false_alarms"
"""The false-positive rate: 1 for a case if a region is predicted that its ground truth lacks, and otherwise 0."""
BY_PRESENCE = (DICE_PRESENT, FALSE_ALARMS)
ALL_REGIONS = ""

Values = Mapping[str, float]
"""The scores of one case, by metric."""
Labels = Mapping[str, bool]
"""Whether a case's ground truth has each region that its site draws."""


def name_of(measure: str, region: str) -> str:
    """Return the name of a region's score, such as dice_liver."""
    return f"{measure}_{region}" if region else measure


def has_single_regions(values: Values, regions: Sequence[str]) -> bool:
    """Return False if `evaluation.maxMetrics` has left room only for a case's mean over the regions."""
    has_score = not math.isnan(values.get("dice", math.nan))
    return not has_score or any(name_of("dice", region) in values for region in regions)


def labels_in_scope(labels: Labels, region: str, *, is_by_region: bool) -> Labels:
    """Return the labels that a score of one region, or of all, covers. Without scores by region they count as one."""
    if labels and not is_by_region:
        return {ALL_REGIONS: any(labels.values())}
    return {name: is_drawn for name, is_drawn in labels.items() if region in (ALL_REGIONS, name)}


def mean_where_present(measure: str, labels: Labels, values: Values) -> float:
    """Return a case's mean score over its drawn regions; NaN if it has none."""
    names = [name_of(measure, region) for region, is_drawn in labels.items() if is_drawn]
    return fmean(values.get(name, math.nan) for name in names) if names else math.nan


def false_positive(overlap: str, labels: Labels, values: Values) -> float:
    """Return 1 if a case's prediction has a region that its ground truth lacks, or else 0; NaN if it lacks none."""
    names = [name_of(overlap, region) for region, is_drawn in labels.items() if not is_drawn]
    return float(any(values.get(name) == 0 for name in names)) if names else math.nan


def presence_names(regions: Sequence[str]) -> list[str]:
    """Return the names of the sums that a site can send. BraTS has none, because it scores every region of a case."""
    if not regions or is_brats(regions):
        return []
    return [name_of(measure, region) for region in (ALL_REGIONS, *regions) for measure in BY_PRESENCE]


def is_healthy(presence: Mapping[str, Moments]) -> bool:
    """Return whether a site's sums show that none of its cases has a region. Without sums, that is unknown."""
    return bool(presence) and DICE_PRESENT not in presence


def summarise_by_presence(
    values: Mapping[str, Sequence[float]], drawn: Mapping[str, Sequence[bool | None]], patients: Sequence[str]
) -> dict[str, Moments]:
    """Return the sums of both scores by name, for all regions together and for each one.

    Args:
        values: each case's score, by metric.
        drawn: by region, whether each case's ground truth has it; None if its site does not draw it.
        patients: each case's patient.
    """
    regions = list(drawn)
    if not presence_names(regions):
        return {}
    cases = list(_cases(values, drawn, len(patients)))
    is_by_region = all(has_single_regions(scores, regions) for _, scores in cases)
    found = {}
    for region in (ALL_REGIONS, *regions) if is_by_region else (ALL_REGIONS,):
        dices = []
        false_positives = []
        for labels, scores in cases:
            scoped = labels_in_scope(labels, region, is_by_region=is_by_region)
            dices.append(mean_where_present("dice", scoped, scores))
            false_positives.append(false_positive("dice", scoped, scores))
        found[name_of(DICE_PRESENT, region)] = summarise(dices, patients)
        found[name_of(FALSE_ALARMS, region)] = summarise(false_positives, patients)
    return {name: moments for name, moments in found.items() if moments.patients}


def _cases(
    values: Mapping[str, Sequence[float]], drawn: Mapping[str, Sequence[bool | None]], count: int
) -> Iterator[tuple[Labels, Values]]:
    dices = {name: column for name, column in values.items() if name.startswith("dice")}
    for case in range(count):
        labels = {region: bool(column[case]) for region, column in drawn.items() if column[case] is not None}
        yield labels, {name: column[case] for name, column in dices.items()}
