"""Secure aggregation: gateways reveal the sum of their updates, and nothing else to a hub that lies."""

import json
import os
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial

import grpc
import numpy as np
import pytest
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from tests.unit.node.factories import FEDERATION, SITE
from tests.unit.node.gateway.updates.secure_rounds import (
    JOB,
    MODEL,
    PLAN,
    SAMPLES,
    SITES,
    Connected,
    Round,
    Step,
    update_of,
)

from fedward_node.gateway.updates.filters import filter_update
from fedward_node.gateway.updates.masking import Masking
from fedward_protocol.encodings.packed import PackedFile, write_packed
from fedward_protocol.pki import Authority
from fedward_protocol.plan import FedAvg, Training
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.secure_aggregation import (
    Mask,
    apply_masks,
    combine,
    derive,
    exponents,
    pairwise,
    round_context,
    update_context,
)
from fedward_protocol.tensors import TensorFile, write_tensors
from fedward_protocol.wire import federation_pb2 as pb


@pytest.fixture
def opened(tmp_path):
    return Round(tmp_path, Authority.create(FEDERATION, datetime.now(UTC)))


each_encoding = pytest.mark.parametrize("encoding", [Step.ADAPTIVE, Step.FIXED], ids=["adaptive", "fixed"])


@each_encoding
@pytest.mark.parametrize("lost", [(), ("east",), ("central", "south")])
async def test_the_sum_is_right_whoever_is_lost_after_the_masks_are_agreed(opened, lost, encoding):
    opened.encoding = encoding
    await opened.agree()
    submitted = {site: opened.submit(site) for site in SITES if site not in lost}
    await opened.unmask(submitted)
    found, weights = opened.mean(submitted), [SAMPLES[site] for site in submitted]
    for name, values in found.items():
        expected = np.average([update[name] for update, _, _ in submitted.values()], axis=0, weights=weights)
        np.testing.assert_allclose(values, expected, atol=1e-5)


@pytest.mark.parametrize(("exponent", "cap"), [(0, None), (0.5, 50), (0.5, 10**6), (1.5, 3600), (2, None)])
async def test_sites_count_with_a_power_of_their_capped_cases_in_the_fixed_encoding(opened, exponent, cap):
    opened.encoding = Step.FIXED
    rule = FedAvg(secure=True, weight_exponent=exponent)
    opened.plan = PLAN.model_copy(update={"aggregation": rule, "training": Training(weight_cap=cap)})
    await opened.agree()
    submitted = {site: opened.submit(site) for site in SITES if site != "east"}
    await opened.unmask(submitted)

    weights = [min(SAMPLES[site], cap or 1024) ** exponent for site in submitted]
    for name, values in opened.mean(submitted).items():
        expected = np.average([update[name] for update, _, _ in submitted.values()], axis=0, weights=weights)
        np.testing.assert_allclose(values, expected, atol=1e-5)
    assert len(set(opened.weights.values())) == len(submitted)  # masks hide that weights are equal


@pytest.mark.parametrize(("exponent", "cap"), [(2, 10**6), (None, 10**9)])
async def test_a_cap_that_would_round_the_updates_away_gives_no_model_in_the_fixed_encoding(opened, exponent, cap):
    opened.encoding = Step.FIXED
    rule = FedAvg(secure=True, weight_exponent=exponent)
    opened.plan = PLAN.model_copy(update={"aggregation": rule, "training": Training(weight_cap=cap)})
    with pytest.raises(RefusedError, match="weightCap"):
        await opened.sum(SITES)


async def test_rounding_makes_no_variance_negative(opened):
    variances = np.linspace(0, 1, 100, dtype=np.float32)
    write_tensors(opened.model, {"norm.running_var": variances})
    opened.update_of = lambda _: {"norm.running_var": -variances}
    await opened.agree()
    submitted = {site: opened.submit(site) for site in ("east", SITE, "north")}
    await opened.unmask(submitted)

    after = variances + opened.unmasked(submitted).read("norm.running_var", 0, 100)

    assert 0 == after.min() < after.max() < 2e-4


