"""`fedward doctor`, `watch` and `report` on a real API server, with a researcher's permissions."""

from __future__ import annotations

import contextlib
import json
import subprocess
import threading

import pytest
from hack.federation.commands import FEDWARD, environment, fedward, run_kubectl
from hack.federation.operators import ROOT
from hack.kube.waiting import PATIENCE_S

from fedward_cli.cluster.fetch import reader_pod
from fedward_operator.pods import restricted_container, restricted_pod

pytestmark = pytest.mark.cluster

SINCE = "2026-03-01T12:00:00Z"


def condition(kind, status, reason, message=""):
    made = {"type": kind, "status": status, "reason": reason, "message": message}
    return {**made, "lastTransitionTime": SINCE, "observedGeneration": 1}


def site(name, state, reason=None, message="", dice=None):
    made = {"name": name, "state": state, "message": message, "round": 7}
    return made | ({"reason": reason} if reason else {}) | ({"metrics": {"dice": dice}} if dice else {})


TRAINS = {
    "observedGeneration": 1,
    "attempt": 1,
    "startTime": SINCE,
    "round": 7,
    "rounds": 30,
    "progress": "7/30",
    "participation": "2/3",
    "state": "Training",
    "metrics": {"dice": 0.681},
    "sites": [
        site("north", "Training", dice=0.7),
        site("south", "Submitted", dice=0.66),
        site("west", "Refused", "ImageNotAllowed", "the policy allows no image like this"),
    ],
    "conditions": [
        condition("Admitted", "True", "Planned", "the job is planned for 3 sites"),
        condition("Running", "True", "Training", "round 7 of 30"),
        condition("Degraded", "True", "ImageNotAllowed", "west: ImageNotAllowed"),
    ],
}


def ended(kind, reason):
    others = [each for each in TRAINS["conditions"] if each["type"] not in (kind, "Running")]
    conditions = [*others, condition(kind, "True", reason), condition("Running", "False", kind)]
    return {**TRAINS, "state": kind, "conditions": conditions, "completionTime": SINCE}


STATUS = ("--subresource=status", "--type=merge")

SPEC = {
    "model": {"network": {"name": "UNet"}},
    "data": {"dataset": "brats", "modalities": ["t1c"]},
    "sites": {"names": ["north", "south", "west"]},
    "rounds": {"count": 30},
}


def aggregators_pod(namespace):
    """The pod of the job's aggregator."""
    labels = {"fedward.io/component": "aggregator", "fedward.io/job": "brain"}
    container = restricted_container("aggregator", "registry.example.org/aggregator:1", [], mounts=[])
    template = restricted_pod({"metadata": {"labels": {"cost-centre": "4711"}}}, labels, [container], [])
    template["metadata"] |= {"name": "brain-aggregator-1-abcde", "namespace": namespace}
    return {"apiVersion": "v1", "kind": "Pod", **template}


class Hub:
    """The hub for its administrator and a researcher; no operator runs, so tests set the status of jobs."""

    def __init__(self, plane, namespace):
        self.plane, self.namespace = plane, namespace
        self._researcher = plane.kubeconfig("ada")
        self.kubectl("apply", "-n", namespace, "-f", str(ROOT / "cli/fedward_cli/cluster/rights/researcher.yaml"))
        self.kubectl("create", "rolebinding", "ada", f"-n={namespace}", "--role=fedward-researcher", "--user=ada")
        binding = ("create", "clusterrolebinding", f"ada-{namespace}", "--clusterrole=fedward-sites-reader")
        self.kubectl(*binding, "--user=ada")

    def kubectl(self, *arguments, document=None):
        """Run kubectl as the administrator and require success."""
        done = run_kubectl(self.plane, *arguments, manifest=json.dumps(document) if document else None)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def make(self, name, status):
        """Make a job."""
        kind = {"apiVersion": "fedward.io/v1alpha1", "kind": "FederatedJob"}
        document = {**kind, "metadata": {"name": name, "namespace": self.namespace}, "spec": SPEC}
        self.kubectl("apply", "-f", "-", document=document)
        self.set_status(name, status)

    def set_status(self, name, status):
        """Set a job's status."""
        self.kubectl("patch", "fjob", name, f"-n={self.namespace}", *STATUS, "-p", json.dumps({"status": status}))

    @contextlib.contextmanager
    def watching(self, name):
        """Watch a job as the researcher until the block ends."""
        command = [*FEDWARD, "--kubeconfig", str(self._researcher), "watch", name, "-n", self.namespace]
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
        with subprocess.Popen(command, env=environment(self.plane), **pipes) as process:
            timeout = threading.Timer(PATIENCE_S, process.kill)
            timeout.start()
            try:
                yield process
            finally:
                timeout.cancel()
                process.kill()

    def fedward(self, *arguments):
        """Run the command as the researcher."""
        return fedward(self.plane, "--kubeconfig", self._researcher, *arguments)


