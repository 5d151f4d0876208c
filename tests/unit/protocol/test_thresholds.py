"""Threshold and calibration from the sites' histograms, against scikit-learn on the pooled cases."""

import numpy as np
import pytest
from bench.scoring import histograms
from hypothesis import given, settings
from hypothesis import strategies as st
from sklearn import calibration, metrics

from fedward_protocol.scores.estimates.histograms import protect
from fedward_protocol.scores.estimates.thresholds import (
    at_threshold,
    calibration_curve,
    choose_thresholds,
    decision_errors,
)


def two_sites():
    """Return the probabilities and labels of all cases, and each site's histogram."""
    random = np.random.default_rng(0)
    scores = random.beta(1, 3, 300)
    labels = random.random(300) < scores
    return scores, labels, [histograms(scores[own], labels[own])["1"] for own in (slice(100), slice(100, None))]


def test_the_threshold_has_the_best_sum_of_sensitivity_and_specificity():
    scores, labels, sites = two_sites()

    threshold = choose_thresholds({"1": site} for site in sites)["1"]

    mistaken, found, _ = metrics.roc_curve(labels, scores)
    is_predicted = scores >= threshold
    assert is_predicted[labels].mean() - is_predicted[~labels].mean() == pytest.approx((found - mistaken).max())
    counted = [at_threshold(site, threshold) for site in sites]
    assert sum(site.positive.correct for site in counted) == is_predicted[labels].sum()
    assert sum(site.negative.correct for site in counted) == (~is_predicted[~labels]).sum()


def test_merged_cells_miscount_by_less_than_one_of_them():
    scores, labels, sites = two_sites()

    counted = [at_threshold(protect(site, 5), 0.3) for site in sites]

    assert sum(site.positive.correct for site in counted) == pytest.approx((scores[labels] >= 0.3).sum(), abs=4)


@pytest.mark.parametrize(
    ("scores", "labels", "expected"),
    [
        ([0.1, 0.2, 0.8, 0.9], [0, 0, 1, 1], {"1": pytest.approx(0.5, abs=0.01)}),
        ([0.5, 0.5], [0, 1], {}),
        ([0.9, 0.1], [0, 1], {}),
        ([0.1, 0.9], [1, 1], {}),
    ],
    ids=["a gap", "untrained", "worse than chance", "one class"],
)
def test_a_threshold_lies_in_the_middle_of_a_gap_and_needs_a_model_that_tells_classes_apart(scores, labels, expected):
    assert choose_thresholds([histograms(scores, labels)]) == expected


def test_the_calibration_curve_is_that_of_the_pooled_cases():
    scores, labels, sites = two_sites()

    points = calibration_curve(sites)

    observed, predicted = calibration.calibration_curve(labels, scores, n_bins=10, strategy="quantile")
    assert [point.predicted for point in points] == pytest.approx(predicted, abs=0.005)
    assert [point.observed for point in points] == pytest.approx(observed, abs=0.04)
    assert sum(point.cases for point in points) == 300


@settings(max_examples=60)
@given(
    scores=st.lists(st.floats(0, 1) | st.sampled_from([0, 0.3, 0.5, 1]), min_size=5, max_size=40),
    threshold=st.floats(0, 1) | st.sampled_from([0, 0.3, 0.5, 1]),
    min_cases=st.integers(1, 5),
)
def test_no_scores_break_the_bound_of_an_estimated_count(scores, threshold, min_cases):
    site = protect(histograms(scores, [1] * len(scores))["1"], min_cases)
    error, _ = decision_errors([site], threshold)
    assert abs(at_threshold(site, threshold).positive.correct - sum(each >= threshold for each in scores)) <= error
