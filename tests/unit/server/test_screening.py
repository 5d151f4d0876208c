"""Absurd updates are left out, sites with unusual ones are named, and honest sites are left alone."""

import itertools
import math
from dataclasses import replace

import numpy as np
import pytest
from tests.unit.server.aggregator_bench import PLAN, update, update_arrived
from tests.unit.server.screened_rounds import Rounds, sent

from fedward_protocol.normalisation import norm_of
from fedward_protocol.plan import Krum, Model, Network, Privacy, SparseVector, Training
from fedward_protocol.tensors import TensorFile, write_tensors
from fedward_server.messages import History, job_status
from fedward_server.screening import Conduct, screen, trained_tensors
from fedward_server.state import Part, Site
from fedward_server.transitions import begin, replay

USUAL = sent(1)
CLIPPED = sent(1e-3, "normClip")
CASES = {
    "absurd": (sent(1e4), [USUAL, USUAL], 20, 0, True),
    "absurd beside one other site": (sent(1e4), [USUAL], 20, 0, True),
    "absurd despite a filter": (sent(1e4, "percentile"), [USUAL, USUAL], 20, 0, True),
    "absurd beside a site that sends zeros": (sent(1e4), [USUAL, sent(0), sent(0)], 20, 0, True),
    "absurd on a model of zeros": (sent(1e4), [USUAL, USUAL], 0, 0, True),
    "absurd against its own last update": (sent(1e4), [CLIPPED, CLIPPED], 20, 1, True),
    "only long": (sent(99), [USUAL, USUAL], 20, 0, False),
    "shorter than the model": (sent(1e4), [USUAL, USUAL], 2e4, 0, False),
    "many more steps": (sent(500, steps=700), [USUAL, USUAL], 20, 0, False),
    "many more cases, and unknown steps": (sent(500, steps=0, samples=4000), [USUAL, USUAL], 20, 0, False),
    "far fewer cases": (sent(500, samples=2), [USUAL, USUAL], 20, 0, False),
    "the hospital's own noise": (sent(1e4, "gaussianNoise", epsilon=3), [USUAL, USUAL], 20, 0, False),
    "the others' filters": (sent(50), [CLIPPED, CLIPPED], 20, 0, False),
    "the others have stopped moving": (sent(50), [sent(1e-6), sent(1e-6)], 20, 40, False),
    "either of two sites on a model of zeros": (USUAL, [sent(1e-6)], 0, 0, False),
    "alone": (sent(1e4), [], 20, 1, False),
    "the others arrived at an earlier release": (sent(1e4), [sent(None), sent(None)], 20, 0, False),
}


@pytest.mark.parametrize(("own", "others", "model_norm", "last_norm", "is_refused"), CASES.values(), ids=CASES)
def test_only_an_absurd_update_is_refused(own, others, model_norm, last_norm, is_refused):
    updates = [update_arrived("north", **own), *(update_arrived(f"s{n}", **each) for n, each in enumerate(others))]
    for ordered in itertools.permutations(updates):
        measures = screen(ordered, {"north": Conduct(last_norm)}, PLAN, lambda: model_norm)
        assert [site for site, each in measures.items() if each.is_refused] == ["north"] * is_refused


@pytest.mark.parametrize(("sites", "is_refused"), [(5, False), (6, True)])
def test_a_robust_rule_keeps_the_updates_that_it_needs(sites, is_refused):
    updates = [update_arrived(f"s{number}", norm=1 if number else 1e6) for number in range(sites)]
    plan = PLAN.model_copy(update={"aggregation": Krum(algorithm="Krum")})
    assert screen(updates, {}, plan, lambda: 1)["s0"].is_refused is is_refused


def test_the_norm_omits_statistics_and_local_tensors_and_does_not_overflow(tmp_path):
    huge = np.full(4, 1e30, "f4")
    write_tensors(tmp_path / "update", {"w": huge, "norm.running_var": 9 * huge, "head": 9 * huge})
    file = TensorFile(tmp_path / "update")
    plan = PLAN.model_copy(update={"model": Model(network=Network(), local=("head",))})
    assert norm_of(file, file.layout, trained_tensors(file.layout, plan)) == pytest.approx(2e30)


