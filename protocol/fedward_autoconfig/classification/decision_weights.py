"""Weigh each class in the decision, so that a rare one can be predicted although it is seldom the most probable.

The weights come from the numbers of cases in the sites' statistics, which the hub already has. They are part of the
plan, so validation, test and prediction all decide alike. `python -m bench heads` compares the rules.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

from fedward_autoconfig.classification.class_counts import pooled_cases
from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics
from fedward_autoconfig.spec.draft import ConfigurationError, Draft

EXPONENT = 1.0
"""The inverse share maximises the sum of the sensitivities, as the threshold of two classes does."""
_WEIGHT_OF_RARE = 2
"""The weight from which a class is rare. A target without such a class gets no weights."""


def choose_decision_weights(draft: Draft, pool: CombinedStatistics) -> None:
    """Choose `data.decisionWeights` for the targets with more than two classes, if some of these are rare.

    Raises:
        ConfigurationError: no site counts the classes of such a target.
    """
    if draft.only_evaluates:
        return  # the probabilities reflect the classes of the job that trained the model
    if draft.has_noise:
        return  # everyone with the model sees the weights, and no noise covers the numbers behind them
    if draft.get("data.decisionWeights") is not None:
        return
    chosen = {}
    for target in draft.get("data.targets"):
        if len(target["classes"]) <= 2:
            continue
        if not any(site.target(target["name"]) for site in pool.sites.values()):
            raise ConfigurationError(
                f"no site's statistics count the classes of {target['name']}, so rare ones would hardly be predicted; "
                'list it under "targets" in the sites\' dataset.json, or set data.decisionWeights, to {} if the most '
                "probable class shall be predicted"
            )
        weights = weights_for(pooled_cases(draft, pool, target))
        if max(weights) >= _WEIGHT_OF_RARE:
            chosen[target["name"]] = dict(zip(target["classes"], weights, strict=True))
    if chosen:
        reason = "rare classes count for more in the decision; set it to {} to predict the most probable class"
        draft.choose("data.decisionWeights", chosen, reason)


def weights_for(cases: Sequence[float], exponent: float = EXPONENT) -> list[float]:
    """Return each class's weight, given its number of cases. The most common class has the weight 1.

    A class without cases counts like the rarest other one. The weights are powers of √2, so that the other hospitals
    and the model's recipients learn only rough shares, and a few cases more or less move a weight by one small step.
    """
    known = [count for count in cases if count] or [1]
    weights = []
    for count in cases:
        exact = (max(known) / (count or min(known))) ** exponent
        steps = round(2 * math.log2(exact))
        weights.append(float(f"{2 ** (steps / 2):.2g}"))
    return weights
