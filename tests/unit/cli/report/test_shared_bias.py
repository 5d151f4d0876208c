"""The interval of a mean of noisy AUCs covers the truth although each site's is pulled towards a half."""

import numpy as np
import pytest
from scipy.special import expit, logit, ndtr

from fedward_cli.records.combined_evaluation import CombinedEvaluation
from fedward_cli.records.result import Classification, ClassifiedTarget
from fedward_cli.records.site_evaluation import SiteEvaluation
from fedward_protocol.privacy.gaussian import gaussian_mu
from fedward_protocol.scores.estimates.noisy import NoisySummary
from fedward_protocol.scores.estimates.noisy_sums import NoisySums, class_contributions
from fedward_protocol.scores.summaries import Summaries


@pytest.mark.extended
@pytest.mark.thorough
def test_the_interval_within_sites_covers_the_auc_of_narrow_probabilities():
    random = np.random.default_rng(0)
    labels = (np.arange(125) < 25).astype(float)
    deviation = 1 / gaussian_mu(8, 1e-5)

    def site():
        probabilities = expit(0.15 * (random.normal(size=125) + 1.5 * (labels - 0.5)) + logit(0.2))
        sums = class_contributions(probabilities, labels, np.arange(125)).sum(axis=0)
        noisy = NoisySums(tuple(sums + deviation * random.normal(size=len(sums))), deviation)
        return SiteEvaluation({}, Summaries(noisy=NoisySummary(classes={"ill": noisy})))

    target = ClassifiedTarget(name="diagnosis", classes=("well", "ill"), threshold=0.2)
    rule = Classification(targets=(target,), labels={"ill": "ill"})
    pools = [CombinedEvaluation("test", {name: site() for name in "abc"}, classification=rule) for _ in range(20)]
    within = [score for pool in pools for score in pool.scores() if score.statistic == "within sites"]
    assert sum(score.low <= ndtr(1.5 / 2**0.5) <= score.high for score in within) >= 18
