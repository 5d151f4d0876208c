"""Each rule against a direct implementation on small arrays, and the guarantees of its paper."""

from typing import get_args

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from hypothesis.extra import numpy as hnp
from tests.unit.server.aggregate.conftest import ALL_RULES

from fedward_protocol.plan import Aggregation, FedAdam, FedAvg, FedYogi, Krum, Median, NormClippedMean, TrimmedMean
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import Layout, TensorSpec
from fedward_server.aggregation import RULES, Update, Updates, initial_moments, optimize, prepare

VALUES = st.floats(-1000, 1000, width=32)
MEDIAN = Median(algorithm="Median")


def updates(fewest=5, most=9):
    """Arrays of shape (sites, block)."""
    return hnp.arrays(np.float32, st.tuples(st.integers(fewest, most), st.integers(1, 12)), elements=VALUES)


class Row:
    def __init__(self, values):
        self.values = values

    def read(self, name, start, stop):
        return self.values[start:stop]


def ready(rule, rows, weights=None):
    weighted = zip(rows, weights or [1.0] * len(rows), strict=True)
    updates = [Update(f"{place:02}", Row(row), weight) for place, (row, weight) in enumerate(weighted)]
    return prepare(rule, Updates(updates, Layout.of([TensorSpec("w", "F32", (rows.shape[1],))])))


def combined(rule, rows, weights=None):
    return ready(rule, rows, weights).combine(list(rows))


def close_to(expected, rows):
    return pytest.approx(expected, rel=1e-5, abs=1e-6 * float(np.abs(rows).max(initial=1)))


def test_every_rule_of_the_plan_is_implemented_and_tested():
    union, *_ = get_args(Aggregation)
    assert set(get_args(union)) == set(RULES) == {type(rule) for rule in ALL_RULES}


@given(updates(), st.data())
def test_fedavg_is_the_weighted_mean(rows, data):
    weights = data.draw(st.lists(st.floats(0.5, 1e4), min_size=len(rows), max_size=len(rows)))
    expected = np.average(rows.astype(float), axis=0, weights=weights)
    assert combined(FedAvg(), rows, weights) == close_to(expected, rows)


@given(updates(1, 12))
def test_the_median_is_numpys_median(rows):
    assert combined(MEDIAN, rows) == close_to(np.median(rows.astype(float), axis=0), rows)


@given(updates(5, 12), st.sampled_from([0.2, 0.25, 0.3, 0.49]))
def test_the_trimmed_mean_averages_what_lies_between_the_extremes(rows, trim):
    cut = int(trim * len(rows))
    expected = np.sort(rows.astype(float), axis=0)[cut : len(rows) - cut].mean(axis=0)
    assert combined(TrimmedMean(algorithm="TrimmedMean", trim=trim), rows) == close_to(expected, rows)


# Drawn from a normal distribution: near ties, which may fall either way in floating point, do not occur there.
@given(st.integers(0, 2**32 - 1), st.integers(7, 9), st.integers(0, 2), st.integers(1, 4))
def test_krum_chooses_as_in_the_paper(seed, sites, byzantine, keep):
    rows = np.random.default_rng(seed).standard_normal((sites, 50), np.float32)
    wide = rows.astype(float)
    distances = ((wide[:, None] - wide[None]) ** 2).sum(axis=2)
    nearest = len(rows) - byzantine - 2
    scores = [sum(sorted(np.delete(row, place))[:nearest]) for place, row in enumerate(distances)]
    chosen = sorted(range(len(rows)), key=lambda place: scores[place])[:keep]
    rule = Krum(algorithm="Krum", byzantine=byzantine, keep=keep)
    assert {place for place, share in enumerate(ready(rule, rows).shares) if share} == set(chosen)
    assert combined(rule, rows) == close_to(wide[sorted(chosen)].mean(axis=0), rows)


def test_krum_breaks_ties_by_site_order():
    same = np.repeat(np.random.default_rng(0).standard_normal((1, 1000), np.float32), 5, axis=0)
    rule = Krum(algorithm="Krum", byzantine=1, keep=2)
    assert ready(rule, same).shares == [0.5, 0.5, 0, 0, 0]


@given(updates(), st.floats(0.1, 1000), st.data())
def test_the_norm_clipped_mean_averages_updates_scaled_down_to_the_bound(rows, bound, data):
    weights = data.draw(st.lists(st.floats(0.5, 100), min_size=len(rows), max_size=len(rows)))
    wide = rows.astype(float)
    lengths = np.maximum(np.linalg.norm(wide, axis=1), 1e-30)
    clipped = wide * np.minimum(1, bound / lengths)[:, None]
    rule = NormClippedMean(algorithm="NormClippedMean", max_norm=bound)
    assert combined(rule, rows, weights) == close_to(np.average(clipped, axis=0, weights=weights), rows)


