"""Kueue for Jobs, as a process beside a cluster whose nodes are simulated."""

from __future__ import annotations

import base64
import json
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import yaml

from hack.kube.component import Component
from hack.kube.control_plane import ControlPlane, free_ports, listens

GROUP = "/apis/kueue.x-k8s.io/v1beta2"
MISSING = "no Kueue: set FEDWARD_TEST_KUEUE to a checkout of it with bin/manager; see hack/kube/README.md"
_NAMESPACE = "kueue-system"
_WEBHOOKS = {f"{kind}{name}.kb.io" for kind in "mv" for name in ("job", "workload", "clusterqueue", "resourceflavor")}


def supplied() -> Path | None:
    """Return the checkout of Kueue that the user has named, if any."""
    named = os.environ.get("FEDWARD_TEST_KUEUE")
    return Path(named).resolve() if named else None


@contextmanager
def kueue(checkout: Path, plane: ControlPlane, folder: Path) -> Iterator[None]:
    """Install and run the Kueue of a checkout. Its webhooks stay, so the cluster takes no Jobs afterwards."""
    manager, manifests = checkout / "bin/manager", checkout / "config/components"
    if not manager.is_file():
        raise FileNotFoundError(f"no {manager}: run `go build -o bin/manager ./cmd/kueue` in Kueue's checkout")
    webhook_port, health_port = free_ports(2)
    url = f"https://127.0.0.1:{webhook_port}"
    folder.mkdir()
    for file, name in zip(plane.authority.server(), ("tls.crt", "tls.key"), strict=True):
        shutil.copy(file, folder / name)
    for file in sorted((manifests / "crd/bases").iterdir()):
        plane.request("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", _definition(file, url))
    plane.request("POST", "/api/v1/namespaces", {"metadata": {"name": _NAMESPACE}})
    secret = {"metadata": {"name": "kueue-webhook-server-cert"}}
    plane.request("POST", f"/api/v1/namespaces/{_NAMESPACE}/secrets", secret)
    configuration = {
        "apiVersion": "config.kueue.x-k8s.io/v1beta2",
        "kind": "Configuration",
        "namespace": _NAMESPACE,
        "health": {"healthProbeBindAddress": f"127.0.0.1:{health_port}"},
        "metrics": {"bindAddress": "0"},
        "webhook": {"host": "127.0.0.1", "port": webhook_port, "certDir": str(folder)},
        "leaderElection": {"leaderElect": False},
        "waitForPodsReady": {"timeout": "1m"},  # by default it evicts after 30 minutes
        "integrations": {"frameworks": ["batch/job"]},
        "featureGates": {"VisibilityOnDemand": False},
    }
    (folder / "config.json").write_text(json.dumps(configuration))
    command = [manager, f"--kubeconfig={plane.admin_kubeconfig}", f"--config={folder / 'config.json'}"]
    process = Component(command, folder / "kueue.log")
    try:
        process.wait_until(lambda: listens(webhook_port))
        _register_webhooks(plane, manifests / "webhook/manifests.yaml", url)
        yield
    finally:
        process.stop()


def _definition(file: Path, url: str) -> dict[str, Any]:
    """Read a CustomResourceDefinition with only its stored version. Kueue expects a webhook that would convert it."""
    definition: dict[str, Any] = yaml.load(file.read_text(), yaml.CSafeLoader)
    spec = definition["spec"]
    spec["versions"] = [each for each in spec["versions"] if each["storage"]]
    webhook = {"clientConfig": {"url": f"{url}/convert"}, "conversionReviewVersions": ["v1"]}
    spec["conversion"] = {"strategy": "Webhook", "webhook": webhook}
    return definition


def _register_webhooks(plane: ControlPlane, file: Path, url: str) -> None:
    """Create them without the prefix of Kueue's installation, so that it leaves their certificate alone."""
    authority = base64.b64encode(plane.ca_pem.encode()).decode()
    for document in yaml.safe_load_all(file.read_text()):
        document["webhooks"] = [
            each | {"clientConfig": {"url": url + each["clientConfig"]["service"]["path"], "caBundle": authority}}
            for each in document["webhooks"]
            if each["name"] in _WEBHOOKS
        ]
        plane.request("POST", f"/apis/admissionregistration.k8s.io/v1/{document['kind'].lower()}s", document)
