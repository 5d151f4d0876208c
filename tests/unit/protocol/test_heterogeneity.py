"""Differences between sites, against SciPy and in simulations."""

import numpy as np
import pytest
from bench.scoring import histograms
from scipy import stats
from scipy.special import expit

from fedward_protocol.scores.estimates import heterogeneity
from fedward_protocol.scores.estimates.means import summarise


def test_q_of_means_is_that_of_an_analysis_of_variance():
    random = np.random.default_rng(0)
    sites = [random.beta(a, 2, size) for a, size in ((8, 20), (4, 7), (12, 11))]

    found = heterogeneity.of_means(map(summarise, [*sites, [0.1], [0.2, 0.3]]))

    ratio = stats.f_oneway(*sites).statistic
    assert (found.q, found.i_squared) == pytest.approx((2 * ratio, 1 - 1 / ratio))


@pytest.mark.parametrize(
    "sites", [[[0.1, 0.2]], [[0.1], [0.2]], [[0.1] * 3, [0.2] * 3], [[0.5, 0.6, 0.7], [0.1], [0.9]]]
)
def test_means_are_not_compared_without_two_sites_and_a_variance(sites):
    assert heterogeneity.of_means(map(summarise, sites)) is None


def test_the_auc_of_a_single_positive_patient_is_not_compared():
    enough = histograms([0.1, 0.2, 0.6, 0.5, 0.7, 0.8], [0, 0, 0, 1, 1, 1])["1"]
    single = histograms([0.6, 0.7, 0.8, 0.1], [0, 0, 0, 1])["1"]
    assert heterogeneity.of_aucs([enough, single]) is None
    assert heterogeneity.of_aucs([enough, enough, single]).sites == 2


@pytest.mark.parametrize(("skills", "least", "most"), [((1, 1, 1), 0.01, 0.09), ((0, 1, 2), 0.9, 1)])
@pytest.mark.extended
@pytest.mark.thorough
def test_q_of_aucs_is_large_by_chance_as_rarely_as_chi_squared(skills, least, most):
    random = np.random.default_rng(0)
    labels = [np.arange(size) < positives for positives, size in ((20, 50), (12, 40), (25, 45))]

    def q():
        scores = [expit(random.normal(size=len(own)) + skill * own) for own, skill in zip(labels, skills, strict=True)]
        return heterogeneity.of_aucs(histograms(*each)["1"] for each in zip(scores, labels, strict=True)).q

    assert least <= np.mean([q() > stats.chi2.ppf(0.95, 2) for _ in range(200)]) <= most
