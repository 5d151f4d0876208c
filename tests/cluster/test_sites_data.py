"""What the hub takes from shared statistics for a job without model.auto."""

import json

import pytest
from hack.kube.waiting import wait_until
from tests.unit.operator.made_up_statistics import statistics

from fedward_operator import naming
from fedward_protocol.datasets.inspection import pack_statistics
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.releases import VERSION

pytestmark = pytest.mark.cluster

SCRIPT = {"script": {"configMap": "code"}}


def join(federation, name, version, liver, spleen):
    site = federation.invite(name)
    namespaces = "/api/v1/namespaces"
    leases = f"/apis/coordination.k8s.io/v1/namespaces/fedward-site-{site}/leases"
    wait_until("its namespace", lambda: site in json.dumps(federation.hub.request("GET", namespaces)))
    federation.heartbeat(site)
    labels = [{"name": "liver", "value": liver, "cases": 50}, {"name": "spleen", "value": spleen, "cases": 50}]
    found = statistics().model_dump(by_alias=True) | {"labels": labels}
    shared = {"brats": {"statistics": pack_statistics(Statistics.model_validate(found))}}
    annotations = {naming.OFFER: json.dumps({"version": version}), naming.STATISTICS: json.dumps(shared)}
    federation.hub.patch(f"{leases}/fedward-site", {"metadata": {"annotations": annotations}})
    path = f"/apis/fedward.io/v1alpha1/federatedsites/{site}"
    wait_until("its version", lambda: federation.hub.request("GET", path).get("status", {}).get("version"))
    return site


def test_a_plan_gets_the_sites_labels_and_stops_a_program_that_would_mix_them_up(federation):
    federation.start_hub()
    north = join(federation, "north", VERSION, liver=1, spleen=2)
    south = join(federation, "south", VERSION, liver=2, spleen=1)
    older = join(federation, "older", "0.13.0", liver=2, spleen=1)
    config_maps = f"/api/v1/namespaces/{federation.namespace}/configmaps"
    federation.hub.request("POST", config_maps, {"metadata": {"name": "code"}, "data": {"train.py": "# dataset.json"}})

    def plan_of(name, sites, **spec):
        federation.submit(name, sites, **spec)
        wait_until("the plan", lambda: federation.get(name).get("status", {}).get("planDigest"))
        return json.loads(federation.hub.request("GET", f"{config_maps}/{name}-plan")["data"]["plan.json"])

    built_in = plan_of("built-in", [north, older])
    assert built_in["data"]["regions"] == {"liver": ["liver"], "spleen": ["spleen"]}
    assert [name.lower() for name in built_in["data"]["modalities"]] == ["mri"]
    assert "numberingClash" not in built_in
    assert "LabelValuesDiffer" in plan_of("own", [north, south], model=SCRIPT)["numberingClash"]
    assert "numberingClash" not in plan_of("declared", [north, older], model=SCRIPT | {"convertsNumbers": True})

    federation.submit("unchecked", [north, older], model=SCRIPT)
    assert "LabelValuesDiffer" in federation.wait_for("unchecked", "Admitted", "False", "SpecInvalid")["message"]
