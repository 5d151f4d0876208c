"""Masked rounds give the plain mean however far a weight moves, and still leave out an exploded update."""

from __future__ import annotations

import numpy as np
import pytest
from tests.unit.server.journaled_runs import dice
from tests.unit.server.simulated_federation import Federation, masked_plan

from fedward_protocol.plan import Evaluation, FedAvg, FedAvgM, Training
from fedward_protocol.plan.document import NO_WEIGHT_CAP
from fedward_protocol.reasons import Reason
from fedward_server import events
from fedward_server.messages import History, instruction_for
from fedward_server.metrics import Metrics
from fedward_server.screening import Code
from fedward_server.state import Phase
from fedward_server.transitions import replay

FINE = np.float32([1e-3, -2e-4, 3e-5])
"""The change of a second tensor, which must not lose digits when the first one needs a wider range."""
SOUND = (0.01, 0.02, 0.03)
EXPLODED = (0.01, 1000, 0.03)


def job_of(folder, sites="abc", **changes):
    return Federation(folder, masked_plan(sites, **changes), {"far": np.zeros(2, "f4"), "fine": np.zeros(3, "f4")})


def assign(job, changes, samples=(100,) * 4):
    for site, change, cases in zip(job.sites.values(), changes, samples, strict=False):
        site.change = lambda *_, change=change: {"far": np.full(2, change, "f4"), "fine": FINE}
        site.samples = cases


def take_round(job, *arguments):
    assign(job, *arguments)
    return job.finish_round()


@pytest.mark.parametrize(
    ("changes", "samples", "exponent"),
    [
        ((2, 0.1, -0.1), (10_000, 500, 500), None),
        ((1000, 900, -1100), (10_000, 500, 500), None),
        ((1e20, 2e20, 3e20), (30, 20, 10), None),
        ((0.5, 0.1, -0.3), (50_000_000, 20, 3), None),
        ((0.5, 0.1, -0.3), (10_000, 9_000, 500), 2),
        ((100, 200, 300), (7, 5, 6), 1.5),
        ((100, 200, 300), (10_000, 500, 5), 0.5),
    ],
)
def test_one_sum_with_wider_ranges_gives_the_plain_mean(tmp_path, changes, samples, exponent):
    job = job_of(tmp_path, aggregation=FedAvg(secure=True, weight_exponent=exponent))
    model = take_round(job, changes, samples)

    weights = np.float64(samples) ** (exponent or 1)
    np.testing.assert_allclose(model["far"], np.average(changes, weights=weights), rtol=1e-6)
    np.testing.assert_allclose(model["fine"], FINE, rtol=0, atol=1e-7)
    (begun,) = job.recorded(events.SumBegun)
    assert "far" in begun.added_bits
    assert [events.from_json(events.to_json(event)) for event in job.history] == job.history


@pytest.mark.parametrize(
    ("cap", "counted"), [(NO_WEIGHT_CAP, 10_000), (10**9, 10_000), (2000, 2000), (None, 1024)], ids=str
)
def test_a_large_site_counts_up_to_the_cap_of_its_stored_plan(tmp_path, cap, counted):
    model = take_round(job_of(tmp_path, training=Training(weight_cap=cap)), (0.05, 0.01, 0.01), (10_000, 500, 500))

    np.testing.assert_allclose(model["far"], (0.05 * counted + 10) / (counted + 1000), rtol=1e-6)


def test_later_rounds_have_room_for_the_largest_site(tmp_path):
    job = job_of(tmp_path)
    for _ in range(2):
        model = take_round(job, (0.5, 0.5, 0.5), (1_000_000, 500, 500))

    np.testing.assert_allclose(model["far"], 1, rtol=1e-6)
    assert [bool(event.added_bits) for event in job.recorded(events.SumBegun)] == [True, False]


@pytest.mark.parametrize("quorum", [3, 4])
@pytest.mark.parametrize("exploded", [5, 1e30], ids=["within the range", "beyond it"])
def test_a_site_with_an_exploded_update_abstains_from_one_sum(tmp_path, exploded, quorum):
    job = job_of(tmp_path, "abcd", quorum=quorum)

    np.testing.assert_allclose(take_round(job, (*SOUND, exploded))["far"], 0.02, rtol=1e-5)
    np.testing.assert_allclose(take_round(job, (*SOUND, 0.06))["far"], 0.05, rtol=1e-5)

    assert [event.roster.abstaining for event in job.recorded(events.SumBegun)] == [("d",), ()]
    verdicts = {site: [each.code for each in found.verdicts] for site, found in job.state.conducts.items()}
    assert verdicts == {"a": [], "b": [], "c": [], "d": [Code.REFUSED]}


