"""Score a classifier's logits on held-out cases."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from typing import Any

import numpy as np

import fedward
from fedward.scores import CaseScores
from fedward_imaging.classification.cases import classes_in
from fedward_imaging.classification.logistic import UNKNOWN, Floats, log_losses, log_probabilities
from fedward_imaging.datasets.classified_cases import Example
from fedward_protocol.classifier import logit_counts, predicted_class, scored_classes, weights_by_target
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason, RefusedError

_log = logging.getLogger(__name__)


def score_cases(logits: Sequence[Floats], examples: Sequence[Example[Any]], plan: Plan) -> fedward.Scores:
    """Return AUC, accuracy and log loss, given each case's logits.

    A case is scored only on the targets for which its class is known. If the job adds noise to its scores, a logit that
    is not finite counts as zero, because an error could reveal one patient.

    Raises:
        RefusedError: TRAINING_FAILED if a logit is not finite in a job without such noise.
    """
    if not examples:
        return fedward.Scores(CaseScores([], [], {"accuracy": [], "log_loss": []}, [], [], []))
    stacked = np.stack(logits)
    if plan.evaluation.noise and not np.isfinite(stacked).all():
        # A chosen model could overflow for one patient only, whom an error would then reveal.
        _log.warning("the model's output is not finite for some cases and counts as zero; lower training.optimizer.lr")
        stacked = np.where(np.isfinite(stacked), stacked, 0)
    if not np.isfinite(stacked).all():
        raise RefusedError(Reason.TRAINING_FAILED, "the model's output is not finite; lower training.optimizer.lr")
    counts = logit_counts(plan.data)
    classes = classes_in(examples)
    is_known = classes != UNKNOWN
    probabilities = [np.exp(each) for each in log_probabilities(stacked, counts)]
    weights = weights_by_target(plan.data)
    predicted = np.empty_like(classes)
    for target, cases in enumerate(probabilities):
        predicted[:, target] = [predicted_class(case, None, weights.get(target)) for case in cases]
    values = {
        "accuracy": (predicted == classes).sum(axis=1) / is_known.sum(axis=1),
        "log_loss": log_losses(stacked, classes, counts) / is_known.sum(axis=1),
    }
    scored = scored_classes(plan.data.targets or ())
    labels: Any = classes[:, 0]
    if len(counts) > 1:
        columns = [
            np.where(is_known[:, each.target], classes[:, each.target] == each.position, np.nan) for each in scored
        ]
        labels = np.stack(columns, axis=1)
    return fedward.classification(
        np.stack([probabilities[each.target][:, each.position] for each in scored], axis=1),
        labels,
        cases=[example.case.name for example in examples],
        patients=[example.patient for example in examples],
        classes=[each.key for each in scored],
        values=values,
    )
