"""Give the overlap and distances of the cases that have a region, and the false-positive rate of the others.

A site without `minCases` sends their sums. Where those sums are missing, the figures are derived from the counts of the
scores that it sends anyway. A figure that does not follow from these exactly is unknown.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any

from fedward_cli.records.files import LARGEST
from fedward_cli.records.overall_figures import has_overall_figure
from fedward_cli.records.scores import ANY_LABEL, Score, Split
from fedward_cli.records.site_evaluation import SiteEvaluation
from fedward_protocol.scores.clinical import FALSE_LESIONS, LESION_SENSITIVITY, SENSITIVITY, VOLUME_ERROR
from fedward_protocol.scores.estimates.means import Moments, mean_interval
from fedward_protocol.scores.presence import (
    ALL_REGIONS,
    BY_PRESENCE,
    DICE_PRESENT,
    FALSE_ALARMS,
    FOUND_HD95,
    GAIN,
    HEALTHY_MARKED,
    MISSED,
    PAIRED,
    WHERE_PRESENT,
    has_scores_by_presence,
    is_healthy,
    name_of,
)
from fedward_protocol.scores.region_metrics import TOO_LARGE

MEASURE_OF = {DICE_PRESENT: "dice", FALSE_ALARMS: "dice"} | {name: measure for measure, name in WHERE_PRESENT.items()}
MEASURE_OF |= {FOUND_HD95: "hd95", MISSED: "hd95"}
"""For each of these scores, the mixed one that a site sends in any case."""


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
    """Yield the scores that the sites' sums give, for all sites together and for each one."""

    def scores(by_site: Mapping[str, _Sums], metric: str, region: str, label: str) -> Iterator[Score]:
        unknown = tuple(name for name in sites if name not in by_site)
        if _may_leave_out(unknown, sites, name_of(MEASURE_OF[metric], region), regions):
            yield from _score(by_site.values(), metric, split=split, label=label, mean_without=unknown)
        for name, sums in by_site.items():
            yield from _score([sums], metric, split=split, site=name, label=label)

    for region in (ALL_REGIONS, *regions) if has_scores_by_presence(regions) else ():
        known = {name: _known_at(site, region, regions) | _distances(site, region) for name, site in sites.items()}
        for metric in MEASURE_OF:
            by_site = {name: own[metric] for name, own in known.items() if metric in own}
            yield from scores(by_site, metric, region, label=region)
    if len(regions) > 1:
        of_healthy = {name: sums for name, site in sites.items() if (sums := _of_healthy(site))}
        yield from scores(of_healthy, FALSE_ALARMS, ALL_REGIONS, label=ANY_LABEL)
    yield from _gains(split, sites)


def _of_healthy(site: SiteEvaluation) -> _Sums | None:
    """Return the false positives among a site's cases without any of several regions, if they are known."""
    sent = site.summaries.presence
    if HEALTHY_MARKED in sent:
        return _Sums(sent[HEALTHY_MARKED])
    # Release 0.13 counts each case that lacks some region. That is the same if all are healthy, or none lacks one.
    if sent and (is_healthy(sent) or FALSE_ALARMS not in sent):
        return _Sums(sent.get(FALSE_ALARMS, Moments()))
    return None


def _distances(site: SiteEvaluation, region: str) -> _Known:
    """Return the distances of the found regions with the number of missed ones, or neither."""
    sent = site.summaries.presence
    if missed := sent.get(name_of(MISSED, region)):
        found = sent.get(name_of(FOUND_HD95, region), Moments())
        return {FOUND_HD95: _Sums(found), MISSED: _Sums(missed, is_by_patient=False)}
    if name_of(FALSE_ALARMS, region) in sent and name_of(DICE_PRESENT, region) not in sent:
        return dict.fromkeys((FOUND_HD95, MISSED), _Sums(Moments()))  # no case has the region
    return {}


def sums_where_present(
    sites: Mapping[str, SiteEvaluation], regions: Sequence[str]
) -> Iterator[tuple[str, str, list[Moments]]]:
    """Yield each score of the drawn regions that can be compared between sites: its metric, region and sites' sums."""
    if not has_scores_by_presence(regions):
        return
    known = {
        region: [_known_at(site, region, regions) for site in sites.values()] for region in (ALL_REGIONS, *regions)
    }
    of_sites = zip(*(known[region] for region in regions), strict=True)
    drawn = {tuple(map(_has_positives, of_site)) for of_site in of_sites}
    if sum(map(any, drawn)) > 1:
        # Means over different regions differ even where the model is equally good.
        del known[ALL_REGIONS]
    for region, by_site in known.items():
        for metric in WHERE_PRESENT.values():
            yield metric, region, [own[metric].moments for own in by_site if metric in own]


def _has_positives(known: _Known) -> bool:
    return DICE_PRESENT in known and known[DICE_PRESENT].moments.cases > 0


def has_no_false_positive(site: SiteEvaluation, regions: Sequence[str]) -> bool:
    """Return whether a site's sums show that its mixed scores cover only drawn regions."""
    if not has_scores_by_presence(regions):
        return False
    scopes = (ALL_REGIONS,) if site.summaries.presence else regions
    return all(_is_unmarked(site, region, _sent_or_derived(site, region, regions)) for region in scopes)


