"""The hub masks a job if its hospitals' schedules allow that, and holds it until they have its release."""

import pytest
from hack.federation.operators import POLICY, jobs
from hack.kube.waiting import wait_until
from tests import releases
from tests.cluster.running_aggregator import Aggregator, relayed_port

from fedward_operator import naming
from fedward_protocol.plan import Plan

pytestmark = [pytest.mark.cluster, pytest.mark.thorough]


def open_between(start, end):
    return {"windows": [{"start": start, "end": end}]}


def test_a_job_is_masked_unless_its_sites_can_never_be_connected_together(federation):
    night = POLICY | {"schedule": open_between("19:00", "07:00")}
    sites = [federation.invite(name, night) for name in ("east", "north", "south")]
    federation.start_hub()
    for site in sites:
        federation.start_site(site)
    for site in sites:
        federation.wait_for_connection(site)

    def at_hospital(name):
        federation.submit(name, sites)
        found = federation.site_job(name, sites[0])
        plan = Plan.parse(found["spec"]["plan"].encode())
        return plan.aggregation.is_secure, plan.weight_cap, found["metadata"]["annotations"].get(naming.UNMASKED)

    assert at_hospital("together") == (True, None, None)

    federation.change_policy(sites[1], schedule=open_between("09:00", "17:00"))
    lease = f"/apis/coordination.k8s.io/v1/namespaces/{naming.site_namespace(sites[1])}/leases/{naming.HEARTBEAT}"
    wait_until("the hub has the schedule", lambda: "09:00" in str(federation.hub.request("GET", lease)))
    assert at_hospital("apart") == (False, None, "NoCommonTime")


def test_a_masked_job_of_the_last_release_gets_a_new_aggregator_and_waits_for_its_sites(
    federation, tmp_path, monkeypatch, request
):
    def aggregators():
        found = federation.hub.request("GET", f"/apis/batch/v1/namespaces/{federation.namespace}/jobs")["items"]
        return [job["metadata"]["uid"] for job in found]

    def wait_for_trainers(count):
        def trainers():
            return [name for site in sites for name in jobs(federation.hospital, site)]

        wait_until(f"{count} trainers", trainers, is_it=lambda found: len(found) == count)

    def wait_until_named(*outdated):
        def running():
            return federation.condition("brain", "Running")

        names = f"upgrade {', '.join(outdated)}"
        assert (
            wait_until(names, running, is_it=lambda seen: seen["message"].endswith(names))["reason"] == "UpgradeNeeded"
        )

    def upgrade(operator):
        operator.stop()
        federation.restart(operator)

    with relayed_port(monkeypatch) as port:
        sites = [federation.invite(name, POLICY) for name in ("east", "north", "south")]
        federation.variables = releases.environment(releases.RELEASES[-1])
        hub = federation.start_hub()
        east, *others = [federation.start_site(site) for site in sites]
        for site in sites:
            federation.wait_for_connection(site)
        federation.submit("brain", sites)
        federation.wait_for_aggregator("brain")
        aggregator = Aggregator(federation, tmp_path / "aggregator", port)
        aggregator.start()
        request.addfinalizer(aggregator.kill)
        wait_for_trainers(3)
        before = aggregators()

        federation.variables = {}
        upgrade(hub)
        wait_until_named(*sites)
        wait_for_trainers(0)
        after = wait_until("another aggregator", aggregators, is_it=lambda found: found not in ([], before))

        upgrade(east)
        wait_until_named(*sites[1:])
        for operator in others:
            upgrade(operator)
        wait_for_trainers(3)
        assert aggregators() == after
        assert federation.get("brain")["status"]["attempt"] == 1
