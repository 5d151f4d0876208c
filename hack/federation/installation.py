"""A federation installed with the documented commands: a hub, and three hospitals, one of them in the hub's cluster."""

from __future__ import annotations

import hashlib
import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from fedward_cli.data import phantom
from hack.federation import prometheus
from hack.federation.images import archives, gather_gpu_libraries
from hack.kube.build import FOR_NODES, binaries, build, cache
from hack.kube.cluster import Cluster, hub_and_hospital
from hack.kube.device_plugin import DevicePlugin
from hack.kube.machine import DEVICE_PLUGINS, Machine
from hack.kube.network import Namespace
from hack.kube.waiting import PATIENCE_S, wait_until

ROOT = Path(__file__).resolve().parents[2]
DOMAIN = "fed.example.org"
HUB_PORT = 30443
RESEARCH = "research"
GPU = "nvidia.com/gpu"

_AT_HUB = ("operator", "aggregator", "gateway", "trainer", "ingress-proxy", "tracker", "prometheus")
_AT_HOSPITAL = ("operator", "gateway", "trainer", "cli")


@dataclass(frozen=True, slots=True)
class Site:
    """A hospital: its cluster, and its namespace there."""

    name: str
    cluster: Cluster
    namespace: str

    @property
    def site_namespace(self) -> str:
        """The site's namespace at the hub, which contains its SiteJobs."""
        return f"fedward-site-{self.name}"

    @property
    def shares_cluster(self) -> bool:
        """Whether another release installs the CustomResourceDefinitions in its cluster."""
        return self.name != "north"


