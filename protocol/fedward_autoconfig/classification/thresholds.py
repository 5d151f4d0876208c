"""Give a classifier of two classes its threshold: a linear head predicts the positive one from that class's share.

For calibrated probabilities, this threshold maximises the sum of sensitivity and specificity. The best threshold on the
validation patients aims at the same, but depends on who was drawn. `python -m bench thresholds` compares the two.

The share is one of scans also if the classes belong to patients, because the head's probabilities follow the scans that
it was fitted to. The mean of a patient's logits keeps that offset.
"""

from __future__ import annotations

from fedward_autoconfig.classification.class_counts import pooled_cases
from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics
from fedward_autoconfig.small_sites import VERY_LIKELY, chance_of_threshold
from fedward_autoconfig.spec.draft import ConfigurationError, Draft, show_names
from fedward_protocol.classifier import THRESHOLD, rounds_per_penalty, threshold_from_share
from fedward_protocol.plan import Data

_MAX_UNCOUNTED = 0.1
"""A share is known if the sites that count no classes could enlarge the rarer class by at most this fraction."""
_ROUNDS_TO_CALIBRATE = 20
"""The rounds in which a head's bias reaches the classes' shares. After half as many, all cases can lie on one side."""
_BALANCED = 0.4
"""The share of the rarer class from which the threshold needs no tuning."""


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


def check_tunable_thresholds(draft: Draft, pool: CombinedStatistics) -> None:
    """Refuse a fine-tuning for two unequal classes if `minCases` may keep validation from tuning its threshold.

    Such a network misses most cases of the rarer class at 0.5, and also at that class's share.

    Raises:
        ConfigurationError: the job needs more validation patients, a linear head, or a given threshold.
    """
    is_limited = any(site.min_cases > 1 for site in draft.site_sizes)
    if draft.only_evaluates or draft.has_noise or not is_limited:
        return
    data = Data.model_validate(draft.get("data"))
    untuned = []
    for target in data.targets or ():
        if len(target.classes or ()) != 2 or target.threshold is not None or threshold_from_share(data, target):
            continue
        negatives, positives = pooled_cases(draft, pool, target.model_dump())
        is_counted = negatives + positives > 0
        share = positives / (negatives + positives) if is_counted else THRESHOLD
        if is_counted and min(share, 1 - share) >= _BALANCED:
            continue
        if chance_of_threshold(draft.site_sizes, target, data, share) < VERY_LIKELY:
            untuned.append(target.name)
    if untuned:
        raise ConfigurationError(
            f"minCases may withhold the validation scores that tune the threshold of {show_names(untuned)}, and at "
            f"{THRESHOLD} a fine-tuned network can miss most cases of the rarer class; fit a linear head with "
            "model.auto.effort quick and the default network, set threshold in data.targets from an earlier study, or "
            "raise data.validationFraction if each hospital then validates on minCases patients of both classes"
        )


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
