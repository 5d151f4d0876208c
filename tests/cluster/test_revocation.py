"""Revocation of a site during a job, with a real aggregator."""

from __future__ import annotations

from functools import partial

import pytest
from hack.federation.operators import jobs, names
from hack.kube.waiting import wait_until
from tests.cluster.hub_pages import OPERATING, type_commands
from tests.cluster.invitations import Invitation
from tests.cluster.running_aggregator import aggregator as aggregator  # the fixture
from tests.cluster.running_aggregator import spec as spec  # the fixture

from fedward_protocol.reasons import Reason

pytestmark = pytest.mark.cluster


@pytest.mark.thorough
def test_a_quorum_starts_without_a_hospital_that_has_refused(federation, aggregator):
    north, south = federation.sites
    stream = aggregator.attend(north, aggregator.issue(north))
    path = f"/apis/fedward.io/v1alpha1/namespaces/fedward-site-{south}/sitejobs"
    (name,) = names(federation.hub, path)

    federation.hub.patch(f"{path}/{name}/status", {"status": {"attempt": 1, "state": "Refused"}})

    wait_until("the first round", lambda: federation.get("brain")["status"]["round"] == 1)
    stream.cancel()


def test_a_site_revoked_while_the_operator_was_down_is_dismissed_and_returns_with_a_new_key(federation, aggregator):
    north, south = federation.sites
    old = {site: aggregator.issue(site) for site in (north, south)}
    streams = {site: aggregator.attend(site, old[site]) for site in (north, south)}
    federation.wait_for("brain", "Running", "True", "Training")
    federation.running[0].kill()
    type_commands(federation, OPERATING, "Remove a hospital", slice(0, 1), {"north": north})
    assert "fedward-site" not in names(federation.hub, f"/api/v1/namespaces/fedward-site-{north}/serviceaccounts")
    operator = federation.restart(federation.running[0])
    aborted = next(message for message in streams[north] if message.WhichOneof("body") == "abort")
    assert aborted.abort.reason == Reason.SITE_REVOKED
    wait_until("it is refused", partial(aggregator.refusal, north), is_it=lambda reason: reason == Reason.SITE_REVOKED)
    federation.wait_for_site(name=north, state="Failed", message="the site was revoked")
    federation.wait_for("brain", "Degraded", "True", Reason.SITE_REVOKED)
    assert "reason" not in federation.get("brain")["status"]["sites"][1]
    assert next(message for message in streams[south] if message.WhichOneof("body") == "train").train.round == 1

    def readmit(site):
        return type_commands(federation, OPERATING, "Readmit a hospital", slice(0, 1), {"north": site})

    # The key of south was stolen. It is readmitted without a revocation, so the job keeps its quorum.
    Invitation(federation, "south", typed=readmit)
    assert "abort" not in [message.WhichOneof("body") for message in streams[south]]
    assert aggregator.refusal(south, old[south]) == Reason.HUB_UNREACHABLE

    assert Invitation(federation, "north", typed=readmit).request_certificate() == 201
    wait_until("a new attempt", lambda: jobs(federation.hub, federation.namespace) == ["brain-aggregator-2"])
    part = f"/apis/fedward.io/v1alpha1/namespaces/fedward-site-{north}/sitejobs"
    wait_until("for the site too", lambda: federation.hub.request("GET", part)["items"][0]["spec"]["attempt"] == 2)
    operator.kill()
    aggregator.kill()
    aggregator.mount()
    aggregator.start(attempt=2)
    assert aggregator.refusal(north, old[north]) == Reason.HUB_UNREACHABLE
    stream = aggregator.attend(north)
    assert next(message for message in stream if message.WhichOneof("body") == "train").train.round == 1
    federation.restart(operator)
    federation.wait_for_site(name=north, state="Training")
    assert federation.get("brain")["status"]["attempt"] == 2


def test_a_site_deleted_while_the_aggregator_was_down_cannot_reconnect(federation, aggregator):
    north, _ = federation.sites
    aggregator.attend(north)
    aggregator.kill()
    federation.hub.request("DELETE", f"/apis/fedward.io/v1alpha1/federatedsites/{north}")
    aggregator.start()
    is_revoked = lambda reason: reason == Reason.SITE_REVOKED  # noqa: E731
    wait_until("it is refused", partial(aggregator.refusal, north), is_it=is_revoked)
    aggregator.kill()
    federation.running[0].kill()
    aggregator.start()
    wait_until("the revocation is stored", partial(aggregator.refusal, north), is_it=is_revoked)
