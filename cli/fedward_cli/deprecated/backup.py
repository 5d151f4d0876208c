"""`fedward backup`: the manifests that restore a hub in another cluster."""

from __future__ import annotations

import json
from collections.abc import Iterator

import yaml

from fedward_cli.cluster.authority import find_authority
from fedward_cli.cluster.kubectl import JOBS, find, kubectl
from fedward_cli.cluster.sites import rights
from fedward_operator.api.statuses import conditions_of
from fedward_operator.conditions import find_outcome
from fedward_operator.manifests import Manifest

_HEADER = """\
# The hub of {federation}. THIS CONTAINS THE KEY OF THE AUTHORITY: whoever reads it can impersonate any hospital.
# To restore it, install the chart fedward-hub with the same values, then:
#   kubectl apply --server-side --force-conflicts -f THIS_FILE
#   fedward invite SITE > SITE.yaml      for each site
# Unfinished jobs are suspended, and start from the beginning when resumed. Models are not included.
"""


def manifests(namespace: str) -> str:
    """Return a backup of the hub as YAML: the Secret of its CA, its sites and its unfinished jobs."""
    federation, secret = find_authority(namespace)
    documents = [_portable(secret)]
    for site in _all("federatedsites"):
        documents.append(_portable(site))
        if not site.get("spec", {}).get("revoked"):
            documents += rights(site["metadata"]["name"])
    for job in _all(JOBS):
        if find_outcome(conditions_of(job)) is None:
            documents += [each for each in _of_job(job) if each not in documents]
    return _HEADER.format(federation=federation) + yaml.safe_dump_all(documents, sort_keys=False, explicit_start=True)


def _all(kind: str) -> list[Manifest]:
    # Not `listed`, which replaces line breaks.
    return list(json.loads(kubectl(["get", kind, "--all-namespaces", "-o", "json"]))["items"])


def _of_job(job: Manifest) -> Iterator[Manifest]:
    namespace = job["metadata"]["namespace"]
    yield {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}
    for source in job["spec"].get("model", {}).values():
        name = source.get("configMap") if isinstance(source, dict) else None
        if name and (code := find(kubectl, "configmap", name, namespace)):
            yield _portable(code)
    yield _portable(job) | {"spec": job["spec"] | {"suspend": True}}


def _portable(found: Manifest) -> Manifest:
    """Return a Kubernetes object without its status and without the metadata that the cluster added."""
    kept = ("name", "namespace", "labels", "annotations")
    metadata = {name: value for name, value in found["metadata"].items() if name in kept}
    metadata.get("annotations", {}).pop("kubectl.kubernetes.io/last-applied-configuration", None)
    return {name: value for name, value in found.items() if name != "status"} | {"metadata": metadata}
