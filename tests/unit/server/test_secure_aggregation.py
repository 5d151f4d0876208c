"""The aggregator collects what gateways post, and makes a model of updates that it cannot read."""

from __future__ import annotations

from contextlib import AsyncExitStack

import numpy as np
import pytest
from tests.unit.node.factories import make_plan
from tests.unit.server import journaled_runs
from tests.unit.server.aggregator_bench import Bench, ManualClock
from tests.unit.server.masking_sites import Site

from fedward_imaging.classification import exact_fit
from fedward_protocol.plan import FedAvg, Model, Rounds, Training
from fedward_protocol.reasons import Reason
from fedward_protocol.tensors import TensorFile, read_tensors, write_tensors
from fedward_protocol.tied_tensors import header_with_aliases
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events, state
from fedward_server.messages import masking_step
from fedward_server.migrations import current_event

SITES = ("central", "east", "north", "south")
ROUNDS = Rounds(count=2, quorum=3, deadline_s=5, grace_s=1)


async def test_a_built_in_task_sends_a_tied_tensor_once(tmp_path):
    def tied(value):
        return dict.fromkeys(("alias", "layer"), np.full(10_000, value, "f4"))

    write_tensors(tmp_path / "initial.safetensors", tied(1), header_with_aliases({"alias": "layer"}))
    rounds = ROUNDS.model_copy(update={"count": 3})
    bench = Bench(tmp_path, ManualClock(), sites=SITES[:3], rounds=rounds, aggregation=FedAvg(secure=True))
    async with bench.running(), AsyncExitStack() as stack:
        central, east, north = [await stack.enter_async_context(Site(bench, name)) for name in SITES[:3]]
        for _ in range(2):
            sent = []
            for site, value in ((central, 0.5), (east, 0.3), (north, -0.2)):
                train = await site.instruction("train")
                sent.append(await site.submit_filtered(train, tied(value)))
            assert sent == pytest.approx([40_000] * 3, rel=0.01)
        train = await central.instruction("train")
        (tmp_path / "next").write_bytes(await central.fetch(train.model))
    for values in read_tensors(tmp_path / "next").values():
        np.testing.assert_allclose(values, 1.4, atol=1e-5)


async def test_a_linear_head_sends_only_the_new_rows_of_its_history(tmp_path):
    tensors = exact_fit.first_tensors(features=2000, logits=2)
    write_tensors(tmp_path / "initial.safetensors", tensors)
    changes = {"model": Model(task="classification"), "training": Training(penalties=(0.1,))}
    rounds = ROUNDS.model_copy(update={"count": 6})
    bench = Bench(tmp_path, ManualClock(), sites=SITES[:3], rounds=rounds, aggregation=FedAvg(secure=True), **changes)
    random = np.random.default_rng(0)
    classes = np.arange(12)[:, None] % 2
    fits = [exact_fit.ExactFit(random.normal(classes, 1, (12, 2000)).astype("f4"), classes, [2]) for _ in range(3)]

    async with bench.running(), AsyncExitStack() as stack:
        sites = [await stack.enter_async_context(Site(bench, name)) for name in SITES[:3]]
        for number in range(1, 6):
            trained = [{name: values.copy() for name, values in tensors.items()} for _ in sites]
            for site, fit, own in zip(sites, fits, trained, strict=True):
                fit.take_round(own, number, 0.1)
                update = {name: own[name] - tensors[name] for name in own}
                nbytes = await site.submit_filtered(await site.instruction("train"), update)
                # Six copies of the head, and two statistics of each feature. The whole model has 1.1 MB.
                assert nbytes < 1.15 * 4 * (6 * 2 * 2001 + 2 * 2000)
            await bench.until(lambda state, number=number: state.round > number)
            tensors = read_tensors(bench.job.models.path(number))
            for name, values in tensors.items():
                np.testing.assert_allclose(values, np.mean([own[name] for own in trained], 0), atol=2e-5, err_msg=name)
    assert tensors["solver.steps"].any()


async def test_a_round_completes_without_a_site_that_is_lost_after_the_masks_are_agreed(tmp_path, initial):
    bench = Bench(tmp_path, ManualClock(), sites=SITES, rounds=ROUNDS, aggregation=FedAvg(secure=True))
    async with bench.running(), Site(bench, "central") as central, Site(bench, "east") as east:
        async with Site(bench, "north") as north:
            async with Site(bench, "south") as south:
                await south.masking.wait(south.token, 1)
            for site, value, samples in ((central, 0.5, 30), (east, 0.1, 9), (north, -0.2, 1)):
                assert (await site.submit_masked(value, samples)).WhichOneof("body") == "receipt"
            await bench.until(lambda _: bench.job.connections.away())
            await bench.clock.advance(ROUNDS.grace_s)
            train = await central.instruction("train")
            assert train.round == 2
            (tmp_path / "next").write_bytes(await central.fetch(train.model))
        weighted = (0.5 * 30 + 0.1 * 9 - 0.2 * 1) / 40
        assert np.allclose(read_tensors(tmp_path / "next")["b"], 1 + weighted, atol=1e-5)


