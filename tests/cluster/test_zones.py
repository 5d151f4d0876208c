"""The manual's policy and automatic job on several nodes, with zones, taints and ReadWriteOnce disks."""

from __future__ import annotations

import itertools
import sys

import pytest
from hack.federation.commands import kubectl_of
from hack.federation.operators import GROUP, OF_JOBS, Federation, end_pod, install_crds, make
from hack.kube.build import MISSING, binaries
from hack.kube.nodes import GPU
from hack.kube.waiting import wait_until
from hack.kube.zones import add_disk, add_node, claims_of, remove_nodes, zonal_cluster
from tests.cluster.inspections import end_inspection, policy_of
from tests.documented import documented_job, documented_policy
from tests.unit.operator.made_up_statistics import statistics

from fedward_cli.cluster.gpu_check import blocking_taints
from fedward_cli.cluster.watch import of_job
from fedward_operator.conditions import find
from fedward_operator.waiting import Cause
from fedward_protocol.datasets.inspection import Inspection, Report

pytestmark = pytest.mark.cluster

SYSTEM = ("system-1", "system-2")
CONTROL_PLANE = "node-role.kubernetes.io/control-plane"


class Cluster:
    """A hub and a hospital. The system's nodes and the hub's disks are in zone a, and the scans in zone b."""

    def __init__(self, plane, folder):
        self.plane = plane
        self.kubectl = kubectl_of(plane)
        self.federation = Federation(plane, plane, folder, 0)
        self.jobs = f"{GROUP}/namespaces/{self.federation.namespace}/federatedjobs"
        self._numbers = itertools.count()

    def install(self):
        federation = self.federation
        add_node(self.plane, "control-plane", "a", "system", taints=[CONTROL_PLANE])
        for name in SYSTEM:
            add_node(self.plane, name, "a", "system")
        dataset = documented_policy()["datasets"][0] | {"namespaces": [federation.namespace], "until": "2999-12-31"}
        policy = documented_policy() | {"datasets": [dataset]}
        del policy["stateVolume"]  # this cluster provisions no volumes
        self.site = federation.invite("north", policy)
        claim = dataset["volume"]["persistentVolumeClaim"]["claimName"]
        add_disk(self.plane, self.site, claim, "b")
        claims = f"/api/v1/namespaces/{self.site}/persistentvolumeclaims"
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        make(self.plane, claims, {"metadata": {"name": claim}, "spec": spec})
        wait_until("the scans", lambda: self.plane.request("GET", f"{claims}/{claim}")["status"]["phase"] == "Bound")
        federation.start_hub()
        federation.start_site(self.site)

    def inspect_from_a_cold_pool(self):
        self.while_cold = wait_until("a cause", self.datasets, is_it=lambda it: "nodes are" in it.get("message", ""))
        self.add_worker()
        counts = Inspection(cases=115, labelled=115, complete=115)
        end_inspection(self.federation, self.site, Report(counts, {}, statistics()))
        wait_until("a valid dataset", lambda: self.datasets()["status"] == "True")

    def datasets(self):
        status = policy_of(self.federation, self.site).get("status", {})
        return find(status.get("conditions", ()), "DatasetsValid") or {}

    def add_worker(self, zone="b", **changes):
        """Add a machine of 4 cores, 16 GiB and one GPU, with NVIDIA's usual taint."""
        name = f"worker-{next(self._numbers)}"
        add_node(self.plane, name, zone, **{"pool": "gpu", "gpus": 1, "taints": [GPU]} | changes)
        return name

    def submit(self, name, **changes):
        add_disk(self.plane, self.federation.namespace, f"{name}-aggregator", "a")
        spec = documented_job()["spec"] | {"sites": {"names": [self.site]}} | changes
        make(self.plane, self.jobs, documented_job() | {"metadata": {"name": name}, "spec": spec})

    def start(self, name, **changes):
        self.submit(name, **changes)
        self.federation.approve(name, self.site)

    def running(self, component, job, is_it=bool):
        def look():
            path = f"/api/v1/pods?labelSelector=fedward.io/component={component}&fieldSelector=status.phase=Running"
            pods = (pod for pod in self.plane.request("GET", path)["items"] if pod["metadata"]["name"].startswith(job))
            return next((pod for pod in pods if "deletionTimestamp" not in pod["metadata"] and is_it(pod)), None)

        try:
            return wait_until(f"the {component} of {job} runs", look)
        except AssertionError as error:
            error.add_note(self.kubectl(["get", "sitejobs,pods,volumeattachments,events", "--all-namespaces"]))
            raise

    def wait_for_cause(self, job, cause):
        """Wait until the hub shows why a trainer waits, and return the message at the hospital."""
        site = wait_until(
            cause.sentence,
            lambda: self.federation.site_of(job),
            is_it=lambda it: cause.sentence in it.get("message", ""),
        )
        assert site["state"] == cause.reason
        return self.federation.site_job(job, self.site)["status"]["message"]

    def taint_system(self, taints):
        for name in SYSTEM:
            self.plane.patch(f"/api/v1/nodes/{name}", {"spec": {"taints": taints, "unschedulable": False}})

    def trainer(self):
        (pod,) = self.plane.request("GET", f"/api/v1/namespaces/{self.site}/pods?labelSelector={OF_JOBS}")["items"]
        return pod

    def reschedule_trainer(self):
        pods = f"/api/v1/namespaces/{self.site}/pods"
        pod = self.trainer()
        tolerations = [*pod["spec"]["tolerations"], {"key": f"unused-{next(self._numbers)}", "operator": "Exists"}]
        self.plane.patch(f"{pods}/{pod['metadata']['name']}", {"spec": {"tolerations": tolerations}})

    def report_model(self, job):
        """Write what the operator would copy from a real aggregator."""
        status = {"model": {"round": 1, "sha256": "e" * 64}}
        self.plane.patch(f"{self.jobs}/{job}/status", {"status": status})

    def drain(self, pod):
        self.kubectl(["drain", pod["spec"]["nodeName"], "--delete-emptydir-data"])

    def clear(self):
        self.plane.request("DELETE", self.jobs)
        wait_until("no SiteJobs", lambda: not self.plane.request("GET", f"{GROUP}/sitejobs")["items"])
        # The garbage collector takes up to 30 s to discover new kinds.
        self.kubectl(["delete", "jobs", "--all", "--all-namespaces", "--wait=false"])
        wait_until("no pods", lambda: not self.plane.request("GET", f"/api/v1/pods?labelSelector={OF_JOBS}")["items"])
        remove_nodes(self.plane, "pool!=system")
        self.taint_system([])
        self.federation.change_policy(
            self.site, gpus=documented_policy()["gpus"], concurrency=1, nodeSelector={}, tolerations=[]
        )


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    if binaries() is None:
        pytest.skip(MISSING)
    with zonal_cluster(tmp_path_factory.mktemp("zones")) as plane:
        install_crds(plane)
        made = Cluster(plane, tmp_path_factory.mktemp("operators"))
        try:
            made.install()
            made.inspect_from_a_cold_pool()
            yield made
        finally:
            made.federation.stop()
            sys.stderr.write(made.federation.logs())


