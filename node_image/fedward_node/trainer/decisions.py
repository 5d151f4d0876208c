"""Predict the classes of the built-in classifier's held-out cases by the same rule as `fedward predict`."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

import numpy as np

from fedward.scores import CaseScores
from fedward_protocol.classifier import given_thresholds, scored_classes, weights_by_target
from fedward_protocol.decision import predicted_class
from fedward_protocol.plan import Plan
from fedward_protocol.plan.evaluation import ACCURACY


def decided(scores: CaseScores, plan: Plan, thresholds: Mapping[str, float]) -> CaseScores:
    """Add the built-in classifier's predicted classes and accuracy to the scores; return other scores unchanged.

    Args:
        scores: the scores of one evaluation's cases.
        plan: the job; a threshold that it states takes precedence.
        thresholds: the decision thresholds that the hub chose, by the key of a class.
    """
    scored = scored_classes(plan.data.targets or ())
    if not (plan.model.is_built_in and scores.probabilities and scores.classes == [each.key for each in scored]):
        return scores
    thresholds = {**thresholds, **given_thresholds(plan.data)}
    weights = weights_by_target(plan.data)
    columns = np.reshape(scores.probabilities, (len(scores.cases), -1))
    predictions = scores.predictions()
    decisions: dict[str, list[bool]] = {}
    rules: dict[str, float | None] = {}
    correct = np.full((len(scores.cases), len(plan.data.targets or ())), np.nan)
    for column, each in enumerate(scored):
        probabilities = columns[:, [other.target == each.target for other in scored]]
        rules[each.key] = None
        if probabilities.shape[1] == 1:
            probabilities = np.column_stack([1 - columns[:, column], columns[:, column]])
            rules[each.key] = thresholds.get(each.key)
        predicted = [predicted_class(own, rules[each.key], weights.get(each.target)) for own in probabilities]
        is_predicted = np.array(predicted) == each.position
        decisions[each.key] = is_predicted.tolist()
        known = predictions[each.key].patients
        is_right = is_predicted[known] == predictions[each.key].is_positive
        correct[known, each.target] = np.fmin(correct[known, each.target], is_right)
    values = {**scores.values, ACCURACY: np.nanmean(correct, axis=1).tolist()}
    return replace(scores, values=values, decisions=decisions, thresholds=rules)
