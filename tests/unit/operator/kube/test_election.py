"""At most one operator is the leader, despite slow connections and failures."""

from __future__ import annotations

import asyncio
import random

import pytest
from hypothesis import event, example, given, settings
from hypothesis import strategies as st
from tests.unit.operator.kube.simulated_time import simulated_time

from fedward_operator.kube.client import ApiError, UnavailableError
from fedward_operator.kube.election import LEASE_DURATION_S, LeaderElection, LeadershipLostError
from fedward_operator.kube.kinds import LEASE


def copy_of(lease):
    """The simulations copy many thousand Leases, for which `deepcopy` is too slow."""
    return {name: dict(part) if isinstance(part, dict) else part for name, part in lease.items()}


class ApiServer:
    """Stores one Lease with its version."""

    def __init__(self):
        self.lease, self.version = None, 0

    def write(self, manifest):
        self.version += 1
        self.lease = copy_of(manifest)
        self.lease["metadata"] = {**self.lease["metadata"], "resourceVersion": str(self.version)}
        return copy_of(self.lease)

    @property
    def spec(self):
        return self.lease["spec"]


class LeaseClient:
    """One operator's connection, which may be slow, refuse requests, hang, or lose responses."""

    def __init__(self, server, latency=0.0):
        self.server, self.latency, self.trouble = server, latency, None

    def with_own_queue(self):
        return self

    async def get(self, kind, namespace, name):
        assert (kind, namespace, name) == (LEASE, "fedward", "operator")
        return await self._call(self._get)

    async def create(self, kind, manifest):
        return await self._call(self._create, manifest)

    async def replace(self, kind, manifest):
        return await self._call(self._replace, manifest)

    async def _call(self, act, *arguments):
        latency = self.latency() if callable(self.latency) else self.latency
        # A sent request arrives even if its caller was cancelled.
        found = await asyncio.shield(asyncio.ensure_future(self._arrive(latency / 2, act, arguments)))
        if isinstance(found, Exception):
            raise found
        if self.trouble == "loses responses":
            await asyncio.sleep(1e9)
        await asyncio.sleep(latency / 2)
        return found

    async def _arrive(self, seconds, act, arguments):
        await asyncio.sleep(seconds)
        match self.trouble:
            case "hangs":
                await asyncio.sleep(1e9)
            case "pauses":
                while self.trouble:  # noqa: ASYNC110 - in simulated time
                    await asyncio.sleep(0.5)
            case "unavailable":
                return UnavailableError("connection refused")
            case "refuses":
                return ApiError(503, "ServiceUnavailable", "")
        try:
            return act(*arguments)
        except ApiError as error:
            return error

    def _get(self):
        if self.server.lease is None:
            raise ApiError(404, "NotFound", "")
        return copy_of(self.server.lease)

    def _create(self, manifest):
        if self.server.lease is not None:
            raise ApiError(409, "AlreadyExists", "")
        return self.server.write(manifest)

    def _replace(self, manifest):
        if self.server.lease is None:
            raise ApiError(404, "NotFound", "")
        if manifest["metadata"].get("resourceVersion") != self.server.lease["metadata"]["resourceVersion"]:
            raise ApiError(409, "Conflict", "")
        return self.server.write(manifest)


def candidate(server, me, *, latency=0.0):
    client = LeaseClient(server, latency)
    return LeaderElection(client, "fedward", "operator", me), client


async def time_of(act):
    """Wait for a coroutine; return the time when it ended, and its error."""
    try:
        await act
    except LeadershipLostError as error:
        return asyncio.get_running_loop().time(), error
    return asyncio.get_running_loop().time(), None


@pytest.fixture
def server():
    return ApiServer()


@settings(max_examples=30)
@given(dies_after=st.floats(0, 30), latency=st.floats(0, 0.5))
@simulated_time
async def test_a_standby_takes_over_within_65_seconds(dies_after, latency):
    server = ApiServer()
    first, _ = candidate(server, "first")
    await first.acquire()
    holding = asyncio.create_task(first.hold())
    second, _ = candidate(server, "second", latency=latency)
    winning = asyncio.create_task(time_of(second.acquire()))
    await asyncio.sleep(dies_after)
    assert not winning.done()

    holding.cancel()
    died = asyncio.get_running_loop().time()
    won, _ = await winning

    assert won - died <= 65
    assert server.spec["holderIdentity"] == "second"
    assert server.spec["leaseTransitions"] == 1


@given(
    trouble=st.sampled_from(["unavailable", "refuses", "hangs", "loses responses"]),
    starts=st.floats(0, 20),
    latency=st.floats(0, 1.2),
)
@simulated_time
async def test_a_leader_that_cannot_renew_stops_before_another_starts(trouble, starts, latency):
    server = ApiServer()
    first, connection = candidate(server, "first", latency=latency)
    await first.acquire()
    holding = asyncio.create_task(time_of(first.hold()))
    second, _ = candidate(server, "second")
    winning = asyncio.create_task(time_of(second.acquire()))
    await asyncio.sleep(starts)
    assert not winning.done()
    assert not holding.done()

    connection.trouble = trouble
    began = asyncio.get_running_loop().time()
    (lost, error), (won, _) = await asyncio.gather(holding, winning)

    assert isinstance(error, LeadershipLostError)
    assert lost + 10 < won
    assert won - began <= 70 + latency