@pytest.fixture
def cluster(installed):
    installed.clear()
    return installed


def test_a_pool_at_zero_does_not_make_a_data_set_invalid(installed):
    assert (installed.while_cold["status"], installed.while_cold["reason"]) == ("Unknown", "Waiting")


def test_the_manuals_job_names_each_obstacle_until_a_usual_gpu_machine_runs_it(cluster):
    reserved = cluster.add_worker(taints=[GPU, "radiology"])
    cluster.start("liver")
    cluster.wait_for_cause("liver", Cause.GPU_OR_TAINT)
    assert list(blocking_taints(cluster.trainer(), cluster.kubectl)) == [(reserved, "radiology")]

    cluster.running("aggregator", "liver")
    cluster.taint_system([{"key": "system", "effect": "NoSchedule"}])
    for cause, node in (
        (Cause.TAINT, {"taints": ["radiology"]}),
        (Cause.GPU_OR_TAINT, {"gpus": 0}),  # its device plugin is missing
        (Cause.ZONE, {"zone": "a"}),
        (Cause.MEMORY, {"memory": "8Gi"}),
    ):
        cluster.add_worker(**node)
        # For a node that does not fit, the scheduler tries again only after up to 30 s.
        cluster.reschedule_trainer()
        assert "nodes are available" in cluster.wait_for_cause("liver", cause)
        assert "nodes are available" not in str(cluster.federation.site_of("liver"))
    cluster.federation.wait_for("liver", "Degraded", "True", "InsufficientMemory")
    assert cluster.kubectl(["get", "fjob", "-A"]).split()[-1] == "InsufficientMemory"
    assert of_job(cluster.federation.get("liver")).sites[0].reason == "InsufficientMemory"

    usual = cluster.add_worker()
    trainer = cluster.running("trainer", "liver")["spec"]
    assert (trainer["nodeName"], trainer["containers"][0]["resources"]["limits"][GPU]) == (usual, "1")


