"""What the noise on scores costs a private classifier: the same models and patients, scored exactly and with noise."""

from __future__ import annotations

import secrets
from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np
from sklearn.metrics import balanced_accuracy_score, roc_auc_score

from bench import Row
from fedward.scores import CaseScores
from fedward_imaging.classification import head
from fedward_imaging.classification.scores import score_cases
from fedward_imaging.datasets.views import Example
from fedward_node.gateway.scores.noisy_scores import noisy_summary
from fedward_node.noise import Random
from fedward_node.trainer.evaluations import single_cases
from fedward_protocol.linear_head import Tensors
from fedward_protocol.plan import Plan
from fedward_protocol.privacy.score_noise import noisy_scores
from fedward_protocol.scores.estimates import noisy, roc
from fedward_protocol.scores.estimates.thresholds import choose_thresholds

DRAWS_PER_MODEL = 25
_ERROR = "noisy minus exact test AUC, each patient once"

Sites = Sequence[Sequence[Example[Any]]]


def cost_of_noise(plan: Plan, models: Sequence[Tensors], validation: Sites, test: Sites) -> Iterator[Row]:
    """Score each model as the gateways and the hub do, with several draws of the noise."""
    measured = [row for model in models for row in _measure(plan, model, validation, test)]
    for name in measured[0]:
        yield Row(name, float(np.mean([row[name] for row in measured])))
    yield Row("standard deviation of the noise on the test AUC", float(np.std([row[_ERROR] for row in measured])))


def _measure(plan: Plan, model: Tensors, validation: Sites, test: Sites) -> Iterator[dict[str, float]]:
    validated, tested = ([_scored(plan, model, site) for site in sites] for sites in (validation, test))
    probabilities = np.concatenate([np.ravel(site.probabilities) for site in tested])
    labels = np.concatenate([np.ravel(site.labels) for site in tested])
    weights = [1 / site.patients.count(patient) for site in tested for patient in site.patients]
    by_patient = roc_auc_score(labels, probabilities, sample_weight=weights)
    (histograms,) = roc.per_class(site.histograms() for site in tested).values()
    exact = roc.auc_interval(histograms)
    (threshold,) = choose_thresholds(site.histograms() for site in validated).values()
    for _ in range(DRAWS_PER_MODEL):
        noisy_threshold = next(iter(_released(plan, validated, is_test=False).thresholds().values()), 0.5)
        (sums,) = _released(plan, tested, is_test=True).classes.values()
        found = noisy.auc_score(sums).estimate
        yield {
            "exact test AUC, each image once": exact.value,
            "exact test AUC, each patient once": by_patient,
            _ERROR: found.value - by_patient,
            "width of its interval, exact": exact.high - exact.low,
            "width of its interval, with noise": found.high - found.low,
            "balanced test accuracy, exact threshold": balanced_accuracy_score(labels, probabilities >= threshold),
            "the same, noisy threshold": balanced_accuracy_score(labels, probabilities >= noisy_threshold),
        }


def _scored(plan: Plan, model: Tensors, examples: Sequence[Example[Any]]) -> CaseScores:
    return score_cases(list(head.logits_of(np.array([each.kept for each in examples]), model)), examples, plan).single


def _released(plan: Plan, sites: Sequence[CaseScores], *, is_test: bool) -> noisy.NoisySummary:
    deviation = noisy_scores(plan).deviation(is_test=is_test)
    random = Random(secrets.token_bytes(32))
    return noisy.pooled(
        noisy_summary(single_cases(site, ()), plan, deviation, random, is_test=is_test) for site in sites
    )
