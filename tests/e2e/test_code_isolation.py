"""Attacks by a researcher's code from inside a trainer's pod are blocked and visible to the hospital."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest
from hack.federation.installation import HUB_PORT, RESEARCH, ended, pods, scrape
from hack.kube.waiting import wait_until

pytestmark = pytest.mark.e2e

JOB = "curious"
REFUSED = {"TimeoutError", "gaierror"}
"""Errors of a blocked connection and of a blocked DNS query."""


@pytest.fixture(scope="module")
def attempted(federation, pausing):
    """Run the attacks in a job's trainer, and return the result of each."""
    pause = federation.folder / "data/north/pause-2"
    pause.touch()
    federation.apply(JOB, ["north"], model=pausing, rounds={"count": 2, "quorum": 1, "minSites": 1})
    federation.wait_for_round(JOB, 2)
    hospital = federation.hospital
    (trainer,) = pods(hospital, "north", "trainer")
    (operator,) = pods(hospital, "north", "site-operator")
    places = {
        "the ingress proxy": f"{federation.hub.network.address}:{HUB_PORT}",
        "Kubernetes": f"{service_address(hospital, 'default', 'kubernetes')}:443",
        "the node's kubelet": f"{hospital.network.address}:10250",
        "the operator": f"{operator['status']['podIP']}:9090",
        "the gateway's metrics": f"{service_address(hospital, 'north', 'fedward-gateway')}:9090",
        "another hospital's gateway": f"{service_address(hospital, 'south', 'fedward-gateway')}:8443",
        "names": "fedward-gateway.north.svc:8443",
    }
    command = ["exec", "-i", "-n", "north", trainer["metadata"]["name"], "--", "python3", "-"]
    script = (Path(__file__).parent / "malicious_trainer.py").read_text()
    found = json.loads(hospital.command("kubectl", *command, "north", *places.values(), given=script))
    pause.unlink()
    yield federation, trainer, {place: found["connections"][address] for place, address in places.items()}, found
    federation.hub.kubectl("delete", "fjob", JOB, "-n", RESEARCH)


def test_a_trainer_can_only_connect_to_its_gateway(attempted):
    _, _, reached, found = attempted
    assert found["gateway"] == "connected"
    assert set(reached.values()) <= REFUSED, reached


def test_a_trainer_finds_no_keys_or_tokens_and_cannot_write_files(attempted):
    _, trainer, _, found = attempted
    assert found["keys"] == []
    assert "written" not in found["writes"].values()
    assert trainer["spec"]["automountServiceAccountToken"] is False
    assert not any("serviceAccountToken" in json.dumps(each) for each in trainer["spec"]["volumes"])


def test_a_gateway_refuses_other_identities_and_forged_tokens(attempted):
    _, _, _, found = attempted
    assert found["sessions"] == {
        "for another hospital": "JobTokenMismatch",
        "for another job": "JobTokenMismatch",
        "for another attempt": "JobTokenMismatch",
        "with another plan": "PlanMismatch",
        "with a forged token": "JobTokenForged",
        "without a token": "JobTokenMissing",
    }


def test_each_refusal_is_in_the_gateways_log_and_metrics(attempted):
    federation, _, _, found = attempted
    hospital = federation.hospital
    log = hospital.kubectl("logs", "-n", "north", "deployment/fedward-gateway")
    (gateway,) = pods(hospital, "north", "gateway")
    metrics = scrape(hospital, gateway)
    for reason in set(found["sessions"].values()):
        assert reason in log
        assert f'reason="{reason}"' in metrics


def test_the_job_completes_despite_the_attacks(attempted):
    status = attempted[0].wait_for_end(JOB)
    assert (ended(status), status["round"]) == ("Completed", 2)


CONNECT = """
import socket, sys
with socket.socket() as client:
    client.settimeout(3)
    print(client.connect_ex((sys.argv[1], 9090)) == 0)
"""


def test_another_policy_stops_the_trainer_and_opens_it_only_once_it_is_accepted(federation, pausing):
    """The policy lets the pods of the namespace reach each other's metrics, of which the test uses the gateway's."""
    hospital, job = federation.hospital, "beside"
    gateway = service_address(hospital, "north", "fedward-gateway")
    neighbours, metrics = [{"podSelector": {}}], [{"protocol": "TCP", "port": 9090}]
    rules = {"ingress": [{"from": neighbours, "ports": metrics}], "egress": [{"to": neighbours, "ports": metrics}]}
    policy = {"metadata": {"name": "metrics"}, "spec": {"podSelector": {}, **rules}}

    def trainers():
        found = pods(hospital, "north", "trainer")
        running = [pod["metadata"]["name"] for pod in found if pod["status"]["phase"] == "Running"]
        return [name for name in running if name.startswith(job)]

    def reaches_metrics():
        (name,) = wait_until("a trainer runs", trainers)
        return "True" in hospital.kubectl("exec", "-n", "north", name, "--", "python3", "-c", CONNECT, gateway)

    def references():
        return re.findall(r"metrics@\w+", hospital.kubectl("get", "spol", "-n", "north", "-o", "json"))

    pause = federation.folder / "data/north/pause-1"
    pause.touch()
    federation.apply(job, ["north"], model=pausing, rounds={"count": 1, "quorum": 1, "minSites": 1})
    try:
        federation.wait_for_round(job, 1)
        assert not reaches_metrics()
        hospital.plane.request("POST", "/apis/networking.k8s.io/v1/namespaces/north/networkpolicies", policy)
        wait_until("the trainer has stopped", lambda: not trainers())
        (reference,) = wait_until("the SitePolicy names the policy", references)
        federation.upgrade_site("north", "--set-json", f'networkPolicy.accepted=["{reference}"]')
        wait_until("the accepted policy lets the trainer through", reaches_metrics)
        pause.unlink()
        assert ended(federation.wait_for_end(job)) == "Completed"
    finally:
        pause.unlink(missing_ok=True)
        hospital.kubectl("delete", "networkpolicy", "metrics", "-n", "north", "--ignore-not-found")
        federation.hub.kubectl("delete", "fjob", job, "-n", RESEARCH)


def service_address(cluster, namespace, name):
    """Return the address of a Service."""
    return cluster.kubectl("get", "service", name, "-n", namespace, "-o", "jsonpath={.spec.clusterIP}")