@pytest.mark.parametrize(
    "rule", [FedAvg(secure=True), FedAvgM(algorithm="FedAvgM", secure=True)], ids=["FedAvg", "FedAvgM"]
)
@pytest.mark.parametrize("void", [1, 2])
def test_a_void_round_leaves_the_model_and_its_momentum_as_they_were(tmp_path, rule, void):
    job = job_of(tmp_path / "void", aggregation=rule)
    for number in (1, 2, 3):
        take_round(job, EXPLODED if number == void else SOUND)
    shorter = job_of(tmp_path / "shorter", aggregation=rule)
    for _ in range(2):
        take_round(shorter, SOUND)

    assert job.models.path(void).read_bytes() == job.models.path(void - 1).read_bytes()
    np.testing.assert_allclose(job.model(3)["far"], shorter.model(2)["far"], rtol=1e-6)


def test_a_void_round_is_reported_without_sites_and_names_the_faulty_one(tmp_path):
    job = job_of(tmp_path)
    take_round(job, SOUND)
    job.sites["a"].busy_until = job.now + 7
    take_round(job, EXPLODED)

    history = History()
    *_, last = (each for event in job.history for each in history.add(event))
    assert (last.round_closed.round, last.round_closed.sites, last.round_closed.is_unchanged) == (2, [], True)
    assert [[each.reason for each in site.update_verdicts] for site in job.status.sites] == [[], [Code.REFUSED], []]
    assert job.status.closed_rounds_seconds == 7
    assert not instruction_for(job.state, "a").train.lacks_site
    metrics = Metrics(job.plan)
    replay(job.plan, job.history, metrics.take)
    labels = {"job_namespace": "research", "job_name": "job"}
    assert metrics.registry.get_sample_value("fedward_aggregator_round_duration_seconds_count", labels) == 2


@pytest.mark.parametrize(
    ("void", "scores", "best"),
    [
        pytest.param(1, (0.9, 0.9, 0.2, 0.3), 3, id="the initial weights stay untrained"),
        pytest.param(2, (0.1, 0.9, 0.9, 0.3), 2, id="the round after it validates the same weights"),
        pytest.param(3, (0.1, 0.2, 0.9, 0.9), 3, id="the last round"),
    ],
)
def test_the_model_of_a_void_round_is_selected_as_the_one_before_it_would_be(tmp_path, void, scores, best):
    job = job_of(tmp_path, evaluation=Evaluation(metric="dice"))
    for number, score in enumerate(scores, 1):
        for site in job.sites.values():
            site.metrics = dice(score)
        assign(job, EXPLODED if number == void else SOUND)
        assert job.run(lambda state, number=number: state.latest.round == number or state.is_over)

    assert (job.state.phase, job.state.best.round) == (Phase.COMPLETED, best)
    assert (job.state.best_sites.trained, job.state.best_sites.missing) == (("a", "b", "c"), {})


def test_spent_budgets_do_not_complete_a_job_whose_only_round_was_void(tmp_path):
    job = job_of(tmp_path)
    job.waits_for_repair = False
    take_round(job, EXPLODED)
    job.record(events.SiteFailed(at=job.now, site="a", reason=Reason.BUDGET_SPENT, message=""))

    assert job.run()
    assert job.state.failure.reason is Reason.QUORUM_LOST


@pytest.mark.parametrize("count", [1, 3], ids=["the only round", "a second time"])
@pytest.mark.parametrize("waits_for_repair", [False, True])
def test_a_site_that_voids_too_many_rounds_is_stopped_and_trains_anew_after_its_repair(
    tmp_path, count, waits_for_repair
):
    job = job_of(tmp_path, count=count)
    job.waits_for_repair = waits_for_repair
    assign(job, EXPLODED)

    assert job.run() != waits_for_repair
    assert job.state.round == min(count, 2)
    assert [site.reason for site in job.status.sites] == ["", Reason.TRAINING_FAILED, ""]
    assign(job, SOUND)
    if waits_for_repair:
        assert instruction_for(job.state, "b").abort.reason == Reason.TRAINING_FAILED
        job.reconnect("b")
    else:
        assert job.state.failure.reason is Reason.QUORUM_LOST
        assert f"b (TrainingFailed: the site's update of round {job.state.round} is" in job.state.failure.message
        job.start_attempt()

    np.testing.assert_allclose(job.finish_round()["far"], 0.02, rtol=1e-5)


def test_rounding_makes_no_variance_negative(tmp_path):
    variances = np.linspace(0, 1, 100, dtype=np.float32)
    job = Federation(tmp_path, masked_plan("abc"), {"norm.running_var": variances})
    for site, cases in zip(job.sites.values(), (3, 20, 11), strict=True):
        site.change = lambda *_: {"norm.running_var": -variances}
        site.samples = cases

    after = job.finish_round()["norm.running_var"]

    assert 0 == after.min() < after.max() < 2e-4
