"""Scores from noisy sums, against scikit-learn and against the truth of simulated patients."""

import math

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from scipy import special, stats
from sklearn.metrics import recall_score, roc_auc_score

from fedward_protocol.scores.estimates import noisy
from fedward_protocol.scores.estimates.noisy_sums import THRESHOLDS, NoisySums, class_contributions, mean_contributions

STUDIES = 300


def summed(contributions, deviation=1e-9, random=None):
    noise = (random or np.random.default_rng(0)).normal(0, deviation, contributions.shape[1])
    return NoisySums(tuple(contributions.sum(axis=0) + noise), deviation)


def study(random, positives, negatives, distance, scale=1.0):
    labels = np.repeat([1.0, 0.0], [positives, negatives])
    return special.expit(scale * random.normal(distance * (labels - 0.5))), labels, np.arange(len(labels))


def covers(score, truth):
    return score is None or score.estimate.low <= truth <= score.estimate.high


@given(st.lists(st.tuples(st.floats(), st.sampled_from([0, 1, 7, math.nan])), min_size=1, max_size=20))
def test_no_scores_of_a_patient_add_more_than_a_length_of_one(cases):
    scores, labels = np.array(cases, float).T
    patients = np.zeros(len(cases), int)
    for contributions in (mean_contributions(scores, patients), class_contributions(scores, labels, patients)):
        assert len(contributions) <= 1
        assert np.linalg.norm(contributions) <= 1 + 1e-12


def test_without_noise_the_scores_are_scikit_learns_with_each_patient_once():
    probabilities, labels, _ = study(np.random.default_rng(1), 150, 250, 1.4)
    patients = np.random.default_rng(2).integers(0, 200, len(labels))
    weights = 1 / np.bincount(patients)[patients]
    sums = summed(class_contributions(probabilities, labels, patients))

    binned = np.digitize(probabilities, THRESHOLDS)
    assert noisy.auc_score(sums).estimate.value == pytest.approx(roc_auc_score(labels, binned, sample_weight=weights))
    exact = roc_auc_score(labels, probabilities, sample_weight=weights)
    assert noisy.auc_score(sums).estimate.value == pytest.approx(exact, abs=0.01)
    for name, label in (("sensitivity", 1), ("specificity", 0)):
        expected = recall_score(labels, probabilities >= 0.5, pos_label=label, sample_weight=weights)
        assert noisy.decision_scores(sums, 0.5)[name].estimate.value == pytest.approx(expected)


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize(
    ("positives", "negatives", "distance", "scale", "deviation"),
    [(50, 80, 1.3, 1, 1.04), (25, 400, 2.5, 2, 1.04), (150, 150, 0.5, 1, 6.5), (200, 200, 1.3, 0.05, 0.6)],
)
def test_the_intervals_of_a_classifier_cover_sampling_and_noise(positives, negatives, distance, scale, deviation):
    random = np.random.default_rng(3)
    covered = []
    for _ in range(STUDIES):
        sums = summed(class_contributions(*study(random, positives, negatives, distance, scale)), deviation, random)
        auc, sensitivity = noisy.auc_score(sums), noisy.decision_scores(sums, 0.5).get("sensitivity")
        assert auc is not None
        covered.append(
            [covers(auc, stats.norm.cdf(distance / math.sqrt(2))), covers(sensitivity, stats.norm.cdf(distance / 2))]
        )

    assert np.mean(covered, axis=0).min() >= 0.92
    assert np.mean(covered, axis=0)[1] < 0.99, "the interval is needlessly wide"


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize(("patients", "deviation", "entries"), [(20, 0.6, 3), (60, 2, 3), (300, 0.1, 3), (60, 1, 2)])
def test_the_interval_of_a_mean_covers_sampling_and_noise(patients, deviation, entries):
    random = np.random.default_rng(4)
    covered = []
    for _ in range(STUDIES):
        contributions = mean_contributions(random.beta(4, 1, patients), np.arange(patients))
        covered.append(covers(noisy.mean_score(summed(contributions[:, :entries], deviation, random)), 0.8))

    assert np.mean(covered) >= 0.92


def test_sites_that_are_too_small_alone_give_a_score_and_a_threshold_together():
    random = np.random.default_rng(5)
    sites = [
        noisy.NoisySummary(classes={"ill": summed(class_contributions(*study(random, 2, 2, 2)), 0.6, random)})
        for _ in range(200)
    ]

    together = noisy.pooled(sites)

    assert sum(bool(site.scores()) for site in sites) < 10
    assert together.classes["ill"].deviation == pytest.approx(0.6 * math.sqrt(200))
    # The noise on this AUC has a standard deviation of 0.03.
    assert together.scores()["auc"][0] == pytest.approx(stats.norm.cdf(math.sqrt(2)), abs=3 * 0.03)
    assert 0.3 < together.thresholds()["ill"] < 0.7
    curve = noisy.roc_curve(together.classes["ill"])
    assert (np.diff([(point.sensitivity, -point.specificity) for point in curve], axis=0) >= -1e-12).all()
