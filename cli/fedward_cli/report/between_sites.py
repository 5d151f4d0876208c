"""Describe for the report how a model's scores differ between hospitals.

This includes a warning if the model's AUC may come from recognising the hospital that a case belongs to.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from fedward_cli.records import Result
from fedward_cli.records.confusion import Confusion
from fedward_cli.records.derived import WITHIN_SITES
from fedward_cli.report.presence import stored_name
from fedward_cli.report.scoreboard import SplitScores
from fedward_cli.report.wording import number, plural, unmixed
from fedward_protocol.findings import Finding
from fedward_protocol.plan.evaluation import AUC
from fedward_protocol.scores.estimates.means import FEWEST_PATIENTS

_NOTABLE_DIFFERENCE = 0.05
"""The margin by which the pooled AUC must exceed the AUC within sites to cause a warning."""
_TELLING_HOSPITAL = 0.6
"""The AUC that a case's hospital alone must reach as a predictor before a model is suspected of recognising it."""


def differences(split: SplitScores, result: Result) -> Iterator[str]:
    """Yield sentences on the range of the main score across sites, and on how much of that variation is chance."""
    if split.missing_own_scores:
        yield split.missing_own_scores
    metric, label = split.main
    if not label and not split.shared_classes and (lacking := split.labels_lacking()):
        # Means over different labels differ even where the model is equally good.
        shared = [each for each in split.labels if not any(each in own for own in lacking.values())]
        if not shared:
            return
        label = shared[0]
    metric = unmixed(metric)
    scores = [score for site in split.sites if (score := split.compared(site, metric, label))]
    if len(scores) < 2 or not split.ranks(metric, label):
        return
    lowest, *_, highest = sorted(scores, key=lambda score: score.value)
    yield (
        f"The hospitals' {split.compared_name(metric, label)} ranges from {number(lowest.value, lowest)} "
        f"({lowest.site}) to {number(highest.value, highest)} ({highest.site})."
    )
    labels = (split.shared_classes or split.labels) if scores[0].statistic == "mean of classes" else [label]
    found = [
        each
        for each in result.heterogeneity
        if (each.split, each.metric) == (split.split, stored_name(metric, result)) and each.label in labels
    ]
    if small := sum(score.patients is not None and score.patients < FEWEST_PATIENTS for score in scores):
        # A stored result may have counted such sites too.
        found = [each for each in found if each.sites <= len(scores) - small]
    if not found:
        yield "It is not known how much of this variation is due to chance."
        return
    most = max(found, key=lambda each: each.i_squared)
    which = f" for {split.label_name(most.label)}, the highest of the classes" if len(labels) > 1 else ""
    whose = "their variation"
    if most.sites < len(scores):
        whose = f"the variation between the {most.sites} hospitals with enough patients that is"
    yield (
        f"I², the share of {whose} beyond chance, is {100 * most.i_squared:.0f} %{which} (Cochran's Q {most.q:.1f}, "
        f"{plural(most.sites - 1, 'degree')} of freedom). With few hospitals or patients, this estimate of "
        "heterogeneity is rough, and a low value does not prove equal performance."
    )


def recognises_hospitals(split: SplitScores) -> Finding | None:
    """Return a warning if the pooled AUC may come from recognising hospitals that differ in prevalence.

    The warning names the class whose pooled AUC most exceeds its AUC within sites.
    """
    warnings: list[tuple[float, str, str]] = []
    for label in split.labels or [""]:
        pooled, within = split.pooled(AUC, label), split.pooled(WITHIN_SITES, label)
        if split.summed:
            warnings += _above_every_site(split, label)
            continue
        sites = [matrix for site in split.sites if (matrix := split.matrices.get((site, label)))]
        if not _have_enough_patients(sites):
            continue
        if pooled is None or (of_hospital := _auc_of_hospital(sites)) < _TELLING_HOSPITAL:
            continue
        start = f"The pooled {split.name(AUC, label)} ({split.term}) is {number(pooled.value, pooled)}"
        if within is None:
            finding = f"{start}, but no hospital has enough cases of both classes for its own AUC."
            advice = "Test at a hospital that has both."
        elif pooled.value - within.value >= _NOTABLE_DIFFERENCE:
            finding = f"{start}, but only {number(within.value, within)} among cases of the same hospital."
            advice = "Report the AUC within sites"
            advice += "." if split.term == "external" else ", and test at an external site."
        else:
            continue
        cause = (
            "The model may recognise the hospital instead of the finding: the prevalence differs so "
            f"much that the hospital alone gives an AUC of {'about ' if pooled.has_noise else ''}{of_hospital:.2f}."
        )
        warnings.append((pooled.value - (within.value if within else 0.5), f"{finding} {cause}", advice))
    if not warnings:
        return None
    _, message, remedy = max(warnings)
    return Finding(code="HospitalRecognised", message=message, remedy=remedy)


def _above_every_site(split: SplitScores, label: str) -> Iterator[tuple[float, str, str]]:
    """Yield a warning if a summed test's AUC exceeds that of every site. The sum hides the sites' prevalences."""
    pooled = split.pooled(AUC, label)
    own = [score for site in split.sites if (score := split.get(site, AUC, label))]
    if pooled is None or len(own) < 2:
        return
    best = max(own, key=lambda score: score.value)
    if pooled.value - best.value >= _NOTABLE_DIFFERENCE:
        message = (
            f"The pooled {split.name(AUC, label)} ({split.term}) is {number(pooled.value, pooled)}, but no hospital's "
            f"own is above {number(best.value, best)}. The model may recognise the hospital instead of the finding."
        )
        yield pooled.value - best.value, message, "Report the hospitals' AUCs, and test at an external site."


def _have_enough_patients(sites: Sequence[Confusion]) -> bool:
    """Return whether the sites together have enough positive and negative patients to compare their prevalences.

    One or two patients with a finding are often at the same hospital by chance.
    """
    positives = sum(site.sensitivity.patients or site.positives for site in sites if site.sensitivity)
    negatives = sum(site.specificity.patients or site.negatives for site in sites if site.specificity)
    return min(positives, negatives) >= FEWEST_PATIENTS


def _auc_of_hospital(sites: Sequence[Confusion]) -> float:
    """Return the AUC that a model would reach by recognising only the hospital that a case comes from.

    Such a model gives each case its site's share of positive cases as the score.
    """
    pairs = sum(site.positives for site in sites) * sum(site.negatives for site in sites)
    # Of two sites, this is how many more pairs are in the right order than in the wrong one; each pair of sites twice.
    excess = sum(abs(a.positives * b.negatives - b.positives * a.negatives) for a in sites for b in sites)
    return 0.5 + excess / 4 / pairs if pairs else 0.5
