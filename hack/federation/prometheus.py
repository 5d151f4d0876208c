"""Prometheus in a pod: it discovers pods by their annotations and evaluates Fedward's alert rules."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any
from urllib.parse import quote

import yaml

from hack.kube import scratch_image
from hack.kube.build import PROMETHEUS
from hack.kube.cluster import Cluster
from hack.kube.waiting import PATIENCE_S

NAMESPACE = "monitoring"
"""The namespace that the charts' networkPolicy.scrapers allows by default."""

_IMAGE = "localhost/prometheus:1"
_ROOT = Path(__file__).resolve().parents[2]
_RULES = [*sorted(_ROOT.glob("charts/*/rules/*.yaml"))]
_METADATA = {"name": "prometheus", "namespace": NAMESPACE}
_POD = "__meta_kubernetes_pod"
_SCRAPE = f"{_POD}_annotation_prometheus_io"
_RELABELINGS = [
    {"action": "keep", "source_labels": [f"{_SCRAPE}_scrape"], "regex": "true"},
    {"source_labels": [f"{_SCRAPE}_path"], "regex": "(.+)", "target_label": "__metrics_path__"},
    {"source_labels": [f"{_POD}_ip", f"{_SCRAPE}_port"], "separator": ":", "target_label": "__address__"},
    {"action": "labelmap", "regex": f"{_POD}_label_(.+)"},
    {"source_labels": ["__meta_kubernetes_namespace"], "target_label": "namespace"},
    {"source_labels": [f"{_POD}_name"], "target_label": "pod"},
]
"""Scrape the annotated pods, with their labels."""
_ENDED = {"source_labels": ["__meta_kubernetes_pod_phase"], "regex": "Succeeded|Failed", "action": "drop"}


def archive(folder: Path, binaries: Path) -> Path:
    """Build the image."""
    arguments = ["--config.file=/etc/prometheus/prometheus.yml", "--storage.tsdb.path=/data"]
    return scratch_image.write(folder / "prometheus.tar", _IMAGE, binaries / PROMETHEUS, arguments)


class Prometheus:
    """A Prometheus server that scrapes one cluster."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.moment = 0.0
        """A time during the training, in Unix seconds."""

    def start(self) -> None:
        """Start it and wait until it is ready."""
        self._cluster.kubectl(
            "apply", "-f", "-", manifest={"apiVersion": "v1", "kind": "List", "items": [*_rights(), *_manifests()]}
        )
        until = ("--for=condition=Ready", f"--timeout={PATIENCE_S}s")
        self._cluster.kubectl("wait", "pod/prometheus", "-n", NAMESPACE, *until)

    def query(self, expression: str, at: float | None = None) -> list[dict[str, Any]]:
        """Evaluate PromQL, at a time in Unix seconds or now."""
        parameters = f"query={quote(expression)}" + (f"&time={at:.3f}" if at is not None else "")
        path = f"/api/v1/namespaces/{NAMESPACE}/pods/prometheus:9090/proxy/api/v1/query?{parameters}"
        found: list[dict[str, Any]] = self._cluster.plane.request("GET", path)["data"]["result"]
        return found


def _rights() -> list[dict[str, Any]]:
    """Permit the discovery of pods."""
    rule = {"apiGroups": [""], "resources": ["pods"], "verbs": ["get", "list", "watch"]}
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "prometheus"}
    named = {"apiVersion": "rbac.authorization.k8s.io/v1", "metadata": {"name": "prometheus"}}
    return [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}},
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": _METADATA},
        {**named, "kind": "ClusterRole", "rules": [rule]},
        {
            **named,
            "kind": "ClusterRoleBinding",
            "roleRef": role,
            "subjects": [{"kind": "ServiceAccount", **_METADATA}],
        },
    ]


def _manifests() -> list[Mapping[str, Any]]:
    config = {
        "global": {"scrape_interval": "2s", "evaluation_interval": "2s"},
        "rule_files": [f"/etc/prometheus/{path.name}" for path in _RULES],
        "scrape_configs": [
            {
                "job_name": "pods",
                "honor_labels": True,
                "kubernetes_sd_configs": [{"role": "pod"}],
                "relabel_configs": [_ENDED, *_RELABELINGS],
            }
        ],
    }
    files = {"prometheus.yml": yaml.safe_dump(config)} | {path.name: path.read_text() for path in _RULES}
    container = {
        "name": "prometheus",
        "image": _IMAGE,
        "readinessProbe": {"httpGet": {"path": "/-/ready", "port": 9090}, "periodSeconds": 1},
        "volumeMounts": [{"name": "config", "mountPath": "/etc/prometheus"}, {"name": "data", "mountPath": "/data"}],
    }
    volumes = [{"name": "config", "configMap": {"name": "prometheus"}}, {"name": "data", "emptyDir": {}}]
    return [
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": _METADATA, "data": files},
        {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": _METADATA,
            "spec": {"serviceAccountName": "prometheus", "containers": [container], "volumes": volumes},
        },
    ]