async def test_an_update_that_comes_after_the_round_has_closed_is_refused(tmp_path, initial):
    bench = Bench(tmp_path, ManualClock(), sites=SITES, rounds=ROUNDS, aggregation=FedAvg(secure=True))
    async with bench.running(), AsyncExitStack() as stack:
        central, east, north, south = [await stack.enter_async_context(Site(bench, name)) for name in SITES]
        late = await south.masked(0.5, 7)
        for site in (central, east, north):
            await site.submit_masked(0.1, 5)
        await bench.clock.advance(ROUNDS.deadline_s)
        await bench.clock.advance(ROUNDS.grace_s)
        await central.masking.wait(central.token, 2)
        assert (await south.submit(*late)).refusal.reason == Reason.ROUND_CLOSED


async def test_a_site_that_comes_after_the_masks_are_agreed_waits_for_the_next_round(tmp_path, initial):
    bench = Bench(tmp_path, ManualClock(), sites=SITES, rounds=ROUNDS, aggregation=FedAvg(secure=True))
    async with bench.running(), Site(bench, "central") as central, Site(bench, "east"), Site(bench, "north"):
        await bench.until(lambda state: state.latest is not None)
        await bench.clock.advance(ROUNDS.deadline_s)  # starts with three of the four
        await bench.clock.advance(ROUNDS.grace_s)
        await central.masking.wait(central.token, 1)
        async with Site(bench, "south") as south:
            assert (await south.instruction("wait")).why == "the next round"


@pytest.mark.parametrize(
    ("rules", "ranges"), [(events.MaskingRules.FINE_RANGES, [0, 0]), (events.MaskingRules.WIDE_BIASES, [3, 0])]
)
def test_a_round_keeps_the_ranges_that_it_has_sent(tmp_path, rules, ranges):
    write_tensors(tmp_path / "model", {"norm.bias": np.zeros(2, "f4"), "norm.weight": np.zeros(2, "f4")})
    sent = events.MaskingStepClosed(at=1, step=pb.MaskingStep.SHARE_KEYS, rules=rules)
    later = events.MaskingStepClosed(at=2, step=pb.MaskingStep.CHECK_CONSISTENCY)

    assert state.Masking(0).after(sent).after(later).exponents(TensorFile(tmp_path / "model"), make_plan()) == ranges


def shares_of(sender):
    shares = {receiver: f"{sender} to {receiver}".encode() for receiver in "abc"}
    return pb.Shares(shares=shares).SerializeToString()


def run_with_posted_shares():
    """Return a job in which sites a to c have posted their key shares, and d something unreadable."""
    run = journaled_runs.Run(journaled_runs.PLAN.model_copy(update={"aggregation": FedAvg(secure=True)}))
    run.away.clear()
    run.record(events.TrainingStarted(at=run.now))
    run.answer()
    run.record(events.MaskingStepClosed(at=run.now, step=pb.MaskingStep.ADVERTISE_KEYS))
    for site in journaled_runs.SITES:
        data = b"\xff" if site == "d" else shares_of(site)
        run.record(events.MaskingPosted(at=run.now, site=site, step=pb.MaskingStep.SHARE_KEYS, data=data))
    return run


def test_a_site_gets_its_own_post_and_of_the_others_only_its_share():
    run = run_with_posted_shares()
    run.settle()

    posts = masking_step(run.state, "b", ()).masking.posts

    assert {site: dict(pb.Shares.FromString(post).shares) for site, post in posts.items()} == {
        "a": {"b": b"a to b"},
        "b": {"a": b"b to a", "b": b"b to b", "c": b"b to c"},
        "c": {"b": b"c to b"},
        "d": {},
    }


def test_a_round_of_version_0_10_repeats_the_shares_as_they_were_sent():
    run = run_with_posted_shares()
    stored = '{"at":1000.0,"kind":"MaskingStepClosed","step":2,"has_fine_ranges":true,"has_wide_biases":true}'
    run.record(events.from_json(current_event(stored)))

    assert masking_step(run.state, "b", ()).masking.posts["a"] == shares_of("a")
