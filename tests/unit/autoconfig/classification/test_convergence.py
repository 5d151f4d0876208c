"""The final linear head of an automatic job has converged, whatever rounds it was given and scores it gets."""

import numpy as np
import pytest
from sklearn.linear_model import LogisticRegression
from sklearn.preprocessing import StandardScaler, normalize
from tests.unit.autoconfig.classification.factories import PICTURE, plan_for
from tests.unit.autoconfig.factories import site

from fedward_imaging.classification.exact_fit import ExactFit, first_tensors, penalty_in
from fedward_imaging.classification.head import logits_of
from fedward_imaging.classification.logistic import log_probabilities
from fedward_protocol.classifier import fallback_round

CASES = {"a": 300, "b": 60, "c": 20, "d": 6, "e": 5}
TARGETS = [{"name": "diagnosis", "classes": [{"name": name, "cases": cases} for name, cases in CASES.items()]}]
SKEWED = site((300, 200), labels=(), channels=(PICTURE,), targets=TARGETS, cases=sum(CASES.values()))
FEATURES = 400


@pytest.mark.parametrize(
    "given",
    [{}, *({"rounds": {"count": count}} for count in (1, 3, 20, 70)), {"training": {"penalties": [3, 1]}}],
    ids=str,
)
def test_an_unvalidated_head_is_the_logistic_regression_of_scikit_learn(given):
    plan = plan_for(SKEWED, min_cases=5, **given)
    random = np.random.default_rng(0)
    classes = np.repeat(np.arange(len(CASES)), list(CASES.values()))
    causes = random.normal(0, 0.5, (len(CASES), 40))[classes] + random.normal(0, 1, (len(classes), 40))
    features = causes @ (random.normal(0, 1, (40, FEATURES)) / np.arange(1, 41)[:, None]) + 3

    fit = ExactFit(features.astype(np.float32), classes[:, None], [len(CASES)])
    tensors = first_tensors(FEATURES, len(CASES))
    for number in range(1, (fallback_round(plan) or plan.rounds.count) + 1):
        penalty = penalty_in(number, plan.rounds.count, plan.training.penalties)
        fit.take_round(tensors, number, penalty)

    inputs = StandardScaler().fit_transform(normalize(features))
    reference = LogisticRegression(C=1 / (penalty * len(classes)), tol=1e-9, max_iter=1000).fit(inputs, classes)
    (found,) = log_probabilities(logits_of(features, tensors), [len(CASES)])
    # The decision weights multiply the probabilities, so those of rare classes must be right as ratios.
    assert np.abs(found - reference.predict_log_proba(inputs)).max() < 0.1


def test_own_penalties_keep_their_few_rounds_but_get_no_decision_weights():
    plan = plan_for(SKEWED, rounds={"count": 3}, training={"penalties": [1]})

    assert (plan.rounds.count, plan.data.decision_weights) == (3, None)
    assert plan_for(SKEWED, rounds={"count": 3}).data.decision_weights