class Installation:
    """The clusters and sites of one federation, with their state in `folder`.

    Unless `complete_images` is set, the trainer's image lacks NVIDIA's libraries, which are most of its size. The nodes
    then mount those of this environment.
    """

    def __init__(self, folder: Path, *, complete_images: bool = False) -> None:
        found = binaries()
        assert found is not None
        build(found.parent, FOR_NODES)
        self.folder, self._binaries = folder, found
        gpu_libraries = None if complete_images else gather_gpu_libraries(folder / "nvidia")
        self._images = archives(complete=gpu_libraries is None)
        self.hub, self.hospital = hub_and_hospital(found, folder)
        self.hub.gpu_libraries = self.hospital.gpu_libraries = gpu_libraries
        self.sites = {
            site.name: site
            for site in (
                Site("north", self.hospital, "north"),
                Site("south", self.hospital, "south"),
                Site("west", self.hub, "west"),
            )
        }
        self.seconds: dict[str, float] = {}
        self.gpus: DevicePlugin | None = None

    def start(self) -> None:
        """Start both clusters, with the images loaded and the hospitals' data there."""
        started = time.monotonic()
        # Generated outside the checkout, once for each version of the generator.
        generator = hashlib.sha256(Path(phantom.__file__).read_bytes()).hexdigest()
        scans = cache().parent.parent / f"scans-{generator[:12]}"
        self.fedward(self.hub, "phantom", str(scans))
        shutil.copytree(scans, self.folder / "data")
        self._images["prometheus"] = prometheus.archive(self.folder, self._binaries)
        clusters = (self.hub, self.hospital)
        images = [[self._images[name] for name in needed] for needed in (_AT_HUB, _AT_HOSPITAL)]
        with ThreadPoolExecutor() as pool:
            list(pool.map(Cluster.prepare, clusters, images))
        for cluster in clusters:  # the last kubelet gets the device plugin
            cluster.start({DOMAIN: self.hub.network.address})
        self.gpus = DevicePlugin(DEVICE_PLUGINS, GPU, 2)
        self.gpus.start()
        for site in self.sites.values():
            allocate(site, self.folder / "data" / site.name)
        self.seconds["clusters up, images loaded"] = time.monotonic() - started

    def second_hospital_node(self) -> AbstractContextManager[Machine]:
        """Give the hospitals' cluster a second node for the time of a `with` block. It has no route to the hub."""
        network = Namespace("fw-worker", "10.200.0.4", "10.212.0.0/16", self.hospital.network.host.services)
        return self.hospital.second_node(network, [self._images[name] for name in ("operator", "gateway", "trainer")])

    def install_hub(self, *more: str) -> None:
        """`helm install` at the hub."""
        started = time.monotonic()
        self.hub.command(
            *("helm", "install", "fedward", str(ROOT / "charts/fedward-hub"), "-n", "fedward", "--create-namespace"),
            *("--set", f"domain={DOMAIN}", "--set", "imageRegistry=localhost", "--set", "ingressProxy.replicas=1"),
            *("--set", f"ingressProxy.port={HUB_PORT}", "--set", "ingressProxy.service.type=NodePort"),
            *("--set", f"ingressProxy.service.nodePort={HUB_PORT}", "--set", "aggregator.storage=200Mi"),
            "--wait",
            *more,
        )
        self.seconds["helm install at the hub"] = time.monotonic() - started

    def invite(self, name: str, *more: str) -> Path:
        """`fedward invite NAME > NAME.yaml` at the hub."""
        values = self.folder / f"{name}.yaml"
        values.write_text(self.fedward(self.hub, "invite", name, *more))
        return values

    def install_site(self, name: str, invitation: Path, *more: str, spec: Mapping[str, Any] | None = None) -> None:
        """`helm install` at a hospital, with the usual policy or this `spec`, and wait until it has joined."""
        site, started = self.sites[name], time.monotonic()
        data = self.folder / f"{name}-data.yaml"
        data.write_text(yaml.safe_dump({"policy": spec or policy(site)}))
        if site.shares_cluster:
            more = ("--set", "crds.enabled=false", *more)
        site.cluster.command(
            *("helm", "install", "fedward-site", str(ROOT / "charts/fedward-site"), "-n", site.namespace),
            *("-f", str(invitation), "-f", str(data), "--set", "imageRegistry=localhost"),
            *("--set", "gateway.state.size=200Mi", "--set", "gateway.audit.size=50Mi"),
            "--wait",
            *more,
        )
        self.seconds[f"helm install at {name}, joined"] = time.monotonic() - started

    def upgrade_hub(self, *more: str) -> None:
        """`helm upgrade` at the hub."""
        self._upgrade(self.hub, "fedward", "fedward-hub", "fedward", *more)

    def upgrade_site(self, name: str, *more: str) -> None:
        """`helm upgrade` at a hospital."""
        site = self.sites[name]
        self._upgrade(site.cluster, "fedward-site", "fedward-site", site.namespace, *more)

    def replace_policy(self, name: str, spec: Mapping[str, Any]) -> None:
        """`helm upgrade` at a hospital with another policy, of whose predecessor no field stays."""
        site = self.sites[name]
        where = ("-n", site.namespace)
        values = json.loads(site.cluster.command("helm", "get", "values", "fedward-site", *where, "-o", "json"))
        upgrade = ("upgrade", "fedward-site", str(ROOT / "charts/fedward-site"), *where, "--wait", "-f", "-")
        site.cluster.command("helm", *upgrade, given=json.dumps(values | {"policy": spec}))

    def _upgrade(self, cluster: Cluster, release: str, chart: str, namespace: str, *more: str) -> None:
        upgrade = ("upgrade", release, str(ROOT / "charts" / chart), "-n", namespace, "--reset-then-reuse-values")
        cluster.command("helm", *upgrade, "--wait", *more)

    def fedward(self, cluster: Cluster, *arguments: str, capture: bool = True) -> str:
        """Run the `fedward` command for one cluster, and return its output, or print it."""
        environment = {
            **os.environ,
            "KUBECONFIG": str(cluster.plane.admin_kubeconfig),
            "PATH": f"{self._binaries}:{os.environ['PATH']}",
        }
        command = [str(Path(sys.executable).parent / "fedward"), *arguments]
        done = subprocess.run(command, env=environment, capture_output=capture, text=True, cwd=ROOT)
        if done.returncode:
            raise RuntimeError(f"fedward {' '.join(arguments)}: {done.stdout}{done.stderr}")
        return done.stdout

    def apply(self, name: str, sites: Sequence[str] = ("north", "south", "west"), **spec: Any) -> dict[str, Any]:
        """`kubectl apply` the example's job, under this name and for these sites."""
        job = example()
        job["metadata"] = {"name": name, "namespace": RESEARCH}
        job["spec"] |= {"sites": {"names": list(sites)}, **spec}
        self.hub.kubectl("apply", "-f", "-", manifest=job)
        return job

    def job(self, name: str) -> dict[str, Any]:
        """Read a FederatedJob."""
        return self.hub.plane.request("GET", f"/apis/fedward.io/v1alpha1/namespaces/{RESEARCH}/federatedjobs/{name}")

    def status(self, name: str) -> dict[str, Any]:
        """Read its status."""
        found: dict[str, Any] = self.job(name).get("status") or {}
        return found

    def site_of(self, name: str, site: str) -> dict[str, Any]:
        """Read the status of a site in a job, empty if it is missing."""
        return next((each for each in self.status(name).get("sites", ()) if each["name"] == site), {})

    def wait_for_round(self, name: str, number: int) -> dict[str, Any]:
        """Wait until a round has been opened."""
        return wait_until(
            f"{name} is in round {number}",
            lambda: self.status(name),
            3 * PATIENCE_S,
            lambda seen: seen.get("round", 0) >= number or ended(seen),
        )

    def wait_for_end(self, name: str) -> dict[str, Any]:
        """Wait until a job has ended, and return its status."""
        return wait_until(f"{name} has ended", lambda: self.status(name), 3 * PATIENCE_S, ended)

    def connected(self) -> dict[str, tuple[str, str]]:
        """Return status and reason of each site's Connected condition."""
        found = self.hub.plane.request("GET", "/apis/fedward.io/v1alpha1/federatedsites")["items"]
        return {
            site["metadata"]["name"]: (each["status"], each["reason"])
            for site in found
            for each in site.get("status", {}).get("conditions", ())
            if each["type"] == "Connected"
        }

    def wait_until_connected(self) -> None:
        """Wait until the hub reports all hospitals as connected."""
        expected = dict.fromkeys(self.sites, ("True", "Connected"))
        wait_until("all are connected", self.connected, is_it=lambda seen: seen == expected)

    def stop(self) -> None:
        """End everything."""
        if self.gpus is not None:
            self.gpus.stop()
        for cluster in (self.hub, self.hospital):
            cluster.stop()


