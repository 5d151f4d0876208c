"""Privacy accounting against independent references, the ledger under crashes and races, and the random numbers."""

import math
import stat
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import numpy as np
import pytest
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from hypothesis import given, settings
from hypothesis import strategies as st
from scipy import stats
from scipy.integrate import quad
from tests.properties import SHARED_FIXTURES
from tests.unit.node.gateway.budgets.charges import charge, charge_reported

from fedward_node.gateway.budgets.accounting import Cost
from fedward_node.gateway.budgets.ledger import Ledger
from fedward_node.gateway.updates.keys import derive_key, load_key
from fedward_node.noise import Random
from fedward_protocol.job_token import Budget, PatientBudget
from fedward_protocol.privacy.gaussian import gaussian_delta, gaussian_epsilon
from fedward_protocol.reasons import Reason, RefusedError

KEY = bytes(range(32))
UNLIKELY = 1e-4
ONE = Cost(pure=1.0)


# ---------------------------------------------------------------- accounting


@pytest.mark.parametrize(("mu", "epsilon"), [(0.1, 0.05), (0.5, 1.0), (1.0, 1.0), (1.0, 4.0), (2.0, 7.0), (4.0, 16.0)])
def test_delta_is_the_integral_of_the_excess_density(mu, epsilon):
    def excess(x):
        return stats.norm.pdf(x, mu) - math.exp(epsilon) * stats.norm.pdf(x)

    expected, _ = quad(excess, epsilon / mu + mu / 2, mu + 40, epsabs=1e-14)
    assert gaussian_delta(mu, epsilon) == pytest.approx(expected, rel=1e-6, abs=1e-12)


def test_published_values_are_reproduced():
    # Dong, Roth & Su: 1-GDP at ε = 1. Balle & Wang: σ = 3.7306 for (1, 1e-5), where the classic formula gives 4.845.
    assert gaussian_delta(1.0, 1.0) == pytest.approx(0.12693673750664397, rel=1e-12)
    assert gaussian_epsilon(1 / 3.730631634, 1e-5) == pytest.approx(1.0, rel=1e-6)
    # Google's dp-accounting 0.6: noise multiplier 4 (here 2 × the norm apart), 30 rounds.
    assert Cost(gaussian=30 * (2 / 4) ** 2).epsilon(1e-5) == pytest.approx(14.8299, abs=1e-4)


@given(mu=st.floats(1e-3, 50), delta=st.floats(1e-9, 0.1))
def test_epsilon_holds_and_is_tight(mu, delta):
    epsilon = gaussian_epsilon(mu, delta)
    assert gaussian_delta(mu, epsilon) <= delta * (1 + 1e-9)
    if epsilon > 0:
        assert gaussian_delta(mu, epsilon * (1 - 1e-6)) > delta * (1 - 1e-9)


def test_costs_are_composed():
    assert (Cost(pure=1) + Cost(pure=2, gaussian=0.25)).epsilon(1e-5) == 3 + gaussian_epsilon(0.5, 1e-5)
    assert Cost(gaussian=1.0).epsilon(0) == math.inf
    with pytest.raises(ValueError, match="finite"):
        Cost(pure=math.nan)


# ---------------------------------------------------------------- the ledger


@pytest.fixture
def ledger(tmp_path):
    return Ledger(tmp_path / "ledger.db")


def test_a_release_is_charged_once_and_the_budget_is_never_exceeded(ledger, tmp_path):
    budget = Budget(epsilon=3.0, delta=1e-5)
    assert [charge(ledger, "brats", name, ONE, budget) for name in ("a", "a", "b", "c")] == [1.0, 1.0, 2.0, 3.0]
    with pytest.raises(RefusedError) as refused:
        charge(ledger, "brats", "d", ONE, budget)
    assert refused.value.reason is Reason.BUDGET_SPENT
    assert charge(ledger, "brats", "c", ONE, budget) == 3.0, "what was charged may be sent again"
    assert charge(ledger, "prostate", "d", ONE, budget) == 1.0, "each dataset has its own account"
    assert Ledger(tmp_path / "ledger.db").spent("brats") == 3.0
    assert ledger.datasets() == ["brats", "prostate"]


