"""A FederatedJob from apply to its end: two API servers and both operators with their own permissions."""

from __future__ import annotations

import json
from collections import Counter

import pytest
from hack.federation.commands import run_kubectl
from hack.federation.operators import (
    GROUP,
    OF_JOBS,
    POLICY,
    end_pod,
    jobs,
    make,
    make_volume,
    names,
    site_jobs,
    the_pod,
)
from hack.kube.waiting import wait_until

from fedward_cli.cluster.fetch import fetch
from fedward_cli.cluster.kubectl import ClusterError

pytestmark = pytest.mark.cluster


def test_a_job_runs_at_the_hub_and_a_hospital_with_the_granted_permissions(running):
    federation, north, hub, site = running
    namespace = federation.namespace
    assert jobs(federation.hub, namespace) == ["brain-aggregator-1"]
    assert names(federation.hub, f"/api/v1/namespaces/{namespace}/services") == ["brain-aggregator"]
    assert names(federation.hub, f"/api/v1/namespaces/{namespace}/secrets") == ["brain-aggregator-tls"]
    assert "brain-plan" in names(federation.hub, f"/api/v1/namespaces/{namespace}/configmaps")
    (mirrored,) = site_jobs(federation.hospital, north)
    assert site_jobs(federation.hub, f"fedward-site-{north}") == [mirrored]
    assert jobs(federation.hospital, north) == [f"{mirrored}-1"]
    assert names(federation.hospital, f"/apis/networking.k8s.io/v1/namespaces/{north}/networkpolicies")
    for operator in (hub, site):
        assert operator.metric("fedward_operator_api_calls_total", code="403") == 0
        assert "Forbidden" not in operator.log.read_text()


def test_an_aggregator_has_its_network_policy_before_it_starts(running):
    federation, *_ = running
    policies = f"/apis/networking.k8s.io/v1/namespaces/{federation.namespace}/networkpolicies"
    policy = federation.hub.request("GET", f"{policies}/brain-aggregator")
    then = f"resourceVersion={policy['metadata']['resourceVersion']}&resourceVersionMatch=Exact"
    assert names(federation.hub, f"/apis/batch/v1/namespaces/{federation.namespace}/jobs?{then}") == []
    assert "egress" not in policy["spec"]


@pytest.mark.thorough
def test_a_job_starts_from_the_model_of_an_earlier_one_once_that_has_ended(federation):
    north = federation.invite("north")
    federation.start_hub()
    federation.heartbeat(north)
    federation.submit("first", [north])
    federation.submit("second", [north], model={"network": {}, "initial": {"job": "first"}})
    federation.wait_for("second", "Admitted", "False", "InitialModelMissing")

    model = {"status": {"model": {"round": 3, "sha256": "e" * 64}}}  # as the aggregator reports it
    path = f"{GROUP}/namespaces/{federation.namespace}/federatedjobs/first/status"
    federation.hub.request("PATCH", path, model, "application/merge-patch+json")
    end_pod(federation.hub, the_pod(federation.hub, federation.namespace, "aggregator"), 0)
    federation.wait_for("first", "Completed", "True")

    def is_planned():
        federation.heartbeat(north)
        return federation.condition("second", "Admitted")["status"] == "True"

    wait_until("the second is planned", is_planned)
    pod = the_pod(federation.hub, federation.namespace, "aggregator")
    assert [each["name"] for each in pod["spec"]["initContainers"]] == ["weights", "initialise"]
    plan = federation.hub.request("GET", f"/api/v1/namespaces/{federation.namespace}/configmaps/second-plan")
    assert json.loads(plan["data"]["plan.json"])["model"]["initial"] == "e" * 64


