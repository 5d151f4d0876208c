"""The names of the metrics that the built-in segmentation reports. The hub needs them too, for planning."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from fedward_protocol.plan import MOST_METRICS, Plan, metric_name, needed_metrics
from fedward_protocol.scores.known_metrics import METRICS

MEASURES = tuple(each.name for each in sorted(METRICS, key=lambda each: each.region_rank) if each.region_rank)
"""The metrics that segmentation reports for each region, in order of priority.

If `evaluation.maxMetrics` is too low for all, the last ones are reported only as means over the regions.
"""
_ET_PRESENT = "dice_et_present"
"""`dice_et` without the cases that have no enhancing tumour."""

TOO_LARGE = "too_large"
"""The metric for the share of a case's regions whose prediction is more than twice as large as the true mask."""
TOO_MANY_PIECES = "too_many_pieces"
"""The share of a case's regions that are predicted in too many connected components.

The limit is `MOST_PIECES_RATIO` times the label's components, plus `SPARE_PIECES`. Fragments of a drawn structure do
not add to the count, and the components outside the label must hold `LEAST_STRAY_SHARE` of the predicted voxels.
"""
EXCESS = (TOO_LARGE, TOO_MANY_PIECES)
"""The metrics of oversized or scattered predictions.

They serve the warnings about a poor model, and are in no table.
"""
MOST_VOLUME_RATIO = 2
MOST_PIECES_RATIO = 3
SPARE_PIECES = 5
LEAST_STRAY_SHARE = 0.05

WAS_POOR = "was_poor"
"""The metric that is 1 if a case's mean Dice is below `POOR_DICE`, and otherwise 0."""
WAS_DOUBTED = "was_doubted"
"""The metric that is 1 if `fedward predict` would flag the case for its low confidence, and otherwise 0."""
WAS_POOR_AND_DOUBTED = "was_poor_and_doubted"
DOUBTS = (WAS_POOR, WAS_DOUBTED, WAS_POOR_AND_DOUBTED)
AUXILIARY = (*EXCESS, *DOUBTS)
"""The metrics from which the report makes sentences instead of tables."""
_WITHOUT = "without_"


def without_channel(channel: str, channels: Sequence[str] = ()) -> str:
    """Return the name of the metric for the mean Dice when `channel` is left out of the input, such as without_t1c.

    Metric names allow only ASCII. If two of the job's `channels` would get the same name, all are named by position.
    """
    are_distinct = len({metric_name(_WITHOUT + each) for each in channels}) == len(channels)
    return metric_name(_WITHOUT + channel) if are_distinct else f"{_WITHOUT}channel_{channels.index(channel)}"


def auxiliary_among(names: Collection[str]) -> set[str]:
    """Return those of `names` that the report turns into sentences instead of showing them in tables.

    They are the metrics of oversized, scattered, poor or doubted predictions, and the Dice with a channel left out.
    """
    return {name for name in names if name in AUXILIARY or name.startswith(_WITHOUT)}


def metric_names(regions: Sequence[str], most: int = MOST_METRICS, with_surface_dice: bool = False) -> list[str]:
    """Return the names of the metrics that a case can have, in a job that allows at most `most` metrics."""
    means = [metric for metric in MEASURES if with_surface_dice or metric != "surface_dice"]
    names = list(means)
    if "et" in regions and len(means) + 2 * len(regions) < needed_metrics(len(regions)):
        names.append(_ET_PRESENT)
    for metric in means:
        if len(names) + len(regions) <= most:
            names += [f"{metric}_{region}" for region in regions]
    return names


def of_regions(measure: str, plan: Plan) -> list[str]:
    """Return the per-region names of a metric: "dice" gives dice_liver and so on for each region in `data.regions`."""
    return [f"{measure}_{region}" for region in plan.data.regions or ()]


def regions_among(measure: str, names: Collection[str]) -> set[str]:
    """Return those of `names` of which `measure` is the mean, as "dice" is of dice_liver and dice_tumour."""
    return {name for name in names if name.startswith(f"{measure}_") and name != _ET_PRESENT}


def revealing_metrics(
    counts: Mapping[str, int],
    withheld: Collection[str],
    without_count: Collection[str],
    fixed: Collection[str] = (),
    with_small_remainder: Collection[str] = (),
) -> set[str]:
    """Return the metrics that a site must also withhold, because the hub could compute a withheld number from them.

    The choice never depends on the job's metric. Otherwise two jobs would release what neither may release alone.

    Args:
        counts: the number of cases behind each metric of an evaluation.
        withheld: the metrics that are withheld already, because they describe too few patients.
        without_count: the metrics that may leave only without their number of cases.
        fixed: the metrics that describe nobody, such as those of false positives only. Withholding one hides nothing.
        with_small_remainder: the means that describe too few patients once all their regions are subtracted.
    """
    found = set()
    if _ET_PRESENT in withheld:  # the other cases add only fixed values to these
        found |= {f"{measure}_et" for measure in MEASURES} & counts.keys()
    elif _ET_PRESENT in without_count and "dice_et" in counts:
        found.add(_ET_PRESENT)
    for measure in (each for each in MEASURES if each in counts):
        regions = regions_among(measure, counts)
        hidden = regions & {*withheld, *found}
        are_mixed = hidden == regions and len(regions) > 1
        if (hidden or measure in with_small_remainder) and not are_mixed:
            # The mean over all regions minus the other regions would be the hidden ones, or the small remainder.
            others = sorted(regions - hidden - set(fixed), key=lambda name: (counts[name], name))
            found.add(others[0] if others else measure)
        elif not hidden and len(regions) > 1 and (padded := regions.intersection(without_count)):
            # The mean over all regions weights each by its true count, which one division would give.
            # The mean Dice stays, because it selects the model by default.
            found.add(measure if measure != "dice" else _second_region(regions, padded, counts))
    if any(name in AUXILIARY or name.startswith("dice_") for name in (*withheld, *without_count)):
        # Their means are simple fractions, whose denominators show the numbers of cases and of a case's regions.
        found |= counts.keys() & AUXILIARY
    if "dice" in {*withheld, *found}:  # without a channel that the site lacks anyway, the Dice is the same
        found |= {name for name in counts if name.startswith(_WITHOUT)}
    return found


def _second_region(regions: set[str], padded: set[str], counts: Mapping[str, int]) -> str:
    """Choose a per-region metric to withhold so that the hub cannot compute a hidden number of cases.

    `padded` holds the metrics whose true number of cases must stay hidden. The result is the metric in `regions` with
    the fewest cases, other than the alphabetically first one in `padded`.
    """
    return min(regions - {min(padded)}, key=lambda name: (counts[name], name))