def ended(status: Mapping[str, Any]) -> str | None:
    """Return the condition that ended a job; None while it runs."""
    types = [each["type"] for each in status.get("conditions") or () if each["status"] == "True"]
    return next((kind for kind in ("Completed", "Failed") if kind in types), None)


def wait_for_no_objects(cluster: Cluster, namespace: str) -> None:
    """Wait until a namespace contains no objects of jobs."""
    kinds = "sjob,jobs,pods,services,secrets,configmaps,pvc,networkpolicies"

    def left() -> list[str]:
        labels = ("fedward.io/job", "fedward.io/site-job")
        return [
            name
            for each in labels
            for name in cluster.kubectl("get", kinds, "-n", namespace, "-l", each, "-o", "name").split()
        ]

    wait_until(f"no objects of jobs are left in {namespace}", left, is_it=lambda found: found == [])


def example() -> dict[str, Any]:
    """Read the job of examples/brain-tumour.yaml."""
    documents = yaml.safe_load_all((ROOT / "examples/brain-tumour.yaml").read_text())
    job: dict[str, Any] = next(each for each in documents if each["kind"] == "FederatedJob")
    # PyYAML reads 2e-3 as text; for kubectl it is a number.
    optimizer = job["spec"]["training"]["optimizer"]
    optimizer["lr"] = float(optimizer["lr"])
    return job


