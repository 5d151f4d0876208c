"""The gradients of a linear head span its training patients' features. Only differential privacy hides that."""

import numpy as np
import pytest
from sklearn.metrics import roc_auc_score
from tests.unit.imaging.classification.factories import averaged_round, classifier_plan

from fedward_imaging.classification import exact_fit, head
from fedward_imaging.classification.private_fit import PrivateFit
from fedward_node.trainer.programs.private_sums import PrivateSums
from fedward_protocol.linear_head import GRADIENT

SITES, PATIENTS, FEATURES, ROUNDS = 3, 40, 384, 60
RANDOM = np.random.default_rng(0)
MEMBERS, OTHERS = RANDOM.normal(size=(2, SITES * PATIENTS, FEATURES)).astype(np.float32)
CLASSES = RANDOM.integers(0, 2, (SITES * PATIENTS, 1))
PARTS = np.split(np.arange(SITES * PATIENTS), SITES)


def membership_auc(directions, tensors):
    """Rank known pictures by how much of their features lies in the span of some vectors."""
    _, lengths, basis = np.linalg.svd(np.array(directions, float), full_matrices=False)
    inputs = head.inputs_of(np.vstack([MEMBERS, OTHERS]), tensors)
    within = np.linalg.norm(inputs @ basis[lengths > 3e-7 * lengths[0]].T, axis=1) / np.linalg.norm(inputs, axis=1)
    return roc_auc_score([1] * len(MEMBERS) + [0] * len(OTHERS), within)


def test_the_sum_that_secure_aggregation_reveals_shows_who_trained():
    fits = [exact_fit.ExactFit(MEMBERS[part], CLASSES[part], [1]) for part in PARTS]
    tensors = exact_fit.first_tensors(FEATURES, 1)
    gradients = []
    for number in range(1, ROUNDS + 1):
        penalty = exact_fit.penalty_in(number, ROUNDS, [1, 0.1, 0.01])
        tensors = averaged_round(tensors, fits, None, lambda fit, own: fit.take_round(own, number, penalty))  # noqa: B023
        gradients.append(tensors[GRADIENT][0])

    assert membership_auc(gradients[1:], tensors) > 0.95


def test_differential_privacy_hides_who_trained():
    plan = classifier_plan(rounds=10, differentialPrivacy={"targetEpsilon": 1}, optimizer={"lr": 0.01})
    fits = [PrivateFit(MEMBERS[part], CLASSES[part], list(map(str, part)), [1], PrivateSums(plan)) for part in PARTS]
    tensors = head.first_head(FEATURES, 1)
    models = []
    for number in range(1, plan.rounds.count + 1):
        tensors = averaged_round(tensors, fits, None, lambda fit, own: fit.take_round(own, number, plan))  # noqa: B023
        models.append(head.coefficients_of(tensors)[0])

    # With so many patients, the AUC of guessing has a standard deviation of 0.037.
    assert membership_auc(models[1:], tensors) == pytest.approx(0.5, abs=0.25)
