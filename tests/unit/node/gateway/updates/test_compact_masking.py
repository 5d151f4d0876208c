"""What a compaction reveals about a site and about one patient."""

from dataclasses import replace

import numpy as np
import pytest
from tests.unit.node.factories import SITE
from tests.unit.node.gateway.updates.secure_rounds import PLAN, SAMPLES, SHARED, SITES, Round, Step, leaving

from fedward_node.gateway.updates.filters import filter_update
from fedward_node.gateway.updates.offers import check_terms
from fedward_protocol.encodings.updates import open_update
from fedward_protocol.plan import GaussianNoise, Transport
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.secure_aggregation import FULL, Compaction
from fedward_protocol.tensors import Layout, write_tensors
from fedward_protocol.tied_tensors import header_with_aliases
from fedward_protocol.wire import federation_pb2 as pb

INT8 = PLAN.model_copy(update={"transport": Transport(encoding="int8")})
SIZE = 20_000
NAMES = ("alias", "frozen", "layer")
# The full range is 8 for 1,024 cases. The site has 20, so its "layer" has room for a change of 0.4.
COMPACT = Compaction(frozenset({"alias"}), frozenset({"frozen"}), {"layer": 10})


@pytest.fixture
def round_(tmp_path):
    round_ = Round(tmp_path, plan=INT8)
    round_.compaction = COMPACT
    round_.update_of = lambda site: round_.changes.get(site) or usual(SITES.index(site))
    write_tensors(round_.model, dict.fromkeys(NAMES, np.ones(SIZE, "f4")), header_with_aliases({"alias": "layer"}))
    return round_


def usual(seed=0, **first_values):
    change = np.random.default_rng(seed).normal(0, 0.01, SIZE).astype("f4")
    update = {"alias": change.copy(), "frozen": np.zeros(SIZE, "f4"), "layer": change}
    for name, value in first_values.items():
        update[name][0] = value
    return update


async def report(round_, update):
    round_.changes[SITE] = update
    round_.train(SITE)
    return await round_.ready()


async def test_an_update_that_does_not_fit_shows_neither_the_cause_nor_the_tensor(round_):
    causes = [{"alias": 0.1}, {"frozen": 0.001}, {"alias": 0.5, "layer": 0.5}, {"frozen": 0.3, "layer": -0.5}]
    for seed, cause in enumerate(causes):
        ready = await report(round_, usual(seed, **cause))
        assert ready == pb.Readiness(length=0.5, exceeds_model=True, needs_full_encoding=True)


async def test_updates_that_fit_have_the_same_length_and_report_and_look_random(round_):
    half = np.where(np.arange(SIZE) % 2, np.float32(0.014), np.float32(0))
    assert await report(round_, usual()) == await report(round_, usual() | {"alias": half, "layer": half})
    await round_.agree(SITES[:4])

    assert len(round_.masked(SITE)) == len(round_.masked("east")) == pytest.approx(2 * SIZE, rel=0.01)
    words = round_.masked(SITE).view(np.uint16)
    assert [np.mean(words >> bit & 1) for bit in range(16)] == pytest.approx([0.5] * 16, abs=0.025)


async def test_a_compact_sum_is_the_weighted_mean_within_a_step_for_each_member(round_):
    round_.compaction = replace(COMPACT, narrow={"layer": 6})
    mean = await round_.mean()

    step = 2**-3 * len(SITES) / 2**15 * 1024 / sum(SAMPLES.values())
    for name in NAMES:
        np.testing.assert_allclose(mean[name], round_.plain_mean(name), rtol=0, atol=len(SITES) * step)


