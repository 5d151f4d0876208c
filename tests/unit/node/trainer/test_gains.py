"""The gain over training alone, where a model's false alarms decide which patients have a Dice."""

from dataclasses import astuple

import numpy as np
import pytest
from scipy import stats

from fedward.scores import CaseScores
from fedward_node.trainer.evaluations import gains
from fedward_protocol.scores.estimates.means import mean_interval, summarise


def scored(dice, patients=None):
    names = list(map(str, range(len(dice))))
    return CaseScores(names, list(patients or names), {"dice": list(dice)})


def test_models_that_score_the_same_cases_are_subtracted_patient_by_patient():
    first, second = np.random.default_rng(0).random((2, 7))
    first[6] = second[6] = np.nan
    gain = gains(scored(first, "aabcdde"), scored(second, "aabcdde"), ["dice"])["dice"]
    assert astuple(gain) == pytest.approx(astuple(summarise(first - second, "aabcdde")))


@pytest.mark.parametrize("order", [1, -1])
def test_false_alarms_count_against_the_model_that_raises_them(order):
    random = np.random.default_rng(0)
    ill = random.uniform(0.7, 0.9, 80)
    both = [np.append(ill + 0.05, [0] * 30 + [np.nan] * 10), np.append(ill, [0] * 3 + [np.nan] * 37)][::order]

    def difference(first, second, axis=0):
        return np.nanmean(first, axis) - np.nanmean(second, axis)

    gain = gains(*map(scored, both), ["dice"])["dice"]

    found = mean_interval(gain)
    bootstrap = stats.bootstrap(both, difference, paired=True, n_resamples=2000, rng=random).confidence_interval
    assert found.value == pytest.approx(difference(*both))
    assert (found.low, found.high) == pytest.approx(tuple(bootstrap), abs=0.01)
    # Any other count would reveal how many healthy patients only one of the models has marked.
    assert gain.patients == summarise(both[0]).patients


def test_false_alarms_do_not_fill_up_a_small_group():
    federated, alone = scored([0.9, 0, 0, 0, 0]), scored([0.7, *[np.nan] * 4])
    assert [set(gains(federated, alone, ["dice"], least)) for least in (1, 5)] == [{"dice"}, set()]


def test_false_alarms_of_both_models_do_not_fill_up_a_small_group():
    assert not gains(scored([0.9, 0, 0, 0, 0]), scored([0.7, 0, 0, 0, 0]), ["dice"], 5)
