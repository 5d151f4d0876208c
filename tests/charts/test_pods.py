"""The pods of charts, operators and examples: restricted, labelled, and started with valid arguments."""

from __future__ import annotations

import argparse
import json
from collections.abc import Sequence

import pytest
import yaml
from hack.federation import trial
from hack.federation.helm import CHARTS, ROOT, Manifest, cases, of_kind, pod_templates, render
from tests.charts import jobs

from fedward_cli.cluster import gpu_check
from fedward_cli.cluster.fetch import reader_pod
from fedward_node.gateway import main as gateway
from fedward_operator import main as operator
from fedward_protocol.quantities import parse_quantity

pytestmark = pytest.mark.charts

EVERY = [(part, case) for part in CHARTS for case in cases(part)]
PARSERS = {"operator": operator._parser, "gateway": gateway._parser}


def containers(manifests: list[Manifest]) -> dict[str, Manifest]:
    return {
        container["name"]: container for _, pod in pod_templates(manifests) for container in pod["spec"]["containers"]
    }


def arguments(manifests: list[Manifest], name: str) -> argparse.Namespace:
    return PARSERS[name]().parse_args(containers(manifests)[name]["args"])


def pods_of_commands(part: str, case: str) -> dict[str, Manifest]:
    """Return the pods that `fedward report`, `fedward doctor --gpu` and the cluster tutorial create."""
    manifests = render(part, case)
    if part == "hub":
        job = {"apiVersion": "v1", "kind": "FederatedJob", "metadata": {"name": "brain", "namespace": "a", "uid": "u"}}
        template = arguments(manifests, "operator").pod_template
        reader = reader_pod(job, jobs.all_pods(part, {}, case)["aggregator"])
        return {"reader": reader, **dict(pod_templates(trial._scan_loader(template)))}

    def kubectl(command: Sequence[str], *_: object) -> str:
        dataset = {"name": "brats", "volume": {"persistentVolumeClaim": {"claimName": "scans"}}}
        policies = {"items": [{"spec": {"datasets": [dataset], "gpus": {"count": 1}}}]}
        is_operator = "deployment" in command
        return json.dumps(of_kind(manifests, "Deployment")["fedward-site-operator"] if is_operator else policies)

    return {"gpu-check": gpu_check._pod("fedward", kubectl)}


def pods_of_examples() -> dict[str, Manifest]:
    found = {}
    for path in [*ROOT.glob("examples/**/*.yaml"), *ROOT.glob("charts/*/examples/*.yaml")]:
        documents = [document for document in yaml.load_all(path.read_text(), yaml.CSafeLoader) if document]
        found |= dict(pod_templates([document for document in documents if "kind" in document]))
    return found


