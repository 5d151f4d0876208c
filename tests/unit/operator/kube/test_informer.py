"""An informer's cache follows a collection despite errors of the API server."""

from __future__ import annotations

import asyncio

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.operator.kube.collection import WATCH_S, Collection, ObservedInformer, during, observed_informer
from tests.unit.operator.kube.simulated_time import run_ready_tasks, simulated_time

from fedward_operator.kube.client import ApiError, UnavailableError


@simulated_time
async def test_an_informer_is_synced_after_the_last_page():
    source, gate = Collection(), asyncio.Event()
    source.put(*"abcde")

    async def hold_the_last_page(page):
        if page == 2:
            await gate.wait()

    source.before_page = hold_the_last_page
    async with observed_informer(source) as found:
        await run_ready_tasks()
        assert set(found.cached()) == set("abcd")
        assert not found.informer.synced.is_set()

        gate.set()
        await found.informer.synced.wait()
        assert found.is_current()


@simulated_time
async def test_a_watch_that_times_out_is_resumed_without_a_list():
    source = Collection()
    source.put("a")
    async with observed_informer(source) as found:
        for name in "bcdefgh":
            await asyncio.sleep(200)
            source.put(name)
        await asyncio.sleep(1)

        assert found.is_current()
        assert [verb for verb, _ in source.calls].count("list") == 1


@simulated_time
async def test_after_a_gap_changes_are_found_by_a_new_list():
    source = Collection()
    source.put("kept", "gone", "changed")
    async with observed_informer(source) as found:
        await found.informer.synced.wait()
        await run_ready_tasks()
        found.changes.clear()
        source.fault = during(0, 30, UnavailableError("connection refused"))
        source.put("other")  # the last event before the watch fails
        await asyncio.sleep(1)
        source.delete("gone")
        source.put("changed", "new")
        source.compact()
        await asyncio.sleep(60)

        assert found.is_current()
        assert sorted(set(found.changes)) == ["changed", "gone", "new", "other"]


@pytest.mark.parametrize("is_new_cluster", [False, True])
@simulated_time
async def test_objects_that_were_restored_during_a_gap_are_never_seen_missing(is_new_cluster):
    source = Collection()
    source.put(*"abcabcabc")
    async with observed_informer(source) as found:
        await found.informer.synced.wait()
        source.fault = during(0, 100, ApiError(401, "Unauthorized", "Unauthorized"))
        await asyncio.sleep(90)
        found.changes.clear()
        source.delete(*"abc")
        if is_new_cluster:
            source.version, source.history = 0, []
        source.put("a", "b")
        await asyncio.sleep(30)

        assert found.is_current()
        assert sorted(found.changes) == ["a", "b", "c"]


@pytest.mark.parametrize(
    "error",
    [
        ApiError(403, "Forbidden", "pods is forbidden"),
        ApiError(401, "Unauthorized", "Unauthorized"),
        ApiError(429, "TooManyRequests", "wait"),
        ApiError(500, "InternalError", "etcd leader changed"),
        ApiError(503, "ServiceUnavailable", "apiserver not ready"),
        ApiError(0, "", "an ERROR event without a status"),
        UnavailableError("connection refused"),
    ],
    ids=str,
)
@pytest.mark.parametrize("begins_after", [0, 100], ids=["from the start", "after a while"])
@simulated_time
async def test_an_hour_of_errors_causes_few_requests_and_is_recovered_from(error, begins_after):
    source = Collection()
    source.put("a", "b", "c")
    source.fault = during(begins_after, begins_after + 3600, error)
    async with observed_informer(source) as found:
        await asyncio.sleep(begins_after + 1)
        source.delete("a")
        source.put("d")
        await asyncio.sleep(3598)
        assert len(source.calls) < 3600 / 7.5 + 20

        await asyncio.sleep(1 + 16)
        assert found.informer.synced.is_set()
        assert found.is_current()


@pytest.mark.parametrize("ending", [None, ApiError(410, "Expired", "too old")], ids=["no events", "410"])
@simulated_time
async def test_a_watch_that_always_ends_at_once_is_retried_slowly(ending):
    source = Collection()

    async def watch(kind, namespace, selector, version):
        source.calls.append(("watch", asyncio.get_running_loop().time()))
        if ending is not None:
            raise ending
        return
        yield

    source.watch = watch
    async with observed_informer(source) as found:
        await asyncio.sleep(600)

        assert found.informer.synced.is_set()
        assert len(source.calls) < 2 * (600 / 7.5 + 20)


@simulated_time
async def test_a_quiet_watch_is_no_failure(caplog):
    source = Collection()

    async def watch(kind, namespace, selector, version):
        await asyncio.sleep(90)
        return
        yield

    source.watch = watch
    async with observed_informer(source):
        await asyncio.sleep(600)
    assert "cannot watch" not in caplog.text


FAULTS = st.sampled_from([None, None, ApiError(410, "Expired", ""), ApiError(503, "", ""), UnavailableError("")])
STEPS = st.lists(
    st.tuples(
        st.sampled_from(["put", "delete", "compact", "fault"]), st.sampled_from("abcde"), FAULTS, st.floats(0, 40)
    ),
    max_size=25,
)


@given(STEPS)
@simulated_time
async def test_the_cache_always_converges_to_the_collection(steps):
    source = Collection()
    async with observed_informer(source) as found:
        for what, name, fault, seconds in steps:
            match what:
                case "put":
                    source.put(name)
                case "delete" if name in source.items:
                    source.delete(name)
                case "compact":
                    source.compact()
                case "fault":
                    source.fault = lambda verb, fault=fault: fault
            await asyncio.sleep(seconds)
        source.fault = lambda _: None
        await asyncio.sleep(16 + WATCH_S)

        assert found.informer.synced.is_set()
        assert found.is_current()


@simulated_time
async def test_an_informer_with_events_from_kopf_only_lists_periodically():
    source = Collection()
    source.put("a", "b")
    informer = ObservedInformer(source, resync_s=60.0)
    task = asyncio.create_task(informer.informer.run())
    await informer.informer.synced.wait()
    source.delete("a")
    source.put("c")
    informer.informer.update("ADDED", source.items["c"])
    assert set(informer.cached()) == {"a", "b", "c"}
    await asyncio.sleep(61)
    task.cancel()

    assert informer.is_current()
    assert {verb for verb, _ in source.calls} == {"list"}
