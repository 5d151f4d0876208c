"""Shared noise: every sum that gateways unmask has at least the noise that the job's ε needs."""

from types import SimpleNamespace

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
)

from fedward_protocol.plan import NormClip
from fedward_protocol.privacy.site_noise import site_noise
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.wire import federation_pb2 as pb


class NoisyRound(Round):
    """A round in which each site submits the noisy mean of a sum of zero."""

    def __init__(self, folder, authority):
        super().__init__(folder, authority)
        self.plan = SHARED
        self.required_filters = ()

    def token(self, site):
        return SimpleNamespace(**vars(super().token(site)), required_filters=self.required_filters)

    def update_of(self, site):
        deviation = site_noise(self.plan, MULTIPLIER, BOUND, SAMPLES[site])
        noise = np.random.default_rng(SITES.index(site)).normal(0, deviation, SIZE)
        return {"w": (noise / SAMPLES[site]).astype("f4"), "b": np.zeros((3, 2), "f4")}


@pytest.fixture
def opened(tmp_path, hub):
    return NoisyRound(tmp_path / "others", hub.authority)


# South has 900 patients and counts for 100; east has three.
@pytest.mark.parametrize(("lost", "colluding"), [((), "east"), (("east",), "north"), (("south",), "central")])
async def test_the_sum_has_the_whole_noise_after_sites_are_lost_and_one_reveals_its_part(opened, lost, colluding):
    await opened.agree()
    submitted = {site: opened.submit(site) for site in SITES if site not in lost}
    await opened.unmask(submitted)

    weights = {site: min(SAMPLES[site], CAP) for site in submitted}
    total = opened.mean(submitted)["w"].astype(float) * sum(weights.values())
    unknown = total - weights[colluding] * submitted[colluding][0]["w"]

    # Three parts make the whole noise. The variance of so many values is known to 0.3 %.
    whole = (MULTIPLIER * BOUND) ** 2
    assert total.var() == pytest.approx(whole * len(submitted) / 3, rel=0.015)
    assert unknown.var() == pytest.approx(whole if lost else whole * 4 / 3, rel=0.015)


async def test_no_share_is_revealed_for_a_sum_with_too_few_parts(opened):
    await opened.agree()
    left = SITES[:3]
    with pytest.raises(RefusedError, match="3 sites, fewer than the quorum"):
        await opened.ask(SITE, Step.CHECK_CONSISTENCY, dict.fromkeys(left, b"d"))
    signatures = await opened.ask_all(Step.CHECK_CONSISTENCY, left, dict.fromkeys(SITES, b"d"))
    with pytest.raises(RefusedError, match="3 sites, fewer than the quorum"):
        await opened.ask(SITE, Step.UNMASK, signatures)


@pytest.mark.parametrize(
    ("setting", "value", "message"),
    [
        ("ranges", {site: [30, 30] for site in SITES}, "rounded away"),
        ("required_filters", (NormClip(name="normClip", max_norm=1),), "requiredFilters"),
        ("plan", SHARED.model_copy(update={"rounds": PLAN.rounds}), "quorum of 4"),
    ],
)
async def test_a_gateway_takes_no_part_where_noise_could_be_removed(opened, setting, value, message):
    setattr(opened, setting, value)
    with pytest.raises(RefusedError, match=message):
        await opened.agree()


async def test_a_round_is_repeated_only_with_the_same_noise(site, hub, make_update, opened, model):
    opened.model, opened.sites[SITE], site.plan = model[0], Connected(hub), opened.plan
    replies = []
    for opened.attempt, seed in ((1, 1), (2, 1), (3, 2)):
        job = pb.JobRef(uid=SHARED.job.uid, attempt=opened.attempt)
        stream = await site.connect(site.hello(job=job), attempt=opened.attempt)
        await hub.receive("hello")
        await opened.agree()
        update = make_update(seed)
        update.header.job.CopyFrom(job)
        replies.append(await site.submit(update, attempt=opened.attempt))
        stream.cancel()

    assert [reply.WhichOneof("body") for reply in replies] == ["receipt", "receipt", "refusal"]
    assert replies[2].refusal.reason == Reason.SECURE_AGGREGATION_FAILED
    assert [record["colluding_sites"] for record in site.audit.of("update")] == [1, 1]


async def test_no_round_beyond_the_plans_is_taken_after_a_restart(site, make_update):
    site.plan = SHARED
    job = pb.JobRef(uid=SHARED.job.uid, attempt=2)
    await site.connect(site.hello(job=job), attempt=2)
    update = make_update(round_number=2)
    update.header.job.CopyFrom(job)
    assert (await site.submit(update, attempt=2)).refusal.reason == Reason.PLAN_MISMATCH
