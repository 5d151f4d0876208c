"""Decide which clinical scores of a segmentation get no figure for all sites together.

A site may be missing from a mean because of its labels or its size. It must not be missing because of its results, or
the mean is biased. Gateways of version 0.9 withhold clinical scores by their values, and today's by counts that can
depend on the predictions. A gateway cannot state its reason, because that would describe a small group.
"""

from __future__ import annotations

from collections.abc import Mapping

from fedward_cli.records.site_evaluation import SiteEvaluation
from fedward_protocol.scores.clinical import (
    FALSE_LESIONS,
    OF_LESIONS,
    PRECISION,
    SENSITIVITY,
    clinical_measure,
    matching_dice,
)


def has_overall_figure(name: str, sites: Mapping[str, SiteEvaluation]) -> bool:
    """Return whether the sites that released a score of the built-in segmentation may be averaged."""
    return not selective_sites(name, sites) and not mixes_definitions(name, sites)


def selective_sites(name: str, sites: Mapping[str, SiteEvaluation]) -> list[str]:
    """Return the sites that may have withheld a score because of the model's results there."""
    measure = clinical_measure(name)
    if not measure:
        return []
    # An empty mean states that no case has the score.
    silent = {site: each for site, each in sites.items() if not (each.has_score(name) or name in each.metrics)}
    silent = {site: each for site, each in silent.items() if not _has_only_dice(each)}
    reporting = [each for each in sites.values() if each.has_score(name)]
    if measure in (PRECISION, FALSE_LESIONS) and any(_may_lack_label(each, name) for each in reporting):
        # At a site without the label, the number of patients with a false positive decides even about the Dice.
        return list(silent)
    # Elsewhere, the labels decide about the Dice, and the clinical scores stay with it.
    return [site for site, each in silent.items() if each.has_mean(matching_dice(name))]


def mixes_definitions(name: str, sites: Mapping[str, SiteEvaluation]) -> bool:
    """Return whether the sites have computed a score with different definitions of a lesion."""
    definitions = {each.summaries.lesion_definition for each in sites.values() if each.has_score(name)}
    return clinical_measure(name) in OF_LESIONS and len(definitions) > 1


def _has_only_dice(site: SiteEvaluation) -> bool:
    """Return whether a site reports neither distances nor clinical scores, as if only some slices are annotated."""
    has_others = any(name.startswith("hd95") or clinical_measure(name) for name in site.scored)
    return site.has_mean("dice") and not has_others


def _may_lack_label(site: SiteEvaluation, name: str) -> bool:
    dice = site.metrics.get(matching_dice(name))
    if dice is not None and dice.sum > 0:
        return False
    return not site.has_score(name.replace(clinical_measure(name), SENSITIVITY, 1))