def test_a_job_with_only_external_sites_completes(federation):
    north = federation.invite("north")
    east = federation.invite("east", POLICY)
    federation.start_hub()
    federation.start_site(east)
    federation.heartbeat(north)
    federation.submit("first", [north])
    federation.wait_for_aggregator("first")
    model = {"status": {"model": {"round": 3, "sha256": "e" * 64}}}  # as the aggregator reports it
    federation.hub.patch(f"{GROUP}/namespaces/{federation.namespace}/federatedjobs/first/status", model)
    end_pod(federation.hub, the_pod(federation.hub, federation.namespace, "aggregator"), 0)
    federation.wait_for("first", "Completed", "True")

    source = {"auto": {}, "initial": {"job": "first"}}
    federation.submit("brain", [east], model=source, rounds={"count": 0}, evaluation={"externalSites": [east]})

    federation.wait_for_aggregator("brain")
    end_pod(federation.hospital, the_pod(federation.hospital, east, "trainer"), 0)
    federation.wait_for_site(state="Completed")
    end_pod(federation.hub, the_pod(federation.hub, federation.namespace, "aggregator"), 0)
    federation.wait_for("brain", "Completed", "True")
    assert federation.get("brain")["status"]["participation"] == "1/1"


@pytest.mark.thorough
def test_both_operators_export_metrics_of_the_job(running):
    federation, north, hub, site = running
    labels = {"job_namespace": federation.namespace, "job_name": "brain"}

    def exported():
        return {
            "leading": (hub.metric("fedward_operator_leading"), site.metric("fedward_operator_leading")),
            "synced": (hub.metric("fedward_operator_synced"), site.metric("fedward_operator_synced")),
            "wanted": hub.metric("fedward_operator_job_sites_wanted", **labels),
            "admitted": hub.metric("fedward_operator_job_condition", **labels, condition="Admitted", reason="Planned"),
            "states": hub.metric("fedward_operator_job_site_state", **labels, site=north),
            "offered": hub.metric("fedward_operator_site_gpus", site=north),
            "connected": site.metric("fedward_operator_hub_connected"),
            "policy": site.metric("fedward_operator_policy_ready"),
            "GPUs": (site.metric("fedward_operator_gpus_used"), site.metric("fedward_operator_gpus_allowed")),
        }

    wanted = dict.fromkeys(("wanted", "admitted", "states", "offered", "connected", "policy"), 1)
    wanted |= {"leading": (1, 1), "synced": (1, 1), "GPUs": (1, 4)}
    wait_until("the metrics show the job", exported, is_it=lambda seen: seen == wanted)
    assert hub.metric("fedward_operator_authority_not_after_timestamp_seconds") > 0


@pytest.mark.thorough
def test_each_transition_has_one_event(running):
    federation, _, hub, _ = running
    path = f"/api/v1/namespaces/{federation.namespace}/events?fieldSelector=involvedObject.kind=FederatedJob"

    def reasons():
        return Counter(event["reason"] for event in federation.hub.request("GET", path)["items"])

    federation.wait_for_site(state="Training")
    federation.reconcile("brain")
    federation.wait_for("brain", "Running", "True", "Starting")
    before = reasons()
    # The job starts again after each wait for its volume or its site, whose number depends on who is faster.
    waits = before.total() - before["Planned"] - before["Starting"]
    assert before["Planned"] == 1
    assert 1 <= before["Starting"] <= 1 + waits, before
    hub.kill()
    federation.shorten_hub_lease()
    federation.start_hub()
    end_pod(federation.hub, the_pod(federation.hub, federation.namespace, "aggregator"), 0)
    federation.wait_for("brain", "Completed", "True")
    added = reasons() - before
    assert (added["Planned"], added["Starting"], added["Completed"]) == (0, 0, 1), added


def test_a_completed_job_is_kept_until_its_time_to_live_is_over(running):
    federation, north, _, _ = running
    end_pod(federation.hospital, the_pod(federation.hospital, north, "trainer"), 0)
    federation.wait_for_site(state="Completed")
    end_pod(federation.hub, the_pod(federation.hub, federation.namespace, "aggregator"), 0)
    federation.wait_for("brain", "Completed", "True")
    status = federation.get("brain")["status"]
    assert (status["state"], status["progress"], status["participation"]) == ("Completed", "3/3", "1/1")
    assert federation.condition("brain", "Running")["status"] == "False"
    federation.patch("brain", {"ttlSecondsAfterFinished": 0})
    path = f"{GROUP}/namespaces/{federation.namespace}/federatedjobs"
    wait_until("the job is gone", lambda: names(federation.hub, path), is_it=lambda left: not left)


