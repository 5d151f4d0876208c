"""The hub masks a job if its hospitals' schedules allow that, and otherwise sends them the cause."""

import pytest
from hack.federation.operators import POLICY
from hack.kube.waiting import wait_until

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
