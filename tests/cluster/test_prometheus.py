"""`fedward doctor` and `make deploy` beside a Prometheus, on a real API server with the charts' objects."""

import json

import pytest
from hack.federation.commands import kubectl_of
from hack.federation.helm import MISSING, helm, render
from hack.federation.trial import Trial
from tests.cluster.conftest import control_plane

from fedward_cli.cluster.doctor import examine
from fedward_cli.cluster.kubectl import apply
from fedward_cli.cluster.prometheus import find_servers

pytestmark = [pytest.mark.cluster, pytest.mark.thorough, pytest.mark.skipif(helm() is None, reason=MISSING)]

GROUP = "monitoring.coreos.com"
PLURALS = {
    "Prometheus": "prometheuses",
    "ServiceMonitor": "servicemonitors",
    "PodMonitor": "podmonitors",
    "PrometheusRule": "prometheusrules",
}
FIELDS = ("serviceMonitor", "podMonitor", "rule")
STACK = {
    **{f"{field}Selector": {"matchLabels": {"release": "stack-1700"}} for field in FIELDS},
    **{f"{field}NamespaceSelector": {} for field in FIELDS},
}
"""The selectors of a kube-prometheus-stack whose release has a generated name."""


def definition(kind, plural):
    schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.{GROUP}"},
        "spec": {
            "group": GROUP,
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [version],
        },
    }


def namespace(name):
    return {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}


def set_prometheus(run, spec):
    metadata = {"namespace": "prometheus", "name": "stack"}
    server = {"apiVersion": f"{GROUP}/v1", "kind": "Prometheus", "metadata": metadata, "spec": spec}
    run(["replace", "--force", "--validate=false", "-f", "-"], json.dumps(server))


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    """The kubectl of a cluster of its own, because a Prometheus would change what the doctor says in other tests."""
    with control_plane(tmp_path_factory.mktemp("prometheus"), "prometheus") as plane:
        run = kubectl_of(plane)
        apply(run, [*(definition(kind, plural) for kind, plural in PLURALS.items()), namespace("prometheus")])
        run(["wait", "--for=condition=Established", "crd", "--all"])
        yield run


@pytest.mark.parametrize("part", ["hub", "site"])
def test_the_doctor_names_each_obstacle_and_the_values_of_the_trial_remove_them(run, part):
    name = f"monitored-{part}"

    def install(values):
        objects = [
            each for each in render(part, values=values) if each["kind"] in (*PLURALS, "NetworkPolicy", "Deployment")
        ]
        for each in objects:
            each["metadata"]["namespace"] = name
        apply(run, [namespace(name), *objects])

    def obstacles():
        return [each.message for each in examine(name, run).findings if each.reason == "NotMonitored"]

    set_prometheus(run, STACK)
    install({})
    (off,) = obstacles()
    assert '"enabled": true' in off

    install({"monitoring": {"enabled": True, "labels": {"release": "kube-prometheus-stack"}}})
    labels, network = obstacles()
    assert 'monitoring.labels to {"release": "stack-1700"}' in labels
    assert '"prometheus"}}} to networkPolicy.scrapers' in network

    (server,) = find_servers(run)
    trial = Trial("test", "localhost", "research", None, server)
    install(trial.hub_values if part == "hub" else trial.site_values)
    assert obstacles() == []

    missing = ("serviceMonitorNamespaceSelector", "ruleSelector")
    set_prometheus(run, {field: value for field, value in STACK.items() if field not in missing})
    assert tuple(each.split()[-1] for each in obstacles()) == missing