async def test_a_crafted_tensor_shows_one_patient_at_a_site_unless_the_update_has_noise(round_):
    """The manual states this limit. Only the known patient changes the tensor, as in a model with a trap."""
    round_.compaction = Compaction(narrow={"frozen": 10})
    noise = GaussianNoise(name="gaussianNoise", max_norm=0.025, multiplier=4)
    layout = Layout.read(round_.model)

    async def answer(update, *filters, draw=0):
        raw, out = round_.folder / "raw", round_.folder / "out"
        write_tensors(raw, update)
        filter_update(raw, layout, filters, "fp32", out, bytes([draw]) * 32)
        filtered = open_update(out, layout, "fp32")
        return (await report(round_, {name: filtered.read(name, 0, SIZE) for name in NAMES})).needs_full_encoding

    absent, present = usual(), usual(frozen=10)
    assert (await answer(absent), await answer(present)) == (False, True)
    # The answer is computed from the noisy values, so their ε covers it. Here it follows the noise alone.
    answers = {(await answer(absent, noise, draw=n), await answer(present, noise, draw=n)) for n in range(6)}
    assert answers == {(False, False), (True, True)}


async def test_the_hub_cannot_predict_which_values_a_site_rounds_up(round_):
    """In a wide range, a sum is zero except where a site rounds up. Known places would show that site's values."""
    round_.compaction = Compaction(narrow={"layer": 0})
    tenth_of_a_step = 8 * 1024 / SAMPLES[SITE] * len(SITES) / 2**15 / 10
    round_.changes = {site: dict.fromkeys(NAMES, np.zeros(SIZE, "f4")) for site in SITES}

    async def rounded_up(first_value):
        await report(round_, usual(frozen=first_value) | {"layer": np.full(SIZE, tenth_of_a_step, "f4")})
        return (await round_.mean(SITES[:3]))["layer"] != 0

    real = await rounded_up(0.001)
    guessed = await rounded_up(0.002)
    assert real.mean() == pytest.approx(0.1, abs=0.01)
    assert real[guessed].mean() == pytest.approx(0.1, abs=0.03)
    assert np.array_equal(await rounded_up(0.001), real)


async def test_a_round_has_one_question_about_a_compaction(round_):
    async def needs_full_encoding(compaction):
        round_.compaction = compaction
        return (await report(round_, usual())).needs_full_encoding  # from a gateway that has restarted

    assert not await needs_full_encoding(COMPACT)
    # The update fits all of these, so the answers say nothing about it.
    assert await needs_full_encoding(replace(COMPACT, narrow={"layer": 11}))
    assert await needs_full_encoding(replace(COMPACT, unchanged=frozenset()))
    assert await needs_full_encoding(replace(COMPACT, tied=frozenset()))
    round_.ranges = [4] * len(NAMES)
    assert await needs_full_encoding(COMPACT)
    assert not await needs_full_encoding(FULL)
    # A resumed job asks the same again, and so gets the same model.
    round_.ranges = None
    assert not await needs_full_encoding(COMPACT)
    round_.round = 2
    assert not await needs_full_encoding(replace(COMPACT, narrow={"layer": 11}))


@pytest.mark.parametrize(
    ("update", "named"),
    [(usual(frozen=0.001), COMPACT), (usual(), replace(COMPACT, narrow={"layer": 9}))],
    ids=["it does not fit", "it was not proposed"],
)
async def test_a_site_joins_a_compact_sum_only_as_it_has_reported(round_, update, named):
    await report(round_, update)
    round_.compaction = named
    round_.name()
    assert await leaving(round_.ask(SITE, Step.KEYS)) == (SITE, Step.KEYS)
    round_.compaction = FULL
    assert await leaving(round_.ask(SITE, Step.KEYS)) is None


@pytest.mark.parametrize(
    ("plan", "terms", "cause"),
    [
        (PLAN, {"compaction": COMPACT.message()}, "16 bits"),
        (SHARED, {"compaction": Compaction(unchanged=frozenset({"frozen"})).message()}, "shared noise"),
        (INT8, {"compaction": Compaction(narrow={"layer": 17}).message()}, "too small"),
        (INT8, {"compaction": Compaction(narrow={"norm.running_mean": 0}).message()}, "statistics"),
        (INT8, {"exponents": [-9]}, "too small"),
        (INT8, {"exponents": [2000]}, "too large"),
    ],
)
def test_a_gateway_takes_only_an_encoding_that_the_plan_allows(plan, terms, cause):
    with pytest.raises(RefusedError, match=cause) as refused:
        check_terms(plan, pb.RoundTerms(**terms), has_required_filters=False)
    assert refused.value.reason is Reason.SECURE_AGGREGATION_FAILED
