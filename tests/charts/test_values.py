"""Valid values pass helm's own check; invalid ones are refused with a message that names them."""

from __future__ import annotations

import json
from typing import Any

import pytest
from hack.federation.helm import CHARTS, VALUES, HelmError, cases, of_kind, render, run
from tests import tutorials

pytestmark = pytest.mark.charts

WRONG: list[tuple[str, dict[str, Any], str]] = [
    ("hub", {"domain": ""}, "domain: name the federation in your values file, for example fed.example.org"),
    ("site", {"site": ""}, "site: name the hospital"),
    ("site", {"federation": ""}, "federation: name the federation's domain"),
    ("site", {"hub": {"address": ""}}, "hub.address: name the hub's host:port"),
    ("site", {"hub": {"ca": ""}}, "hub.ca: set the certificate authority of the hub's API server"),
    ("site", {"proxy": {"existingSecret": "proxy"}}, "networkPolicy.hub.port: set the proxy's port"),
    ("hub", {"researchNamespaces": ["Team A"]}, "at '/researchNamespaces/0'"),
    ("hub", {"domian": "x"}, "additional properties 'domian' not allowed"),
    ("site", {"gateway": {"replicas": 2}}, "at '/gateway': additional properties 'replicas' not allowed"),
    ("hub", {"domain": "https://fed.example.org"}, "at '/domain'"),
    ("site", {"site": "North Hospital"}, "at '/site': 'North Hospital' does not match pattern"),
    ("site", {"hub": {"address": "fed.example.org"}}, "at '/hub/address': 'fed.example.org' does not match pattern"),
    ("site", {"hub": {"ca": "MIIB"}}, "at '/hub/ca': 'MIIB' does not match pattern"),
    ("site", {"proxy": {"url": "http://user:word@proxy.hospital.example:3128"}}, "at '/proxy/url'"),
    ("hub", {"ingressProxy": {"resolver": "10.96.0.10; include /etc/passwd"}}, "at '/ingressProxy/resolver'"),
    ("hub", {"ingressProxy": {"port": 70000}}, "at '/ingressProxy/port': maximum: got 70,000, want 65,535"),
    ("hub", {"aggregator": {"storage": "20 GB"}}, "at '/aggregator/storage': '20 GB' does not match pattern"),
    ("hub", {"sites": {"certificateLife": "30d"}}, "at '/sites/certificateLife': '30d' does not match pattern"),
    ("hub", {"images": {"trainer": {"tag": "1@sha256:abc"}}}, "at '/images/trainer/tag'"),
    ("hub", {"imagePullSecrets": ["registry"]}, "at '/imagePullSecrets/0': got string, want object"),
    # An empty list of peers would allow all addresses.
    ("hub", {"tracking": {"servers": []}}, "at '/tracking/servers': minItems: got 0, want 1"),
    ("hub", {"networkPolicy": {"scrapers": [{}]}}, "at '/networkPolicy/scrapers/0': minProperties: got 0, want 1"),
    ("site", {"networkPolicy": {"hub": {"cidrs": []}}}, "at '/networkPolicy/hub/cidrs': minItems"),
    ("hub", {"ingressProxy": {"service": {"loadBalancerSourceRanges": []}}}, "list the hospitals' public addresses"),
    # Values that earlier charts had are never ignored.
    *(("hub", {name: {}}, f"'{name}' not allowed") for name in ("door", "metrics", "dashboards", "tracing")),
    *(("site", {name: {}}, f"'{name}' not allowed") for name in ("metrics", "dashboards", "tracing")),
    *((part, {"global": {"imageRegistry": "ours"}}, "'imageRegistry' not allowed") for part in CHARTS),
    *((part, {"images": {"trainer": {"digest": ""}}}, "'digest' not allowed") for part in CHARTS),
    *((part, {"operator": {"nodeSelector": {}}}, "'nodeSelector' not allowed") for part in CHARTS),
    ("hub", {"authority": {"certManager": {"enabled": True}}}, "'certManager' not allowed"),
    ("site", {"networkPolicy": {"hub": {"ports": [443]}}}, "'ports' not allowed"),
]


@pytest.mark.parametrize(("part", "values", "message"), WRONG, ids=[f"{row[0]}-{json.dumps(row[1])}" for row in WRONG])
def test_an_invalid_value_is_refused_by_name(part: str, values: dict[str, Any], message: str) -> None:
    with pytest.raises(HelmError) as refused:
        render(part, values=values)
    assert message in str(refused.value)


def test_the_hub_may_have_an_ipv6_address() -> None:
    address = "[2001:db8::1]:443"
    hub = render("hub", values={"ingressProxy": {"host": "[2001:db8::1]"}})
    assert of_kind(hub, "ConfigMap")["fedward-hub"]["data"]["address"] == address
    assert f'"--hub={address}"' in json.dumps(render("site", values={"hub": {"address": address}}))


