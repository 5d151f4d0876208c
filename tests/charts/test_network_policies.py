"""The network policies of charts and operators allow what the federation needs, and nothing else.

Cyclonus evaluates the policies for every pair of peers and every port, without a network.
"""

from __future__ import annotations

import itertools
import json
import re
import subprocess
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from hack.federation.helm import CHARTS, Manifest, of_kind, pod_templates, render, tool
from tests.charts import jobs

MISSING = "no cyclonus: run `make kube`, or put it on the PATH"
pytestmark = [pytest.mark.charts, pytest.mark.skipif(tool("cyclonus") is None, reason=MISSING)]

Peer = dict[str, Any]
PORTS = (22, 53, 443, 3128, 5353, 6443, 8081, 8443, 9090)
DNS = {
    "dns": [
        {"namespaceSelector": {}, "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}}},
        {"ipBlock": {"cidr": "169.254.0.0/16"}},
    ]
}


def pod(namespace: str, labels: Mapping[str, str]) -> Peer:
    names = {"kubernetes.io/metadata.name": namespace}
    return {"Internal": {"Namespace": namespace, "NamespaceLabels": names, "PodLabels": labels}, "IP": "10.244.0.10"}


OTHERS: dict[str, Peer] = {
    "prometheus": pod("monitoring", {}),
    "dns": pod("kube-system", {"k8s-app": "kube-dns"}),
    "node-dns": {"IP": "169.254.25.10"},
    "openshift-dns": pod("openshift-dns", {"dns.operator.openshift.io/daemonset-dns": "default"}),
    "neighbour": pod("fedward", {}),
    "researcher": pod("research", {}),
    "foreign-trainer": pod("elsewhere", {"fedward.io/component": "trainer"}),
    "foreign-operator": pod("elsewhere", {"fedward.io/component": "hub-operator"}),
    "foreign-proxy": pod("elsewhere", {"fedward.io/component": "ingress-proxy"}),
    "api-server": {"IP": "192.0.2.10"},
    "mlflow": {"IP": "192.0.2.7"},
    "hub": {"IP": "198.51.100.9"},
    "internet": {"IP": "203.0.113.80"},
}


def allowed(ours: dict[str, Peer], policies: list[Manifest], folder: Path, *only: str) -> dict[str, str]:
    """Return what each peer may connect to, as `name:port ...`. With `only`, just these peers are asked."""
    peers = ours | OTHERS
    flows = [
        (source, target, port)
        for source, target in itertools.permutations(peers, 2)
        for port in PORTS
        if (source in only if only else source in ours or target in ours)
    ]
    (folder / "policies").mkdir()
    for number, policy in enumerate(policies):
        (folder / f"policies/{number}.json").write_text(json.dumps(policy))
    traffic = folder / "traffic.json"
    traffic.write_text(
        json.dumps(
            [
                {"Source": peers[source], "Destination": peers[target], "ResolvedPort": port, "Protocol": "TCP"}
                for source, target, port in flows
            ]
        )
    )
    command = [str(tool("cyclonus")), "analyze", "--mode=query-traffic", f"--policy-path={folder / 'policies'}"]
    done = subprocess.run([*command, f"--traffic-path={traffic}"], capture_output=True, text=True, check=True)
    verdicts = re.findall(r"IS ALLOWED\?\s*\|\s*(TRUE|FALSE)", done.stdout)
    found: dict[str, list[str]] = {}
    for (source, target, port), verdict in zip(flows, verdicts, strict=True):
        if verdict == "TRUE":
            found.setdefault(source, []).append(f"{target}:{port}")
    return {source: " ".join(sorted(targets)) for source, targets in found.items()}


def pods_of(manifests: list[Manifest], namespace: str) -> dict[str, Peer]:
    return {
        name.removeprefix("fedward-"): pod(namespace, template["metadata"]["labels"])
        for name, template in pod_templates(manifests)
    }


@pytest.mark.parametrize(("case", "hub_port"), [("defaults", 443), ("everything", 3128)])
def test_at_a_hospital_trainers_reach_only_the_gateway(case: str, hub_port: int, tmp_path: Path) -> None:
    narrow = {"apiServer": {"cidrs": ["192.0.2.10/32"], "ports": [6443]}, "hub": {"cidrs": ["198.51.100.9/32"]}}
    manifests = render("site", case, {"networkPolicy": narrow | DNS})
    ours = pods_of(manifests, "fedward") | {
        "trainer": pod("fedward", jobs.labels(jobs.training("brain-1"))),
        "other-trainer": pod("fedward", jobs.labels(jobs.training("lung-1"))),
        "inspection": pod("fedward", jobs.labels(jobs.inspection())),
    }
    policies = [*of_kind(manifests, "NetworkPolicy").values(), *jobs.network_policies()]

    assert allowed(ours, policies, tmp_path) == {
        "trainer": "gateway:8443",
        "other-trainer": "gateway:8443",
        "gateway": f"dns:53 foreign-proxy:8443 hub:{hub_port} node-dns:53",
        "site-operator": f"api-server:6443 dns:53 foreign-proxy:8443 gateway:8443 hub:{hub_port} node-dns:53",
        "site-check": "api-server:6443 dns:53 node-dns:53",
        "prometheus": "gateway:9090 site-operator:9090",
    }


def test_at_the_hub_aggregators_have_no_egress_and_only_the_proxy_accepts_all_peers(tmp_path: Path) -> None:
    manifests = render("hub", "everything", {"networkPolicy": DNS})
    arguments = next(pod for name, pod in pod_templates(manifests) if "operator" in name)["spec"]["containers"][0][
        "args"
    ]
    (egress,) = (json.loads(each.partition("=")[2]) for each in arguments if each.startswith("--tracking-egress="))
    hub = replace(jobs.HUB, namespace="fedward", tracker_image="t", tracking_egress=egress)
    (brain, policy), (tracker, its_policy), (lung, other) = (
        jobs.aggregator("brain", hub),
        jobs.tracker("brain", hub),
        jobs.aggregator("lung", hub),
    )
    ours = pods_of(manifests, "fedward") | {
        "aggregator": pod("research", jobs.labels(brain)),
        "other-aggregator": pod("research", jobs.labels(lung)),
        "tracker": pod("research", jobs.labels(tracker)),
    }
    policies = [*of_kind(manifests, "NetworkPolicy").values(), policy, its_policy, other]

    everybody = dict.fromkeys(OTHERS, "ingress-proxy:8443")
    assert allowed(ours, policies, tmp_path) == everybody | {
        "ingress-proxy": "aggregator:8443 api-server:6443 dns:53 node-dns:53 other-aggregator:8443",
        "hub-operator": "aggregator:8443 api-server:6443 dns:53 node-dns:53 other-aggregator:8443",
        "hub-check": "api-server:6443 dns:53 node-dns:53",
        "tracker": "dns:53 mlflow:443 node-dns:53",
        "prometheus": "aggregator:9090 hub-operator:9090 ingress-proxy:8443 other-aggregator:9090 tracker:9090",
    }


@pytest.mark.parametrize(("openshift", "more"), [(False, ""), (True, " openshift-dns:5353")])
def test_by_default_a_tracker_reaches_dns_over_tcp_only_in_the_cluster(
    openshift: bool, more: str, tmp_path: Path
) -> None:
    manifests = render("hub", values={"tracking": {"enabled": True}, "openshift": openshift})
    operator = next(pod for name, pod in pod_templates(manifests) if "operator" in name)["spec"]["containers"][0]
    (egress,) = (json.loads(each.partition("=")[2]) for each in operator["args"] if "--tracking-egress=" in each)
    tracker, policy = jobs.tracker("brain", replace(jobs.HUB, tracker_image="t", tracking_egress=egress))

    assert allowed({"tracker": pod("research", jobs.labels(tracker))}, [policy], tmp_path, "tracker") == {
        "tracker": f"dns:53{more}"
    }
    assert {"ports": [{"port": 53, "protocol": "UDP"}]} in egress


def test_without_the_charts_policies_trainers_still_reach_only_the_gateway(tmp_path: Path) -> None:
    assert of_kind(render("site", values={"networkPolicy": {"enabled": False}}), "NetworkPolicy") == {}
    trainer = {
        "trainer": pod("fedward", jobs.labels(jobs.training("brain-1"))),
        "gateway": pod("fedward", {"fedward.io/component": "gateway"}),
    }
    assert allowed(trainer, jobs.network_policies(), tmp_path, "trainer")["trainer"] == "gateway:8443"


@pytest.mark.parametrize(
    ("values", "servers"),
    [
        ({"openshift": True}, "dns:53 hub:443 node-dns:53 openshift-dns:5353"),
        ({"networkPolicy": {"dnsPorts": None}}, "dns:53 hub:443 node-dns:53"),  # values of an older chart
        ({"networkPolicy": {"dnsPorts": [53, 5353]}}, "dns:53 dns:5353 hub:443 node-dns:53 node-dns:5353"),
    ],
)
def test_dns_servers_are_reached_at_the_port_that_their_pods_listen_on(
    values: dict[str, Any], servers: str, tmp_path: Path
) -> None:
    hub = {"networkPolicy": {"hub": {"cidrs": ["198.51.100.9/32"]}, **DNS, **values.get("networkPolicy", {})}}
    manifests = render("site", values=values | hub)
    gateway = {"gateway": pods_of(manifests, "fedward")["gateway"]}
    reached = allowed(gateway, list(of_kind(manifests, "NetworkPolicy").values()), tmp_path, "gateway")["gateway"]
    assert reached.replace("foreign-proxy:8443 ", "") == servers


def test_by_default_dns_may_answer_anywhere_but_not_to_trainers(tmp_path: Path) -> None:
    manifests = render("site")
    ours = pods_of(manifests, "fedward") | {"trainer": pod("fedward", jobs.labels(jobs.training("brain-1")))}
    policies = [*of_kind(manifests, "NetworkPolicy").values(), *jobs.network_policies()]
    reached = allowed(ours, policies, tmp_path, "gateway", "trainer")
    assert {f"{name}:53" for name in OTHERS} <= set(reached["gateway"].split())
    assert reached["trainer"] == "gateway:8443"


def test_the_api_server_may_run_on_a_node_which_cilium_does_not_match_by_address() -> None:
    for part in CHARTS:
        egress = of_kind(render(part), "NetworkPolicy")[f"fedward-{part}-operator"]["spec"]["egress"]
        assert [
            {"ports", "to"} - rule.keys() for rule in egress if {"protocol": "TCP", "port": 6443} in rule["ports"]
        ] == [{"to"}]
