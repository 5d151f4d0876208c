"""Objects and images that every cluster needs: the pause image, CoreDNS and a default StorageClass."""

from __future__ import annotations

import ipaddress
import os
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import yaml

from hack.kube import scratch_image
from hack.kube.container_runtime import PAUSE

_PAUSE_SOURCE = """\
package main

import (
	"os"
	"os/signal"
	"syscall"
)

func main() {
	asked := make(chan os.Signal, 1)
	signal.Notify(asked, syscall.SIGINT, syscall.SIGTERM)
	<-asked
}
"""
STORAGE_CLASS = "folders"
_MANIFESTS = """\
apiVersion: v1
kind: ServiceAccount
metadata: {name: coredns, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: coredns}
rules:
- {apiGroups: [""], resources: [endpoints, services, pods, namespaces], verbs: [list, watch]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: coredns}
subjects: [{kind: ServiceAccount, name: coredns, namespace: kube-system}]
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: coredns}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: coredns, namespace: kube-system}
data:
  Corefile: |
    .:53 {
      errors
      health
      ready
      kubernetes cluster.local in-addr.arpa ip6.arpa
      hosts {
        HOSTS
        fallthrough
      }
      cache 5
    }
---
apiVersion: v1
kind: Service
metadata: {name: kube-dns, namespace: kube-system}
spec:
  clusterIP: DNS_ADDRESS
  selector: {k8s-app: kube-dns}
  ports:
  - {name: dns, port: 53, protocol: UDP}
  - {name: dns-tcp, port: 53, protocol: TCP}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: coredns, namespace: kube-system}
spec:
  selector:
    matchLabels: {k8s-app: kube-dns}
  template:
    metadata:
      labels: {k8s-app: kube-dns}
    spec:
      serviceAccountName: coredns
      dnsPolicy: Default
      containers:
      - name: coredns
        image: localhost/coredns:1
        args: [-conf, /etc/coredns/Corefile]
        readinessProbe: {httpGet: {path: /ready, port: 8181}, periodSeconds: 1}
        volumeMounts: [{name: config, mountPath: /etc/coredns}]
      volumes: [{name: config, configMap: {name: coredns}}]
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: folders
  annotations: {storageclass.kubernetes.io/is-default-class: "true"}
provisioner: fedward.io/folders
"""


def archives(binaries: Path, folder: Path) -> list[Path]:
    """Return the archives of the images that every node needs; missing ones are built."""
    folder.mkdir(parents=True, exist_ok=True)
    pause, coredns = folder / "pause.tar", folder / "coredns.tar"
    if not pause.exists():
        scratch_image.write(pause, PAUSE, _build_pause(folder))
    if not coredns.exists():
        scratch_image.write(coredns, "localhost/coredns:1", binaries / "coredns")
    return [pause, coredns]


def dns_address(services: str) -> str:
    """Return the address of a cluster's DNS server."""
    return str(ipaddress.ip_network(services)[10])


def manifests(services: str, hosts: Mapping[str, str]) -> list[dict[str, Any]]:
    """Return the objects to apply to a new cluster; `hosts` are additional DNS names and their addresses."""
    known = "\n        ".join(f"{address} {name}" for name, address in hosts.items())
    return list(yaml.safe_load_all(_MANIFESTS.replace("DNS_ADDRESS", dns_address(services)).replace("HOSTS", known)))


def _build_pause(folder: Path) -> Path:
    (folder / "pause.go").write_text(_PAUSE_SOURCE)
    target = folder / "pause"
    command = ["go", "build", "-trimpath", "-ldflags", "-s -w", "-o", str(target), "pause.go"]
    subprocess.run(command, cwd=folder, check=True, env={**os.environ, "CGO_ENABLED": "0"})
    return target