def policy(site: Site) -> dict[str, Any]:
    """Return the SitePolicy of a hospital."""
    spec: dict[str, Any] = {
        "datasets": [
            {
                "name": "brats",
                "format": "brats2023",
                "volume": {"persistentVolumeClaim": {"claimName": "brats-scans"}},
                "share": "counts",
            }
        ],
        "approval": "automatic",
        "privacy": {"exactResults": True},
        "concurrency": 2,
        "stateVolume": {"size": "500Mi"},
        "limits": {"cpu": "500m", "memory": "4Gi"},
    }
    if site.name == "north":
        # The GPUs are simulated, so trainers must not check them.
        spec |= {"gpus": {"resource": GPU, "count": 1}, "cpuFallback": True}
    elif site.name == "south":
        # Bounds the norm of the updates; the gateway rewrites them.
        spec["privacy"]["requiredFilters"] = [{"name": "normClip", "maxNorm": 50}]
        spec["cpuFallback"] = True
    return spec


def allocate(site: Site, folder: Path) -> None:
    """Create a hospital's namespace, which admits only restricted pods, and the volume of its scans."""
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    name = f"scans-{site.name}"
    hostname = {"key": "kubernetes.io/hostname", "operator": "In", "values": [site.cluster.machine.name]}
    storage = {"storage": "1Gi"}
    items = [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": site.namespace, "labels": labels}},
        {
            "apiVersion": "v1",
            "kind": "PersistentVolume",
            "metadata": {"name": name},
            "spec": {
                "capacity": storage,
                "accessModes": ["ReadOnlyMany"],
                "storageClassName": "scans",
                "claimRef": {"namespace": site.namespace, "name": "brats-scans"},
                "local": {"path": str(folder)},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [hostname]}]}},
            },
        },
        {
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": {"namespace": site.namespace, "name": "brats-scans"},
            "spec": {
                "accessModes": ["ReadOnlyMany"],
                "storageClassName": "scans",
                "volumeName": name,
                "resources": {"requests": storage},
            },
        },
    ]
    site.cluster.kubectl("apply", "-f", "-", manifest={"apiVersion": "v1", "kind": "List", "items": items})


def pods(cluster: Cluster, namespace: str, component: str) -> list[dict[str, Any]]:
    """Read the pods of a component that have not ended."""
    path = f"/api/v1/namespaces/{namespace}/pods?labelSelector=fedward.io/component={component}"
    found = cluster.plane.request("GET", path)["items"]
    return [pod for pod in found if pod["status"].get("phase") in ("Pending", "Running")]


def scrape(cluster: Cluster, pod: Mapping[str, Any]) -> str:
    """Read a pod's metrics as Prometheus would."""
    metadata = pod["metadata"]
    path = f"/api/v1/namespaces/{metadata['namespace']}/pods/{metadata['name']}:9090/proxy/metrics"
    return cluster.kubectl("get", "--raw", path)


def has_successor(cluster: Cluster, lost: Mapping[str, Any]) -> bool:
    """Return whether a new container is ready in place of the one in `lost`, an earlier state of the pod."""
    metadata = lost["metadata"]
    component = metadata["labels"]["fedward.io/component"]
    before = {each["containerID"] for each in lost["status"]["containerStatuses"]}
    return any(
        each["ready"] and each.get("containerID") not in before
        for pod in pods(cluster, metadata["namespace"], component)
        for each in pod["status"].get("containerStatuses") or ()
    )


def volume(cluster: Cluster, namespace: str, claim: str) -> Path:
    """Find the folder of a claim's volume on this machine."""
    found = json.loads(cluster.kubectl("get", "pvc", claim, "-n", namespace, "-o", "json"))
    bound = json.loads(cluster.kubectl("get", "pv", found["spec"]["volumeName"], "-o", "json"))
    return Path(bound["spec"]["local"]["path"])
