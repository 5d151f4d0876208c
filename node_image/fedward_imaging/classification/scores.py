"""Score a classifier's logits on held-out cases."""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import numpy as np

import fedward
from fedward.scores import CaseScores
from fedward_imaging.arrays import Floats
from fedward_imaging.classification.cases import classes_in
from fedward_imaging.classification.logistic import UNKNOWN, Classes, log_losses, log_probabilities, patient_logits
from fedward_imaging.datasets.views import Example
from fedward_protocol.classifier import logit_counts, scored_classes, weights_by_target
from fedward_protocol.decision import predicted_class
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason, RefusedError

_log = logging.getLogger(__name__)


def score_cases(logits: Sequence[Floats], examples: Sequence[Example[Any]], plan: Plan) -> fedward.Scores:
    """Return AUC, accuracy and log loss, given each case's logits.

    A case is scored only on the targets for which its class is known. If the job adds noise to its scores, a logit that
    is not finite counts as zero, because an error could reveal one patient. If the classes belong to patients,
    the scores are those of patients.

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
    classes = classes_in(examples)
    patients = [example.patient for example in examples]
    of_scans = _score(stacked, classes, [example.case.name for example in examples], patients, plan)
    if not plan.data.classifies_patients:
        return of_scans
    of_patients = _score_patients(stacked, classes, patients, plan)
    return fedward.Scores(replace(of_patients.single, scans=of_scans.single))


def _score_patients(logits: Floats, classes: Classes, patients: Sequence[str], plan: Plan) -> fedward.Scores:
    """Return the scores with a case for each patient, given the logits, the classes and the patient of each scan."""
    rows = defaultdict(list)
    for row, patient in enumerate(patients):
        rows[patient].append(row)
    averaged = np.stack([patient_logits(logits[own]) for own in rows.values()])
    # A patient's known classes agree, and `UNKNOWN` is below all of them.
    known = np.stack([classes[own].max(axis=0) for own in rows.values()])
    return _score(averaged, known, list(rows), list(rows), plan)


def _score(logits: Floats, classes: Classes, names: list[str], patients: list[str], plan: Plan) -> fedward.Scores:
    counts = logit_counts(plan.data)
    is_known = classes != UNKNOWN
    probabilities = [np.exp(logarithms) for logarithms in log_probabilities(logits, counts)]
    weights = weights_by_target(plan.data)
    predicted = np.empty_like(classes)
    for target, cases in enumerate(probabilities):
        predicted[:, target] = [predicted_class(case, None, weights.get(target)) for case in cases]
    values = {
        "accuracy": (predicted == classes).sum(axis=1) / is_known.sum(axis=1),
        "log_loss": log_losses(logits, classes, counts) / is_known.sum(axis=1),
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
        cases=names,
        patients=patients,
        classes=[each.key for each in scored],
        values=values,
    )