def test_an_update_without_a_guarantee_is_refused_where_there_is_a_budget(ledger):
    with pytest.raises(RefusedError, match="no filter of this job gives a guarantee"):
        charge(ledger, "brats", "a", None, Budget(epsilon=1e9))
    assert ledger.spent("brats") == 0.0
    assert charge(ledger, "brats", "a", None, None) is None
    with pytest.raises(RefusedError, match="before it had a budget"):
        charge(ledger, "brats", "b", ONE, Budget(epsilon=1e9))


def test_what_trainers_report_adds_up_over_jobs_apart_from_the_filters_and_stops_at_the_budget(ledger, tmp_path):
    budget = PatientBudget(epsilon=5.0, delta=2e-5)

    def charge(job, round_number, epsilon, digest="a", delta=1e-5):
        return charge_reported(ledger, "brats", (job, round_number, digest), epsilon, delta, budget)

    assert [charge("one", 1, 1.0), charge("one", 2, 1.5), charge("one", 2, 1.5)] == [1.0, 1.5, 1.5]
    ledger = Ledger(tmp_path / "ledger.db")
    assert charge("two", 1, 3.0) == 4.5
    for refused in (("two", 2, 3.6), ("three", 1, 0.1), ("two", 2, 0.0)):  # ε, δ, and no report
        with pytest.raises(RefusedError) as caught:
            charge(*refused)
        assert caught.value.reason is Reason.BUDGET_SPENT
    assert charge("two", 2, 3.5) == 5.0, "a refused update costs nothing"
    assert ledger.spent("brats") == 0.0


def test_a_budget_for_patients_comes_too_late_after_a_job_without_privacy(ledger):
    charge_reported(ledger, "brats", ("earlier", 1, "a"), 0.0, 0.0, None)
    assert charge_reported(ledger, "others", ("job", 1, "b"), 1.0, 1e-5, PatientBudget(epsilon=8)) == 1.0
    with pytest.raises(RefusedError, match="an earlier job") as refused:
        charge_reported(ledger, "brats", ("job", 1, "b"), 1.0, 1e-5, PatientBudget(epsilon=8))
    assert refused.value.reason is Reason.BUDGET_SPENT


@pytest.mark.parametrize(
    ("reports", "spent"),
    [
        ([1.0, 1.5, 2.0, 1.0, 1.5, 1.0], [1.0, 1.5, 2.0, 3.0, 3.5, 4.5]),
        ([8.0, 8.0, 8.0], [8.0, 8.0, 8.0]),
        ([1.0, 2.0, 1.99, 2.5], [1.0, 2.0, 2.0, 2.5]),
        ([1.0, 2.0, 0.0, 2.5], [1.0, 2.0, 2.0, 2.5]),
    ],
    ids=["two restarts", "the final ε in each round", "recalibrated noise", "a round without a report"],
)
def test_an_accountant_that_starts_again_adds_to_what_it_had_reported(ledger, reports, spent):
    rounds = enumerate(reports, 1)
    found = [charge_reported(ledger, "brats", ("job", number, "a"), each, 1e-5, None) for number, each in rounds]
    assert found == spent


def test_a_round_that_was_trained_again_with_other_noise_is_charged_again(ledger):
    reports = [(1, "a", 1.0), (2, "b", 1.5), (2, "c", 1.5), (3, "d", 2.0), (3, "e", 2.0)]
    spent = [charge_reported(ledger, "brats", ("job", *update), epsilon, 1e-5, None) for *update, epsilon in reports]
    assert spent == [1.0, 1.5, 3.0, 3.5, 4.0]


