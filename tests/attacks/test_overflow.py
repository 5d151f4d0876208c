"""A chosen model can overflow for one known picture. With noisy scores, no error tells the hub of that patient."""

import math
from types import SimpleNamespace

import numpy as np
import pytest
from tests.unit.imaging.classification.factories import classifier_plan

from fedward_imaging.classification.scores import score_cases
from fedward_protocol.plan import Evaluation, ScoreNoise
from fedward_protocol.reasons import RefusedError

pytestmark = pytest.mark.torch


@pytest.mark.parametrize("overflow", [math.inf, math.nan])
def test_an_output_that_is_not_finite_ends_only_a_job_with_exact_scores(overflow):
    examples = [
        SimpleNamespace(case=SimpleNamespace(name=name), patient=name, classes=(label,))
        for name, label in (("other", 0), ("known", 1))
    ]
    logits = [np.array([-1.0]), np.array([overflow])]
    exact = classifier_plan()
    noisy = exact.model_copy(update={"evaluation": Evaluation(noise=ScoreNoise(epsilon=8))})

    with pytest.raises(RefusedError, match="not finite"):
        score_cases(logits, examples, exact)
    assert score_cases(logits, examples, noisy).single.probabilities[1] == pytest.approx([0.5])
