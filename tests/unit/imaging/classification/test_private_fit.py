"""The private head learns only through noisy sums, to which a patient adds a bounded amount."""

import numpy as np
import pytest
from sklearn.metrics import roc_auc_score
from tests.unit.imaging.classification.factories import averaged_round, classifier_plan

from fedward_imaging.classification.head import equal_length, first_head, logits_of
from fedward_imaging.classification.private_fit import PrivateFit
from fedward_node.trainer.programs.private_sums import PrivateSums
from fedward_protocol.linear_head import MEAN

FEATURES = 64
PLAN = classifier_plan(rounds=20, differentialPrivacy={"targetEpsilon": 3, "maxGradNorm": 2}, optimizer={"lr": 0.1})
CENTERING = classifier_plan(
    rounds=20, differentialPrivacy={"targetEpsilon": 3, "maxGradNorm": 2, "centeringRounds": 12}, optimizer={"lr": 0.1}
)


class Recorder:
    """Notes each sum with its bound, and answers with numbers that depend on no patient."""

    def __init__(self):
        self.sums = []

    def noisy_mean(self, total, bound, _patients, _largest_weight):
        self.sums.append((total, bound))
        return np.random.default_rng(len(self.sums)).normal(0, 0.5, total.shape)


def cases(seed, count):
    random = np.random.default_rng(seed)
    classes = random.integers(0, 2, (count, 1))
    return (random.normal(2, 1, (count, FEATURES)) + classes * (np.arange(FEATURES) < 8)).astype(np.float32), classes


def train(features, classes, patients, plan):
    recorder = Recorder()
    fit = PrivateFit(features, classes, patients, [1], recorder)
    tensors = first_head(FEATURES, 1)
    for number in range(1, PLAN.rounds.count + 1):
        fit.take_round(tensors, number, plan)
    return recorder.sums, tensors


@pytest.mark.parametrize(("plan", "first_rounds"), [(PLAN, 2), (CENTERING, 12)])
def test_a_patient_with_many_extreme_cases_changes_only_the_sums_and_each_by_its_bound_at_most(plan, first_rounds):
    features, classes = cases(0, 30)
    patients = [str(number) for number in range(30)]
    extreme = np.full((9, FEATURES), -1e4, np.float32)

    sums, model = train(features, classes, patients, plan)
    others, other_model = train(
        np.vstack([features, extreme]), np.vstack([classes, [[1]] * 9]), patients + ["x"] * 9, plan
    )

    assert len(sums) == PLAN.rounds.count
    shares = [np.linalg.norm(one - other) / bound for (one, bound), (other, _) in zip(sums, others, strict=True)]
    assert max(shares[:first_rounds]) == pytest.approx(1), "the mean of the features"
    assert max(shares[first_rounds:]) == pytest.approx(1), "the gradients"
    assert all(np.array_equal(model[name], other_model[name]) for name in model)


class SeededNoise:
    def __init__(self):
        self._random = np.random.default_rng(0)

    def noisy_mean(self, total, bound, patients, _largest_weight):
        return (total + self._random.normal(0, 4 * bound, total.shape)) / patients


def test_shrinking_steps_come_closer_to_the_centre_of_similar_features_than_a_noisy_mean():
    features, classes = cases(0, 100)
    features += 8

    def error(plan):
        fit = PrivateFit(features, classes, list(map(str, range(100))), [1], SeededNoise())
        tensors = first_head(FEATURES, 1)
        for number in range(1, 13):
            fit.take_round(tensors, number, plan)
        return np.linalg.norm(tensors[MEAN] - equal_length(features).mean(axis=0))

    assert error(CENTERING) < error(PLAN) / 4


@pytest.mark.torch
@pytest.mark.filterwarnings("ignore::RuntimeWarning", "ignore::UserWarning")
def test_a_second_accountant_confirms_epsilon_for_the_noise_that_is_added():
    from opacus.accountants import PRVAccountant

    sums = PrivateSums(PLAN)
    multiplier = float(sums.noisy_mean(np.zeros(1_000_000), 2.0, 5, 0.0).std()) * 5 / 2.0
    accountant = PRVAccountant()
    accountant.history = [(multiplier, 1.0, PLAN.rounds.count)]

    assert accountant.get_epsilon(1e-5) == pytest.approx(3, abs=0.05)
    assert 2.999 < sums.privacy_loss(PLAN.rounds.count)["epsilon"] <= 3
    assert sums.privacy_loss(5)["epsilon"] < 1.5


def test_with_enough_patients_the_head_learns_despite_the_noise():
    fits = [PrivateFit(*cases(seed, 100), list(map(str, range(100))), [1], PrivateSums(PLAN)) for seed in range(2)]
    tensors = first_head(FEATURES, 1)

    for number in range(1, PLAN.rounds.count + 1):
        tensors = averaged_round(tensors, fits, [1, 1], lambda fit, own: fit.take_round(own, number, PLAN))  # noqa: B023

    features, classes = cases(9, 500)
    assert roc_auc_score(classes, logits_of(features, tensors)) > 0.7, "the noise is secret, so the margin is wide"
