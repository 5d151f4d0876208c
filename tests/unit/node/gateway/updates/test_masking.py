"""Secure aggregation: gateways reveal the sum of their updates, and nothing else to a hub that lies."""

import numpy as np
import pytest
from tests.unit.node.factories import SITE
from tests.unit.node.gateway.updates.secure_rounds import PLAN, SAMPLES, SITES, Round, Step, leaving

from fedward_protocol.plan import FedAvg, Training
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.secure_aggregation import Compaction, widen
from fedward_protocol.tensors import Layout
from fedward_protocol.wire import federation_pb2 as pb


@pytest.fixture
def round_(tmp_path):
    return Round(tmp_path)


def bias(*values):
    return {"b": np.float32([*values, *[0] * (6 - len(values))]).reshape(3, 2)}


@pytest.mark.parametrize("members", [SITES, SITES[1:], SITES[1:4]])
async def test_the_sum_is_the_weighted_mean_of_its_members(round_, members):
    for name, values in (await round_.mean(members)).items():
        np.testing.assert_allclose(values, round_.plain_mean(name, members), atol=1e-5)


async def test_a_quorum_opens_a_sum_whose_other_members_are_lost_after_their_uploads(round_):
    await round_.agree()
    mean = await round_.open(revealing=SITES[2:])
    np.testing.assert_allclose(mean["w"], round_.plain_mean("w"), atol=1e-5)


@pytest.mark.parametrize(("exponent", "cap"), [(0, None), (0.5, 50), (0.5, 10**6), (1.5, 600), (2, 10**6), (1, 10**9)])
async def test_sites_count_with_a_power_of_their_capped_cases(round_, exponent, cap):
    rule = FedAvg(secure=True, weight_exponent=exponent)
    round_.plan = PLAN.model_copy(update={"aggregation": rule, "training": Training(weight_cap=cap)})
    missing_bits = (await round_.ready("south")).missing_bits
    round_.ranges = widen(Layout.read(round_.model), round_.terms().exponents, missing_bits)

    mean = await round_.mean()

    weights = [min(SAMPLES[site], cap or 1024) ** exponent for site in SITES]
    assert round_.weight == pytest.approx(sum(weights))
    expected = np.average([round_.updates[site]["w"] for site in SITES], axis=0, weights=weights)
    np.testing.assert_allclose(mean["w"], expected, atol=1e-5)


async def test_each_sum_has_other_keys_and_masks_that_look_random(tmp_path):
    round_ = Round(tmp_path, size=50_000)
    await round_.agree()
    first = round_.masked(SITE)
    keys = round_.posts[Step.KEYS][SITE]
    assert np.array_equal(round_.masked(SITE), first)

    await round_.agree()

    assert pb.SumKeys.FromString(round_.posts[Step.KEYS][SITE]).key != pb.SumKeys.FromString(keys).key
    assert np.mean(round_.masked(SITE) == first) < 0.01
    counts = np.bincount(first, minlength=256)
    assert 0.75 < counts.min() / counts.mean() < counts.max() / counts.mean() < 1.25
    assert first[8:16].any()  # the weight and the zero after it are masked too


async def test_a_step_that_is_repeated_after_an_interruption_has_the_same_answer(round_):
    await round_.agree()
    for step in (Step.KEYS, Step.SHARES):
        assert (await round_.ask(SITE, step)).data == round_.posts[step][SITE]


# ---------------------------------------------------------------- what the hub receives before the sum


async def test_an_update_that_fits_shows_only_its_rounded_length(round_):
    round_.model_norm = 5
    round_.training = {site: {"steps": 25} for site in SITES}
    # Each norm is near 4.5, and the sites have 3 to 900 cases.
    assert [await round_.ready(site) for site in SITES] == [pb.Readiness(length=1)] * len(SITES)


async def test_an_update_that_does_not_fit_shows_only_its_order_of_magnitude(round_):
    round_.training[SITE] = {"steps": 16}
    # The site has 20 cases, so "b" has room for a change of about 410.
    for values in ([8000], [0, 3, -5, 0, 7, -11_000]):
        round_.changes[SITE] = bias(*values)
        round_.train(SITE)
        assert await round_.ready() == pb.Readiness(length=2048, exceeds_model=True, missing_bits={"b": 8})


async def test_many_questions_show_no_more_than_powers_of_two(round_):
    answers = []
    for peak in (6700, 11_000):  # both need the same power of two as their range
        round_.changes[SITE] = bias(peak)
        round_.training[SITE] = {"steps": 16}
        round_.train(SITE)
        reports = []
        for exponent in range(16):
            round_.ranges = [exponent, exponent]
            round_.model_norm = 6000 + 400 * exponent
            reports.append(await round_.ready())
        answers.append(reports)

    assert answers[0] == answers[1]


async def test_an_update_is_summed_once_the_ranges_have_the_bits_that_it_lacks(round_):
    round_.changes[SITE] = bias(8000)
    assert await leaving(round_.agree()) == (SITE, Step.KEYS)

    round_.ranges = widen(Layout.read(round_.model), round_.terms().exponents, (await round_.ready()).missing_bits)
    round_.name()
    for step in (Step.KEYS, Step.SHARES, Step.MASK):
        await round_.ask_all(step)

    np.testing.assert_allclose((await round_.open())["b"], round_.plain_mean("b"), atol=1e-4)


@pytest.mark.parametrize("fault", [np.nan, np.inf])
def test_an_update_that_is_not_finite_is_not_offered(round_, fault):
    round_.changes[SITE] = bias(fault)
    with pytest.raises(RefusedError) as refused:
        round_.train(SITE)
    assert refused.value.reason is Reason.NOT_FINITE