@settings(max_examples=25, suppress_health_check=SHARED_FIXTURES)
@given(costs=st.lists(st.floats(0.01, 3.0), min_size=1, max_size=8), limit=st.floats(0.1, 8.0))
def test_charges_never_exceed_the_budget(tmp_path, costs, limit):
    (tmp_path / "ledger.db").unlink(missing_ok=True)
    ledger = Ledger(tmp_path / "ledger.db")
    for number, cost in enumerate(costs):
        try:
            assert charge(ledger, "brats", str(number), Cost(pure=cost), Budget(epsilon=limit)) <= limit
        except RefusedError:
            continue


def test_threads_do_not_overspend(ledger):
    def try_to_charge(number):
        try:
            return charge(ledger, "brats", str(number), ONE, Budget(epsilon=5.0)) is not None
        except RefusedError:
            return False

    with ThreadPoolExecutor(8) as pool:
        assert sum(pool.map(try_to_charge, range(16))) == 5


_CHARGE = """
import sys
from pathlib import Path
from fedward_node.gateway.budgets.accounting import Cost
from fedward_node.gateway.budgets.ledger import Ledger
from tests.unit.node.gateway.budgets.charges import charge
ledger = Ledger(Path(sys.argv[1]))
for number in range(100000):
    charge(ledger, "brats", str(number), Cost(pure=1.0), None)
    print(number, flush=True)
"""


@pytest.mark.process
@pytest.mark.parametrize("acknowledged", [1, 13])
def test_a_kill_loses_no_charge_that_was_acknowledged(tmp_path, acknowledged):
    path = tmp_path / "ledger.db"
    with subprocess.Popen([sys.executable, "-c", _CHARGE, path], stdout=subprocess.PIPE, text=True) as process:
        for _ in range(acknowledged):
            process.stdout.readline()
        process.kill()
        count = acknowledged + len(process.stdout.read().splitlines())
    assert count <= Ledger(path).spent("brats") <= count + 1


def test_a_damaged_ledger_stops_all_updates(tmp_path):
    path = tmp_path / "ledger.db"
    path.write_bytes(b"not a database, but long enough to be read" * 40)
    with pytest.raises(RefusedError) as refused:
        Ledger(path)
    assert refused.value.reason is Reason.FILTER_FAILED


# ---------------------------------------------------------------- random numbers


def test_numbers_are_the_key_stream_of_aes_in_counter_mode():
    stream = np.frombuffer(Cipher(algorithms.AES(KEY), modes.CTR(bytes(16))).encryptor().update(bytes(64)), "<u8")
    assert Random(KEY).uniform(8) == pytest.approx(1 - (stream >> np.uint64(12)) / 2**52)


@pytest.mark.parametrize(
    ("draw", "law"),
    [("normal", stats.norm), ("laplace", stats.laplace), ("exponential", stats.expon), ("uniform", stats.uniform)],
)
def test_numbers_follow_their_distribution_and_are_uncorrelated(draw, law):
    drawn = getattr(Random(KEY), draw)(200_001)
    assert stats.kstest(drawn, law.cdf).pvalue > UNLIKELY
    for lag in (1, 2, 100_001):
        assert stats.pearsonr(drawn[:-lag], drawn[lag:]).pvalue > UNLIKELY
        assert stats.pearsonr(np.abs(drawn[:-lag]), np.abs(drawn[lag:])).pvalue > UNLIKELY


def test_keys_are_secret_durable_and_different_for_each_purpose(tmp_path):
    key = load_key(tmp_path / "noise.key")
    assert load_key(tmp_path / "noise.key") == key != load_key(tmp_path / "other.key")
    assert stat.S_IMODE((tmp_path / "noise.key").stat().st_mode) == 0o600
    assert len({derive_key(KEY, *context) for context in [("a", "b"), ("ab",), ("a", 1), ("a", "1")]}) == 4
    (tmp_path / "noise.key").write_bytes(b"short")
    with pytest.raises(ValueError, match="5 bytes"):
        load_key(tmp_path / "noise.key")