def is_random(words):
    counts = np.bincount(np.frombuffer(words.tobytes(), np.uint8), minlength=256)
    return 0.8 < counts.min() / counts.mean() < counts.max() / counts.mean() < 1.2


@each_encoding
async def test_a_masked_update_looks_random(opened, encoding):
    opened.encoding = encoding
    await opened.agree()
    _, path, samples = opened.submit(SITE)
    assert samples != SAMPLES[SITE]
    assert is_random(TensorFile(path).read("w"))


async def test_a_hub_that_lets_all_other_sites_omit_a_tensor_cannot_read_it(opened):
    opened.aliases = {site: ["w"] for site in SITES if site != SITE}
    await opened.agree()
    submitted = {site: opened.submit(site) for site in SITES}
    raw = opened.folder / "raw"
    for site, (update, path, _) in submitted.items():
        write_tensors(path, update)
        layout = TensorFile(path).layout
        with raw.open("wb") as file:
            write_packed(file, TensorFile(path), layout, "fp32")
        header = pb.UpdateHeader(job=JOB, round=1, samples=SAMPLES[site], model_digest=MODEL)
        mask = partial(opened.sites[site].mask, opened.token(site), PLAN, header)
        release = filter_update(raw, layout, (), "fp32", path, bytes(32), mask)
        assert (release.nbytes < 1000) == (site != SITE)
    await opened.unmask(submitted)

    revealed = {SITES.index(site): pb.Shares.FromString(post) for site, post in opened.posts[Step.UNMASK].items()}
    seed = combine({place: post.shares[SITE] for place, post in revealed.items()})
    own = Mask(derive(seed, round_context(PLAN, 1, 1)), is_negative=True)
    words = PackedFile(submitted[SITE][1], layout).read("w", 0, 200_003).view(np.uint32)
    assert is_random(apply_masks([own], words, 1 + 6))


async def test_an_update_that_comes_after_the_sum_is_unmasked_stays_masked(opened):
    await opened.agree()
    await opened.unmask({site: opened.submit(site) for site in SITES if site != SITE})
    _, path, _ = opened.submit(SITE)
    words, context = TensorFile(path).read("w").view(np.uint32).copy(), round_context(PLAN, 1, 1)
    posts = {SITES.index(site): pb.Shares.FromString(post) for site, post in opened.posts[Step.UNMASK].items()}
    keys = {site: pb.MaskingKeys.FromString(post).mask_key for site, post in opened.posts[Step.ADVERTISE_KEYS].items()}
    private = combine({place: post.shares[SITE] for place, post in posts.items()})  # the hub knows it by now
    ranges = exponents(TensorFile(opened.model))
    shared = pairwise(SITE, private, keys, update_context(context, MODEL, ranges, is_adaptive=True))
    first = 1 + 6  # after the number of cases, and "b"
    apply_masks([replace(mask, is_negative=not mask.is_negative) for mask in shared], words, first)
    assert is_random(words)
    (secrets,) = (opened.folder / SITE).glob("*/1-1.json")
    own = derive(bytes.fromhex(json.loads(secrets.read_bytes())["seed"]), context)
    assert not is_random(apply_masks([Mask(own, is_negative=True)], words, first))


async def test_an_update_whose_masks_are_replaced_by_the_next_rounds_is_too_late(opened):
    await opened.agree()
    opened.round = 2
    await opened.ask(SITE, Step.ADVERTISE_KEYS)
    opened.round = 1
    with pytest.raises(RefusedError) as refused:
        opened.submit(SITE)
    assert refused.value.reason is Reason.ROUND_CLOSED


