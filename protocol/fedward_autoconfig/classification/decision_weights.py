"""Weigh each class in the decision, so that a rare one can be predicted although it is seldom the most probable.

The weights come from the numbers of cases in the sites' statistics, which the hub already has. They are part of the
plan, so validation, test and prediction all decide alike. `python -m bench heads` compares the rules.
"""

from __future__ import annotations

from collections.abc import Sequence

from fedward_autoconfig.classification.class_shares import class_counts
from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics
from fedward_autoconfig.spec.draft import Draft
from fedward_protocol.datasets.classes import class_name

EXPONENT = 1.0
"""The inverse share maximises the sum of the sensitivities, as the threshold of two classes does."""


def choose_decision_weights(draft: Draft, pool: CombinedStatistics) -> None:
    """Choose `data.decisionWeights` for the targets with more than two classes, if some of these are rare."""
    if draft.only_evaluates:
        return  # the probabilities reflect the classes of the job that trained the model
    if draft.has_noise:
        return  # everyone with the model sees the weights, and no noise covers the numbers behind them
    min_cases = max((each.min_cases for each in draft.site_sizes), default=0)
    chosen = {}
    for target in draft.get("data.targets"):
        cases = _estimated_cases(pool, target["name"], min_cases)
        weights = weights_for([cases.get(class_name(name), 0) for name in target["classes"]])
        if len(weights) > 2 and max(weights) > 1:
            chosen[target["name"]] = dict(zip(target["classes"], weights, strict=True))
    if chosen:
        reason = "rare classes count for more in the decision; set it to {} to predict the most probable class"
        draft.choose("data.decisionWeights", chosen, reason)


def _estimated_cases(pool: CombinedStatistics, target: str, min_cases: int) -> dict[str, float]:
    """Return the cases of all sites for each class that any of them names.

    A site names no class with fewer than `min_cases` patients, and most of a rare class may be hidden that way. Such a
    class gets half of that limit, as far as the site has cases that its counts leave out.
    """
    counts = [class_counts(site, target) for site in pool.sites.values()]
    cases: dict[str, float] = {name: sum(own.get(name, 0) for own in counts) for named in counts for name in named}
    for site, own in zip(pool.sites.values(), counts, strict=True):
        found = site.target(target)
        uncounted = site.cases - sum(each.cases or 0 for each in found.classes) if found else site.cases
        half_of_limit = min_cases / 2 * site.cases / max(1, site.patients)
        unnamed = cases.keys() - own.keys()
        for name in unnamed:
            cases[name] += min(half_of_limit, max(0, uncounted) / len(unnamed))
    return cases


def weights_for(cases: Sequence[float], exponent: float = EXPONENT) -> list[float]:
    """Return each class's weight, given its number of cases. The most common class has the weight 1.

    A class with 0 cases was too small for any site to name, and counts like the rarest other one. The weights have one
    significant digit, so that the other hospitals and the model's recipients learn only rough shares.
    """
    known = [count for count in cases if count] or [1]
    return [float(f"{(max(known) / (count or min(known))) ** exponent:.1g}") for count in cases]
