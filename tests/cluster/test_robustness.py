"""Jobs survive crashes of an operator, outages of an API server, and changes by hand."""

from __future__ import annotations

import json
import signal
import urllib.error

import pytest
from hack.federation.commands import run_kubectl
from hack.federation.crashing import CRASHED
from hack.federation.operators import GROUP, POLICY, Operator, end_pod, jobs, make, names, site_jobs, the_pod
from hack.kube.waiting import wait_until

from fedward_operator.main import LEADERSHIP_LOST

pytestmark = pytest.mark.cluster


CHILDREN = ("configmaps", "secrets", "services", "persistentvolumeclaims")


def objects(federation, north):
    """Return names and label keys of all objects that both operators created."""
    found = {}
    for plane, namespace in (
        (federation.hub, federation.namespace),
        (federation.hub, f"fedward-site-{north}"),
        (federation.hospital, north),
    ):
        for kind in (*CHILDREN, "jobs.batch", "sitejobs.fedward.io"):
            listed = run_kubectl(plane, "get", kind, "-n", namespace, "-o", "json")
            for item in json.loads(listed.stdout)["items"]:
                name = item["metadata"]["name"].replace(north, "north")
                labels = sorted(item["metadata"].get("labels", {}))
                found[plane is federation.hub, kind, name] = labels
    return found


def lifecycle(federation, north, start_hub, start_site):
    """Run a job from apply to its end; `start_*` restart operators that crashed."""
    start_hub()
    start_site()
    federation.submit("brain", [north])

    def look(reach):
        start_hub()
        start_site()
        return reach()

    def trainer_and_aggregator():
        return jobs(federation.hub, federation.namespace) and jobs(federation.hospital, north)

    wait_until("both run", lambda: look(trainer_and_aggregator))
    wait_until(
        "running",
        lambda: look(lambda: federation.condition("brain", "Running")),
        is_it=lambda c: c.get("status") == "True",
    )
    made = objects(federation, north)
    end_pod(federation.hospital, the_pod(federation.hospital, north, "trainer"), 0)
    end_pod(federation.hub, the_pod(federation.hub, federation.namespace, "aggregator"), 0)
    wait_until(
        "completed",
        lambda: look(lambda: federation.condition("brain", "Completed")),
        is_it=lambda c: c.get("status") == "True",
    )
    federation.hub.request("DELETE", f"{GROUP}/namespaces/{federation.namespace}/federatedjobs/brain")
    path = f"{GROUP}/namespaces/{federation.namespace}/federatedjobs"
    wait_until("gone", lambda: look(lambda: names(federation.hub, path)), is_it=lambda left: not left)
    wait_until(
        "nothing is left", lambda: look(lambda: site_jobs(federation.hospital, north)), is_it=lambda left: not left
    )
    return {key: labels for key, labels in made.items() if "brain" in key[2]}