@pytest.mark.parametrize(("part", "case"), EVERY)
def test_every_pod_is_restricted_has_a_name_and_keeps_service_meshes_out(part: str, case: str) -> None:
    pods = jobs.all_pods(part, {}, case) | pods_of_commands(part, case) | pods_of_examples()
    assert {"dicom-import", "tracker" if part == "hub" else "inspection"} <= pods.keys()

    for name, pod in pods.items():
        labels, annotations, spec = pod["metadata"]["labels"], pod["metadata"].get("annotations", {}), pod["spec"]
        assert labels.get("app.kubernetes.io/name"), f"Kyverno's policy require-labels would refuse {name}"
        assert labels.get("sidecar.istio.io/inject") == "false", name
        assert labels.get("istio.io/dataplane-mode") == "none", name
        assert annotations.get("linkerd.io/inject") == "disabled", name
        assert spec["securityContext"]["runAsNonRoot"] is True, name
        assert spec["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}, name
        assert not {"hostNetwork", "hostPID", "hostIPC"} & spec.keys(), name
        needs_token = name.startswith("fedward-") and name.endswith(("-operator", "-check"))
        assert spec["automountServiceAccountToken"] == needs_token, name
        for container in [*spec.get("initContainers", []), *spec["containers"]]:
            context = container["securityContext"]
            assert (context["allowPrivilegeEscalation"], context["readOnlyRootFilesystem"]) == (False, True), name
            assert context["capabilities"] == {"drop": ["ALL"]}, name
            assert container["resources"]["limits"]["memory"], name


@pytest.mark.parametrize(("part", "case"), EVERY)
def test_a_selector_matches_only_the_pods_of_its_object(part: str, case: str) -> None:
    manifests = render(part, case)
    pods = {name: pod["metadata"]["labels"].items() for name, pod in jobs.all_pods(part, {}, case).items()}

    for name, each in of_kind(manifests, "Deployment", "Service", "PodDisruptionBudget").items():
        selector = each["spec"]["selector"].get("matchLabels", each["spec"]["selector"]).items()
        assert [pod for pod, labels in pods.items() if selector <= labels] == [name]


@pytest.mark.parametrize("part", CHARTS)
def test_a_service_selects_the_label_that_network_policies_name_as_eks_requires(part: str) -> None:
    manifests = render(part)
    for name, service in of_kind(manifests, "Service").items():
        assert service["spec"]["selector"]["fedward.io/component"] == name.removeprefix("fedward-")
        immutable = of_kind(manifests, "Deployment")[name]["spec"]["selector"]["matchLabels"]
        assert "fedward.io/component" not in immutable, "an upgrade would fail"


@pytest.mark.parametrize("part", CHARTS)
def test_common_labels_cannot_give_a_pod_the_network_access_of_another(part: str) -> None:
    own = {"app.kubernetes.io/name": "mine", "fedward.io/component": "trainer", "team": "research"}

    for _, pod in pod_templates(render(part, values={"commonLabels": own})):
        labels = pod["metadata"]["labels"]
        assert (labels["app.kubernetes.io/name"], labels["team"]) == (f"fedward-{part}", "research")
        assert labels["fedward.io/component"] == labels["app.kubernetes.io/component"]


@pytest.mark.parametrize("part", CHARTS)
def test_the_operators_pods_have_the_charts_settings_for_pods(part: str) -> None:
    values = {
        "imagePullSecrets": [{"name": "mirror"}],
        "imagePullPolicy": "Always",
        "commonLabels": {"team": "research"},
        "commonAnnotations": None,  # values of an older chart
    }

    for name, pod in jobs.all_pods(part, values).items():
        labels, annotations, spec = pod["metadata"]["labels"], pod["metadata"]["annotations"], pod["spec"]
        assert (labels["team"], labels["sidecar.istio.io/inject"]) == ("research", "false"), name
        assert labels["istio.io/dataplane-mode"] == "none"
        assert annotations["linkerd.io/inject"] == "disabled"
        assert spec["imagePullSecrets"] == [{"name": "mirror"}]
        assert spec["securityContext"]["fsGroup"] == 65532, "volumes would not be writable"
        for container in [*spec.get("initContainers", []), *spec["containers"]]:
            assert (container["imagePullPolicy"], "memory" in container["resources"]["limits"]) == ("Always", True)


def test_common_labels_replace_the_defaults_for_meshes() -> None:
    pods = jobs.all_pods("hub", {"commonLabels": {"sidecar.istio.io/inject": "true"}})

    assert {pod["metadata"]["labels"]["sidecar.istio.io/inject"] for pod in pods.values()} == {"true"}


def test_an_image_is_named_by_registry_repository_and_tag() -> None:
    def image(**values: object) -> str:
        return str(containers(render("site", values=values))["gateway"]["image"])

    assert image() == "fedward-gateway:0.14.0"
    assert image(imageRegistry="localhost:5000/mirror/") == "localhost:5000/mirror/fedward-gateway:0.14.0"
    assert image(images={"gateway": {"repository": "team/gateway", "tag": "2"}}) == "team/gateway:2"


@pytest.mark.parametrize(("part", "case"), EVERY)
def test_the_operator_accepts_its_arguments(part: str, case: str) -> None:
    chosen = arguments(render(part, case), "operator")
    assert (chosen.role, chosen.namespace, chosen.federation) == (part, "fedward", "fed.example.org")


@pytest.mark.parametrize("case", cases("site"))
def test_the_gateway_accepts_its_arguments_and_has_the_folders_that_they_name(case: str) -> None:
    manifests = render("site", case)
    chosen = arguments(manifests, "gateway")
    mounts = {mount["mountPath"] for mount in containers(manifests)["gateway"]["volumeMounts"]}
    assert {str(path) for path in (chosen.state, chosen.audit, chosen.tls, chosen.operator_key.parent)} <= mounts


@pytest.mark.parametrize(
    ("part", "expected"),
    [
        ("hub", set()),
        (
            "site",
            {
                ("SitePolicy", "north"),
                ("ClusterRole", "fedward-site-admin"),
                *(("PersistentVolumeClaim", f"fedward-gateway-{it}") for it in ("state", "audit")),
            },
        ),
    ],
)
def test_uninstalling_keeps_definitions_policy_and_volumes(part: str, expected: set[tuple[str, str]]) -> None:
    kept = {
        (each["kind"], each["metadata"]["name"])
        for each in render(part, values={"policy": {"approval": "manual"}} if part == "site" else {})
        if each["metadata"].get("annotations", {}).get("helm.sh/resource-policy") == "keep"
    }
    definitions = {(kind, name) for kind, name in kept if name.endswith(".fedward.io")}
    assert len(definitions) == {"hub": 6, "site": 4}[part]
    assert kept - definitions == expected


@pytest.mark.parametrize("part", ["hub", "site"])
@pytest.mark.parametrize(("common", "others"), [("", ""), ("Prune=confirm, Validate=false", ",Validate=false")])
def test_argo_cd_prunes_no_definition_and_no_volume(part: str, common: str, others: str) -> None:
    key = "argocd.argoproj.io/sync-options"
    manifests = render(part, values={"commonAnnotations": {key: common}} if common else {})
    kept = [each for each in manifests if each["kind"] in ("CustomResourceDefinition", "PersistentVolumeClaim")]
    assert {each["metadata"]["annotations"][key] for each in kept} == {f"Prune=false,Delete=false{others}"}


def test_the_gpu_check_has_a_whole_core_with_which_to_time_a_step() -> None:
    pod = pods_of_commands("site", next(iter(cases("site"))))["gpu-check"]
    assert parse_quantity(pod["spec"]["containers"][0]["resources"]["limits"]["cpu"]) >= 1