@pytest.mark.parametrize(
    ("model", "ranges"),
    [(b"x" * 32, {}), (MODEL, {site: [40, 40] for site in SITES if site != SITE})],
    ids=["another model", "a range in which the others' values are rounded to zero"],
)
async def test_sites_without_a_common_model_and_range_have_no_sum(opened, model, ranges):
    opened.ranges = ranges
    await opened.agree()
    submitted = {site: opened.submit(site, model if site == SITE else MODEL) for site in SITES}
    await opened.unmask(submitted)
    with pytest.raises(RefusedError, match="do not cancel"):
        opened.mean(submitted)


async def test_sites_lost_before_the_masks_are_agreed_are_no_peers(opened):
    keys = await opened.ask_all(Step.ADVERTISE_KEYS, SITES)
    await opened.ask(SITE, Step.MASK, await opened.ask_all(Step.SHARE_KEYS, SITES[:3], keys))
    assert tuple(opened.sites[SITE].peers(opened.token(SITE), 1)) == SITES[:3]


async def test_sites_trust_each_other_while_the_authority_is_replaced(opened):
    both = (opened.authority, Authority.create(FEDERATION, datetime.now(UTC)))
    for authority in both:
        authority.trusted_pem = both[0].ca_pem + both[1].ca_pem
    for number, site in enumerate(SITES):
        opened.sites[site] = Masking(opened.folder / site, opened.certify(site, both[number % 2]))
    await opened.agree()


async def test_answers_are_repeated_after_a_restart(opened):
    await opened.agree()
    opened.sites[SITE] = Masking(opened.folder / SITE, opened.certify(SITE, opened.authority))
    assert await opened.ask(SITE, Step.ADVERTISE_KEYS) == opened.posts[Step.ADVERTISE_KEYS][SITE]
    assert (
        await opened.ask(SITE, Step.SHARE_KEYS, opened.posts[Step.ADVERTISE_KEYS])
        == opened.posts[Step.SHARE_KEYS][SITE]
    )


async def test_a_resumed_job_repeats_its_last_round_only_with_the_same_sites(opened):
    everyone = await opened.sum(SITES)
    opened.attempt = 2
    np.testing.assert_allclose(await opened.sum(SITES), everyone, atol=1e-2)
    opened.attempt = 3
    with pytest.raises(RefusedError, match=r"round 1 was unmasked before, .*same sites, or start a new job"):
        await opened.sum(SITES[:4])
    opened.plan = PLAN.model_copy(update={"job": PLAN.job.model_copy(update={"uid": "another"})})
    revealed = (everyone - await opened.sum(SITES[:4])) / SAMPLES["south"]  # this is what the refusal prevents
    np.testing.assert_allclose(revealed, update_of("south")["w"], atol=1e-4)


async def test_a_job_does_not_go_back_to_an_earlier_round(opened):
    opened.round = 2
    await opened.sum(SITES)
    for masking in opened.sites.values():
        masking.forget(PLAN.job.uid)
        masking.sweep(())
    opened.attempt, opened.round = 2, 1
    with pytest.raises(RefusedError, match="round 2 was unmasked before"):
        await opened.sum(SITES)


async def ask_for_a_second_sum(opened):
    await opened.agree()
    await opened.ask(SITE, Step.CHECK_CONSISTENCY, dict.fromkeys(SITES, b"d"))
    await opened.ask(SITE, Step.CHECK_CONSISTENCY, dict.fromkeys(SITES[:4], b"d"))


async def unmask_another_sum_than_sites_signed(opened):
    await opened.agree()
    signed = await opened.ask_all(Step.CHECK_CONSISTENCY, SITES[:4], dict.fromkeys(SITES[:4], b"d"))
    own = await opened.ask("south", Step.CHECK_CONSISTENCY, dict.fromkeys(SITES, b"d"))
    await opened.ask("south", Step.UNMASK, {**signed, "south": own})


async def have_two_sets_signed_as_one_text(opened):
    await opened.agree()
    signed = await opened.ask_all(Step.CHECK_CONSISTENCY, ("central", "east", "north"), dict.fromkeys(SITES[:4], b""))
    own = await opened.ask(SITE, Step.CHECK_CONSISTENCY, {"central": b"", "east": b"", SITE: b"north\n"})
    await opened.ask(SITE, Step.UNMASK, {**signed, SITE: own})


