"""Score the cases that have a region apart from those that lack it. Reports and comparisons share this rule.

A case's own Dice leaves out a region that is neither drawn nor predicted, and is 0 for one that is only predicted. Its
mean thus mixes misses with false positives, and depends on the prevalence. Here the ground truth decides instead: the
drawn regions get their overlap and distances, and the others count as marked or not. A score that includes the false
positives is called mixed.

With several regions, the false-positive rate of all regions covers each case that lacks one, even an ill one. That of
the healthy is the rate of their union, `ANY_FINDING`.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from statistics import fmean

from fedward_protocol.plan import MOST_REGIONS, is_metric_name
from fedward_protocol.scores.brats import NAMES, is_brats
from fedward_protocol.scores.clinical import PRECISION
from fedward_protocol.scores.estimates.means import Moments, difference_of_means, summarise
from fedward_protocol.scores.known_metrics import split_name
from fedward_protocol.scores.region_metrics import MEASURES
from fedward_protocol.scores.sized_regions import ANY_FINDING

DICE_PRESENT = "dice_present"
"""The Dice of the regions that a case's ground truth has."""
FALSE_ALARMS = "false_alarms"
"""The false-positive rate: 1 for a case if a region is predicted that its ground truth lacks, and otherwise 0."""
BY_PRESENCE = (DICE_PRESENT, FALSE_ALARMS)
WHERE_PRESENT = {measure: f"{measure}_present" for measure in (*MEASURES, PRECISION)}
"""For each measure to which a false positive adds the worst score, the name of its mean over the drawn regions."""
HEALTHY_MARKED = f"{FALSE_ALARMS}_{ANY_FINDING}"
"""Of several regions: 1 for a case without any if one is predicted, and otherwise 0."""
FOUND_HD95 = "found_hd95"
"""The HD95 of the regions that are drawn and predicted. That of all drawn regions has a penalty for each other one."""
MISSED = "missed"
"""1 for a drawn region of which nothing is predicted. Its sums count each region of each case, instead of patients."""
GAIN = "gain_"
"""The prefix of the sums that compare the final model with one that a site has trained alone."""
PAIRED = (*BY_PRESENCE, HEALTHY_MARKED)
"""The scores that are also given as gains, and for subgroups."""
ALL_REGIONS = ""
MOST_SUMS = len(BY_PRESENCE) * (MOST_REGIONS + 1)

Values = Mapping[str, float]
"""The scores of one case, by metric."""
Labels = Mapping[str, bool]
"""Whether a case's ground truth has each region that its site draws."""
Columns = Mapping[str, Sequence[float]]
"""Each case's score, by metric."""
Drawn = Mapping[str, Sequence[bool | None]]
"""By region, whether each case's ground truth has it; None if its site does not draw it."""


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
    if region == ALL_REGIONS:
        return labels
    return {region: labels[region]} if region in labels else {}


def mean_where_present(measure: str, labels: Labels, values: Values) -> float:
    """Return a case's mean score over its drawn regions; NaN if it has none."""
    scores = [values.get(name_of(measure, region), math.nan) for region, is_drawn in labels.items() if is_drawn]
    if measure == PRECISION:
        # A region that the model has missed has no precision.
        scores = [score for score in scores if not math.isnan(score)]
    return fmean(scores) if scores else math.nan


def false_positive(overlap: str, labels: Labels, values: Values) -> float:
    """Return 1 if a case's prediction has a region that its ground truth lacks, or else 0; NaN if it lacks none."""
    names = [name_of(overlap, region) for region, is_drawn in labels.items() if not is_drawn]
    return float(any(values.get(name) == 0 for name in names)) if names else math.nan


def has_scores_by_presence(regions: Sequence[str]) -> bool:
    """Return whether a job scores drawn and absent regions apart. BraTS scores every region of a case instead."""
    return bool(regions) and not is_brats(regions)


def presence_names(regions: Sequence[str]) -> list[str]:
    """Return the names of the sums that a site can send."""
    if not has_scores_by_presence(regions):
        return []
    scopes = (ALL_REGIONS, *regions)
    names = [name_of(metric, region) for region in scopes for metric in BY_PRESENCE]
    names += [GAIN + metric for metric in BY_PRESENCE]
    if len(regions) > 1:
        names += [HEALTHY_MARKED, GAIN + HEALTHY_MARKED]
    names += [FOUND_HD95, MISSED]
    others = [metric for metric in WHERE_PRESENT.values() if metric != DICE_PRESENT]
    names += [name_of(metric, region) for region in scopes for metric in others]
    names += [name_of(metric, region) for region in regions for metric in (FOUND_HD95, MISSED)]
    return [name for name in names if is_metric_name(name)][:MOST_SUMS]