@pytest.mark.thorough
def test_a_failed_aggregator_fails_the_job_and_stops_its_trainers(running):
    federation, north, _, _ = running
    pod = the_pod(federation.hub, federation.namespace, "aggregator")
    end_pod(federation.hub, pod, 3, message="QuorumLost: too few sites are left to reach the quorum")
    failed = federation.wait_for("brain", "Failed", "True")
    assert "too few sites are left" in failed["message"]
    wait_until("no trainer", lambda: jobs(federation.hospital, north), is_it=lambda left: not left)


def test_a_suspended_job_stops_everywhere_and_resumes_as_another_attempt(running):
    federation, north, _, _ = running
    federation.patch("brain", {"suspend": True})
    federation.wait_for("brain", "Suspended", "True")
    for plane, namespace in ((federation.hub, federation.namespace), (federation.hospital, north)):
        wait_until(f"no Job in {namespace}", lambda p=plane, n=namespace: jobs(p, n), is_it=lambda left: not left)
    claims = f"/api/v1/namespaces/{federation.namespace}/persistentvolumeclaims"
    assert names(federation.hub, claims) == ["brain-aggregator"]
    federation.patch("brain", {"suspend": False})
    federation.wait_for("brain", "Running", "True")
    aggregators = wait_until("an aggregator", lambda: jobs(federation.hub, federation.namespace))
    assert aggregators == ["brain-aggregator-2"]
    assert federation.get("brain")["status"]["attempt"] == 2
    (mirrored,) = site_jobs(federation.hospital, north)
    trainers = wait_until("a trainer", lambda: jobs(federation.hospital, north))
    assert trainers == [f"{mirrored}-2"]


@pytest.mark.thorough
def test_the_model_of_a_suspended_job_can_be_read_without_its_aggregator(running, tmp_path):
    federation, *_ = running
    namespace = federation.namespace
    (aggregator,) = the_pod(federation.hub, namespace, "aggregator")["spec"]["containers"]
    federation.patch("brain", {"suspend": True})
    federation.wait_for("brain", "Suspended", "True")
    wait_until("no pod", lambda: not names(federation.hub, f"/api/v1/namespaces/{namespace}/pods"))
    readers = []

    def kubectl(arguments, given=None):
        if arguments[0] == "create":
            readers.append(federation.hub.request("POST", f"/api/v1/namespaces/{namespace}/pods", json.loads(given)))
            raise ClusterError("simulated nodes run no containers")
        return run_kubectl(federation.hub, *arguments).stdout

    with pytest.raises(ClusterError, match="simulated nodes"):
        fetch("brain", namespace, tmp_path / "report", kubectl)
    assert [pod["spec"]["containers"][0]["image"] for pod in readers] == [aggregator["image"]]


def test_a_deleted_job_leaves_nothing_in_either_cluster(running):
    federation, north, _, _ = running
    done = run_kubectl(federation.hub, "delete", "fjob", "brain", "-n", federation.namespace)
    assert done.returncode == 0, done.stderr
    kinds = "job,pod,service,secret,persistentvolumeclaim,sitejob"
    of_jobs = ("-l", OF_JOBS, "-o", "name")

    def is_left(plane, namespace):
        found = run_kubectl(plane, "get", kinds, "-n", namespace, *of_jobs)
        return found.returncode != 0 or "brain" in found.stdout

    for plane, namespace in (
        (federation.hub, federation.namespace),
        (federation.hub, f"fedward-site-{north}"),
        (federation.hospital, north),
    ):
        wait_until(f"nothing is left in {namespace}", lambda p=plane, n=namespace: not is_left(p, n))


