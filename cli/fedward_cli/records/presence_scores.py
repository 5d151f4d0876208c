"""Give the Dice of the cases that have a region, and the false-positive rate of the others, for one split.

A site without `minCases` sends the sums of both. Where those sums are missing, both are derived
from the counts of the scores that it sends anyway. A figure that does not follow from these exactly is unknown.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any

from fedward_cli.records.files import LARGEST
from fedward_cli.records.overall_figures import has_overall_figure
from fedward_cli.records.scores import Score, Split
from fedward_cli.records.site_evaluation import SiteEvaluation
from fedward_protocol.scores.clinical import FALSE_LESIONS, LESION_SENSITIVITY, SENSITIVITY, VOLUME_ERROR
from fedward_protocol.scores.estimates.means import Moments, mean_interval
from fedward_protocol.scores.presence import (
    ALL_REGIONS,
    BY_PRESENCE,
    DICE_PRESENT,
    FALSE_ALARMS,
    name_of,
    presence_names,
)
from fedward_protocol.scores.region_metrics import TOO_LARGE


@dataclass(frozen=True, slots=True)
class _Sums:
    """The sums of one score. Unless `is_by_patient`, they count each case as a patient, and give no interval."""

    moments: Moments
    is_by_patient: bool = True


@dataclass(frozen=True, slots=True)
class _Group:
    """The size of a group of cases. Its number of patients can be unknown."""

    cases: int
    patients: int | None


_Known = dict[str, _Sums]
"""The known scores of one region at one site, by metric. Their sums are empty if no case is in the score's group."""


def presence_scores(split: Split, sites: Mapping[str, SiteEvaluation], regions: Sequence[str]) -> Iterator[Score]:
    """Yield both scores for all sites together and for each one, wherever some case is known to lack the region."""
    if not presence_names(regions):
        return
    for region in (ALL_REGIONS, *regions):
        known = {name: _known_at(site, region, regions) for name, site in sites.items()}
        if not any(_has_negatives(sites[name], own, region) for name, own in known.items()):
            continue
        for metric in BY_PRESENCE:
            by_site = {name: own[metric] for name, own in known.items() if metric in own}
            unknown = tuple(name for name in sites if name not in by_site)
            if _may_leave_out(unknown, sites, region, regions):
                yield from _score(by_site.values(), split=split, metric=metric, label=region, mean_without=unknown)
            for name, sums in by_site.items():
                yield from _score([sums], split=split, site=name, metric=metric, label=region)


def _may_leave_out(
    unknown: Sequence[str], sites: Mapping[str, SiteEvaluation], region: str, regions: Sequence[str]
) -> bool:
    """Return whether a mean without these sites is unbiased, because only their labels or size have kept them out."""
    if not unknown:
        return True
    # A few false positives make a site withhold the counts that many, or none, would let leave.
    dice = name_of("dice", region)
    return not any(sites[name].has_mean(dice) for name in unknown) and has_overall_figure(dice, sites, regions)


def _has_negatives(site: SiteEvaluation, known: _Known, region: str) -> bool:
    if FALSE_ALARMS in known:
        return known[FALSE_ALARMS].moments.cases > 0
    dice = site.summaries.moments.get(name_of("dice", region))
    return dice is not None and DICE_PRESENT in known and known[DICE_PRESENT].moments.cases < dice.cases


def _known_at(site: SiteEvaluation, region: str, regions: Sequence[str]) -> _Known:
    sent = site.summaries.presence
    if not any(name_of(metric, region) in sent for metric in BY_PRESENCE):
        return _derived(site, region, regions)
    return {metric: _Sums(sent.get(name_of(metric, region), Moments())) for metric in BY_PRESENCE}


def _derived(site: SiteEvaluation, region: str, regions: Sequence[str]) -> _Known:
    """Derive the scores from three counts: the cases with a Dice, those with the region, and all."""
    if region == ALL_REGIONS and len(regions) > 1:
        # A case's mean over several regions does not show which of them are false positives.
        return {}
    dice = site.summaries.moments.get(name_of("dice", region))
    positives = _positives(site, region, regions)
    if dice is None or positives is None or not 0 < positives.cases <= dice.cases:
        return {}
    known = {}
    marked = dice.cases - positives.cases
    if not marked:
        known[DICE_PRESENT] = _Sums(dice)
    elif dice.cases == dice.patients or not dice.sum:
        # A false positive adds 0 to each sum. Within a patient's several cases, it would lower that patient's mean.
        known[DICE_PRESENT] = _Sums(replace(dice, patients=positives.patients or 0, cases=positives.cases))
    everyone = _everyone(site, region, regions)
    if everyone and everyone.cases >= dice.cases:
        negatives = everyone.cases - positives.cases
        moments = Moments(negatives, negatives, marked, marked, marked)
        known[FALSE_ALARMS] = _Sums(moments, is_by_patient=everyone.patients == everyone.cases)
    return known


def _positives(site: SiteEvaluation, region: str, regions: Sequence[str]) -> _Group | None:
    """Return the cases whose ground truth has the region, from a score that covers just these."""
    names = [TOO_LARGE] if len(regions) == 1 else []
    if _has_clinical_scores_of_all(site):
        names += [name_of(measure, region) for measure in (SENSITIVITY, LESION_SENSITIVITY, VOLUME_ERROR)]
    return _first_group(site, names)


def _everyone(site: SiteEvaluation, region: str, regions: Sequence[str]) -> _Group | None:
    """Return all cases in which the region was scored, also those without it and without a prediction."""
    if _has_clinical_scores_of_all(site) and (group := _first_group(site, [name_of(FALSE_LESIONS, region)])):
        return group
    if site.cases and len(regions) == 1:
        return _Group(site.cases, None)
    return None


def _has_clinical_scores_of_all(site: SiteEvaluation) -> bool:
    """Return False if a case may have only a Dice, as one with undrawn slices does."""
    dice = site.metrics.get("dice")
    distance = site.metrics.get("hd95")
    return dice is not None and distance is not None and dice.count == distance.count


def _first_group(site: SiteEvaluation, names: Sequence[str]) -> _Group | None:
    for name in names:
        # Only these sums have true counts. That of a mean can be padded.
        if sums := site.summaries.moments.get(name) or site.summaries.rounded.get(name):
            return _Group(sums.cases, sums.patients)
    return None


def _score(sites: Iterable[_Sums], **fields: Any) -> Iterator[Score]:
    """Yield the score of these sites together, unless it has no case, or would mix patients with cases."""
    parts = [part for part in sites if part.moments.patients]
    if not parts:
        return
    total = sum((part.moments for part in parts), Moments())
    if total.squares > LARGEST or total.cases >= 2**64:  # trainers choose their sums
        return
    if all(part.is_by_patient for part in parts):
        yield Score(**fields, **asdict(mean_interval(total, (0.0, 1.0))), patients=total.patients, cases=total.cases)
    elif total.patients == total.cases:
        # A patient's cases are alike, so an interval over cases would be too narrow.
        yield Score(**fields, statistic="pooled", value=total.mean, cases=total.cases)