def is_healthy(presence: Mapping[str, Moments]) -> bool:
    """Return whether a site's sums show that none of its cases has a region. Without sums, that is unknown."""
    return bool(presence) and DICE_PRESENT not in presence


def may_be_mixed(metric: str, reported: Collection[str]) -> bool:
    """Return whether false positives may be part of a built-in segmentation's metric, which is then called mixed.

    `reported` are the job's overall metrics, which include the false-positive rate if some case lacks a region.
    """
    if all(name_of("dice", region) in reported for region in NAMES):
        return False  # BraTS scores every region of every case
    if metric == DICE_PRESENT or (DICE_PRESENT in reported and FALSE_ALARMS not in reported):
        return False
    return any(metric == measure or metric.startswith(f"{measure}_") for measure in WHERE_PRESENT)


def columns_by_presence(
    values: Columns, drawn: Drawn, scopes: Sequence[str] = (ALL_REGIONS,)
) -> dict[str, list[float]]:
    """Return by name each case's scores of its drawn regions, and its false positive, for each region of `scopes`.

    A case has NaN for a score that does not cover it. The result is empty if a job has no such scores.
    """
    regions = list(drawn)
    if not has_scores_by_presence(regions):
        return {}
    cases = list(_cases(values, drawn))
    is_by_region = all(has_single_regions(scores, regions) for _, scores in cases)
    columns = {}
    for region in scopes if is_by_region else (ALL_REGIONS,):
        scoped = [(labels_in_scope(labels, region, is_by_region=is_by_region), scores) for labels, scores in cases]
        columns[name_of(FALSE_ALARMS, region)] = [false_positive("dice", *case) for case in scoped]
        for measure, metric in WHERE_PRESENT.items():
            columns[name_of(metric, region)] = [mean_where_present(measure, *case) for case in scoped]
    if len(regions) > 1:
        marks = zip(cases, columns[FALSE_ALARMS], strict=True)
        columns[HEALTHY_MARKED] = [math.nan if any(labels.values()) else mark for (labels, _), mark in marks]
    return columns


def summarise_by_presence(
    values: Columns, drawn: Drawn, patients: Sequence[str], predicted: Drawn | None = None
) -> dict[str, Moments]:
    """Return the sums of `presence_names`, for all regions together and for each one.

    `predicted` holds, by region, whether each case's prediction has it.
    """
    columns = columns_by_presence(values, drawn, (ALL_REGIONS, *drawn))
    sums = {name: summarise(column, patients) for name, column in columns.items()}
    if predicted:
        sums |= _distances(values, drawn, predicted, patients)
    found = {name: sums[name] for name in presence_names(list(drawn)) if name in sums and sums[name].patients}
    if found and HEALTHY_MARKED in sums:
        # Even if it is empty, or a site without healthy patients would look like one of release 0.13.
        found[HEALTHY_MARKED] = sums[HEALTHY_MARKED]
    return found


def _distances(values: Columns, drawn: Drawn, predicted: Drawn, patients: Sequence[str]) -> dict[str, Moments]:
    """Return the sums of `FOUND_HD95` and `MISSED`. A case without distances, as of undrawn slices, is in neither."""
    sums = {MISSED: Moments()}
    by_case: list[list[float]] = [[] for _ in patients]
    for region in drawn:
        distances = values.get(name_of("hd95", region), ())
        measured = [case for case, distance in enumerate(distances) if drawn[region][case] and not math.isnan(distance)]
        found = [case for case in measured if predicted[region][case]]
        for case in found:
            by_case[case].append(distances[case])
        sums[name_of(FOUND_HD95, region)] = summarise([distances[i] for i in found], [patients[i] for i in found])
        sums[name_of(MISSED, region)] = summarise(float(not predicted[region][case]) for case in measured)
        sums[MISSED] += sums[name_of(MISSED, region)]
    sums[FOUND_HD95] = summarise([fmean(own) if own else math.nan for own in by_case], patients)
    return sums


def gains_by_presence(federated: Columns, alone: Columns, drawn: Drawn, patients: Sequence[str]) -> dict[str, Moments]:
    """Return the sums of one model's Dice and false-positive rate minus another's, given both on the same cases."""
    own = columns_by_presence(federated, drawn)
    other = columns_by_presence(alone, drawn)
    found = {GAIN + name: difference_of_means(own[name], other[name], patients) for name in PAIRED if name in own}
    return {name: moments for name, moments in found.items() if moments.patients}


def _cases(values: Columns, drawn: Drawn) -> Iterator[tuple[Labels, Values]]:
    wanted = {name: column for name, column in values.items() if split_name(name, drawn)[0] in WHERE_PRESENT}
    for case, row in enumerate(zip(*drawn.values(), strict=True)):
        labels = {region: is_drawn for region, is_drawn in zip(drawn, row, strict=True) if is_drawn is not None}
        yield labels, {name: column[case] for name, column in wanted.items()}