@pytest.mark.parametrize("rule", ALL_RULES, ids=lambda rule: rule.algorithm)
@given(updates(), st.data())
def test_shares_add_up_to_one(rule, rows, data):
    weights = data.draw(st.lists(st.floats(1e-3, 1e9), min_size=len(rows), max_size=len(rows)))
    shares = ready(rule, rows, weights).shares
    assert len(shares) == len(rows)
    assert sum(shares) == pytest.approx(1)
    assert min(shares) >= 0


@pytest.mark.parametrize("rule", [MEDIAN, TrimmedMean(algorithm="TrimmedMean", trim=0.29)], ids=["median", "trimmed"])
@given(rows=updates(7, 11), attack=st.floats(-(2.0**126), 2.0**126, width=32))
def test_attackers_cannot_move_an_element_out_of_the_honest_range(rule, rows, attack):
    attackers = 2
    honest = rows[attackers:].copy()
    rows[:attackers] = attack
    result = combined(rule, rows)
    slack = 1e-5 * np.abs(honest).max(initial=0) + 1e-6
    assert (honest.min(axis=0) - slack <= result).all()
    assert (result <= honest.max(axis=0) + slack).all()


def remaining_loss(rule, learning_rate):
    """Train a linear model on 1,000 words, of which the n-th occurs in 1/n of the texts and at one of two sites."""
    frequencies = np.stack([np.arange(1000) % 2 == site for site in (0, 1)]) * 2 / np.arange(1, 1001)
    errors = np.ones(1000, np.float32)
    moments = [np.full_like(errors, value) for value in initial_moments(rule)]
    for _ in range(30):
        after_ten_steps = errors * (1 - learning_rate * frequencies) ** 10
        errors += optimize(rule, moments, combined(rule, (after_ten_steps - errors).astype(np.float32)))
    return (frequencies.mean(axis=0) * errors**2).sum() / 2


def test_adaptive_optimizers_beat_fedavg_where_gradients_are_sparse():
    """Reddi et al., 2021, section 5: each method with its best learning rate at the sites."""
    rules = FedAvg(), *(rule(algorithm=rule.__name__, server_learning_rate=0.1) for rule in (FedAdam, FedYogi))
    fedavg, *adaptive = (min(remaining_loss(rule, rate) for rate in (0.03, 0.1, 0.3, 0.9)) for rule in rules)
    assert max(adaptive) < fedavg / 2


@given(hnp.arrays(np.float32, (7, 6), elements=st.floats(-1, 1, width=32)), st.floats(100, 2.0**100, width=32))
def test_krum_never_chooses_a_far_attacker(rows, attack):
    rows[0], rows[3] = attack, -attack
    shares = ready(Krum(algorithm="Krum", byzantine=2, keep=3), rows).shares
    assert shares[0] == shares[3] == 0


@given(hnp.arrays(np.float32, (7, 6), elements=st.floats(-1, 1, width=32)))
def test_a_huge_update_does_not_blur_the_distances_of_the_others(rows):
    rule = Krum(algorithm="Krum", byzantine=1, keep=2)
    rows[0] = 1e3
    near = ready(rule, rows).shares
    rows[0] = 1e30
    assert ready(rule, rows).shares == near


@pytest.mark.parametrize(
    ("rule", "fewest"),
    [
        (FedAvg(), 1),
        (MEDIAN, 1),
        (Krum(algorithm="Krum", byzantine=0, keep=1), 3),
        (Krum(algorithm="Krum", byzantine=2, keep=1), 7),
        (Krum(algorithm="Krum", byzantine=2, keep=6), 8),
        (TrimmedMean(algorithm="TrimmedMean", trim=0.2), 5),
        (TrimmedMean(algorithm="TrimmedMean", trim=0.1), 10),
        (TrimmedMean(algorithm="TrimmedMean", trim=0.3), 4),
    ],
)
def test_a_rule_refuses_fewer_updates_than_it_needs(rule, fewest):
    assert rule.fewest_updates == fewest
    rows = np.ones((fewest, 3), np.float32)
    assert sum(ready(rule, rows).shares) == pytest.approx(1)
    if fewest > 1:
        with pytest.raises(RefusedError, match=f"{rule.algorithm} as configured takes {fewest} updates") as refused:
            ready(rule, rows[1:])
        assert refused.value.reason is Reason.QUORUM_LOST


def test_the_trimmed_count_is_not_lost_to_binary_fractions():
    rows = np.zeros((100, 1), np.float32)
    rows[:29] = 1000  # 0.29 × 100 is 28.999… in binary
    assert combined(TrimmedMean(algorithm="TrimmedMean", trim=0.29), rows).tolist() == [0]
