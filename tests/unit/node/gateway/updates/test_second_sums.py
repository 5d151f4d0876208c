"""No update enters two different sums that the hub may have read, because their difference would show single ones."""

import hashlib
import json

import numpy as np
import pytest
from tests.unit.node.factories import SITE
from tests.unit.node.gateway.updates.secure_rounds import PLAN, SAMPLES, SITES, Round, Step, leaving

from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.wire import federation_pb2 as pb


@pytest.fixture
def round_(tmp_path):
    return Round(tmp_path)


@pytest.mark.parametrize("restarts", [False, True])
async def test_a_round_is_summed_again_only_with_the_same_members(round_, restarts):
    everyone = (await round_.mean())["w"]
    if restarts:
        round_.train()

    assert (await round_.ready()).earlier == pb.Roster(members=SITES)
    assert await leaving(round_.mean(SITES[:4])) == ("central", Step.KEYS)
    assert np.array_equal((await round_.mean())["w"], everyone)


async def test_the_sums_of_two_jobs_show_what_that_refusal_prevents(round_):
    everyone = (await round_.mean())["w"] * round_.weight
    round_.plan = PLAN.model_copy(update={"job": PLAN.job.model_copy(update={"uid": "another"})})
    round_.train()
    others = (await round_.mean(SITES[:4]))["w"] * round_.weight
    np.testing.assert_allclose((everyone - others) / SAMPLES["south"], round_.updates["south"]["w"], atol=1e-4)


async def test_a_void_sum_is_followed_by_one_with_other_members(round_):
    await round_.agree()
    assert not (await round_.ready()).HasField("earlier")
    mean = await round_.mean(SITES[:4])
    np.testing.assert_allclose(mean["w"], round_.plain_mean("w", SITES[:4]), atol=1e-5)


async def test_of_two_sums_that_are_masked_at_once_only_one_is_opened(round_):
    await round_.agree()
    first = round_.sites[SITE]
    reveal = round_.step(SITE, Step.REVEAL)
    round_.train()
    await round_.mean(SITES[:4])
    assert first.answer(reveal).is_out


@pytest.mark.parametrize("change", [{"samples": 19}, {"sources": "another cohort"}])
async def test_a_site_with_other_cases_does_not_repeat_a_sum(round_, change):
    await round_.mean()
    round_.training[SITE] = change
    round_.train()
    assert [site for site in SITES if (await round_.ready(site)).has_changed] == [SITE]
    assert await leaving(round_.mean()) == (SITE, Step.KEYS)


async def test_a_changed_site_refuses_the_same_sum_although_only_the_others_have_opened_the_sum(round_):
    await round_.agree()
    await round_.open(revealing=("central", "north", "south"))
    round_.training[SITE] = {"samples": 19}
    round_.train()
    assert (await round_.ready()).has_changed
    assert await leaving(round_.mean()) == (SITE, Step.SHARES)


async def test_a_site_abstains_from_a_repeated_sum_exactly_if_it_did_from_the_first(round_):
    round_.changes[SITE] = {"b": np.full((3, 2), 1e5, "f4")}
    first = await round_.mean(abstaining=[SITE])
    round_.changes = {}
    round_.train()

    assert await leaving(round_.mean()) == ("central", Step.KEYS)
    assert np.array_equal((await round_.mean(abstaining=[SITE]))["w"], first["w"])


async def test_a_case_beyond_the_weights_cap_counts_as_a_change(round_):
    round_.plan = PLAN.model_copy(update={"training": PLAN.training.model_copy(update={"weight_cap": 100})})
    round_.train()
    await round_.mean()
    round_.training["south"] = {"samples": SAMPLES["south"] - 1}
    round_.train()
    assert (await round_.ready("south")).has_changed


async def test_a_void_sum_does_not_make_a_site_abstain_on_another_model(round_):
    round_.changes[SITE] = {"b": np.full((3, 2), 1e5, "f4")}
    await round_.agree(abstaining=[SITE])
    round_.changes = {}
    begin(round_, 1, model=2)
    assert await leaving(round_.mean(abstaining=[SITE])) == (SITE, Step.SHARES)


async def test_a_repaired_site_abstains_again_from_a_repeated_round_with_another_model(round_):
    round_.changes[SITE] = {"b": np.full((3, 2), 1e5, "f4")}
    await round_.mean(abstaining=[SITE])
    round_.changes = {}
    round_.training[SITE] = {"samples": 19}
    begin(round_, 1, model=2)
    assert not (await round_.ready()).has_changed
    assert await leaving(round_.mean(abstaining=[SITE])) is None