async def have_values_clipped(opened):
    opened.ranges[SITE] = [-9, 0]
    await opened.agree()


async def ask_for_the_sum_of_two(opened):
    await opened.agree()
    await opened.ask(SITE, Step.CHECK_CONSISTENCY, dict.fromkeys((SITE, "north"), b"d"))


async def add_a_site_of_its_own(opened):
    stranger = Masking(
        opened.folder / "stranger", opened.certify("north", Authority.create(FEDERATION, datetime.now(UTC)))
    )
    keys = await opened.ask_all(Step.ADVERTISE_KEYS, SITES)
    opened.sites["north"] = stranger
    await opened.ask(SITE, Step.SHARE_KEYS, {**keys, "north": await opened.ask("north", Step.ADVERTISE_KEYS)})


async def exchange_the_keys_of_a_site(opened):
    keys = await opened.ask_all(Step.ADVERTISE_KEYS, SITES)
    forged = pb.MaskingKeys.FromString(keys["north"])
    forged.mask_key = pb.MaskingKeys.FromString(keys["south"]).mask_key
    await opened.ask(SITE, Step.SHARE_KEYS, {**keys, "north": forged.SerializeToString()})


async def leave_the_site_out_of_the_shares(opened):
    keys = await opened.ask_all(Step.ADVERTISE_KEYS, SITES)
    shares = await opened.ask_all(Step.SHARE_KEYS, SITES, keys)
    await opened.ask(SITE, Step.MASK, {site: post for site, post in shares.items() if site != SITE})


async def get_other_keys_by_returning_to_a_round(opened):
    for opened.round in (1, 2, 1):
        await opened.ask(SITE, Step.ADVERTISE_KEYS)


async def get_other_keys_by_returning_to_an_attempt(opened):
    for opened.attempt in (1, 2, 1):
        await opened.ask(SITE, Step.ADVERTISE_KEYS)


async def get_other_keys_by_ending_the_job(opened):
    await opened.ask(SITE, Step.ADVERTISE_KEYS)
    opened.sites[SITE].forget(PLAN.job.uid)
    opened.sites[SITE] = Masking(opened.folder / SITE, opened.certify(SITE, opened.authority))
    opened.sites[SITE].sweep(())
    await opened.ask(SITE, Step.ADVERTISE_KEYS)


async def skip_the_beginning(opened):
    await opened.ask(SITE, Step.CHECK_CONSISTENCY, dict.fromkeys(SITES, b"d"))


@pytest.mark.parametrize(
    "attack",
    [
        ask_for_a_second_sum,
        unmask_another_sum_than_sites_signed,
        have_two_sets_signed_as_one_text,
        have_values_clipped,
        ask_for_the_sum_of_two,
        add_a_site_of_its_own,
        exchange_the_keys_of_a_site,
        leave_the_site_out_of_the_shares,
        get_other_keys_by_returning_to_a_round,
        get_other_keys_by_returning_to_an_attempt,
        get_other_keys_by_ending_the_job,
        skip_the_beginning,
    ],
)
async def test_a_hub_that_lies_is_refused(opened, attack):
    with pytest.raises(RefusedError) as refused:
        await attack(opened)
    assert refused.value.reason is Reason.SECURE_AGGREGATION_FAILED


async def test_a_ca_that_changes_during_a_round_is_named_and_the_next_attempt_succeeds(opened):
    keys = await opened.ask_all(Step.ADVERTISE_KEYS, SITES)
    new = Authority.create(FEDERATION, datetime.now(UTC))
    opened.sites = {site: Masking(opened.folder / site, opened.certify(site, new)) for site in SITES}

    with pytest.raises(RefusedError, match="CA has changed") as refused:
        await opened.ask(SITE, Step.SHARE_KEYS, keys)
    assert "wrong data" not in str(refused.value)

    opened.attempt += 1
    await opened.agree()


