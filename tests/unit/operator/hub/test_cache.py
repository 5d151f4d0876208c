"""What the hub reads of objects that others write."""

import json
from dataclasses import replace
from datetime import timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.operator.hub.factories import KEY, NOON, UID

from fedward_operator.api.site import FederatedSiteStatus
from fedward_operator.hub.cache import Heartbeat, HubCaches, SiteView, view_federated_job, view_heartbeat, view_site_job
from fedward_operator.hub.sites import site_status

SITE = SiteView("north", "uid of north", 1, {}, {}, "automatic", revoked=False)
OFFER = {"version": "0.1.0", "gpus": 4, "datasets": ["kits", "brats"]}


def lease(offer):
    text = offer if isinstance(offer, str) else json.dumps(offer)
    return {"metadata": {"name": "fedward-site", "annotations": {"fedward.io/offer": text}}}


def test_a_job_is_kept_without_managed_fields_and_annotations():
    metadata = {"namespace": "research", "name": "glioma", "uid": UID, "generation": 3}
    item = {"metadata": {**metadata, "managedFields": [{}], "annotations": {"a": "b"}}, "spec": {"suspend": True}}

    view = view_federated_job(item)

    assert (view.key, view.uid) == (KEY, UID)
    assert view.read() == {"metadata": metadata, "spec": {"suspend": True}, "status": {}}


def test_a_heartbeat_contains_the_sites_offer():
    found = view_heartbeat(lease(OFFER | {"cases": {"brats": 120}}), NOON)

    assert found == Heartbeat(NOON, FederatedSiteStatus(**OFFER, cases={"brats": 120}))


@pytest.mark.parametrize(
    "change",
    [
        {"version": "v" * 1000},
        {"version": "\x1b[2J"},
        {"gpus": 10**20},
        {"datasets": ["a"] * 65},
        {"datasets": ["A b"]},
    ],
)
def test_a_heartbeat_with_an_invalid_offer_counts_without_it(change):
    assert view_heartbeat(lease(OFFER | change), NOON) == Heartbeat(NOON)


def test_only_the_first_heartbeat_after_a_restart_is_dated_by_the_site():
    caches = HubCaches(lambda _: None, lambda _: None, lambda _: None, lambda: NOON)
    for version, renewed_at in ((1, NOON - timedelta(days=20)), (2, NOON)):
        item = lease(OFFER)
        item["metadata"] |= {"namespace": "fedward-site-north", "resourceVersion": str(version)}
        item["spec"] = {"renewTime": (NOON - timedelta(days=20)).isoformat()}
        caches.heartbeats.put(item)
        assert caches.heartbeats.get(("fedward-site-north", "fedward-site")).renewed_at == renewed_at


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_infinity=False) | st.text(),
    lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner),
    max_leaves=6,
)
OFFERS = st.fixed_dictionaries(
    {}, optional=dict.fromkeys(("version", "gpus", "datasets", "cases", "certificateExpires"), JSON)
)


@given(st.text() | OFFERS)
def test_any_offer_is_a_heartbeat_that_fits_into_the_status(offer):
    heartbeat = view_heartbeat(lease(offer), NOON)

    assert heartbeat.renewed_at == NOON
    assert site_status(SITE, heartbeat, NOON)["gpus"] == heartbeat.offer.gpus


BEAT = Heartbeat(NOON)


@pytest.mark.parametrize(
    ("site", "heartbeat", "seconds", "connected", "last_seen"),
    [
        (SITE, None, 0, ("False", "NeverConnected"), None),
        (SITE, BEAT, 15, ("True", "Connected"), None),
        (SITE, BEAT, 16, ("False", "HeartbeatMissed"), "2026-03-01T12:00:00Z"),
        (replace(SITE, revoked=True), BEAT, 0, ("False", "Revoked"), "2026-03-01T12:00:00Z"),
    ],
)
def test_a_site_is_connected_for_15_seconds_after_a_heartbeat(site, heartbeat, seconds, connected, last_seen):
    status = site_status(site, heartbeat, NOON + timedelta(seconds=seconds))

    (condition,) = status["conditions"]
    assert (condition["type"], condition["status"], condition["reason"]) == ("Connected", *connected)
    assert status.get("lastSeen") == last_seen


@pytest.mark.parametrize("status", [{}, {"status": None}, {"status": {"conditions": None}}])
def test_a_site_job_without_a_status_is_pending(status):
    labels = {"fedward.io/job": "glioma", "fedward.io/job-namespace": "research"}
    metadata = {"namespace": "fedward-site-north", "name": "glioma-2795c132", "uid": "s1", "labels": labels}
    spec = {"job": {"uid": UID}, "site": "north", "attempt": 2, "aggregator": {"address": "hub.example:443"}}

    found = view_site_job({"metadata": metadata, "spec": spec, **status})

    assert (found.job, found.owner, found.site) == (KEY, UID, "north")
    assert (found.answered, found.state, found.reason, found.message) == (0, "Pending", "", "")