@pytest.mark.thorough
@pytest.mark.parametrize("has_gpus", [True, False])
def test_a_job_without_a_gpu_runs_on_the_policys_nodes(cluster, has_gpus):
    nodes = {"nodeSelector": {"pool": "research"}, "tolerations": [{"key": "research", "operator": "Exists"}]}
    cluster.federation.change_policy(cluster.site, **({"gpus": nodes} if has_gpus else {"gpus": None, **nodes}))
    cluster.add_worker(taints=[])
    chosen = cluster.add_worker(pool="research", taints=["research"])
    name = f"cpu-{int(has_gpus)}"
    cluster.start(name, resources={})
    assert cluster.running("trainer", name)["spec"]["nodeName"] == chosen


@pytest.mark.thorough
def test_a_second_trainer_reports_the_disk_that_the_first_has_on_another_node(cluster):
    cluster.federation.change_policy(cluster.site, concurrency=2)
    for _ in range(2):
        cluster.add_worker()
    cluster.start("one")
    first = cluster.running("trainer", "one")
    cluster.start("two")
    assert "Multi-Attach" in cluster.wait_for_cause("two", Cause.ATTACHED_ELSEWHERE)
    end_pod(cluster.plane, first, 0)
    cluster.federation.wait_for_site("two", state="Training")


@pytest.mark.thorough
def test_a_continued_job_releases_the_earlier_disk_and_outlives_it(cluster):
    federation = cluster.federation
    cluster.submit("base")
    base = cluster.running("aggregator", "base")
    cluster.report_model("base")
    end_pod(cluster.plane, base, 0)
    federation.wait_for("base", "Completed", "True")

    continued = {"model": documented_job()["spec"]["model"] | {"initial": {"job": "base"}}, "backoffLimit": 0}
    cluster.submit("tune-a", **continued)
    cluster.kubectl(["cordon", cluster.running("aggregator", "tune-a")["spec"]["nodeName"]])
    cluster.submit("tune-b", **continued)
    federation.wait_for("tune-b", "Running", "False", "VolumeNotAttached")
    cluster.kubectl(["uncordon", "--selector=pool=system"])
    cluster.report_model("tune-a")
    cluster.running("aggregator", "tune-b")

    own = cluster.running("aggregator", "tune-a", lambda pod: claims_of(pod) == ["tune-a-aggregator"])
    cluster.plane.request("DELETE", f"{cluster.jobs}/base")
    cluster.drain(own)
    assert cluster.running("aggregator", "tune-a")["spec"]["nodeName"] != own["spec"]["nodeName"]
    assert federation.get("tune-a")["status"]["attempt"] == 1


@pytest.mark.thorough
def test_drains_use_up_no_retry(cluster):
    worker = cluster.add_worker()
    cluster.start("drained", backoffLimit=0)
    for component in ("aggregator", "trainer"):
        cluster.drain(cluster.running(component, "drained"))
    cluster.wait_for_cause("drained", Cause.MAINTENANCE)
    cluster.kubectl(["uncordon", worker])
    for component in ("aggregator", "trainer"):
        cluster.running(component, "drained")
    assert cluster.federation.get("drained")["status"]["attempt"] == 1


@pytest.mark.thorough
def test_restarts_of_nodes_use_up_no_retry(cluster):
    cluster.add_worker()
    cluster.start("rebooted", backoffLimit=0)
    for component in ("aggregator", "trainer"):
        end_pod(cluster.plane, cluster.running(component, "rebooted"), 255, reason="Unknown")
    for component in ("aggregator", "trainer"):
        cluster.running(component, "rebooted")
    assert cluster.federation.get("rebooted")["status"]["attempt"] == 1