@pytest.mark.parametrize(
    ("factors", "named"),
    [
        ([-1] * 4 + [1] + [-1] * 4, []),
        ([1] + [-1] * 5 + [1], [("c", "UpdatesOpposed", 5)]),
        ([20] * 4, []),
        ([20] * 6, [("c", "UpdatesLong", 6)]),
        ([1, 1e4, 1e4, 1], [("c", "UpdateRefused", 2)]),
        ([-2] * 5, []),  # the updates cancel, as honest ones do once training has converged
        ([0] * 5, []),
    ],
)
def test_a_site_is_named_for_a_refusal_at_once_and_for_the_rest_after_five_rounds_in_a_row(tmp_path, factors, named):
    job, random = Rounds(tmp_path, ("a", "b", "c"), 100), np.random.default_rng(0)
    for factor in factors:
        job.train((1 + random.normal(0, 0.1, (3, 100))) * [[1], [1], [factor]])
    assert job.named() == named


def trained_with_lengths(folder, rounds, **changes):
    """Train a model of length 32 with unrelated updates of these lengths; return the job and the model's length."""
    job, random = Rounds(folder, tuple("abcde"[: len(rounds[0])]), 1024, **changes), np.random.default_rng(0)
    write_tensors(job.models.path(0), {"w": np.ones(1024, "f4")})
    for lengths in rounds:
        job.train([length * random.normal(size=1024) / 32 for length in lengths])
    return job, np.linalg.norm(TensorFile(job.models.path(len(rounds))).read("w"))


DIVERGING = {
    "step by step": ([[1, 1, 1], [1, 1, 30], [1, 1, 2e3], [1, 1, 1e5]], "c"),
    "from the first round": ([[1, 1, 30], [1, 1, 2e3], [1, 1, 1e5]], "c"),
    "two of three": ([[1, 1, 1], [1, 1e6, 1e6], [1, 1e6, 1e6]], "bc"),
    "two of three, step by step": ([[1, 1, 1], [1, 30, 30], [1, 2e3, 2e3], [1, 1e5, 1e5]], "bc"),
}
HONEST = {
    "all leap after a warm-up": [[1e-3] * 3] + [[50] * 3] * 5,
    "all leap but a site that hardly ever moves": [[1e-6, 1e-2, 1e-2]] + [[1e-6, 50, 50]] * 5,
    "one site starts late, and the others leap just past it": [[1e-2, 10, 10]] + [[90, 120, 120]] * 2,
    "one site stops moving": [[50] * 3] + [[1e-3, 50, 50]] * 5,
    "one site differs from the start, and the others converge": [[1, 1, 80], [0.1, 0.1, 80], [0.01, 0.01, 160]],
}


@pytest.mark.parametrize(("rounds", "faulty"), DIVERGING.values(), ids=DIVERGING)
def test_diverging_sites_are_left_out_before_they_ruin_the_model(tmp_path, rounds, faulty):
    job, length = trained_with_lengths(tmp_path, rounds)
    assert job.named() == [(site, "UpdateRefused", 2) for site in faulty]
    assert length < 40


@pytest.mark.parametrize("rounds", HONEST.values(), ids=HONEST)
def test_honest_changes_of_length_name_nobody(tmp_path, rounds):
    job, _ = trained_with_lengths(tmp_path, rounds)
    assert job.named() == []


def test_an_absurd_update_that_a_robust_rule_keeps_is_named_at_once(tmp_path):
    job, _ = trained_with_lengths(tmp_path, [[1, 1, 1, 1, 1e6]], aggregation=Krum(algorithm="Krum"))
    assert job.named() == [("e", "UpdatesLong", 1)]


def test_a_hospitals_noise_is_not_named_at_once_under_a_robust_rule():
    noisy = update_arrived("north", **sent(1e6, "gaussianNoise", epsilon=3))
    updates = [noisy, *(update_arrived(f"s{number}", **USUAL) for number in range(4))]
    plan = PLAN.model_copy(update={"aggregation": Krum(algorithm="Krum")})
    assert Conduct().after(1, screen(updates, {}, plan, lambda: 1)["north"], plan).verdicts == []


