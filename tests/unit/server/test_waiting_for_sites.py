"""Whom a quorum of two among three sites waits for. The deadline is 100 s, and the grace period 10 s."""

import pytest
from tests.unit.server.aggregator_bench import FEDERATION, PLAN, REF, SiteClient, update_arrived

from fedward_protocol import rpc
from fedward_protocol.pki import Identity
from fedward_protocol.plan import Data
from fedward_protocol.wire import federation_pb2 as pb
from fedward_protocol.wire.federation_pb2_grpc import FederationStub
from fedward_server import events
from fedward_server.connections import Connections
from fedward_server.decide import Wait, decide
from fedward_server.transitions import replay

READY = ("north", "south")
CASES = events.Cases(training=4, validation=1, skipped=0)
JOINED = [
    events.AttemptStarted(at=0, attempt=1, plan=PLAN.digest()),
    events.ModelMade(at=0, model=events.Model(round=0, digest=bytes(32), nbytes=1), seconds=0, shares={}),
    *(events.SiteJoined(at=0, site=site, cases=CASES, software="") for site in READY),
]
STARTED = [*JOINED, events.TrainingStarted(at=0)]
TRAINED = [*STARTED, *map(update_arrived, READY)]
TESTED = [
    *STARTED,
    events.ModelSelected(at=0, missing=()),
    *(events.SiteTested(at=1, site=site, round=0, evaluation=b"") for site in READY),
]


def state_after(history, **rounds):
    changes = {"rounds": PLAN.rounds.model_copy(update=rounds), "data": Data(dataset="brats", test_fraction=0.2)}
    return replay(PLAN.model_copy(update=changes), history)


@pytest.mark.parametrize(
    ("history", "count", "event"),
    [(JOINED, 2, events.TrainingStarted), (TRAINED, 2, events.RoundClosed), (TESTED, 0, events.JobCompleted)],
)
def test_an_excused_site_is_awaited_only_if_the_quorum_needs_it(history, count, event):
    away, excused = {"east": 0}, frozenset({"east"})
    state = state_after(history, count=count)
    assert isinstance(decide(state, away, 2), Wait)
    assert isinstance(decide(state, away, 2, excused=excused).event, event)
    assert isinstance(decide(state_after(history, count=count, quorum=3), away, 2, excused=excused), Wait)


def test_a_round_waits_for_a_site_that_scores_but_not_for_one_that_prepares_again():
    state = state_after(TRAINED)
    assert decide(state, {}, 500, advanced={"east": 490}) == Wait(600)
    assert decide(state, {"east": 0}, 500, advanced={"east": 490}).event.missing == ("east",)


async def test_the_first_round_waits_only_while_a_preparation_advances(bench):
    await bench.clock.advance(86_400)  # the hospitals take a day to approve
    for name in READY:
        async with SiteClient(bench, name) as site:
            await site.attend()
    async with SiteClient(bench, "east") as east:
        stream = east.stub.Attend()
        hello = pb.Hello(job=REF, site="east", versions=rpc.SUPPORTED, is_preparing=True)
        await stream.write(pb.SiteMessage(hello=hello))
        await stream.read()
        began_at = bench.clock.now()
        for advances in [True] * 10 + [False] * 2:
            await bench.clock.advance(50)
            await stream.write(pb.SiteMessage(progress=pb.Progress(stage="wait", advances=advances)))
            assert (await stream.read()).HasField("heartbeat")
        await bench.until(lambda state: state.round == 1)
    assert bench.job.state.opened_at == began_at + 600


async def test_a_site_that_the_hub_has_excused_can_join_later(bench):
    async with SiteClient(bench) as north, SiteClient(bench, "south") as south, SiteClient(bench, "east") as east:
        await north.attend()
        await south.attend()
        async with bench.channel(Identity(FEDERATION, "hub")) as channel:
            await FederationStub(channel).Dismiss(pb.DismissRequest(job=REF, excused=pb.Excused(sites=["east"])))
        assert (await north.receive("train")).round == 1
        await east.attend()
        assert (await east.receive("train")).round == 1


async def test_the_deadline_of_the_alert_moves_while_a_site_scores(bench, sites):
    await sites[0].receive("train")
    await bench.clock.advance(5)
    await sites[0].heartbeat(pb.SiteMessage(progress=pb.Progress(stage="evaluate", advances=True)))
    assert bench.sample("round_deadline_timestamp_seconds") == bench.clock.now() + 100


@pytest.mark.parametrize("history", [STARTED, TESTED], ids=["validation", "test"])
@pytest.mark.parametrize(("is_firm", "extension_s"), [(False, 86_400), (True, 0)])
def test_the_last_scores_wait_a_day_for_a_hospitals_next_window(history, is_firm, extension_s):
    state = state_after(history, count=0, quorum=3)
    connections = Connections(PLAN.sites, 0, has_firm_deadline=is_firm)
    usual = decide(state, connections.away(), 2, advanced=connections.extensions(state))
    connections.scheduled = frozenset({"east"})
    assert (
        decide(state, connections.away(), 2, advanced=connections.extensions(state)).until == usual.until + extension_s
    )


def with_busy_gpu_since(seconds):
    connections = Connections(PLAN.sites, 0)
    for site in PLAN.sites:
        connections.connect(site, 0)
    for now in (seconds, seconds + 2):
        connections.take_progress("east", pb.Progress(stage="wait", waits_for_gpu=True), now)
    return connections


@pytest.mark.parametrize(
    ("history", "rounds", "until"),
    [(TRAINED, {}, 15), (TRAINED, {"quorum": 3}, 100), (TESTED, {"count": 0}, 110)],
    ids=["a quorum goes on after the grace period", "a round needs the site", "a test has its deadline"],
)
def test_how_long_a_site_with_a_busy_gpu_is_awaited(history, rounds, until):
    state = state_after(history, **rounds)
    assert decide(state, with_busy_gpu_since(5).unavailable(state), 8) == Wait(until)


def test_a_site_whose_gpu_is_free_again_has_the_whole_round():
    state, connections = state_after(TRAINED), with_busy_gpu_since(5)
    connections.take_progress("east", pb.Progress(stage="train"), 8)
    assert decide(state, connections.unavailable(state), 20) == Wait(110)