@pytest.mark.thorough
@pytest.mark.parametrize("role", ["hub", "site"])
def test_a_job_completes_although_its_operator_crashes_at_any_write(federation, role):
    """Each restarted operator crashes at the same write or a later one, until the job has ended."""
    north = federation.invite("north", POLICY)
    crashes = {"count": 0}
    current = {}

    def ensure_running(name, start):
        operator = current.get(name)
        if operator is not None and operator.process.poll() is None:
            return
        crash = ("after" if crashes["count"] % 2 else "before", 1 + crashes["count"] // 6) if name == role else None
        if operator is None:
            current[name] = start(crash)
            return
        if operator.process.returncode != LEADERSHIP_LOST:
            assert operator.process.returncode == CRASHED, operator.log.read_text()
            crashes["count"] += 1
        current[name] = federation.restart(operator, crash)

    made = lifecycle(
        federation,
        north,
        lambda: ensure_running("hub", lambda crash: federation.start_hub(crash=crash)),
        lambda: ensure_running("site", lambda crash: federation.start_site(north, crash=crash)),
    )
    assert crashes["count"] >= 4
    at_the_hub = ["configmaps", "secrets", "services", "persistentvolumeclaims", "jobs.batch", "sitejobs.fedward.io"]
    at_the_hospital = ["sitejobs.fedward.io", "secrets", "jobs.batch"]
    assert sorted(key[1] for key in made) == sorted([*at_the_hub, *at_the_hospital])


def restart_if_ended(federation, operator):
    """Restart an operator that could not renew its Lease, as the kubelet does; return the running one."""
    if operator.process.poll() is None:
        return operator
    assert operator.process.returncode == LEADERSHIP_LOST
    return federation.restart(operator)


@pytest.mark.thorough
def test_a_restarted_operator_does_not_repeat_writes(running):
    federation, _, hub, site = running
    the_pod(federation.hub, federation.namespace, "aggregator")
    wait_until("joined", lambda: federation.get("brain")["status"]["participation"], is_it=lambda seen: seen == "1/1")
    hub.kill()
    site.kill()
    hub, site = federation.restart(hub), federation.restart(site)
    for operator in (hub, site):
        wait_until("caught up", lambda o=operator: o.metric("fedward_operator_reconciles_total", result="done") >= 1)
    federation.reconcile("brain")
    assert hub.metric("fedward_operator_api_calls_total", verb="apply") == 1  # the generation that was observed
    assert hub.metric("fedward_operator_api_calls_total", verb="delete") == 0


@pytest.mark.thorough
def test_operators_recover_from_an_outage_of_the_hubs_api_server(running):
    federation, north, hub, site = running
    with federation.hub.outage():
        # Meanwhile the hospital continues.
        pod = the_pod(federation.hospital, north, "trainer")
        end_pod(federation.hospital, pod, 1)
        wait_until(
            "another trainer",
            lambda: the_pod(federation.hospital, north, "trainer"),
            is_it=lambda now: now["metadata"]["uid"] != pod["metadata"]["uid"],
        )
    federation.patch("brain", {"suspend": True})

    def is_suspended():
        nonlocal hub
        hub = restart_if_ended(federation, hub)
        return federation.condition("brain", "Suspended").get("status") == "True"

    wait_until("it is suspended", is_suspended)
    wait_until("no trainer", lambda: jobs(federation.hospital, north), is_it=lambda left: not left)
    assert site.process.poll() is None


@pytest.mark.thorough
def test_operators_recover_from_an_outage_of_a_hospitals_api_server(running):
    federation, north, _, site = running
    with federation.hospital.outage():
        federation.patch("brain", {"suspend": True})
        federation.wait_for("brain", "Suspended", "True")

    def has_trainer():
        nonlocal site
        site = restart_if_ended(federation, site)
        return jobs(federation.hospital, north)

    wait_until("no trainer", has_trainer, is_it=lambda left: not left)


@pytest.mark.thorough
def test_a_sites_operator_waits_for_its_api_server_when_it_starts_and_can_be_stopped_meanwhile(running):
    federation, north, _, site = running

    def restart_without_server(ended):
        waiting = federation.restart(ended)
        wait_until("it is not ready", lambda: "waiting for the API server" in (waiting.get("/readyz") or ""))
        return waiting

    site.kill()
    with federation.hospital.outage():
        site = restart_without_server(site)
        site.stop()
        assert site.process.returncode == 0
        restart_without_server(site)
    federation.patch("brain", {"suspend": True})
    wait_until("no trainer", lambda: jobs(federation.hospital, north), is_it=lambda left: not left)


@pytest.mark.thorough
@pytest.mark.parametrize(("end", "code"), [(Operator.kill, -signal.SIGKILL), (Operator.stop, 0)])
def test_a_standby_takes_over(running, end, code):
    federation, _, hub, _ = running
    standby = federation.start_hub()
    wait_until("it is ready to take over", lambda: standby.get("/readyz"), is_it=lambda seen: seen == "ready\n")
    end(hub)
    assert hub.process.returncode == code
    if code:
        federation.shorten_hub_lease()
    federation.patch("brain", {"suspend": True})
    federation.wait_for("brain", "Suspended", "True")


@pytest.mark.thorough
def test_deleted_or_edited_children_are_restored(running):
    federation, north, _, _ = running

    def check(path, **edit):
        """Edit the spec of the hub's object at this path, and delete it."""
        before, (collection, _, name) = federation.hub.request("GET", path), path.rpartition("/")
        if edit:
            federation.hub.patch(path, {"spec": edit})
            wait_until(f"{path} is restored", lambda: federation.hub.request("GET", path)["spec"] == before["spec"])
        federation.hub.request("DELETE", path)
        one = f"{collection}?fieldSelector=metadata.name={name}"
        wait_until(
            f"{path} is created again",
            lambda: [each["metadata"]["uid"] for each in federation.hub.request("GET", one)["items"]],
            is_it=lambda uids: uids not in ([], [before["metadata"]["uid"]]),
        )

    check(f"/api/v1/namespaces/{federation.namespace}/configmaps/brain-plan")
    check(f"/api/v1/namespaces/{federation.namespace}/secrets/brain-aggregator-tls")
    check(f"/api/v1/namespaces/{federation.namespace}/services/brain-aggregator", selector={"fedward.io/job": "x"})
    policies = f"/apis/networking.k8s.io/v1/namespaces/{federation.namespace}/networkpolicies"
    check(f"{policies}/brain-aggregator", egress=[{}])
    (name,) = site_jobs(federation.hospital, north)
    trainer = f"/apis/batch/v1/namespaces/{north}/jobs?labelSelector=fedward.io/component=trainer"

    def trainers():
        return [each["metadata"]["uid"] for each in federation.hospital.request("GET", trainer)["items"]]

    before = trainers()
    run_kubectl(federation.hospital, "delete", "job", f"{name}-1", "-n", north, "--wait=false")
    wait_until("a new trainer", trainers, is_it=lambda found: found not in ([], before))
    check(f"{GROUP}/namespaces/fedward-site-{north}/sitejobs/{name}", suspend=True)


@pytest.mark.thorough
def test_a_deleted_site_stays_in_the_status_of_its_job(running):
    federation, north, hub, _ = running
    federation.hub.request("DELETE", f"{GROUP}/federatedsites/{north}")
    wait_until("the deletion is noticed", lambda: hub.metric("fedward_operator_site_connected", site=north) == 0)
    federation.reconcile("brain")
    assert federation.site_of()["name"] == north
    assert federation.condition("brain", "Running")["status"] == "True"


def test_a_hospital_can_only_write_its_own_status(running):
    federation, north, _, _ = running
    south = federation.invite("south")
    user = f"system:serviceaccount:fedward-site-{north}:fedward-site"
    (name,) = site_jobs(federation.hospital, north)
    mine, theirs = (f"{GROUP}/namespaces/fedward-site-{site}/sitejobs" for site in (north, south))
    federated_jobs = f"{GROUP}/namespaces/{federation.namespace}/federatedjobs"
    status, spec = {"status": {"state": "Tampered"}}, {"spec": {"suspend": True}}
    for method, path, change in (
        ("PATCH", f"{mine}/{name}", spec),
        ("DELETE", f"{mine}/{name}", None),
        ("GET", theirs, None),
        ("PATCH", f"{theirs}/{name}/status", status),
        ("GET", federated_jobs, None),
        ("PATCH", f"{federated_jobs}/brain/status", status),
        ("GET", f"/api/v1/namespaces/{federation.namespace}/secrets", None),
    ):
        with pytest.raises(urllib.error.HTTPError, match="403"):
            federation.hub.request(method, path, change, "application/merge-patch+json", user)
    before = federation.hub.request("GET", f"{mine}/{name}")["spec"]
    federation.hub.patch(f"{mine}/{name}/status", status | spec, user)
    after = wait_until(
        "the hospital's operator restores the status",
        lambda: federation.hub.request("GET", f"{mine}/{name}"),
        is_it=lambda found: found["status"]["state"] != "Tampered",
    )
    assert after["spec"] == before


@pytest.mark.parametrize("name", ["fedward-trainers", "fedward-inspections"])
def test_a_restarted_operator_restores_a_hospitals_network_policy(federation, name):
    north = federation.invite("north", POLICY)
    policies = f"/apis/networking.k8s.io/v1/namespaces/{north}/networkpolicies"
    opened = {"podSelector": {}, "policyTypes": ["Ingress", "Egress"], "ingress": [{}], "egress": [{}]}
    make(federation.hospital, policies, {"metadata": {"name": name}, "spec": opened})
    federation.start_site(north)
    restored = wait_until(
        "the policy is restored",
        lambda: federation.hospital.request("GET", f"{policies}/{name}")["spec"],
        is_it=lambda spec: spec["podSelector"] != {},
    )
    assert "ingress" not in restored
    assert {} not in restored.get("egress", [])