async def test_updates_that_are_rounded_to_zeros_are_followed_by_any_sum(round_):
    tiny = {"w": np.full(round_.size, 1e-12, "f4"), "b": np.zeros((3, 2), "f4")}
    round_.changes = dict.fromkeys(SITES, tiny)
    assert not (await round_.mean())["w"].any()
    round_.round = 2
    round_.train()
    assert await leaving(round_.mean(SITES[:4])) is None


async def test_a_void_sum_does_not_fix_the_weight_of_a_site_without_findings(round_):
    round_.training["south"] = {"has_no_findings": True}
    round_.train()
    await round_.agree()
    round_.training[SITE] = {"samples": SAMPLES[SITE] + 70}
    round_.train()
    await round_.mean()
    assert round_.weight == pytest.approx((111 + 70) * 8 / 7)


def begin(round_, number, model):
    """Let the sites train a round from the model with this number."""
    round_.round = number
    round_.model.write_bytes(round_.model.read_bytes()[:-4] + np.float32(model / 10).tobytes())
    round_.train()


async def test_a_restored_hub_repeats_an_earlier_round_with_its_members(round_):
    for number, members in ((1, SITES[:4]), (2, SITES), (3, SITES[1:])):
        begin(round_, number, model=number)
        await round_.mean(members)
    begin(round_, 1, model=1)

    assert await leaving(round_.mean()) == ("central", Step.KEYS)
    assert await leaving(round_.mean(SITES[:4])) is None


@pytest.mark.parametrize("models", [[1], [1, 2]], ids=["once", "then from another model"])
async def test_the_same_model_in_another_round_gives_no_other_sum(round_, models):
    for model in models:
        begin(round_, 1, model)
        await round_.mean()
    begin(round_, 2, model=1)

    assert await leaving(round_.mean(SITES[:4])) == ("central", Step.KEYS)
    assert await leaving(round_.mean()) is None


async def test_a_model_that_no_site_has_changed_is_followed_by_any_sum(round_):
    round_.changes = {site: {"w": np.zeros(round_.size, "f4"), "b": np.zeros((3, 2), "f4")} for site in SITES}
    await round_.mean()
    round_.changes = {}
    round_.round = 2
    round_.train()
    assert await leaving(round_.mean(SITES[:4])) is None


async def test_nothing_is_answered_without_the_record_of_sums(round_):
    await round_.agree()
    (round_.folder / SITE / "sums.db").write_bytes(b"damaged" * 1000)
    with pytest.raises(RefusedError) as refused:
        await round_.ask(SITE, Step.REVEAL)
    assert refused.value.reason is Reason.SECURE_AGGREGATION_FAILED


# ---------------------------------------------------------------- records of 0.13

OLD_NAME = hashlib.sha256(PLAN.job.uid.encode()).hexdigest()[:32]


def store_old_record(round_, content):
    for site in SITES:
        (round_.folder / site).mkdir(exist_ok=True)
        (round_.folder / site / f"{OLD_NAME}.json").write_text(json.dumps(content))


@pytest.mark.parametrize(
    ("number", "members", "is_summed"),
    [
        (3, SITES, True),
        (2, SITES[:4], True),
        (2, SITES, False),
        (1, SITES[:4], False),  # its members were not recorded
    ],
)
async def test_the_last_sum_of_0_13_is_repeated_only_with_its_members(round_, number, members, is_summed):
    store_old_record(round_, [2, SITES[:4]])
    round_.round = number
    assert (await leaving(round_.mean(members)) is None) == is_summed


async def test_each_round_of_0_13_is_repeated_if_all_sites_are_the_quorum(round_):
    store_old_record(round_, [2, SITES])
    round_.plan = PLAN.model_copy(update={"rounds": PLAN.rounds.model_copy(update={"quorum": len(SITES)})})
    assert await leaving(round_.mean()) is None


async def test_a_site_without_findings_repeats_a_sum_of_0_13_with_its_weight_of_then(round_):
    store_old_record(round_, [1, SITES])
    (round_.folder / "south" / f"{OLD_NAME}.factors.json").write_text(json.dumps({"1": [1, 0.5]}))
    round_.training["south"] = {"has_no_findings": True}
    await round_.mean()
    assert round_.weight == 77 + 3 + 20 + 11 + 900 / 2


def test_the_secrets_that_0_13_has_stored_are_deleted(round_):
    secrets = round_.folder / SITE / "job" / "1-1.json"
    secrets.parent.mkdir(parents=True)
    secrets.write_text("{}")
    round_.train(SITE)
    assert not secrets.exists()