@pytest.mark.parametrize(
    ("listed", "bound"), [([], {"research"}), (["*"], {None}), (["liver", "2027"], {"liver", "2027"})]
)
def test_without_a_cluster_the_operator_is_limited_only_by_the_values(listed: list[str], bound: set[str]) -> None:
    manifests = render("hub", values={"researchNamespaces": listed})
    bindings = [each for each in manifests if each.get("roleRef", {}).get("name") == "fedward-hub-jobs"]
    assert {each["metadata"].get("namespace") for each in bindings} == bound
    assert not of_kind(manifests, "Namespace")


@pytest.mark.parametrize("part", CHARTS)
def test_a_chart_passes_helm_lint(part: str) -> None:
    for case in cases(part):
        run("lint", "--strict", "--quiet", CHARTS[part], "--values", VALUES / part / f"{case}.yaml")


@pytest.mark.parametrize("part", CHARTS)
def test_without_a_cluster_a_chart_is_rendered_the_same_whatever_kinds_exist(part: str) -> None:
    command = ("template", "fedward", CHARTS[part], "--values", VALUES / part / "everything.yaml")
    kinds = ("fedward.io/v1alpha1/SitePolicy", "monitoring.coreos.com/v1/ServiceMonitor")
    text = run(*command)

    assert run(*command, "--is-upgrade", *(f"--api-versions={kind}" for kind in kinds)) == text
    assert {line.strip() for line in text.splitlines() if "helm.sh/hook:" in line} == {"helm.sh/hook: test"}


@pytest.mark.parametrize("left_open", [(), ("--set=networkPolicy.verify=null,aggregator.fitStorage=null",)])
def test_the_manuals_hub_has_its_limits_although_it_is_only_rendered(left_open) -> None:
    (values,) = tutorials.yaml_blocks("hub-first-hospital.md", "2. Install the hub")
    text = run("template", "fedward", CHARTS["hub"], "--values", "-", *left_open, given=values)
    for limit in ("--verify-isolation", "--fit-storage", "--research-namespace=research", "limit_conn "):
        assert limit in text


def test_a_limit_of_the_hub_can_be_turned_off():
    text = json.dumps(render("hub", values={"networkPolicy": {"verify": False}, "aggregator": {"fitStorage": False}}))
    assert "--verify-isolation" not in text
    assert "--fit-storage" not in text


def test_names_that_look_like_numbers_stay_text():
    values = {"site": "101", "gateway": {"state": {"storageClass": "2"}, "audit": {"existingClaim": "3"}}}
    manifests = render("site", "everything", values)
    assert list(of_kind(manifests, "SitePolicy")) == ["101"]
    assert of_kind(manifests, "PersistentVolumeClaim")["fedward-gateway-state"]["spec"]["storageClassName"] == "2"
    assert '"claimName": "3"' in json.dumps(manifests)


@pytest.mark.parametrize(
    ("part", "component", "name"),
    [
        ("hub", "operator", "fedward-hub-operator"),
        ("hub", "ingressProxy", "fedward-ingress-proxy"),
        ("site", "operator", "fedward-site-operator"),
        ("site", "gateway", "fedward-gateway"),
    ],
)
def test_a_component_takes_its_own_scheduling_and_environment(part, component, name):
    variable = {"name": "TZ", "value": "UTC"}
    settings = {"priorityClassName": "high", "affinity": {"nodeAffinity": {}}}
    if component != "gateway":
        settings["topologySpreadConstraints"] = [{"topologyKey": "zone", "maxSkew": 1}]
    deployment = of_kind(render(part, values={component: settings | {"env": [variable]}}), "Deployment")[name]["spec"]
    pod = deployment["template"]["spec"]
    for constraint in pod.get("topologySpreadConstraints", ()):
        assert constraint.pop("labelSelector") == deployment["selector"]
    assert {field: pod[field] for field in settings} == settings
    assert variable in pod["containers"][0]["env"]


def test_a_site_takes_the_details_of_its_proxy_and_hub():
    proxy = {"url": "http://10.20.30.40", "noProxy": ["pacs.example"]}
    values = {"proxy": proxy, "clusterDomain": "cluster.example", "hub": {"serverName": "api.example"}}
    text = json.dumps(render("site", values=values))
    assert '"http://10.20.30.40:80"' in text
    assert '"port": 80}' in text
    assert ',.cluster.example,pacs.example"' in text
    assert '"--hub-server-name=api.example"' in text


@pytest.mark.parametrize(
    ("policy", "field"),
    [
        ({"privacy": {"minCase": 20}}, "policy.privacy.minCase"),
        ({"datasets": [{"name": "liver", "untill": "2027-01-01"}]}, "policy.datasets[0].untill"),
    ],
)
def test_a_misspelt_field_of_the_policy_is_refused_instead_of_dropped(policy, field):
    with pytest.raises(HelmError) as refused:
        render("site", values={"policy": policy})
    assert f"{field}: a policy has no such field" in str(refused.value)


@pytest.mark.parametrize("part", CHARTS)
@pytest.mark.parametrize("registry", ["", "ours"])
def test_the_notes_warn_of_a_missing_registry(part, registry):
    command = ("install", part, CHARTS[part], "--dry-run=client", "--values", VALUES / part / "defaults.yaml")
    notes = run(*command, f"--set=imageRegistry={registry}").partition("NOTES:")[2]
    assert ("imageRegistry" in notes) == (not registry)
