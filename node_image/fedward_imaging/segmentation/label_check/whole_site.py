"""Summarise how well all masks of a site agree with the model, and find faults that they share.

Each patient counts once.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace
from statistics import fmean

from scipy.special import bdtr

from fedward_imaging.segmentation.label_check.comparison import MaskAgreement, Repair, Trial
from fedward_imaging.segmentation.label_check.single_case import FITS, is_clear
from fedward_protocol.label_check.evidence import FEWEST_PATIENTS, MOST_LOG_RATIO, Cause, Estimate, Evidence

_MIN_SHARE = 1 / 3
"""The smallest share of a site's patients that must have a fault for it to count as a fault of the whole site."""
_NOTICEABLE = 0.02
"""A trial correction of a mask that changes the Dice by less than this counts as neither helping nor harming."""
_SIGNIFICANCE = 0.001
_ODDS = 3
"""A trial correction of the masks must clearly help at least this many patients for each patient that it harms."""

Patient = Sequence[MaskAgreement]


def site_evidence(patients: Sequence[Patient], names: Sequence[str]) -> Evidence:
    """Summarise how well a site's masks agree with the model's predictions, and name a fault that many of them share.

    `patients` has the comparisons of each patient's cases, and `names` the names of the regions. The result is
    empty if too few patients have a structure.
    """
    patients = [scored for cases in patients if (scored := [each for each in cases if len(each.present)])]
    with_structure = [cases for cases in patients if any(case.drawn.any() for case in cases)]
    if len(with_structure) < FEWEST_PATIENTS:
        # Healthy patients have a Dice only with a false positive. It is always 0, and describes no mask.
        return Evidence()
    by_confidence = sorted(patients, key=lambda cases: -fmean(each.confidence[each.present].mean() for each in cases))
    agreements = [fmean(each.dice[each.present].mean() for each in cases) for cases in by_confidence]
    is_drawn = [any(each.drawn.any() for each in cases) for cases in by_confidence]
    third = len(agreements) // 3
    sizes = {name: _size(patients, region) for region, name in enumerate(names)}
    by_label = {name: _dice(patients, region) for region, name in enumerate(names) if len(names) > 1}
    evidence = Evidence(
        agreement=_mean_dice(agreements, sum(is_drawn)),
        confident_agreement=_mean_dice(agreements[:third], sum(is_drawn[:third])),
        by_label={name: each for name, each in by_label.items() if each is not None},
        sizes={region: each for region, each in sizes.items() if each is not None},
    )
    return _with_cause(evidence, with_structure, names)


def _dice(patients: Sequence[Patient], region: int) -> Estimate | None:
    scores = ([each.dice[region] for each in cases if not math.isnan(each.dice[region])] for cases in patients)
    drawn = sum(any(each.drawn[region] for each in cases) for cases in patients)
    return _mean_dice([fmean(own) for own in scores if own], drawn)


def _mean_dice(scores: Sequence[float], drawn: int) -> Estimate | None:
    """Return the mean of the patients' scores, of whom only the `drawn` ones with a label count towards `minCases`.

    The others are false positives with a Dice of 0. If there are only those, the mean is nobody's score, and all count.
    """
    estimate = Estimate.of(scores)
    return replace(estimate, patients=drawn) if estimate and drawn else estimate


def _size(patients: Sequence[Patient], region: int) -> Estimate | None:
    """Return the mean over patients of the log ratio of a region's drawn to its predicted size.

    Only cases in which mask and prediction overlap well count.
    """
    means = []
    for cases in patients:
        ratios = [each.drawn[region] / each.predicted[region] for each in cases if each.dice[region] >= FITS]
        if ratios:
            means.append(max(-MOST_LOG_RATIO, min(fmean(map(math.log, ratios)), MOST_LOG_RATIO)))
    return Estimate.of(means)


def _with_cause(evidence: Evidence, patients: Sequence[Patient], names: Sequence[str]) -> Evidence:
    """Add to `evidence` a fault that many patients' masks share, such as mirroring or skipped slices, if any.

    Skipped slices come first. Among other faults, the one whose correction gains the most Dice is chosen.
    """
    fewest = max(FEWEST_PATIENTS, _MIN_SHARE * len(patients))
    skipping = sum(any(each.skips_slices for each in cases) for cases in patients)
    if skipping >= fewest:
        return replace(evidence, cause=Cause.SKIPPED, cause_patients=skipping)
    most_gain = 0.0
    for repair in dict.fromkeys(repair for cases in patients for each in cases for repair in each.trials):
        if repair.cause is Cause.SWAPPED and not _is_mutual(patients, *repair.swapped):
            continue
        trials = [trial for cases in patients if (trial := _mean_trial(cases, repair))]
        helped = _helped(repair, trials)
        gain = sum(each.gain * each.regions for each in trials)
        if helped >= fewest and gain > most_gain:
            most_gain = gain
            swapped = tuple(names[region] for region in repair.swapped)
            evidence = replace(evidence, cause=repair.cause, cause_patients=helped, swapped=swapped)
    return evidence


def _is_mutual(patients: Sequence[Patient], first: int, second: int) -> bool:
    """Return whether the model takes each of two regions for the other, each in enough patients.

    A model that merely prefers one region confuses them in one direction. A swap then helps every patient who lacks
    that region, and a small site can have many of them by chance.
    """
    for drawn, other in ((first, second), (second, first)):
        readings = [{each.taken_for[drawn] for each in cases if drawn in each.taken_for} for cases in patients]
        confused = sum(other in own for own in readings)
        if confused < max(FEWEST_PATIENTS, _MIN_SHARE * sum(map(bool, readings))):
            return False
    return True


def _mean_trial(cases: Patient, repair: Repair) -> Trial | None:
    own = [each.trials[repair] for each in cases if repair in each.trials]
    if not own:
        return None
    return Trial(fmean(each.before for each in own), fmean(each.after for each in own), own[0].regions)


def _helped(repair: Repair, trials: Sequence[Trial]) -> int:
    """Return for how many patients a trial correction of the masks raises the Dice; 0 if chance could explain it.

    `trials` has one result for each patient. Small gains count if they pass a sign test; otherwise only large gains do.
    """
    better = sum(each.gain >= _NOTICEABLE and each.after >= FITS for each in trials)
    worse = sum(each.gain <= -_NOTICEABLE for each in trials)
    # A swap is tried only where it looks promising, so the signs of its gains prove nothing.
    if repair.cause is not Cause.SWAPPED and better and bdtr(worse, better + worse, 0.5) < _SIGNIFICANCE:
        return better
    clearly_better = sum(is_clear(repair, each) for each in trials)
    return clearly_better if clearly_better >= _ODDS * worse else 0