@pytest.fixture
def hub_of(with_crds, namespace):
    return Hub(with_crds[0], namespace)


def test_a_researcher_sees_the_problems_of_a_job(hub_of):
    hub_of.make("brain", TRAINS)
    done = hub_of.fedward("doctor", "-n", hub_of.namespace)
    assert (done.returncode, "site west: ImageNotAllowed: the policy allows no image" in done.stdout) == (0, True)


@pytest.mark.thorough
def test_a_watch_ends_with_the_job_and_exits_with_its_outcome(hub_of):
    hub_of.make("brain", TRAINS)
    with hub_of.watching("brain") as watching:
        assert "brain: Training, round 7/30, 2 of 3 sites, mixed dice 0.681" in watching.stdout.readline()
        assert "site west: Refused (ImageNotAllowed" in watching.stdout.readline()
        hub_of.set_status("brain", {**TRAINS, "round": 8, "progress": "8/30", "metrics": {"dice": 0.7}})
        assert "brain: Training, round 8/30, 2 of 3 sites, mixed dice 0.700" in watching.stdout.readline()
        hub_of.set_status("brain", ended("Failed", "QuorumLost"))
        output, errors = watching.communicate()
    assert "brain: Failed" in output
    assert (watching.returncode, errors) == (1, "")
    hub_of.set_status("brain", ended("Completed", "Completed"))
    assert hub_of.fedward("watch", "brain", "-n", hub_of.namespace).returncode == 0


@pytest.mark.thorough
def test_a_watch_of_a_deleted_or_missing_job_exits_with_2(hub_of):
    absent = hub_of.fedward("watch", "nobody", "-n", hub_of.namespace)
    assert (absent.returncode, "there is no job nobody in the namespace" in absent.stderr) == (2, True)
    hub_of.make("brain", TRAINS)
    with hub_of.watching("brain") as watching:
        assert "round 7/30" in watching.stdout.readline()
        hub_of.kubectl("delete", "fjob", "brain", f"-n={hub_of.namespace}")
        errors = watching.communicate()[1]
    assert (watching.returncode, "brain was deleted" in errors) == (2, True)


@pytest.mark.thorough
@pytest.mark.parametrize("command", ["watch", "report"])
def test_a_missing_permission_is_named_with_a_link_to_the_documentation(hub_of, command):
    done = hub_of.fedward(command, "brain", "-n", "default")
    assert done.returncode == 2
    assert "the right to get federatedjobs in the namespace default is missing" in done.stderr
    assert "docs/how-to/hub-admin.md#researchers" in done.stderr


@pytest.mark.thorough
def test_a_report_needs_permission_to_create_pods_and_creates_a_restricted_one(hub_of, tmp_path):
    restricted = "pod-security.kubernetes.io/enforce=restricted"
    hub_of.kubectl("label", "namespace", hub_of.namespace, restricted)
    hub_of.make("brain", ended("Completed", "Completed"))
    job = json.loads(hub_of.kubectl("get", "fjob", "brain", f"-n={hub_of.namespace}", "-o", "json"))
    hub_of.kubectl("apply", "-f", "-", document=aggregators_pod(hub_of.namespace))

    refused = hub_of.fedward("report", "brain", "-n", hub_of.namespace, "--out", str(tmp_path))
    assert (refused.returncode, "the right to create pods in the namespace" in refused.stderr) == (2, True)
    made = reader_pod(job, aggregators_pod(hub_of.namespace))
    created = json.loads(hub_of.kubectl("create", "-o", "json", "-f", "-", document=made))
    assert created["metadata"]["name"].startswith("brain-report-")
    assert created["metadata"]["labels"]["cost-centre"] == "4711", "a cluster may require it for all pods"
    assert created["metadata"]["annotations"]["linkerd.io/inject"] == "disabled"
    mounts = {each["name"]: each.get("readOnly", False) for each in created["spec"]["containers"][0]["volumeMounts"]}
    assert mounts == {"state": True, "plan": True, "tmp": False}
