"""A job with model.auto, from the hospital's opt-in to its trainer."""

import json

import pytest
from hack.federation.operators import GROUP, POLICY, names
from hack.kube.waiting import wait_until
from tests.cluster.inspections import end_inspection, policy_of, status_of
from tests.unit.operator.made_up_statistics import statistics

from fedward_operator.conditions import find
from fedward_protocol.datasets.inspection import Inspection, Report
from fedward_protocol.datasets.statistics import Statistics

pytestmark = pytest.mark.cluster


def test_an_automatic_job_starts_when_the_statistics_arrive_and_keeps_its_plan(federation):
    north = federation.invite("north", POLICY)
    hub = federation.start_hub()
    federation.start_site(north)
    defaults = {"batchSize": 1, "optimizer": {"lr": 1e-4}}
    federation.submit("brain", [north], model={"auto": {}}, rounds=None, training=defaults)
    federation.wait_for("brain", "Admitted", "False", "StatisticsMissing")
    wait_until("the remedy", lambda: "share: statistics" in federation.condition("brain", "Admitted")["message"])

    federation.change_policy(north, datasets=[POLICY["datasets"][0] | {"share": "statistics"}])
    found = statistics(labels=512, digits=20)
    counts = Inspection(cases=115, labelled=115, complete=115)
    end_inspection(federation, north, Report(counts, {"LabelMapEmpty": 9, "ValuesFilled": 1}, found))
    federation.wait_for_site(state="Training")
    assert Statistics.model_validate(status_of(federation, north, "brats")["shared"]["statistics"]) == found
    at_hospital = find(policy_of(federation, north)["status"]["conditions"], "DatasetsValid")
    assert at_hospital["message"] == "brats: LabelMapEmpty 9, ValuesFilled 1"
    assert federation.condition("brain", "DatasetsValid")["message"] == f"{north}: LabelMapEmpty 9"

    config_maps = f"/api/v1/namespaces/{federation.namespace}/configmaps"
    text = federation.hub.request("GET", f"{config_maps}/brain-plan")["data"]["plan.json"]
    plan = json.loads(text)
    assert (plan["training"]["batchSize"], plan["training"]["optimizer"]["lr"]) == (1, 1e-4)
    assert max(plan["training"]["patch"]) <= 64
    assert len(plan["data"]["regions"]) == 512
    status = federation.get("brain")["status"]
    assert status["progress"] == f"0/{plan['rounds']['count']}"
    assert hub.metric("fedward_operator_job_rounds") == plan["rounds"]["count"]
    assert hub.metric("fedward_operator_reconcile_seconds_count", kind="FederatedJob") > 0
    assert {"training.patch", "data.regions"} <= {each["field"] for each in status["choices"]}
    assert (status["duration"]["slowestSite"], status["duration"]["measured"]) == (north, False)
    assert status["duration"]["seconds"] > 0

    federation.change_policy(north, datasets=POLICY["datasets"])
    lease = f"/apis/coordination.k8s.io/v1/namespaces/fedward-site-{north}/leases/fedward-site"
    wait_until(
        "the statistics are withdrawn",
        lambda: federation.hub.request("GET", lease)["metadata"]["annotations"]["fedward.io/statistics"] == "{}",
    )
    federation.hub.request("DELETE", f"{config_maps}/brain-plan")
    wait_until("the plan is restored", lambda: "brain-plan" in names(federation.hub, config_maps))
    assert federation.hub.request("GET", f"{config_maps}/brain-plan")["data"]["plan.json"] == text

    # The first release put this finalizer on its jobs.
    federated_jobs = f"{GROUP}/namespaces/{federation.namespace}/federatedjobs"
    federation.hub.patch(f"{federated_jobs}/brain", {"metadata": {"finalizers": ["fedward.io/site-jobs"]}})
    federation.hub.request("DELETE", f"{federated_jobs}/brain")
    wait_until("the job is gone", lambda: not names(federation.hub, federated_jobs))


def test_a_job_is_planned_without_statistics_once_it_has_the_fields_that_the_hub_names(federation):
    north = federation.invite("north", POLICY)
    federation.start_hub()
    federation.start_site(north)
    federation.submit("brain", [north], model={"auto": {}}, data={"dataset": "brats"}, rounds=None)
    federation.wait_for("brain", "Admitted", "False", "StatisticsMissing")
    wait_until("the fields are named", lambda: "scanSize" in federation.condition("brain", "Admitted")["message"])

    auto = {"scanSize": [64, 64, 32], "scanSpacing": [1, 1, 2.5], "patients": {north: 40}}
    changes = {"model": {"auto": auto}, "data": {"modalities": ["t2f"], "regions": {"tumour": ["oedema"]}}}
    federation.hub.patch(f"{GROUP}/namespaces/{federation.namespace}/federatedjobs/brain", {"spec": changes})

    federation.wait_for_site(state="Training")
    chosen = {each["field"]: each["value"] for each in federation.get("brain")["status"]["choices"]}
    assert json.loads(chosen["training.spacing"])[2] == 2.5
