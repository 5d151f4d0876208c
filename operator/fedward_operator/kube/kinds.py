"""The Kubernetes kinds that the operator reads and writes."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from fedward_operator.manifests import Manifest


@dataclass(frozen=True, slots=True)
class Kind:
    """A kind of Kubernetes object. With `metadata_only`, lists and watches leave out spec, data and status."""

    group: str
    version: str
    plural: str
    name: str
    namespaced: bool = True
    metadata_only: bool = False

    @property
    def api_version(self) -> str:
        return f"{self.group}/{self.version}" if self.group else self.version

    def path(self, namespace: str | None = None, name: str | None = None, subresource: str = "") -> str:
        parts = ["apis", self.group, self.version] if self.group else ["api", self.version]
        if self.namespaced and namespace is not None:
            parts += ["namespaces", namespace]
        parts.append(self.plural)
        if name is not None:
            parts.append(name)
        if subresource:
            parts.append(subresource)
        return "/" + "/".join(parts)

    def manifest(self, metadata: Mapping[str, Any], **content: Any) -> Manifest:
        return {"apiVersion": self.api_version, "kind": self.name, "metadata": dict(metadata), **content}

    def owner_reference(self, name: str, uid: str) -> Manifest:
        """Return a reference with which Kubernetes deletes an object together with this one."""
        return {"apiVersion": self.api_version, "kind": self.name, "name": name, "uid": uid, "controller": True}


FEDERATED_JOB = Kind("fedward.io", "v1alpha1", "federatedjobs", "FederatedJob")
FEDERATED_SITE = Kind("fedward.io", "v1alpha1", "federatedsites", "FederatedSite", namespaced=False)
SITE_JOB = Kind("fedward.io", "v1alpha1", "sitejobs", "SiteJob")
SITE_POLICY = Kind("fedward.io", "v1alpha1", "sitepolicies", "SitePolicy")
JOB = Kind("batch", "v1", "jobs", "Job")
POD = Kind("", "v1", "pods", "Pod")
SERVICE = Kind("", "v1", "services", "Service")
CONFIG_MAP = Kind("", "v1", "configmaps", "ConfigMap", metadata_only=True)
SECRET = Kind("", "v1", "secrets", "Secret", metadata_only=True)
CLAIM = Kind("", "v1", "persistentvolumeclaims", "PersistentVolumeClaim")
SERVICE_ACCOUNT = Kind("", "v1", "serviceaccounts", "ServiceAccount", metadata_only=True)
CERTIFICATE_REQUEST = Kind(
    "certificates.k8s.io", "v1", "certificatesigningrequests", "CertificateSigningRequest", namespaced=False
)
LEASE = Kind("coordination.k8s.io", "v1", "leases", "Lease")
EVENT = Kind("", "v1", "events", "Event")
NETWORK_POLICY = Kind("networking.k8s.io", "v1", "networkpolicies", "NetworkPolicy")
