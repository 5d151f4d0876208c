"""Shared noise: every sum that gateways open has at least the noise that the job's ε needs."""

import numpy as np
import pytest
from tests.unit.node.factories import SITE
from tests.unit.node.gateway.updates.secure_rounds import (
    BOUND,
    CAP,
    MULTIPLIER,
    PLAN,
    SAMPLES,
    SHARED,
    SITES,
    SIZE,
    Connected,
    Round,
    Step,
    leaving,
)

from fedward_node.gateway.updates.offers import check_terms
from fedward_protocol.privacy.site_noise import site_noise
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.wire import federation_pb2 as pb


class NoisyRound(Round):
    """A round in which each site submits the noisy mean of a sum of zero."""

    def update_of(self, site):
        deviation = site_noise(self.plan, MULTIPLIER, BOUND, SAMPLES[site])
        noise = np.random.default_rng(SITES.index(site)).normal(0, deviation, self.size)
        return {"w": (noise / SAMPLES[site]).astype("f4"), "b": np.zeros((3, 2), "f4")}


@pytest.fixture
def round_(tmp_path, hub):
    return Round(tmp_path / "others", hub.authority, SHARED)


# South has 900 patients and counts for 100; east has three.
@pytest.mark.parametrize(("lost", "colluding"), [((), "east"), (("east",), "north"), (("south",), "central")])
async def test_the_sum_has_the_whole_noise_after_sites_are_lost_and_one_reveals_its_part(tmp_path, lost, colluding):
    round_ = NoisyRound(tmp_path, plan=SHARED, size=SIZE)
    weights = {site: min(SAMPLES[site], CAP) for site in SITES if site not in lost}

    total = (await round_.mean(tuple(weights)))["w"].astype(float) * sum(weights.values())
    unknown = total - weights[colluding] * round_.updates[colluding]["w"]

    # Three parts make the whole noise. The variance of so many values is known to 0.3 %.
    whole = (MULTIPLIER * BOUND) ** 2
    assert total.var() == pytest.approx(whole * len(weights) / 3, rel=0.015)
    assert unknown.var() == pytest.approx(whole if lost else whole * 4 / 3, rel=0.015)


async def test_no_site_joins_a_sum_with_too_few_parts(round_):
    assert await leaving(round_.agree(SITES[:3])) == ("central", Step.KEYS)


async def test_nothing_about_an_update_with_a_part_of_the_noise_leaves_outside_the_sum(round_):
    assert await round_.ready() == pb.Readiness()


def test_an_update_beyond_the_fixed_range_is_not_offered(round_):
    round_.changes[SITE] = {"b": np.full((3, 2), 1000, "f4")}
    with pytest.raises(RefusedError) as refused:
        round_.train(SITE)
    assert refused.value.reason is Reason.FILTER_FAILED


@pytest.mark.parametrize(
    ("plan", "terms", "has_filters", "message"),
    [
        (SHARED, {"exponents": [30, 30]}, False, "rounded away"),
        (SHARED, {"roster": pb.Roster(abstaining=["east"])}, False, "lacks a part"),
        (SHARED, {}, True, "requiredFilters"),
        (SHARED.model_copy(update={"rounds": PLAN.rounds}), {}, False, "quorum of 4"),
    ],
)
def test_a_gateway_takes_no_part_where_noise_could_be_removed(plan, terms, has_filters, message):
    with pytest.raises(RefusedError, match=message):
        check_terms(plan, pb.RoundTerms(**terms), has_required_filters=has_filters)


async def test_a_round_is_repeated_only_with_the_same_noise(site, round_):
    gateway = Connected(site, round_)
    for attempt in (1, 2):
        await gateway.attend(attempt)
        gateway.submit(epsilon=1, delta=1e-5)
        await round_.mean()
        await gateway.disconnect()
    await gateway.attend(3)
    round_.changes[SITE] = {"b": np.ones((3, 2), "f4")}

    reply = await gateway.submit(epsilon=1, delta=1e-5)

    assert reply.refusal.reason == Reason.SECURE_AGGREGATION_FAILED
    assert [record["colluding_sites"] for record in site.audit.of("update")] == [1, 1]
    assert not any("rounded_norm" in record for record in site.audit.of("ready"))


async def test_no_round_beyond_the_plans_is_taken_after_a_restart(site, round_):
    gateway = Connected(site, round_)
    await gateway.attend(2)
    assert (await gateway.submit(round=2)).refusal.reason == Reason.PLAN_MISMATCH
