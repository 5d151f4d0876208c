"""Let a linear head predict the positive one of two classes from that class's share of the cases.

For calibrated probabilities, this threshold maximises the sum of sensitivity and specificity. The best threshold on the
validation patients aims at the same, but depends on who was drawn. `python -m bench thresholds` compares the two.

The share is one of scans also if the classes belong to patients, because the head's probabilities follow the scans that
it was fitted to. The mean of a patient's logits keeps that offset.
"""

from __future__ import annotations

from fedward_autoconfig.classification.class_counts import pooled_cases
from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics
from fedward_autoconfig.spec.draft import Draft
from fedward_protocol.classifier import rounds_per_penalty
from fedward_protocol.plan import Data

_MAX_UNCOUNTED = 0.1
"""A share is known if the sites that count no classes could enlarge the rarer class by at most this fraction."""
_ROUNDS_TO_CALIBRATE = 20
"""The rounds in which a head's bias reaches the classes' shares. After half as many, all cases can lie on one side."""


def choose_positive_shares(draft: Draft, pool: CombinedStatistics) -> None:
    """Choose `data.positiveShares` for the targets with two classes whose shares the sites' statistics show."""
    if draft.only_evaluates:
        return  # the probabilities reflect the classes of the job that trained the model
    if draft.has_noise:
        return  # everyone with the model sees its threshold, and no noise covers the numbers behind it
    if not _follows_pooled_shares(draft):
        return
    # Without validation patients the threshold would be 0.5, so even the share at some of the sites is better.
    accepts_estimate = _lacks_validation(draft)
    shares = {}
    for target in draft.get("data.targets"):
        if len(target["classes"]) != 2 or target.get("threshold") is not None:
            continue
        cases = pooled_cases(draft, pool, target)
        uncounted = sum(site.cases for site in pool.sites.values() if site.target(target["name"]) is None)
        if min(cases) > 0 and (accepts_estimate or uncounted <= _MAX_UNCOUNTED * min(cases)):
            shares[target["name"]] = threshold_for(*cases)
    if shares:
        reason = "the positive class's share of the cases; set it to {} to let the validation patients choose"
        draft.choose("data.positiveShares", shares, reason)


def _lacks_validation(draft: Draft) -> bool:
    """Return whether every training site is known to be too small to report validation scores."""
    data = Data.model_validate(draft.get("data"))
    return bool(draft.site_sizes) and all(
        site.sizes(data).validation < site.smallest_group for site in draft.site_sizes
    )


def _follows_pooled_shares(draft: Draft) -> bool:
    """Return whether every model that can become the final one is fitted to the shares of all sites' cases."""
    if draft.get("model.initial") is not None:
        return False  # it can stay the best model, and has the shares of its own training cases
    if draft.get("aggregation.algorithm") not in (None, "FedAvg"):
        return False  # a robust rule does not give each case the same weight
    if draft.get("aggregation.weightExponent") not in (None, 1):
        return False
    if draft.filters:
        return False  # the solver no longer gets the exact gradient
    rounds = rounds_per_penalty(draft.get("rounds.count"), draft.get("training.penalties"))
    return bool(min(rounds, draft.get("evaluation.every")) >= _ROUNDS_TO_CALIBRATE)


def threshold_for(negatives: float, positives: float) -> float:
    """Return the share of the positive cases, rounded so that the share of the rarer class has two digits."""
    rarer = float(f"{min(negatives, positives) / (negatives + positives):.2g}")
    if positives <= negatives:
        return rarer
    return round(1 - rarer, 12)
