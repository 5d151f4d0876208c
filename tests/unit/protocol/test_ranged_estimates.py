"""The estimates from a total's ranges of one logit agree with those from exact scores, or state their error."""

from dataclasses import replace

import numpy as np
import pytest
from scipy.special import expit
from scipy.stats import norm
from sklearn.linear_model import LogisticRegression
from sklearn.metrics import roc_auc_score

from fedward_protocol.scores.estimates import ranges, roc
from fedward_protocol.scores.estimates.calibration import calibration_coefficient
from fedward_protocol.scores.estimates.histograms import Histogram, RangedGroup, histograms_of
from fedward_protocol.scores.estimates.predictions import by_class
from fedward_protocol.scores.estimates.thresholds import calibration_curve, curve_error

SEPARATION = 1.5
TRUE_AUC = norm.cdf(SEPARATION / np.sqrt(2))


def study(seed, ill, healthy, spread, centre=-1.0):
    labels = np.repeat([1, 0], [ill, healthy])
    latent = np.random.default_rng(seed).normal(size=len(labels)) + SEPARATION * (labels - 0.5)
    return latent * spread + centre, labels


def exact(logits, labels):
    return histograms_of(by_class(expit(logits), labels, None))["1"]


def ranged(logits, labels):
    def counted(group):
        cells = ranges.cells_of_ranges(ranges.cases_by_range(group))
        return RangedGroup(tuple(replace(cell, patients=cell.cases) for cell in cells))

    histogram = exact(logits, labels)
    return Histogram(counted(histogram.positive), counted(histogram.negative))


@pytest.mark.parametrize(("ill", "healthy"), [(6, 18), (100, 400)])
@pytest.mark.parametrize(("spread", "centre"), [(1.5, -1), (0.3, -0.2), (0.05, -0.5)])
def test_the_interval_covers_the_true_auc_however_little_the_logits_spread(ill, healthy, spread, centre):
    intervals = [roc.auc_interval([ranged(*study(seed, ill, healthy, spread, centre))]) for seed in range(20)]
    assert sum(each.low <= TRUE_AUC <= each.high for each in intervals) >= 18


def test_the_ranges_hardly_change_the_auc_of_a_usual_model_or_its_interval():
    logits, labels = study(0, 400, 1600, 1.5)
    found = roc.auc_interval([ranged(logits, labels)])
    reference = roc.auc_interval([exact(logits, labels)])
    assert found.value == pytest.approx(roc_auc_score(labels, logits), abs=0.003)
    assert found.high - found.low < 1.3 * (reference.high - reference.low)


def test_a_total_pools_with_the_clear_test_of_a_late_site():
    logits, labels = study(1, 200, 800, 1.5)
    is_late = np.arange(len(labels)) % 4 == 0
    sites = [ranged(logits[~is_late], labels[~is_late]), exact(logits[is_late], labels[is_late])]
    error = abs(roc.auc_interval(sites).value - roc_auc_score(labels, logits))
    assert error <= roc.binning_error(sites) < 0.02


def test_the_curves_have_only_exact_points():
    logits, labels = study(2, 60, 140, 1.5)
    total = [ranged(logits, labels)]
    points = roc.roc_curve(total)
    assert len(points) > 5
    assert curve_error(total, [point.threshold for point in points]) == 0
    for point in points:
        assert point.sensitivity == pytest.approx(np.mean(expit(logits[labels == 1]) >= point.threshold))
    first = calibration_curve(total)[0]
    assert first.cases == np.sum(expit(logits) < first.below)


def test_a_threshold_inside_a_range_has_the_whole_range_as_its_error():
    logits, labels = study(3, 50, 50, 0.05, centre=-0.5)
    assert curve_error([ranged(logits, labels)], [expit(-0.9)]) > 0.85


def test_the_calibration_slope_allows_for_the_ranges_or_is_left_out():
    logits, labels = study(4, 1000, 4000, 1.3)
    slope = LogisticRegression(C=np.inf).fit(logits[:, None], labels).coef_.item()
    found = calibration_coefficient([ranged(logits, labels)], is_slope=True)
    assert found.estimate.value == pytest.approx(slope, rel=0.04)
    assert calibration_coefficient([ranged(*study(4, 100, 400, 0.4))], is_slope=True) is None
