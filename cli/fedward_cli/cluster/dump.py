"""`fedward dump`: the objects from which a hub is restored into an empty cluster."""

from __future__ import annotations

import json
from typing import cast

from fedward_cli.cluster.kubectl import JOBS, ClusterError, Kubectl, find, kubectl
from fedward_operator import naming
from fedward_operator.api.statuses import status_of_job
from fedward_operator.api.typed_dicts import FederatedJobDict
from fedward_operator.hub.backup import read_record
from fedward_operator.manifests import Manifest

_OF_THE_CLUSTER = (
    "kubectl.kubernetes.io/last-applied-configuration",
    "pv.kubernetes.io/bind-completed",
    "pv.kubernetes.io/bound-by-controller",
    "volume.kubernetes.io/selected-node",
)
"""The annotations that apply only to the original cluster, and that a dump leaves out."""


def dump_hub(namespace: str, *, volumes: bool = True, run: Kubectl = kubectl) -> Manifest:
    """Return a List of the hub's objects, in the order in which they can be created.

    Args:
        namespace: The namespace of the hub's Helm release.
        volumes: Include the jobs' claims and the PersistentVolumes that they are bound to.

    Raises:
        ClusterError: There is no hub, or a job would start over after a restore.
    """
    hub = find(run, "configmap", "fedward-hub", namespace)
    authority = find(run, "secret", hub["data"]["authority"], namespace) if hub else None
    if authority is None:
        raise ClusterError(f"there is no hub in the namespace {namespace}: name its release's namespace with -n")

    def get(kind: str, *options: str) -> list[Manifest]:
        # Not `listed`, which replaces the line breaks in plans and code.
        return list(json.loads(run(["get", kind, "--all-namespaces", "-o", "json", *options]))["items"])

    jobs = [job for job in get(JOBS) if "deletionTimestamp" not in job["metadata"]]
    for job in jobs:
        _check_record(job)
    sites = get("federatedsites.fedward.io")
    site_jobs = get("sitejobs.fedward.io", "-l", f"{naming.LABEL_SIDE}=hub")
    plans = get("configmaps", "-l", naming.LABEL_UID)
    sources = sorted({(job["metadata"]["namespace"], name) for job in jobs if (name := _code_of(job))})
    code = [found for where, name in sources if (found := find(run, "configmap", name, where))]
    claims = get("persistentvolumeclaims", "-l", naming.LABEL_UID) if volumes else []
    bound = {claim["spec"].get("volumeName") for claim in claims}
    disks = [each for each in get("persistentvolumes") if each["metadata"]["name"] in bound] if claims else []
    used = {each["metadata"]["namespace"] for each in (*jobs, *site_jobs, *plans, *claims)}
    namespaces = [each for each in get("namespaces") if each["metadata"]["name"] in used]
    items = (authority, *namespaces, *sites, *disks, *claims, *code, *plans, *jobs, *site_jobs)
    return {"apiVersion": "v1", "kind": "List", "items": [_portable(each) for each in items]}


def _check_record(job: Manifest) -> None:
    if status_of_job(job).get("planDigest") and read_record(cast(FederatedJobDict, job)) is None:
        name = f"{job['metadata']['namespace']}/{job['metadata']['name']}"
        raise ClusterError(
            f"the job {name} lacks its annotation {naming.RECORD}, so it could not be restored; the hub's operator "
            "writes it: check that it runs, and try again in a few seconds"
        )


def _code_of(job: Manifest) -> str | None:
    model = job["spec"]["model"]
    name: str | None = (model.get("script") or model.get("bundle") or {}).get("configMap")
    return name


def _portable(item: Manifest) -> Manifest:
    """Remove status and uids. With an owner reference to an old uid, Kubernetes would delete the object at once."""
    metadata = {name: value for name, value in item["metadata"].items() if name in ("name", "namespace", "labels")}
    annotations = item["metadata"].get("annotations") or {}
    if kept := {name: value for name, value in annotations.items() if name not in _OF_THE_CLUSTER}:
        metadata["annotations"] = kept
    portable = {name: value for name, value in item.items() if name != "status"} | {"metadata": metadata}
    if item["kind"] == "PersistentVolume":
        claim = {name: item["spec"]["claimRef"][name] for name in ("namespace", "name")}
        portable["spec"] = item["spec"] | {"claimRef": claim}
    return portable