def test_sites_of_very_different_sizes_are_not_named_while_their_updates_shrink(tmp_path):
    cases = [2, 2, 3, 3, 4, 5, 6, 8, 9, 12, 15, 17, 19]
    job, random = Rounds(tmp_path, tuple("abcdefghijklm"), 100), np.random.default_rng(0)
    own = random.normal(size=(13, 100))
    for rate in np.geomspace(1, 0.01, 7):
        job.train(rate * np.c_[cases] * (rate + own) * random.uniform(0.5, 2, (13, 1)), cases)
    assert job.named() == []


def test_the_cosines_of_a_large_model_are_estimated_from_a_sample(tmp_path):
    common, *noise = np.random.default_rng(0).standard_normal((3, 400_003), "f4")
    measures = Rounds(tmp_path, ("a", "b", "c"), common.size).train([common + noise[0], common + noise[1], -common])
    assert (measures["c"].cosine, measures["c"].others_cosine) == pytest.approx((-math.sqrt(0.5), 0.5), abs=0.02)


async def test_the_first_round_goes_on_without_an_absurd_update_and_its_site_is_named(bench, sites, tmp_path):
    for site, value in zip(sites, (0.25, 5e3, 0.75), strict=True):
        data = update(tmp_path, value)
        await site.submit(site.header(await site.receive("train"), data), data)
    await bench.until(lambda state: state.round == 2)

    assert TensorFile(bench.job.models.path(1)).read("b", 0, 3).tolist() == [1.5] * 3
    _, history = await bench.job.journal.read()
    assert replay(bench.plan, history) == bench.job.state
    status = job_status(bench.job.state, bench.job.connections, 0)
    named = [(site.name, each.reason, each.rounds) for site in status.sites for each in site.update_verdicts]
    assert named == [("north", "UpdateRefused", 1)]
    assert bench.sample("site_unusual_rounds", site="north", reason="UpdateRefused") == 1
    assert bench.sample("site_update_norm", site="east") == pytest.approx(0.25 * math.sqrt(490_003), rel=1e-3)
    east, north, _, _ = itertools.chain.from_iterable(map(History().add, history))
    assert (east.site_round.weight, east.site_round.measure.cosine) == pytest.approx((0.5, 1))
    assert (north.site_round.weight, north.site_round.measure.is_refused) == (0, True)


SVT = SparseVector(name="svt")
MUON = {"optimizer": {"name": "Muon"}}


@pytest.mark.parametrize(
    ("training", "own", "applied", "named"),
    [
        ({"updateRms": 0.03}, (SVT,), ("svt",), None),
        ({"updateRms": 0.03}, (SVT,), ("exclude", "svt", "exclude"), None),
        ({"updateRms": 0.03}, (SVT,), ("svt", "svt"), "svt"),
        ({"updateRms": 0.03}, (SVT,), ("svt", "normClip"), "normClip"),
        ({"updateRms": 0.03}, (), ("svt",), None),
        (MUON, (), ("percentile",), "percentile"),
        (MUON, (), ("normClip",), None),
        ({}, (), ("svt",), "svt"),
    ],
)
def test_a_required_filter_that_works_against_the_jobs_settings_is_named(bench, training, own, applied, named):
    changes = {"training": Training.model_validate(training), "privacy": Privacy(filters=own)}
    state = begin(bench.plan.model_copy(update=changes | {"model": Model(network=Network())}))
    part = Part(update_arrived("north", **sent(1, *applied)), share=1, opened_at=0)
    state = replace(state, sites={**state.sites, "north": Site(part=part)})

    status = job_status(state, bench.job.connections, 0)

    verdicts = [(site.name, each) for site in status.sites for each in site.update_verdicts]
    found = [(name, each.reason, f"add {named} " in each.statement) for name, each in verdicts]
    assert found == [("north", "FiltersAdded", True)] * bool(named)


def test_a_site_counts_for_no_more_cases_than_the_weight_cap(tmp_path):
    job = Rounds(tmp_path, ("north", "south"), size=1, training=Training(weight_cap=30))
    job.train([[1.0], [2.0]], cases=[10, 1000])
    assert TensorFile(job.models.path(1)).read("w", 0, 1) == pytest.approx([1.75])
