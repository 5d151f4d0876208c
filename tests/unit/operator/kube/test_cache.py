"""The cache contains the latest version of each object, in whatever order versions arrive."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fedward_operator.kube.informer import Cache


def manifest(name, version, family=None):
    return {
        "metadata": {"namespace": "research", "name": name, "resourceVersion": str(version)},
        "family": family,
    }


class Recorder:
    """A cache indexed by family, and the keys whose changes it reported."""

    def __init__(self):
        self.keys = []
        self.seen = {}
        self.cache = Cache(self._view, self._changed, lambda view: view[1])

    def _view(self, item):
        if item["family"] == "unreadable":
            raise OverflowError(item)
        return item["metadata"]["resourceVersion"], item["family"]

    def _changed(self, key, view):
        self.keys.append(key)
        self.seen[key] = self.cache.get(key)


A = ("research", "a")


@pytest.fixture
def recorder():
    return Recorder()


def test_the_newest_version_is_kept_in_any_order(recorder):
    for version in (5, 9, 10, 7, 10):
        recorder.cache.put(manifest("a", version))

    assert recorder.cache.get(A) == ("10", None)
    assert recorder.keys == [A, A, A]


def test_a_dropped_object_is_reported_once(recorder):
    recorder.cache.put(manifest("a", 1))
    recorder.keys.clear()

    recorder.cache.drop(A)
    recorder.cache.drop(A)

    assert (recorder.cache.get(A), len(recorder.cache)) == (None, 0)
    assert recorder.keys == [A]


def test_unreadable_objects_count_as_deleted(recorder):
    recorder.cache.put(manifest("a", 1, "x"))
    recorder.keys.clear()

    recorder.cache.put(manifest("a", 2, "unreadable"))
    recorder.cache.put(manifest("b", 3, "unreadable"))

    assert recorder.cache.values() == []
    assert recorder.cache.of("x") == []
    assert recorder.keys == [A]


EVENTS = st.lists(
    st.tuples(
        st.sampled_from("abcd"),
        st.sampled_from(["x", "y", None, "deleted"]),
        st.sampled_from(["received", "received late", "missed"]),
    ),
    max_size=40,
)


def test_a_list_changes_nothing_that_happened_after_it_began():
    recorder = Recorder()
    before = manifest("old", 1, "x")
    recorder.cache.put(before)
    recorder.cache.put(manifest("new", 7, "x"))
    recorder.cache.drop(("research", "old"), 8)
    recorder.cache.put(before)
    recorder.cache.keep_only([("research", "old")], 5)
    assert list(recorder.cache) == [("research", "new")]
    recorder.cache.keep_only([], 9)
    assert list(recorder.cache) == []


@given(EVENTS)
def test_after_any_events_and_a_list_the_cache_equals_the_list(events):
    recorder, items, late = Recorder(), {}, []
    for version, (name, family, fate) in enumerate(events, start=1):
        if family == "deleted":
            items.pop(name, None)
            if fate != "missed":
                recorder.cache.drop(("research", name))
            continue
        items[name] = manifest(name, version, family)
        if fate == "received":
            recorder.cache.put(items[name])
        elif fate == "received late":
            late.append(items[name])
        if version % 3 == 0:
            while late:
                recorder.cache.put(late.pop())

    for item in items.values():
        recorder.cache.put(item)
    recorder.cache.keep_only((("research", name) for name in items), len(events))

    expected = {
        ("research", name): (item["metadata"]["resourceVersion"], item["family"]) for name, item in items.items()
    }
    assert {key: recorder.cache.get(key) for key in recorder.cache} == expected
    for family in "xy":
        assert recorder.cache.of(family) == [view for _, view in sorted(expected.items()) if view[1] == family]
    assert {key: view for key, view in recorder.seen.items() if view is not None} == expected


def test_the_listing_of_one_namespace_removes_no_object_of_another():
    cache = Cache(lambda _: True, lambda *_: None)
    for namespace in ("liver", "heart"):
        cache.put({"metadata": {"namespace": namespace, "name": "plan", "resourceVersion": "1"}})
    cache.keep_only([], 2, namespace="liver")
    assert list(cache) == [("heart", "plan")]
