"""Find a cluster's Prometheus servers, the chart values that they need, and why they do not scrape Fedward."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from fedward_cli.cluster.kubectl import ClusterError, ForbiddenError, KindUnknownError, Kubectl, listed
from fedward_operator import reasons
from fedward_operator.diagnosis import Level, ObjectProblem
from fedward_operator.label_selectors import matches, requirements
from fedward_operator.manifests import Manifest
from fedward_operator.naming import LABEL_COMPONENT
from fedward_operator.site.isolation import view_network_policy

_GROUP = "monitoring.coreos.com"
_FIELDS = {"ServiceMonitor": "serviceMonitor", "PodMonitor": "podMonitor", "PrometheusRule": "rule"}
"""How the names of a Prometheus's selectors begin, by the kind that they select."""
_OPERATORS = ("fedward-hub-operator", "fedward-site-operator")
_METRICS_PORT = 9090


@dataclass(frozen=True, slots=True)
class Prometheus:
    """A server of the Prometheus Operator."""

    namespace: str
    name: str
    spec: Manifest

    def __str__(self) -> str:
        return f"the Prometheus {self.namespace}/{self.name}"

    @property
    def wanted_labels(self) -> dict[str, str]:
        """The labels by which it selects monitors and rules."""
        selectors = (self.spec.get(f"{field}Selector") or {} for field in _FIELDS.values())
        required = [each for selector in selectors for each in requirements(selector)]
        present = {each["key"]: "true" for each in required if each["operator"] == "Exists"}
        return present | {each["key"]: each["values"][0] for each in required if each["operator"] == "In"}

    @property
    def peer(self) -> Manifest:
        """The entry of `networkPolicy.scrapers` that admits it."""
        return {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": self.namespace}}}

    @property
    def chart_values(self) -> Manifest:
        """The values with which either chart is monitored by it."""
        monitoring = {"enabled": True, "labels": self.wanted_labels}
        return {"monitoring": monitoring, "networkPolicy": {"scrapers": [self.peer]}}


def find_servers(run: Kubectl) -> list[Prometheus]:
    """List the cluster's Prometheus servers, beginning with those that read the monitors of every namespace.

    Raises:
        ForbiddenError: They cannot be listed.
        KindUnknownError: The cluster has no Prometheus Operator.
    """
    found = listed(run, f"prometheuses.{_GROUP}", "--all-namespaces")
    servers = [Prometheus(each["metadata"]["namespace"], each["metadata"]["name"], each["spec"]) for each in found]
    return sorted(servers, key=lambda server: server.spec.get("serviceMonitorNamespaceSelector") != {})


def examine_monitoring(objects: Sequence[Manifest], run: Kubectl) -> tuple[list[ObjectProblem], list[str]]:
    """Return why no Prometheus monitors the operators among `objects`, and the checks that could not be made."""
    operators = [each for each in objects if each["kind"] == "Deployment" and each["metadata"]["name"] in _OPERATORS]
    try:
        servers = find_servers(run) if operators else []
        return [problem for operator in operators for problem in _check(operator, servers, run)], []
    except KindUnknownError:
        return [], []
    except ForbiddenError as error:
        return [], [f"whether Prometheus scrapes Fedward; that takes the right to {error.right}"]
    except ClusterError as error:
        return [], [f"whether Prometheus scrapes Fedward; {error}"]


def _check(operator: Manifest, servers: Sequence[Prometheus], run: Kubectl) -> Iterator[ObjectProblem]:
    """Yield the obstacles of the server that has the fewest, because one server is enough."""
    namespace = operator["metadata"]["namespace"]
    where = ("--namespace", namespace, f"--selector={LABEL_COMPONENT}=monitoring")
    monitors = listed(run, ",".join(f"{kind.lower()}s.{_GROUP}" for kind in _FIELDS), *where)
    if not servers:
        texts = ["monitoring is on, but the Prometheus Operator runs no Prometheus in this cluster"] if monitors else []
    elif not monitors:
        texts = [f"monitoring is off; for {servers[0]}, add {json.dumps(servers[0].chart_values)} to your values"]
    else:
        namespaces = {each["metadata"]["name"]: each["metadata"]["labels"] for each in listed(run, "namespaces")}
        obstacles = (
            [*_unselected(server, monitors, namespaces[namespace]), *_blocked(server, operator, namespaces, run)]
            for server in servers
        )
        texts = min(obstacles, key=len)
    command = f"kubectl get prometheuses.{_GROUP} --all-namespaces -o yaml"
    for text in dict.fromkeys(texts):
        yield ObjectProblem(Level.WARNING, f"namespace {namespace}", reasons.NOT_MONITORED, text, command)


def _unselected(server: Prometheus, monitors: Sequence[Manifest], namespace_labels: Mapping[str, str]) -> Iterator[str]:
    for monitor in monitors:
        kind, metadata = monitor["kind"], monitor["metadata"]
        field = _FIELDS[kind]
        # A missing selector of namespaces means the server's own. A missing selector of objects means none.
        scope = server.spec.get(f"{field}NamespaceSelector")
        is_in_scope = metadata["namespace"] == server.namespace if scope is None else matches(scope, namespace_labels)
        if not is_in_scope:
            yield f"{server} reads no {kind} in this namespace; widen its {field}NamespaceSelector"
        selector = server.spec.get(f"{field}Selector")
        if selector is not None and matches(selector, metadata["labels"]):
            continue
        if selector is not None and matches(selector, metadata["labels"] | server.wanted_labels):
            yield f"{server} selects by other labels; set monitoring.labels to {json.dumps(server.wanted_labels)}"
        else:
            yield f"{server} does not select the {kind} {metadata['name']}; widen its {field}Selector"
    if server.spec.get("ignoreNamespaceSelectors") and any(each["kind"] == "PodMonitor" for each in monitors):
        yield f"{server} finds no aggregator in a research namespace; turn off its ignoreNamespaceSelectors"


def _blocked(
    server: Prometheus, operator: Manifest, namespaces: Mapping[str, Mapping[str, str]], run: Kubectl
) -> Iterator[str]:
    """Yield a sentence if network policies keep the server from the operator's metrics."""
    namespace = operator["metadata"]["namespace"]
    labels = operator["spec"]["template"]["metadata"]["labels"]
    policies = map(view_network_policy, listed(run, "networkpolicies.networking.k8s.io", "--namespace", namespace))
    restricting = [each for each in policies if "ingress" in each.rules and matches(each.selector, labels)]

    def admits(peer: Manifest) -> bool:
        if "ipBlock" in peer:  # whether it applies to pods depends on the network plugin
            return True
        scope = peer.get("namespaceSelector")
        is_in_scope = server.namespace == namespace if scope is None else matches(scope, namespaces[server.namespace])
        if not is_in_scope or not peer.get("podSelector"):
            return is_in_scope
        pods = listed(run, "pods", "--namespace", server.namespace, f"--selector=prometheus={server.name}")
        return all(matches(peer["podSelector"], pod["metadata"]["labels"]) for pod in pods)

    rules = (rule for policy in restricting for rule in policy.rules["ingress"] if _covers_metrics(rule))
    if restricting and not any(not rule.get("from") or any(map(admits, rule["from"])) for rule in rules):
        yield f"a network policy blocks {server}; add {json.dumps(server.peer)} to networkPolicy.scrapers"


def _covers_metrics(rule: Manifest) -> bool:
    for each in rule.get("ports") or [{}]:
        port = each.get("port", _METRICS_PORT)
        if port == "metrics" or (isinstance(port, int) and port <= _METRICS_PORT <= each.get("endPort", port)):
            return True
    return False