def _gains(split: Split, sites: Mapping[str, SiteEvaluation]) -> Iterator[Score]:
    for paired in PAIRED:
        metric, label = (FALSE_ALARMS, ANY_LABEL) if paired == HEALTHY_MARKED else (paired, ALL_REGIONS)
        sent = {name: site.summaries.presence.get(GAIN + paired) for name, site in sites.items()}
        by_site = {name: sums for name, sums in sent.items() if sums and sums.patients and sums.squares <= LARGEST}
        lacking = tuple(name for name in sites if name not in by_site)
        # Only a site with such sums shows that it lacks a gain because none of its cases is in the score's group.
        is_whole = all(sites[name].summaries.presence or not sites[name].summaries.gains for name in lacking)
        if paired == HEALTHY_MARKED:
            is_whole &= all(
                paired in sites[name].summaries.presence or not sites[name].summaries.gains for name in lacking
            )
        groups = {"": sum(by_site.values(), Moments())} if by_site and is_whole else {}
        for site, sums in (groups | by_site).items():
            fields = {"patients": sums.patients, "cases": sums.cases, **asdict(mean_interval(sums, (-1.0, 1.0)))}
            without = () if site else tuple(name for name in lacking if not sites[name].summaries.presence)
            yield Score(
                split=split, site=site, metric=metric, label=label, statistic="gain", mean_without=without, **fields
            )


def _may_leave_out(
    unknown: Sequence[str], sites: Mapping[str, SiteEvaluation], mixed: str, regions: Sequence[str]
) -> bool:
    """Return whether a mean without these sites is unbiased, because only their labels or size have kept them out."""
    if not unknown:
        return True
    # A few false positives make a site withhold the counts that many, or none, would let leave.
    return not any(sites[name].has_score(mixed) for name in unknown) and has_overall_figure(mixed, sites, regions)


def _known_at(site: SiteEvaluation, region: str, regions: Sequence[str]) -> _Known:
    known = _sent_or_derived(site, region, regions)
    is_unmarked = _is_unmarked(site, region, known)
    for measure, metric in WHERE_PRESENT.items():
        if metric in known:
            continue
        mixed = site.summaries.moments.get(name_of(measure, region))
        if sent := site.summaries.presence.get(name_of(metric, region)):
            known[metric] = _Sums(sent)
        elif DICE_PRESENT in known and not known[DICE_PRESENT].moments.patients:
            known[metric] = _Sums(Moments())
        elif mixed and is_unmarked:
            known[metric] = _Sums(mixed)
        elif mixed and (remaining := _without_zeros(measure, mixed, site, region, known)):
            known[metric] = _Sums(remaining)
    return known


def _sent_or_derived(site: SiteEvaluation, region: str, regions: Sequence[str]) -> _Known:
    sent = site.summaries.presence
    if not any(name_of(metric, region) in sent for metric in BY_PRESENCE):
        return _derived(site, region, regions)
    return {metric: _Sums(sent.get(name_of(metric, region), Moments())) for metric in BY_PRESENCE}


def _is_unmarked(site: SiteEvaluation, region: str, known: _Known) -> bool:
    if FALSE_ALARMS in known:
        return not known[FALSE_ALARMS].moments.sum
    return DICE_PRESENT in known and known[DICE_PRESENT].moments == site.summaries.moments.get(name_of("dice", region))


def _without_zeros(measure: str, mixed: Moments, site: SiteEvaluation, region: str, known: _Known) -> Moments | None:
    """Return the sums of a share without its false positives, which add 0 if each patient has one case."""
    dice = site.summaries.moments.get(name_of("dice", region))
    if measure == "hd95" or site.summaries.presence or DICE_PRESENT not in known or dice is None:
        return None
    cases = mixed.cases - (dice.cases - known[DICE_PRESENT].moments.cases)
    if dice.cases != dice.patients or not _has_clinical_scores_of_all(site) or cases < max(mixed.sum, 1):
        return None
    return replace(mixed, patients=cases, cases=cases)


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


def _score(sites: Iterable[_Sums], metric: str, **fields: Any) -> Iterator[Score]:
    """Yield the score of these sites together, unless it has no case, or would mix patients with cases."""
    parts = [part for part in sites if part.moments.patients]
    if not parts:
        return
    total = sum((part.moments for part in parts), Moments())
    if total.squares > LARGEST or total.cases >= 2**64:  # trainers choose their sums
        return
    if all(part.is_by_patient for part in parts):
        estimate = mean_interval(total, (0.0, math.inf if MEASURE_OF[metric] == "hd95" else 1.0))
        yield Score(metric=metric, **fields, **asdict(estimate), patients=total.patients, cases=total.cases)
    elif total.patients == total.cases:
        # A patient's cases are alike, so an interval over cases would be too narrow.
        yield Score(metric=metric, **fields, statistic="pooled", value=total.mean, cases=total.cases)
