"""Decide which scores get no figure for all sites together.

A site may be missing from a mean because of its labels or its size. It must not be missing because of its results, or
the mean is biased. But under `minCases`, some groups depend on the predictions: the patients with a false positive in a
region, and those whose score from a program is neither 0 nor 1. A gateway cannot state why it withholds a score,
because that would describe a small group. So there is an overall figure only if the results cannot be the reason.

`regions` are those of the built-in segmentation, and are empty for any other model.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from statistics import fmean

from fedward_cli.records.site_evaluation import SiteEvaluation
from fedward_protocol.plan.evaluation import AUC
from fedward_protocol.scores.brats import is_brats
from fedward_protocol.scores.clinical import (
    FALSE_LESIONS,
    OF_LESIONS,
    PRECISION,
    SENSITIVITY,
    clinical_measure,
    matching_dice,
)
from fedward_protocol.scores.estimates.means import Moments
from fedward_protocol.scores.known_metrics import split_name
from fedward_protocol.scores.region_metrics import AUXILIARY, MEASURES


def has_overall_figure(name: str, sites: Mapping[str, SiteEvaluation], regions: Sequence[str]) -> bool:
    """Return whether the sites that released a score may be averaged."""
    return not selective_sites(name, sites, regions) and not mixes_definitions(name, sites)


def has_overall_gain(name: str, sites: Mapping[str, SiteEvaluation], regions: Sequence[str]) -> bool:
    """Return whether the sites that released a gain over training alone may be averaged."""
    if not has_overall_figure(name, sites, regions):
        return False
    lacking = [each for each in sites.values() if each.may_withhold and name not in each.summaries.gains]
    if not regions:
        # The scores of the model that was trained alone decide too.
        return not (lacking and _is_scored_by_program(name, sites))
    # A score with a padded count has no gain. A site without any gain has not trained alone.
    return is_brats(regions) or not any(each.has_mean(name) and each.summaries.gains for each in lacking)


def may_select_subgroups(site: SiteEvaluation, regions: Sequence[str]) -> bool:
    """Return whether false positives can decide which subgroups of a segmentation a site releases.

    They change the weight of a case in the sums of the regions, which the hub could subtract from those of a subgroup.
    """
    return _may_select(site, regions) and len(regions) > 1 and not _has_same_regions_in_all_cases(site, regions)


def selective_sites(name: str, sites: Mapping[str, SiteEvaluation], regions: Sequence[str]) -> list[str]:
    """Return the sites that may have withheld a score because of the model's results there."""
    if any(each.summaries.noisy for each in sites.values()):
        return []
    # An empty mean states that no case has the score.
    silent = {site: each for site, each in sites.items() if not (each.has_score(name) or name in each.metrics)}
    if not regions:
        return [site for site, each in silent.items() if each.may_withhold and _is_scored_by_program(name, sites)]
    measure = clinical_measure(name)
    if not measure:
        return [site for site, each in silent.items() if _may_select_score(name, each, regions)]
    silent = {site: each for site, each in silent.items() if not has_only_dice(each)}
    reporting = [each for each in sites.values() if each.has_score(name)]
    if measure in (PRECISION, FALSE_LESIONS) and any(_may_lack_label(each, name) for each in reporting):
        # At a site without the label, the number of patients with a false positive may decide about all scores.
        return list(silent)
    return [site for site, each in silent.items() if _may_select_clinical_score(name, each, regions)]


def mixes_definitions(name: str, sites: Mapping[str, SiteEvaluation]) -> bool:
    """Return whether the sites have computed a score with different definitions of a lesion."""
    definitions = {each.summaries.lesion_definition for each in sites.values() if each.has_score(name)}
    return clinical_measure(name) in OF_LESIONS and len(definitions) > 1


def _is_scored_by_program(name: str, sites: Mapping[str, SiteEvaluation]) -> bool:
    """Return whether a score can be from `fedward.per_case`. The labels decide about those of a classifier."""
    for site in sites.values():
        has_pooled_auc = AUC in site.metrics and AUC not in site.summaries.moments
        if site.summaries.histograms or has_pooled_auc:
            return False
    return any(site.has_mean(name) and site.summaries.moments for site in sites.values())


def _may_select(site: SiteEvaluation, regions: Sequence[str]) -> bool:
    """Return whether a site applies `minCases` to numbers of patients that false positives can change."""
    if not site.may_withhold or site.summaries.noisy:
        return False
    if is_brats(regions):
        # Every case has a Dice for each of these regions.
        return False
    # A site without any Dice has too few labelled patients.
    return site.has_mean("dice") or any(site.has_mean(f"dice_{region}") for region in regions)


def _may_select_score(name: str, site: SiteEvaluation, regions: Sequence[str]) -> bool:
    """Return whether false positives can be why a site lacks a Dice, a distance or an auxiliary score."""
    if not _may_select(site, regions):
        return False
    measure, region = split_name(name, regions)
    if measure not in (*MEASURES, *AUXILIARY):
        # The Dice without a channel leaves with the Dice, if enough patients have that channel.
        return not site.has_mean("dice")
    if measure != "dice" and has_only_dice(site):
        return False
    return not (region and lacks_region(site, region, regions))


def _may_select_clinical_score(name: str, site: SiteEvaluation, regions: Sequence[str]) -> bool:
    dice = matching_dice(name)
    if site.has_mean(dice):
        return True
    if clinical_measure(name) == FALSE_LESIONS and site.may_withhold and site.scored:
        # A region has false positives, or none, even if nobody has its label.
        return True
    return _may_select_score(dice, site, regions)


def lacks_region(site: SiteEvaluation, region: str, regions: Sequence[str]) -> bool:
    """Return whether a site's other scores show that none of its cases has a Dice of this region."""
    if site.has_mean(f"dice_{region}"):
        return False
    # A gateway releases these scores of all regions only if it withholds the Dice of none.
    return any(map(site.has_score, OF_LESIONS)) or _has_same_regions_in_all_cases(site, regions)


def _has_same_regions_in_all_cases(site: SiteEvaluation, regions: Sequence[str]) -> bool:
    """Return whether every scored case has just the released regions, so that the site's Dice is their plain mean."""
    # Only moments have true counts. That of a mean can be padded.
    moments = site.summaries.moments
    released = [moments.get(f"dice_{region}", Moments()) for region in regions if site.has_mean(f"dice_{region}")]
    dice = moments.get("dice", Moments())
    if not dice.sum or {each.cases for each in released} != {dice.cases}:
        return False
    return math.isclose(dice.sum, fmean(each.sum for each in released))


def has_only_dice(site: SiteEvaluation) -> bool:
    """Return whether a site reports neither distances nor clinical scores, as if only some slices are annotated."""
    has_others = any(name.startswith("hd95") or clinical_measure(name) for name in site.scored)
    return site.has_mean("dice") and not has_others


def _may_lack_label(site: SiteEvaluation, name: str) -> bool:
    dice = site.metrics.get(matching_dice(name))
    if dice is not None and dice.sum > 0:
        return False
    return not site.has_score(name.replace(clinical_measure(name), SENSITIVITY, 1))
