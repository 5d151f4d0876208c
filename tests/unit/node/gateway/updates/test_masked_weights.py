"""Under secure aggregation, the sites without findings lower their own weights as the hub would without it."""

import numpy as np
import pytest
from tests.unit.node.gateway.updates.secure_rounds import SITES, Round, Step, leaving

from fedward_protocol.plan import FedAvg
from fedward_protocol.wire import federation_pb2 as pb


@pytest.fixture
def round_(tmp_path):
    return Round(tmp_path)


def announce(round_, *healthy):
    round_.training |= {site: {"has_no_findings": True} for site in healthy}


async def shares_in_mean(round_, members=SITES, abstaining=()):
    """Sum the updates, and return each site's share of the mean by least squares."""
    mean = await round_.mean(members, abstaining)
    updates = np.stack([round_.updates[site]["w"] for site in members], axis=1)
    return dict(zip(members, np.linalg.lstsq(updates, mean["w"], rcond=None)[0], strict=True))


@pytest.mark.parametrize("exponent", [1, 0.5])
async def test_they_have_an_eighth_together_and_keep_their_proportions(round_, exponent):
    round_.plan = round_.plan.model_copy(update={"aggregation": FedAvg(secure=True, weight_exponent=exponent)})
    announce(round_, "south", "central")

    shares = await shares_in_mean(round_)

    assert shares["south"] + shares["central"] == pytest.approx(1 / 8, rel=1e-3)
    assert shares["south"] / shares["central"] == pytest.approx((900 / 77) ** exponent, rel=1e-2)
    assert shares["north"] / shares["east"] == pytest.approx((11 / 3) ** exponent, rel=1e-2)


async def test_a_site_with_less_than_an_eighth_keeps_its_weight(round_):
    announce(round_, "central")
    assert (await shares_in_mean(round_))["central"] == pytest.approx(77 / 1011, rel=1e-3)


async def test_the_eighth_holds_after_the_large_site_with_findings_is_lost(round_):
    announce(round_, "central")
    await round_.agree()
    assert (await shares_in_mean(round_, SITES[:4]))["central"] == pytest.approx(1 / 8, rel=1e-3)


async def test_the_eighth_holds_if_the_large_site_with_findings_abstains(round_):
    announce(round_, "central")
    round_.changes["south"] = {"b": np.full((3, 2), 1e6, "f4")}
    assert (await shares_in_mean(round_, abstaining=["south"]))["central"] == pytest.approx(1 / 8, rel=1e-3)


async def test_a_site_whose_policy_keeps_its_weight_secret_does_not_raise_their_share(round_):
    announce(round_, "south")
    round_.training["east"] = {"shares_weight": False}
    weight = (77 + 20 + 11) / 7
    assert (await shares_in_mean(round_))["south"] == pytest.approx(weight / (111 + weight), rel=1e-3)


async def test_sites_count_as_equally_large_if_all_others_keep_their_weights_secret(round_):
    round_.training = {site: {"shares_weight": False} for site in SITES}
    announce(round_, "north")
    weight = 11 * 3 / 7
    assert (await shares_in_mean(round_, SITES[:4]))["north"] == pytest.approx(weight / (100 + weight), rel=1e-3)


@pytest.mark.parametrize("revealing", [SITES, SITES[:3]], ids=["opened by all", "opened without the site"])
async def test_a_round_that_is_summed_again_has_the_same_weights(round_, revealing):
    announce(round_, "south")
    await round_.agree()
    first = await round_.open(revealing)
    round_.training["central"] = {"shares_weight": False}
    round_.train()
    # With other weights, the difference of the two sums would be the update of south.
    assert np.array_equal((await round_.mean())["w"], first["w"])


@pytest.mark.parametrize("healthy", [[], ["south"]])
async def test_weights_go_only_to_sites_without_findings(round_, healthy):
    announce(round_, *healthy)
    await round_.agree()
    shares = pb.Shares.FromString(round_.posts[Step.SHARES]["east"]).shares
    assert [site for site, share in shares.items() if len(share) > len(shares["north"])] == healthy


@pytest.mark.parametrize(("site", "has_no_findings"), [("north", True), ("south", False)])
async def test_a_hub_cannot_change_who_has_no_findings(round_, site, has_no_findings):
    announce(round_, "south")
    await round_.agree(until=Step.KEYS)
    keys = pb.SumKeys.FromString(round_.posts[Step.KEYS][site])
    keys.claims = pb.RoundClaims(has_no_findings=has_no_findings).SerializeToString()
    round_.posts[Step.KEYS][site] = keys.SerializeToString()

    assert await leaving(round_.ask("east", Step.SHARES)) == ("east", Step.SHARES)
