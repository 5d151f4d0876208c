"""A simulated cluster with zones, taints, and disks that attach to one node at a time.

The scheduler and the controllers of Jobs and attachments are real. A thread stands in for the kubelets and for a CSI
driver, because kwok would run a pod whose disks are not attached.
"""

from __future__ import annotations

import threading
import urllib.error
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from http import HTTPStatus
from pathlib import Path

from hack.kube.build import MISSING, binaries
from hack.kube.control_plane import ControlPlane
from hack.kube.nodes import GPU
from hack.kube.waiting import wait_until

ZONE = "topology.kubernetes.io/zone"
_ATTACHMENTS = "/apis/storage.k8s.io/v1/volumeattachments"
_POLL_S = 0.3


@contextmanager
def zonal_cluster(folder: Path) -> Iterator[ControlPlane]:
    """Run a control plane that has no nodes yet."""
    found = binaries()
    if found is None:
        raise RuntimeError(MISSING)
    plane = ControlPlane(found, folder)
    ended = threading.Event()
    with ExitStack() as stack:
        stack.callback(plane.stop)
        plane.start()
        plane.start_controllers("--controllers=*,-node-lifecycle-controller")  # the nodes send no heartbeats
        plane.start_scheduler()
        kubelets = stack.enter_context(ThreadPoolExecutor(1)).submit(_act_as_kubelets, plane, ended)
        stack.callback(kubelets.result)
        stack.callback(ended.set)
        yield plane


def add_node(
    plane: ControlPlane,
    name: str,
    zone: str,
    pool: str,
    gpus: int = 0,
    taints: Sequence[str] = (),
    memory: str = "13Gi",
) -> None:
    """Add a node. By default, it has about what a cloud's machine of 4 cores and 16 GiB leaves to pods."""
    room = {"cpu": "3500m", "memory": memory, "pods": "110", GPU: str(gpus)}
    metadata = {
        "name": name,
        "labels": {"kubernetes.io/hostname": name, ZONE: zone, "pool": pool},
        "annotations": {"volumes.kubernetes.io/controller-managed-attach-detach": "true"},
    }
    status = {"capacity": room, "allocatable": room, "conditions": [{"type": "Ready", "status": "True"}]}
    plane.request("POST", "/api/v1/nodes", {"metadata": metadata, "status": status})
    # This also removes the taint not-ready, which every new node gets.
    plane.patch(f"/api/v1/nodes/{name}", {"spec": {"taints": [{"key": key, "effect": "NoSchedule"} for key in taints]}})


def remove_nodes(plane: ControlPlane, selector: str) -> None:
    """Delete the nodes that a label selector matches, once their disks are detached. Their pods must be gone.

    Kubernetes assumes that a newly attached disk is mounted until the node's status next changes. If the node is
    deleted before that, no other node gets the disk for six minutes.
    """
    path = f"/api/v1/nodes?labelSelector={selector}"
    names = {node["metadata"]["name"] for node in plane.request("GET", path)["items"]}

    def attachments() -> list[dict]:
        specs = (each["spec"] for each in plane.request("GET", _ATTACHMENTS)["items"])
        return [spec for spec in specs if spec["nodeName"] in names]

    wait_until("the nodes' disks are detached", attachments, is_it=lambda seen: not seen)
    plane.request("DELETE", path)


def add_disk(plane: ControlPlane, namespace: str, claim: str, zone: str) -> None:
    """Add a ReadWriteOnce disk for a claim."""
    name = f"{namespace}-{claim}"
    in_zone = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": [zone]}]}
    spec = {
        "capacity": {"storage": "100Gi"},
        "accessModes": ["ReadWriteOnce"],
        "csi": {"driver": "disk.example.org", "volumeHandle": name},
        "claimRef": {"namespace": namespace, "name": claim},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [in_zone]}},
    }
    plane.request("POST", "/api/v1/persistentvolumes", {"metadata": {"name": name}, "spec": spec})


def claims_of(pod: dict) -> list[str]:
    """Return the names of a pod's volume claims."""
    volumes = pod["spec"]["volumes"]
    return [each["persistentVolumeClaim"]["claimName"] for each in volumes if "persistentVolumeClaim" in each]


def _act_as_kubelets(plane: ControlPlane, ended: threading.Event) -> None:
    while not ended.wait(_POLL_S):
        try:
            attached = set(_attach_disks(plane))
            for pod in plane.request("GET", "/api/v1/pods?fieldSelector=spec.nodeName!=")["items"]:
                _advance(plane, pod, attached)
        except urllib.error.HTTPError as error:
            if error.code not in (HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT):
                raise


def _attach_disks(plane: ControlPlane) -> Iterator[tuple[str, str]]:
    for each in plane.request("GET", _ATTACHMENTS)["items"]:
        if not each["status"]["attached"]:
            plane.patch(f"{_ATTACHMENTS}/{each['metadata']['name']}/status", {"status": {"attached": True}})
        yield each["spec"]["source"]["persistentVolumeName"], each["spec"]["nodeName"]


def _advance(plane: ControlPlane, pod: dict, attached: set[tuple[str, str]]) -> None:
    metadata = pod["metadata"]
    phase = pod["status"]["phase"]
    path = f"/api/v1/namespaces/{metadata['namespace']}/pods/{metadata['name']}"
    needed = {(f"{metadata['namespace']}-{claim}", pod["spec"]["nodeName"]) for claim in claims_of(pod)}

    def report(state: dict, **status: object) -> None:
        same = {"state": state, "ready": False, "restartCount": 0, "imageID": ""}
        containers = [{"name": each["name"], "image": each["image"], **same} for each in pod["spec"]["containers"]]
        unchanged = {"resourceVersion": metadata["resourceVersion"]}
        plane.patch(f"{path}/status", {"metadata": unchanged, "status": {"containerStatuses": containers, **status}})

    if "deletionTimestamp" in metadata:
        if phase in ("Pending", "Running"):
            report({"terminated": {"exitCode": 143}}, phase="Failed")
        plane.request("DELETE", f"{path}?gracePeriodSeconds=0")
    elif phase == "Pending" and needed <= attached:
        # An aggregator never becomes ready, so that the hub's operator connects to nothing.
        ready = str(metadata["labels"].get("fedward.io/component") != "aggregator")
        conditions = [{"type": kind, "status": ready} for kind in ("Ready", "ContainersReady")]
        report({"running": {}}, phase="Running", conditions=conditions)