@pytest.mark.parametrize(("exponent", "samples"), [(1, 0), (0, 0), (2, 10**6)])
def test_an_update_whose_weight_cannot_be_summed_is_not_offered(round_, exponent, samples):
    rule = FedAvg(secure=True, weight_exponent=exponent)
    round_.plan = PLAN.model_copy(update={"aggregation": rule, "training": Training(weight_cap=10**6)})
    round_.training[SITE] = {"samples": samples}
    with pytest.raises(RefusedError) as refused:
        round_.train(SITE)
    assert refused.value.reason is Reason.BAD_SAMPLE_COUNT


# ---------------------------------------------------------------- abstaining


@pytest.mark.parametrize("peak", [1e5, 3e38])
async def test_a_site_with_an_absurd_update_adds_nothing(round_, peak):
    round_.changes[SITE] = bias(peak, -peak)
    others = [site for site in SITES if site != SITE]

    mean = await round_.mean(abstaining=[SITE])

    assert round_.weight == sum(map(SAMPLES.get, others))
    np.testing.assert_allclose(mean["b"], round_.plain_mean("b", others), atol=1e-5)


async def test_a_site_with_a_sound_update_refuses_to_abstain(round_):
    assert await leaving(round_.agree(abstaining=["east"])) == ("east", Step.SHARES)


async def test_members_that_claim_tiny_updates_cannot_make_sound_sites_abstain(round_):
    zeros = {"w": np.zeros(round_.size, "f4"), "b": np.zeros((3, 2), "f4")}
    round_.changes = {"north": zeros, "south": zeros}
    assert await leaving(round_.agree(abstaining=["central", "east"])) == ("central", Step.SHARES)


async def test_lengths_go_to_the_other_members_only_if_one_is_to_abstain(round_):
    await round_.agree(until=Step.KEYS)
    assert not any(pb.SumKeys.FromString(post).claims for post in round_.posts[Step.KEYS].values())


@pytest.mark.parametrize(("members", "abstaining"), [(SITES[1:3], ()), (SITES[1:4], [SITE])])
async def test_no_site_joins_a_sum_of_two_updates(round_, members, abstaining):
    round_.plan = PLAN.model_copy(update={"rounds": PLAN.rounds.model_copy(update={"quorum": 2})})
    round_.changes[SITE] = bias(1e5)
    assert await leaving(round_.agree(members, abstaining)) == ("east", Step.KEYS)


# ---------------------------------------------------------------- a hub that lies


@pytest.mark.parametrize(
    "other",
    [
        {"exponents": [40, 40]},
        {"compaction": Compaction(unchanged=frozenset("b")).message()},
        {"roster": pb.Roster(members=SITES, abstaining=["north"])},
        {"roster": pb.Roster(members=SITES[:4])},
    ],
    ids=["values that are rounded to zero", "an omitted tensor", "another site abstains", "other members"],
)
async def test_sites_with_different_terms_have_no_sum(round_, other):
    round_.changes["central"] = bias()
    round_.other_terms["central"] = other
    assert await leaving(round_.agree()) == ("central", Step.SHARES)


async def test_sites_that_have_trained_different_models_have_no_sum(round_, tmp_path):
    other = Round(tmp_path / "other", round_.authority)
    other.model.write_bytes(other.model.read_bytes()[:-1] + b"\1")
    other.train("central")
    round_.sites["central"] = other.sites["central"]
    round_.other_terms["central"] = {"model_digest": other.terms().model_digest}
    assert await leaving(round_.agree()) == ("central", Step.SHARES)


@pytest.mark.parametrize(
    "other",
    [
        {"round": 2},
        {"model_digest": bytes(32)},
        {"exponents": [0, 0]},
        {"exponents": [9]},
        {"roster": pb.Roster(members=[*SITES, "stranger"])},
        {"roster": pb.Roster(members=["central", "east", "north"])},
        {"roster": pb.Roster(members=SITES, abstaining=["stranger"])},
    ],
    ids=["round", "model", "smaller ranges", "too few ranges", "a stranger", "without the site", "abstaining stranger"],
)
async def test_a_site_joins_only_a_sum_that_fits_its_report_and_the_plan(round_, other):
    await round_.ready()
    round_.name()
    round_.other_terms[SITE] = other
    assert await leaving(round_.ask(SITE, Step.KEYS)) == (SITE, Step.KEYS)


async def test_a_site_joins_no_sum_before_it_has_reported(round_):
    round_.name()
    assert await leaving(round_.ask(SITE, Step.KEYS)) == (SITE, Step.KEYS)


@pytest.mark.parametrize("last", [Step.KEYS, Step.SHARES])
async def test_no_share_is_revealed_before_the_sum_is_masked(round_, last):
    await round_.agree(until=last)
    assert await leaving(round_.ask(SITE, Step.REVEAL)) == (SITE, Step.REVEAL)


async def test_a_step_is_not_answered_again_with_other_contents(round_):
    await round_.agree()
    del round_.posts[Step.KEYS]["north"]
    assert await leaving(round_.ask(SITE, Step.SHARES)) == (SITE, Step.SHARES)


async def test_a_void_sum_is_not_opened_once_the_next_has_begun(round_):
    await round_.agree()
    void = round_.id
    await round_.agree()
    round_.id = void
    assert await leaving(round_.ask(SITE, Step.REVEAL)) == (SITE, Step.REVEAL)
