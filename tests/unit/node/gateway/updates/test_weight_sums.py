"""Under secure aggregation, the sites without findings lower their own weights as the hub would without it."""

from datetime import UTC, datetime

import numpy as np
import pytest
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from tests.unit.node.factories import FEDERATION
from tests.unit.node.gateway.updates.secure_rounds import SAMPLES, SITES, Round, Step

from fedward_node.gateway.updates.weight_sums import Standing, factor_of, mask_weights
from fedward_protocol import secure_aggregation as secagg
from fedward_protocol.pki import Authority
from fedward_protocol.plan import FedAvg
from fedward_protocol.reasons import RefusedError
from fedward_protocol.wire import federation_pb2 as pb


@pytest.fixture
def round_(tmp_path):
    return Round(tmp_path, Authority.create(FEDERATION, datetime.now(UTC)))


def announce(round_, healthy, cases=SAMPLES):
    round_.standings = {site: Standing(cases[site], site in healthy) for site in SITES}


async def shares_in_mean(round_, sites=SITES):
    """Submit the updates, and return each site's share of the unmasked mean by least squares."""
    submitted = {site: round_.submit(site) for site in sites}
    await round_.unmask(submitted)
    updates = np.stack([update["w"] for update, _, _ in submitted.values()], axis=1)
    shares = np.linalg.lstsq(updates, round_.mean(submitted)["w"], rcond=None)[0]
    return dict(zip(sites, shares, strict=True))


@pytest.mark.parametrize("exponent", [1, 0.5])
async def test_they_have_an_eighth_together_and_keep_their_proportions(round_, exponent):
    round_.plan = round_.plan.model_copy(update={"aggregation": FedAvg(secure=True, weight_exponent=exponent)})
    announce(round_, {"south", "central"})
    await round_.agree()

    shares = await shares_in_mean(round_)

    assert shares["south"] + shares["central"] == pytest.approx(1 / 8, rel=1e-3)
    assert shares["south"] / shares["central"] == pytest.approx((900 / 77) ** exponent, rel=1e-2)
    assert shares["north"] / shares["east"] == pytest.approx((11 / 3) ** exponent, rel=1e-2)


async def test_a_site_with_less_than_an_eighth_keeps_its_weight(round_):
    announce(round_, {"central"})
    await round_.agree()
    assert (await shares_in_mean(round_))["central"] == pytest.approx(77 / 1011, rel=1e-3)


async def test_a_site_whose_policy_keeps_its_weight_secret_does_not_raise_their_share(round_):
    announce(round_, {"south"})
    del round_.standings["east"]
    await round_.agree()
    weight = (77 + 20 + 11) / 7
    assert (await shares_in_mean(round_))["south"] == pytest.approx(weight / (111 + weight), rel=1e-3)
    assert round_.sites["east"].receivers_of_weight(round_.token("east"), 1) == []


async def test_a_program_that_states_no_cases_has_the_right_weight_from_its_second_round(round_):
    announce(round_, {"south"}, dict.fromkeys(SITES, 0))
    await round_.agree()
    await shares_in_mean(round_)
    round_.round = 2
    await round_.agree()
    assert (await shares_in_mean(round_))["south"] == pytest.approx(1 / 8, rel=1e-3)


async def test_a_round_that_is_summed_again_has_the_same_weights(round_):
    announce(round_, {"south"}, dict.fromkeys(SITES, 0))
    await round_.agree()
    first = await shares_in_mean(round_)
    round_.attempt = 2
    announce(round_, {"south"})
    await round_.agree()
    # With other weights, the difference of the two sums would be the update of south.
    assert await shares_in_mean(round_) == pytest.approx(first, rel=1e-4)


async def test_sites_count_as_equally_large_if_one_is_lost_before_it_has_sent_its_shares(round_):
    announce(round_, {"north"})
    left = SITES[:4]
    keys = await round_.ask_all(Step.ADVERTISE_KEYS, SITES)
    await round_.ask_all(Step.MASK, left, await round_.ask_all(Step.SHARE_KEYS, left, keys))
    weight = 11 * 3 / 7
    assert (await shares_in_mean(round_, left))["north"] == pytest.approx(weight / (100 + weight), rel=1e-3)


@pytest.mark.parametrize("healthy", [[], ["south"]])
async def test_weights_go_only_to_sites_without_findings(round_, healthy):
    announce(round_, healthy)
    await round_.agree()
    shares = pb.Shares.FromString(round_.posts[Step.SHARE_KEYS]["east"]).shares
    assert [site for site, share in shares.items() if len(share) > len(shares["north"])] == healthy
    assert round_.sites["east"].receivers_of_weight(round_.token("east"), 1) == healthy


@pytest.mark.parametrize(
    ("site", "forged", "cause"),
    [
        ("north", {"has_no_findings": True}, "north sent wrong data"),
        ("north", {"has_no_findings": True, "encoding": Step.FIXED, "claims_signature": b""}, "north sent wrong data"),
        ("south", {"has_no_findings": False}, "south sent wrong data"),
        ("south", {"has_no_findings": False, "encoding": Step.FIXED, "claims_signature": b""}, "removed"),
    ],
)
async def test_a_hub_cannot_change_who_has_no_findings(round_, site, forged, cause):
    announce(round_, {"south"})
    keys = await round_.ask_all(Step.ADVERTISE_KEYS, SITES)
    changed = pb.MaskingKeys.FromString(keys[site])
    for name, value in forged.items():
        setattr(changed, name, value)
    others = [other for other in SITES if other != site]

    async def agree():
        shares = await round_.ask_all(Step.SHARE_KEYS, others, keys | {site: changed.SerializeToString()})
        await round_.ask_all(Step.MASK, others, shares)

    with pytest.raises(RefusedError, match=cause):
        await agree()


def test_a_receiver_learns_the_sums_and_no_single_weight():
    private = {site: bytes([number + 1]) * 32 for number, site in enumerate("abc")}
    public = {
        site: X25519PrivateKey.from_private_bytes(key).public_key().public_bytes_raw() for site, key in private.items()
    }
    masked = {
        site: mask_weights(site, weight, has_no_findings=site == "c", private=private[site], peers=public, context=b"")
        for site, weight in zip("abc", (30, 40, 100), strict=True)
    }
    assert factor_of(masked, ["c"]) == pytest.approx(0.1)
    for sites in ("a", "b", "ac", "bc"):
        assert secagg.sum_weights([masked[site][secagg.WEIGHT_NBYTES :] for site in sites], ()) is None