async def test_a_site_that_sends_an_invalid_key_is_named(opened):
    posts = await opened.ask_all(Step.ADVERTISE_KEYS, SITES)
    keys = pb.MaskingKeys.FromString(posts["north"])
    credentials = opened.certify("north", opened.authority)().credentials
    keys.mask_key, keys.certificate = bytes(32), credentials.cert_pem  # every secret shared with it would be zero
    signed = round_context(PLAN, 1, 1) + keys.mask_key + keys.sharing_key + keys.signing_key
    keys.signature = load_pem_private_key(credentials.key_pem, None).sign(signed, ec.ECDSA(hashes.SHA256()))
    with pytest.raises(RefusedError, match="north sent wrong data"):
        await opened.ask(SITE, Step.SHARE_KEYS, {**posts, "north": keys.SerializeToString()})


async def test_of_two_updates_under_the_same_masks_only_the_first_is_sent(site, hub, make_update, tmp_path, model):
    opened = Round(tmp_path / "others", hub.authority)
    opened.model, opened.sites[SITE], site.plan = model[0], Connected(hub), opened.plan
    stream = await site.connect()
    assert (await hub.receive("hello")).training_cases == 0
    await opened.agree()
    updates = [make_update(seed) for seed in (1, 2)]
    updates[0].header.report.train_loss = 10 / 27
    receipts = [(await site.submit(update)).receipt for update in updates]
    assert list(tmp_path.rglob("masking/*/*.json"))
    hub.send(pb.HubMessage(finish=pb.Finish()))
    await stream.done_writing()
    while await stream.read() is not grpc.aio.EOF:
        pass
    assert not list(tmp_path.rglob("masking/*/*.json"))  # else the hub could ask for the round again
    assert receipts[0] == receipts[1]
    (header,) = hub.headers
    assert (header.samples, header.report.steps, header.report.train_loss) == (0, 0, 0.37)
    assert int.from_bytes(header.masking.weight).bit_length() > 200
    (record,) = site.audit.of("update")
    assert record["samples"] == 20
    assert tuple(record["masked_with"]) == SITES


async def test_a_masked_update_that_a_power_cut_damaged_is_made_again_from_the_same_update_only(
    site, hub, make_update, tmp_path, model
):
    opened = Round(tmp_path / "others", hub.authority)
    opened.model, opened.sites[SITE], site.plan = model[0], Connected(hub), opened.plan
    stream = await site.connect()
    await hub.receive("hello")
    await opened.agree()
    hub.receipts_lost = 1
    with pytest.raises(grpc.aio.AioRpcError):
        await site.submit(make_update(1))
    (masked,) = tmp_path.rglob("releases/*/*.safetensors")
    os.truncate(masked, 1000)
    assert (await site.submit(make_update(2))).refusal.reason == Reason.SECURE_AGGREGATION_FAILED
    assert masked.stat().st_size == 1000
    assert (await site.submit(make_update(1))).WhichOneof("body") == "receipt"
    assert len({header.digest for header in hub.headers}) == 1
    stream.cancel()


async def test_a_gateway_without_the_rounds_keys_reports_that_its_site_cannot_take_part(site, hub):
    site.plan = PLAN
    stream = await site.connect()
    await hub.receive("hello")
    hub.send(pb.HubMessage(masking=pb.MaskingStep(round=1, step=Step.SHARE_KEYS)))
    assert (await hub.receive("failure")).reason == Reason.SECURE_AGGREGATION_FAILED
    stream.cancel()


async def test_progress_does_not_reveal_the_number_of_training_cases(site, hub):
    site.plan = PLAN
    stream = await site.connect()
    await stream.write(pb.SiteMessage(progress=pb.Progress(round=1, stage="train", fraction=1 / 27)))
    assert (await hub.receive("progress")).fraction == 0