@pytest.mark.thorough
def test_a_job_applied_again_waits_until_the_volume_of_the_deleted_one_is_gone(running):
    federation, north, _, _ = running
    claim = f"/api/v1/namespaces/{federation.namespace}/persistentvolumeclaims/brain-aggregator"
    before = federation.hub.request("GET", claim)["metadata"]["uid"]
    federation.hub.patch(claim, {"metadata": {"finalizers": ["example.org/slow-storage"]}})
    federation.hub.request("DELETE", f"{GROUP}/namespaces/{federation.namespace}/federatedjobs/brain")
    make_volume(federation.hub, federation.namespace, "brain-aggregator", "again")
    path = f"{GROUP}/namespaces/{federation.namespace}/federatedjobs"
    wait_until("it is deleted", lambda: names(federation.hub, path), is_it=lambda left: not left)
    make(federation.hub, path, federation.job("brain", [north]))
    federation.wait_for("brain", "Running", "False", "VolumePending")
    federation.hub.patch(claim, {"metadata": {"finalizers": None}})
    federation.wait_for("brain", "Running", "True")
    assert federation.hub.request("GET", claim)["metadata"]["uid"] != before


@pytest.mark.thorough
def test_a_job_waits_for_its_sites_and_starts_with_its_quorum(federation):
    sites = [federation.invite(name) for name in ("north", "south", "east")]
    federation.start_hub()
    federation.submit("brain", sites, rounds={"count": 3, "quorum": 2})
    waiting = federation.wait_for("brain", "Running", "False", "WaitingForSites")
    assert "0 of 3 sites are connected and the quorum is 2" in waiting["message"]
    assert not jobs(federation.hub, federation.namespace)
    federation.heartbeat(sites[0])
    federation.heartbeat(sites[1])
    federation.wait_for("brain", "Running", "True")
    degraded = federation.wait_for("brain", "Degraded", "True", "SiteOffline")
    assert sites[2] in degraded["message"]


@pytest.mark.thorough
def test_an_invalid_job_has_a_message_and_can_be_corrected(federation):
    north = federation.invite("north")
    federation.start_hub()
    federation.heartbeat(north)
    federation.submit("brain", [f"{north}x"])
    refused = federation.wait_for("brain", "Admitted", "False", "SpecInvalid")
    assert f'did you mean "{north}"' in refused["message"]
    federation.patch("brain", {"sites": {"names": [north]}})
    federation.wait_for("brain", "Running", "True")


@pytest.mark.thorough
def test_jobs_with_the_same_name_in_two_namespaces_are_independent(running):
    federation, north, hub, _ = running
    first, federation.namespace = federation.namespace, f"{federation.namespace}-two"
    federation.add_research_namespace(federation.namespace)
    hub.stop()
    federation.start_hub()
    federation.submit("brain", [north])
    federation.wait_for("brain", "Running", "True")
    wait_until("two trainers", lambda: jobs(federation.hospital, north), is_it=lambda found: len(found) == 2)
    assert len(site_jobs(federation.hub, f"fedward-site-{north}")) == 2
    run_kubectl(federation.hub, "delete", "fjob", "brain", "-n", federation.namespace)
    wait_until("one trainer", lambda: jobs(federation.hospital, north), is_it=lambda found: len(found) == 1)
    assert jobs(federation.hub, first) == ["brain-aggregator-1"]


@pytest.mark.thorough
def test_a_job_has_a_site_job_for_each_of_71_sites(federation):
    sites = federation.register(*(f"site-{number}" for number in range(71)))
    federation.start_hub()
    for site in sites:
        federation.heartbeat(site)
    federation.submit("brain", sites, rounds={"count": 1, "quorum": "50%"})
    wait_until(
        "every site has a SiteJob",
        lambda: all(len(site_jobs(federation.hub, f"fedward-site-{site}")) == 1 for site in sites),
    )
    federation.wait_for("brain", "Admitted", "True")
    assert len(federation.get("brain")["status"]["sites"]) == 71


@pytest.mark.thorough
def test_a_namespace_with_a_job_is_deleted_without_the_hub_and_the_next_hub_stops_the_trainers(running):
    federation, north, hub, _ = running
    hub.kill()
    done = run_kubectl(federation.hub, "delete", "namespace", federation.namespace)
    assert done.returncode == 0, done.stderr
    assert jobs(federation.hospital, north)
    federation.restart(hub)
    wait_until("no trainer", lambda: jobs(federation.hospital, north), is_it=lambda left: not left)