@pytest.mark.thorough
@given(seed=st.integers(0, 10**6), slowest=st.floats(0, 60), outages=st.booleans())
@simulated_time
async def test_there_are_never_two_leaders(seed, slowest, outages):
    server, loop, acting, terms = ApiServer(), asyncio.get_running_loop(), set(), []
    chance = random.Random(seed)

    def latency():
        return chance.choice([0.05, 0.05, 0.5, chance.uniform(0, slowest)])

    async def operate(me):
        while True:
            election, connection = candidate(server, me, latency=latency)
            connections.append(connection)
            await election.acquire()
            acting.add(me)
            terms.append((loop.time(), me))
            assert acting == {me}
            try:
                await election.hold()
            except LeadershipLostError:
                acting.discard(me)

    connections = []
    operating = [asyncio.create_task(operate(me)) for me in "abc"]
    for _ in range(12):
        await asyncio.sleep(chance.uniform(0, 100))
        for connection in connections[-3:]:
            connection.trouble = (
                chance.choice([None, None, "unavailable", "hangs", "loses responses"]) if outages else None
            )
        for task in operating:
            if task.done():
                task.result()
    for task in operating:
        task.cancel()
    event(f"{min(len(terms), 5)} terms or more")


@given(starts=st.floats(0, 10), lasts=st.floats(0, 30), trouble=st.sampled_from(["unavailable", "refuses", "pauses"]))
@example(starts=1.9, lasts=30, trouble="pauses")
@simulated_time
async def test_a_leader_survives_an_outage_of_30_seconds(starts, lasts, trouble):
    server = ApiServer()
    election, connection = candidate(server, "first", latency=1)
    await election.acquire()
    holding = asyncio.create_task(election.hold())
    await asyncio.sleep(starts)
    connection.trouble = trouble
    await asyncio.sleep(lasts)
    connection.trouble = None
    await asyncio.sleep(60)

    assert not holding.done()
    holding.cancel()


@simulated_time
async def test_a_leader_stops_at_once_when_another_holds_the_lease(server):
    election, _ = candidate(server, "first")
    await election.acquire()
    holding = asyncio.create_task(time_of(election.hold()))
    await asyncio.sleep(5)
    server.write({**server.lease, "spec": {**server.spec, "holderIdentity": "other"}})
    began = asyncio.get_running_loop().time()

    lost, error = await holding

    assert isinstance(error, LeadershipLostError)
    assert lost - began <= 2
    assert server.spec["holderIdentity"] == "other"


@simulated_time
async def test_a_released_lease_is_acquired_within_2_seconds(server):
    first, _ = candidate(server, "first")
    await first.acquire()
    second, _ = candidate(server, "second")
    winning = asyncio.create_task(time_of(second.acquire()))
    await asyncio.sleep(5)

    await first.release()
    released = asyncio.get_running_loop().time()
    won, _ = await winning

    assert won - released <= 2
    assert server.spec["holderIdentity"] == "second"
    assert server.spec["leaseDurationSeconds"] == LEASE_DURATION_S


@pytest.mark.parametrize("stops_after", [2.1, 2.3, 2.6, 2.9])
@simulated_time
async def test_a_lease_is_released_although_a_cancelled_renewal_still_arrives(server, stops_after):
    election, connection = candidate(server, "first")
    await election.acquire()
    connection.latency = 2
    holding = asyncio.create_task(election.hold())
    await asyncio.sleep(stops_after)
    holding.cancel()
    connection.latency = 0.4

    await election.release()

    assert server.spec["holderIdentity"] == ""


@simulated_time
async def test_a_leader_outlasts_a_dead_connection_and_answers_that_take_9_seconds(server):
    election, connection = candidate(server, "first")
    await election.acquire()
    holding = asyncio.create_task(election.hold())
    connection.trouble = "hangs"
    await asyncio.sleep(3)
    connection.trouble, connection.latency = None, 9
    await asyncio.sleep(300)

    assert not holding.done()
    holding.cancel()


@pytest.mark.parametrize("spec", [{}, None, {"holderIdentity": None}, {"holderIdentity": ""}])
@simulated_time
async def test_a_lease_without_a_holder_is_acquired(server, spec):
    server.write({"metadata": {"namespace": "fedward", "name": "operator"}, "spec": spec})
    if spec is None:
        del server.lease["spec"]
    election, _ = candidate(server, "first")

    await asyncio.wait_for(election.acquire(), 1)

    assert server.spec["holderIdentity"] == "first"


@simulated_time
async def test_a_restarted_leader_continues_at_once(server):
    before, _ = candidate(server, "first")
    await before.acquire()
    acquired = server.spec["acquireTime"]
    await asyncio.sleep(1)
    after, _ = candidate(server, "first")

    await asyncio.wait_for(after.acquire(), 1)

    assert (server.spec["acquireTime"], server.spec["leaseTransitions"]) == (acquired, 0)
