"""The charts on a real API server: validation, pod security, installation, upgrade, rollback and removal."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest
import yaml
from hack.federation.commands import environment, run_kubectl
from hack.federation.helm import (
    CHARTS,
    MISSING,
    ROOT,
    VALUES,
    HelmError,
    Manifest,
    cases,
    helm,
    of_kind,
    pod_templates,
    render,
    run,
)
from hack.federation.operators import GROUP, make, make_volume, names, resource
from hack.kube.build import cache
from hack.kube.control_plane import ControlPlane
from hack.kube.waiting import wait_until
from hack.releases import RELEASES
from tests import releases, tutorials
from tests.charts import jobs
from tests.cluster.conftest import control_plane

from fedward_operator.pods import explain_refusal

pytestmark = pytest.mark.cluster

EVERY = [(part, case) for part in CHARTS for case in cases(part)]

MONITORS = ("PodMonitor", "PrometheusRule", "ServiceMonitor")
NAMESPACE = "fedward"
RESTRICTED = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
DATA = ROOT / "charts/fedward-site/examples/data.yaml"
CLAIMS = "fedward-gateway-state", "fedward-gateway-audit"


class Cluster:
    """A cluster for one chart, used by its administrator or with fewer permissions."""

    def __init__(self, part: str, plane: ControlPlane, kubeconfig: Path | None = None) -> None:
        self.part, self.plane = part, plane
        self._access = ("--kubeconfig", kubeconfig or plane.admin_kubeconfig, "--namespace", NAMESPACE)

    def helm(self, verb: str, *arguments: str | Path) -> str:
        """Run helm on the release; raises a HelmError with its output."""
        return run(verb, "fedward", *arguments, *self._access)

    def install(self, chart: Path, *more: str | Path, verb: str = "install", case: str = "defaults") -> str:
        """Install, or upgrade to, a chart."""
        values = VALUES / self.part / f"{case}.yaml"
        return self.helm(verb, chart, "--create-namespace", "--values", values, *more)

    def look(self, kind: str, name: str) -> Manifest | None:
        """Read an object of the release's namespace, None if it is missing."""
        done = run_kubectl(self.plane, "get", kind, name, "-n", NAMESPACE, "--ignore-not-found", "-o", "json")
        assert done.returncode == 0 or "doesn't have a resource type" in done.stderr, done.stderr
        return json.loads(done.stdout) if done.stdout else None

    def left(self) -> set[str]:
        """List all objects with the release's label, or the error if they cannot be listed now."""
        kinds = run_kubectl(self.plane, "api-resources", "--verbs=list", "-o", "name").stdout.split()
        label = "app.kubernetes.io/instance=fedward"
        found = run_kubectl(self.plane, "get", ",".join(kinds), "-A", "-l", label, "-o", "name", "--ignore-not-found")
        return set(found.stdout.split()) if found.returncode == 0 else {found.stderr}


@pytest.fixture(scope="module")
def _helm() -> None:
    if helm() is None:
        pytest.skip(MISSING)


@pytest.fixture(scope="module")
def centre(_helm: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A cluster without Fedward, for the hub's chart."""
    with control_plane(tmp_path_factory.mktemp("centre"), "centre") as plane:
        yield Cluster("hub", plane)


@pytest.fixture(scope="module")
def clinic(_helm: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A cluster without Fedward, for the site's chart."""
    with control_plane(tmp_path_factory.mktemp("clinic"), "clinic") as plane:
        yield Cluster("site", plane)


@pytest.fixture
def old_charts(tmp_path: Path) -> dict[str, Path]:
    """Packages of both charts in an older version, with stricter validation and less memory."""
    packages = {}
    for part, chart in CHARTS.items():
        old = shutil.copytree(chart, tmp_path / "old" / chart.name)
        description = yaml.safe_load((old / "Chart.yaml").read_text()) | {"version": "0.0.9", "appVersion": "0.0.9"}
        (old / "Chart.yaml").write_text(yaml.safe_dump(description))
        replace(old / "values.yaml", "requests: {cpu: 100m, memory: 128Mi}", "requests: {cpu: 100m, memory: 96Mi}")
        for setting in ("openshift: false", "podSecurityContext: {}", "commonLabels: {}", "commonAnnotations: {}"):
            replace(old / "values.yaml", f"\n{setting}", "")
        replace(old / "values.yaml", "  dnsPorts: [53]\n", "")
        if part == "hub":
            limit = "default: 3\n                minimum: 0\n                maximum: "  # of backoffLimit
            replace(old / "charts/common/files/crds/federatedjobs.yaml", f"{limit}100\n", f"{limit}5\n")
        run("package", old, "--destination", tmp_path)
        packages[part] = tmp_path / f"{chart.name}-0.0.9.tgz"
    return packages


def replace(path: Path, old: str, new: str) -> None:
    text = path.read_text()
    assert text.count(old) == 1, f"{path}: {old}"
    path.write_text(text.replace(old, new))


# ---------------------------------------------------------------- validation


def any_content(kind: str) -> Manifest:
    """Define a kind of the Prometheus Operator without its fields, which tests/charts/test_monitoring.py checks."""
    group, plural = "monitoring.coreos.com", f"{kind.lower()}s"
    schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    spec = {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": [version]}
    return {"metadata": {"name": f"{plural}.{group}"}, "spec": spec}


@pytest.fixture(scope="module")
def strict(with_crds: Sequence[ControlPlane], _helm: None) -> ControlPlane:
    """A cluster with all kinds that the charts use, and a namespace that enforces the restricted standard."""
    plane = with_crds[0]
    for kind in MONITORS:
        make(plane, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", any_content(kind))
    run_kubectl(plane, "wait", "--for=condition=Established", "crd", "--all")
    make(plane, "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": RESTRICTED}})
    make(plane, "/api/v1/namespaces", {"metadata": {"name": "research"}})  # a chart that is only rendered lacks it
    for part in CHARTS:
        for each in render(part):
            if each["kind"] == "ServiceAccount":
                make(plane, f"/api/v1/namespaces/{NAMESPACE}/serviceaccounts", each)
    return plane


@pytest.mark.parametrize(("part", "case"), EVERY)
def test_the_api_server_accepts_every_object_without_a_warning(strict: ControlPlane, part: str, case: str) -> None:
    manifests = render(part, case)
    text = yaml.safe_dump_all(manifests)
    command = ("apply", "--server-side", "--force-conflicts", "--dry-run=server", "--validate=strict", "-f", "-")

    done = run_kubectl(strict, *command, manifest=text)

    assert done.returncode == 0, done.stderr
    assert "Warning" not in done.stderr, done.stderr
    assert len(done.stdout.splitlines()) == len(manifests)


def changed_fields(sent: Any, stored: Any, owned: Manifest, path: str) -> Iterator[str]:
    """Yield the values that an applier owns as a whole, by its managed fields, and that the API server has changed."""
    parts = {key: fields for key, fields in owned.items() if key != "."}
    if not parts and sent != stored and (sent or stored):
        yield f"{path}: {sent} became {stored}"
    for key, fields in parts.items():
        kind, _, name = key.partition(":")
        if kind == "f" and name != "stringData":  # Argo CD converts that to data itself
            yield from changed_fields(sent.get(name), stored.get(name), fields, f"{path}.{name}")
        elif kind == "k":  # an item of a list that is merged by key
            index = next(index for index, item in enumerate(stored) if json.loads(name).items() <= item.items())
            yield from changed_fields(sent[index], stored[index], fields, f"{path}[{index}]")


@pytest.mark.parametrize(("part", "case"), EVERY)
def test_the_api_server_adds_no_default_to_a_value_applied_whole(strict: ControlPlane, part: str, case: str) -> None:
    """With server-side apply, Argo CD can report such a default as a difference that no sync removes."""
    text = re.sub(r'"(\d+e-\d+)"', r"\1", json.dumps(render(part, case)))  # PyYAML reads 1e-05 as a string
    manifests = [item for item in json.loads(text) if "helm.sh/hook" not in item["metadata"].get("annotations", {})]
    command = ("apply", "--server-side", "--force-conflicts", "--dry-run=server", "--field-manager=argo", "-f", "-")

    done = run_kubectl(strict, *command, "--show-managed-fields", "-o", "json", manifest=yaml.safe_dump_all(manifests))

    changes: list[str] = []
    for sent, stored in zip(manifests, json.loads(done.stdout)["items"], strict=True):
        (owned,) = (entry["fieldsV1"] for entry in stored["metadata"]["managedFields"] if entry["manager"] == "argo")
        changes += changed_fields(sent, stored, owned, f"{sent['kind']}/{sent['metadata']['name']}")
    assert changes == []


def closed(schema: dict[str, Any]) -> dict[str, Any]:
    """Convert a schema of OpenAPI 2 to one of JSON that refuses unknown fields."""
    if schema.get("format") == "int-or-string":
        return schema | {"type": ["integer", "string"]}
    is_object = schema.get("type") == "object" and "properties" in schema
    return {"additionalProperties": False} | schema if is_object else schema


@pytest.fixture(scope="module")
def schemas(strict: ControlPlane, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A file with the JSON schema of each kind that the API server has."""
    folder = tmp_path_factory.mktemp("schemas")
    text = wait_until(
        "all kinds have a schema",
        lambda: run_kubectl(strict, "get", "--raw", "/openapi/v2").stdout,
        is_it=lambda text: all(f'"com.coreos.monitoring.v1.{name}"' in text for name in MONITORS),
    )
    definitions = json.loads(text, object_hook=closed)["definitions"]
    (folder / "all.json").write_text(json.dumps({"definitions": definitions}))
    for name, definition in definitions.items():
        for kind in definition.get("x-kubernetes-group-version-kind", ()):
            schema = folder / f"{kind['kind'].lower()}-{kind['version']}.json"
            schema.write_text(json.dumps({"$ref": f"all.json#/definitions/{name}"}))
    return folder


@pytest.mark.parametrize(("part", "case"), EVERY)
def test_a_rendered_chart_passes_kubeconform(schemas: Path, part: str, case: str) -> None:
    location = f"{schemas}/{{{{.ResourceKind}}}}-{{{{.ResourceAPIVersion}}}}.json"
    command = [cache() / "bin/kubeconform", "-strict", "-schema-location", location]

    done = subprocess.run(command, input=yaml.safe_dump_all(render(part, case)), capture_output=True, text=True)

    assert (done.returncode, done.stdout) == (0, ""), done.stderr


def rejection(plane: ControlPlane, name: str, template: Manifest, namespace: str = NAMESPACE) -> str:
    """Return the API server's error for a pod of this template, empty if the pod is admitted."""
    metadata = {"name": name, "namespace": namespace, "labels": template["metadata"]["labels"]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template["spec"]}
    done = run_kubectl(plane, "create", "--dry-run=server", "-f", "-", manifest=json.dumps(pod))
    return done.stderr


@pytest.mark.parametrize("part", CHARTS)
def test_every_pod_of_chart_and_operator_meets_the_restricted_standard(strict: ControlPlane, part: str) -> None:
    for name, template in jobs.all_pods(part, {}).items():
        assert rejection(strict, name, template) == "", name


@pytest.mark.parametrize("weaker", [{"runAsNonRoot": False}, {"seccompProfile": {"type": "Unconfined"}}])
def test_a_less_restricted_pod_is_refused(strict: ControlPlane, weaker: dict[str, Any]) -> None:
    name, template = next(pod_templates(render("hub")))
    template["spec"]["securityContext"] |= weaker

    assert 'violates PodSecurity "restricted:latest"' in rejection(strict, name, template)


LIMITS = {"limits": {"cpu": "2", "memory": "4Gi", "ephemeral-storage": "1Gi"}}
UNLIMITED = {"resources": {"requests": {"cpu": "100m"}, "limits": {"memory": None}}}
LARGE = {"resources": {"limits": {"cpu": "9"}}}
IDS = {"runAsUser": 1000650001, "fsGroup": 1000650000}
LOCKED = {"openshift": True, "commonLabels": {"cost-centre": "4711"}, "operator": {"resources": LIMITS}}
VALUES_OF = {
    "hub": LOCKED | {"ingressProxy": {"resources": LIMITS}, "aggregator": {"resources": LIMITS}},
    "site": LOCKED | {"gateway": {"resources": LIMITS}, "inspection": {"resources": LIMITS}},
}


@pytest.fixture(scope="module")
def locked(strict: ControlPlane) -> ControlPlane:
    """A namespace like OpenShift's, with a quota for limits and a mandatory label."""
    labels = RESTRICTED | {"locked": "true"}
    make(strict, "/api/v1/namespaces", {"metadata": {"name": "locked", "labels": labels}})
    for part in CHARTS:
        for each in of_kind(render(part), "ServiceAccount").values():
            metadata = {"name": each["metadata"]["name"]}
            make(strict, "/api/v1/namespaces/locked/serviceaccounts", {"metadata": metadata})
    done = run_kubectl(strict, "apply", "-f", str(Path(__file__).parent / "locked.yaml"))
    assert done.returncode == 0, done.stderr
    quota = "/api/v1/namespaces/locked/resourcequotas/limits"
    wait_until("the quota is active", lambda: strict.request("GET", quota).get("status", {}).get("hard"))
    pod = jobs.all_pods("hub", VALUES_OF["hub"] | {"commonLabels": {}})["aggregator"]
    wait_until("policies apply", lambda: rejection(strict, "x", pod, "locked"), is_it=lambda it: "cost-centre" in it)
    return strict


@pytest.mark.parametrize("part", CHARTS)
@pytest.mark.parametrize("ids", [{}, {"openshift": False, "podSecurityContext": IDS}])
def test_every_pod_is_admitted_with_prescribed_ids_a_quota_for_limits_and_a_required_label(
    locked: ControlPlane, part: str, ids: dict[str, Any]
) -> None:
    pods = jobs.all_pods(part, VALUES_OF[part] | ids)

    assert len(pods) == {"hub": 5, "site": 6}[part]
    for name, template in pods.items():
        assert rejection(locked, name, template, "locked") == "", name


@pytest.mark.parametrize(
    ("values", "message", "reason"),
    [
        ({"openshift": False}, "fsGroup must be in the range of the namespace", "AdmissionRefused"),
        ({"commonLabels": {}}, "the label cost-centre is missing", "AdmissionRefused"),
        ({"aggregator": {}}, "must be less than or equal to cpu limit of 200m", "QuotaExceeded"),
        ({"aggregator": UNLIMITED}, "must specify limits.memory for: aggregator", "QuotaExceeded"),
        ({"aggregator": LARGE}, "maximum cpu usage per Container is 8, but limit is 9", "QuotaExceeded"),
    ],
)
def test_a_pod_without_one_of_these_settings_is_refused_with_a_reason(
    locked: ControlPlane, values: dict[str, Any], message: str, reason: str
) -> None:
    template = jobs.all_pods("hub", VALUES_OF["hub"] | values)["aggregator"]

    refusal = rejection(locked, "aggregator", template, "locked")

    assert message in refusal
    assert explain_refusal(refusal).reason == reason


# ---------------------------------------------------------------- the hub's chart


def job(name: str, tries: int) -> Manifest:
    wanted = {
        "model": {"network": {"name": "UNet"}},
        "data": {"dataset": "brats"},
        "sites": {"names": ["north"]},
        "rounds": {"count": 3},
        "backoffLimit": tries,
    }
    return resource("FederatedJob", name, NAMESPACE, wanted)


@pytest.mark.thorough
def test_a_hub_keeps_its_jobs_when_upgraded_rolled_back_and_reinstalled(
    centre: Cluster, old_charts: dict[str, Path]
) -> None:
    def submit(name: str, tries: int, *options: str) -> str:
        """Create a job; return the error, empty if it was accepted."""
        return run_kubectl(centre.plane, "create", "-f", "-", *options, manifest=json.dumps(job(name, tries))).stderr

    def memory() -> str:
        deployment = centre.look("deployment", "fedward-hub-operator")
        assert deployment is not None
        template = deployment["spec"]["template"]
        assert template["metadata"]["labels"]["sidecar.istio.io/inject"] == "false"
        container = template["spec"]["containers"][0]
        return str(container["resources"]["requests"]["memory"])

    output = centre.install(old_charts["hub"])
    assert "The hub of fed.example.org is installed" in output
    wait_until("the definition is installed", lambda: submit("old", 5), is_it=lambda refused: not refused)
    assert "should be less than or equal to 5" in submit("new", 50)
    assert memory() == "96Mi"

    centre.install(CHARTS["hub"], "--reuse-values", verb="upgrade")
    assert memory() == "96Mi"
    centre.install(CHARTS["hub"], verb="upgrade")
    assert memory() == "128Mi"
    wait_until("the definition is upgraded", lambda: submit("new", 50), is_it=lambda refused: not refused)

    centre.helm("rollback", "1")
    assert memory() == "96Mi"
    wait_until("the definition is rolled back", lambda: submit("newer", 50, "--dry-run=server"))
    collection = f"{GROUP}/namespaces/{NAMESPACE}/federatedjobs"
    assert names(centre.plane, collection) == ["new", "old"], "jobs that the newer version accepted are kept"

    uids = {name: centre.look("fjob", name)["metadata"]["uid"] for name in ("old", "new")}  # type: ignore[index]
    centre.helm("uninstall")
    kinds = definitions("hub")
    wait_until("only the definitions are left", centre.left, is_it=lambda seen: seen == kinds)
    assert names(centre.plane, collection) == ["new", "old"]

    centre.install(CHARTS["hub"])
    assert {name: centre.look("fjob", name)["metadata"]["uid"] for name in uids} == uids  # type: ignore[index]
    assert memory() == "128Mi"

    centre.helm("uninstall")
    everything = "ns,crd,clusterrole,clusterrolebinding,validatingadmissionpolicy,validatingadmissionpolicybinding"
    run_kubectl(centre.plane, "delete", everything, "-l", "app.kubernetes.io/part-of=fedward")
    wait_until("nothing is left", centre.left, is_it=lambda left: not left)


def definitions(part: str) -> set[str]:
    """Return the chart's CustomResourceDefinitions and the rules and rights for them, as kubectl names them."""
    names = of_kind(render(part), "CustomResourceDefinition")
    roles = {"clusterrole.rbac.authorization.k8s.io/fedward-site-admin"} if part == "site" else set()
    policies = {
        f"validatingadmissionpolicy{kind}.admissionregistration.k8s.io/approvals.sitejobs.fedward.io"
        for kind in ("", "binding")
    }
    return roles | policies | {f"customresourcedefinition.apiextensions.k8s.io/{name}" for name in names}


# ---------------------------------------------------------------- the site's chart


@pytest.mark.thorough
def test_an_invalid_policy_is_refused_and_a_corrected_one_is_installed(clinic: Cluster, tmp_path: Path) -> None:
    wrong = tmp_path / "wrong.yaml"
    wrong.write_text(DATA.read_text() + "  approval: sometimes\n")

    with pytest.raises(HelmError, match=r'spec.approval: Unsupported value: "sometimes"'):
        clinic.install(CHARTS["site"], "--values", wrong)
    assert clinic.look("spol", "north") is None

    clinic.install(CHARTS["site"], "--values", DATA, verb="upgrade")
    policy = clinic.look("spol", "north")
    assert policy is not None
    assert policy["spec"]["approval"] == "manual"

    with pytest.raises(HelmError, match=r'spec.approval: Unsupported value: "sometimes"'):
        clinic.install(CHARTS["site"], "--values", wrong, verb="upgrade")
    assert clinic.look("spol", "north") == policy
    clear(clinic)


def clear(clinic: Cluster) -> None:
    """Remove everything that belongs to Fedward."""
    clinic.helm("uninstall", "--ignore-not-found")
    for kind in ("spol", "pvc", "crd", "validatingadmissionpolicy", "validatingadmissionpolicybinding"):
        run_kubectl(clinic.plane, "delete", kind, "--all", "-n", NAMESPACE, "--wait=false")
    run_kubectl(clinic.plane, "delete", "clusterrole", "fedward-site-admin")
    wait_until("nothing is left", clinic.left, is_it=lambda left: not left)


@pytest.mark.thorough
def test_a_site_is_installed_with_its_policy_upgraded_rolled_back_and_uninstalled(
    clinic: Cluster, old_charts: dict[str, Path], tmp_path: Path
) -> None:
    def policy() -> Manifest:
        found = clinic.look("spol", "north")
        assert found is not None
        return found

    def datasets() -> list[str]:
        return [each["name"] for each in policy()["spec"]["datasets"]]

    other = tmp_path / "other.yaml"
    other.write_text(DATA.read_text().replace("name: brats\n", "name: brats-of-2024\n") + "  approval: automatic\n")

    # One release installs the definition and an object of that kind.
    output = clinic.install(old_charts["site"], "--values", DATA)
    assert "Each job waits for your approval" in output
    assert "Set networkPolicy.hub.cidrs" in output
    assert (datasets(), policy()["spec"]["approval"]) == (["brats"], "manual")
    first = policy()["metadata"]["uid"]

    clinic.install(CHARTS["site"], "--values", other, "--reuse-values", verb="upgrade")
    assert (datasets(), policy()["spec"]["approval"]) == (["brats-of-2024"], "automatic")
    assert policy()["metadata"]["uid"] == first, "the policy is updated, not replaced"

    clinic.helm("rollback", "1")
    kept = (["brats-of-2024"], first)
    assert (datasets(), policy()["metadata"]["uid"]) == kept, "the first revision has no policy to restore"

    clinic.install(CHARTS["site"], "--values", DATA, verb="upgrade")
    assert (datasets(), policy()["spec"]["approval"]) == (["brats"], "manual")
    clinic.helm("rollback", "2")
    assert (datasets(), policy()["metadata"]["uid"]) == kept, "a rollback restores the policy"

    volumes = {name: clinic.look("pvc", name)["metadata"]["uid"] for name in CLAIMS}  # type: ignore[index]
    clinic.helm("uninstall")
    left = definitions("site") | {f"persistentvolumeclaim/{name}" for name in CLAIMS} | {"sitepolicy.fedward.io/north"}
    wait_until("only the kept objects are left", clinic.left, is_it=lambda seen: seen == left)

    last = policy()["metadata"]["uid"]
    clinic.install(CHARTS["site"], "--values", DATA)
    assert (datasets(), policy()["metadata"]["uid"]) == (["brats"], last)
    assert {name: clinic.look("pvc", name)["metadata"]["uid"] for name in CLAIMS} == volumes  # type: ignore[index]
    clear(clinic)


@pytest.mark.thorough
def test_definitions_of_another_owner_are_named_and_nothing_is_installed(clinic: Cluster) -> None:
    run_kubectl(clinic.plane, "apply", "-f", str(ROOT / "charts/common/files/crds/sitejobs.yaml"))

    with pytest.raises(HelmError, match=r'"sitejobs.fedward.io" in namespace "" exists and cannot be imported'):
        clinic.install(CHARTS["site"])
    wait_until("nothing is installed", lambda: clinic.left() == set())

    clinic.install(CHARTS["site"], "--take-ownership")
    assert clinic.look("deployment", "fedward-gateway")


@pytest.mark.thorough
def test_the_administrator_of_one_namespace_installs_upgrades_and_uninstalls(clinic: Cluster, tmp_path: Path) -> None:
    clear(clinic)
    files = ("--values", VALUES / "site/defaults.yaml", "--values", DATA, "--set", "crds.enabled=false")
    staff = Cluster("site", clinic.plane, clinic.plane.kubeconfig("ann"))
    run_kubectl(clinic.plane, "create", "namespace", NAMESPACE)  # unless another test did

    # What the administrator of the cluster runs.
    (tmp_path / "charts").symlink_to(ROOT / "charts")
    (tmp_path / "north.yaml").symlink_to(VALUES / "site/defaults.yaml")
    tutorials.run(
        tutorials.commands("how-to/gpus.md", "Install without cluster-admin rights"),
        tmp_path,
        **environment(clinic.plane),
    )
    for command in (
        ("wait", "--for=condition=Established", "crd", "--all"),
        ("create", "rolebinding", "ann", "--clusterrole=admin", "--user=ann", f"--namespace={NAMESPACE}"),
    ):
        done = run_kubectl(clinic.plane, *command)
        assert done.returncode == 0, done.stderr
    may = ("auth", "can-i", "patch", "sitepolicies/status", "--as=ann", f"--namespace={NAMESPACE}")
    wait_until("the permissions are granted", lambda: run_kubectl(clinic.plane, *may).returncode == 0)

    staff.helm("install", CHARTS["site"], *files)
    assert staff.look("spol", "north")
    staff.helm("upgrade", CHARTS["site"], *files, "--set", "operator.replicas=2")
    staff.helm("uninstall")


@pytest.mark.thorough
def test_monitoring_without_the_prometheus_operator_is_refused_with_a_hint(clinic: Cluster) -> None:
    with pytest.raises(HelmError, match=r"no Prometheus Operator; install it first, or set monitoring.enabled=false"):
        clinic.install(CHARTS["site"], "--set", "monitoring.enabled=true")


@pytest.mark.usefixtures("_helm")
def test_an_upgrade_keeps_the_name_of_the_public_service_and_the_selector_of_the_operator(tmp_path: Path) -> None:
    """Hubs from the first release still have a Service and a selector with the names of that time."""
    earlier = shutil.copytree(CHARTS["hub"], tmp_path / "earlier")
    operator = earlier / "templates/operator.yaml"
    operator.write_text(operator.read_text().replace('"component" "hub-operator"', '"component" "operator"'))
    with control_plane(tmp_path, "first") as plane:
        access = ("--kubeconfig", plane.admin_kubeconfig, "--namespace", NAMESPACE)
        values = ("--values", VALUES / "hub/defaults.yaml", *access)
        run("install", "hub", earlier, "--create-namespace", "--set=ingressProxy.service.name=fedward-door", *values)
        cluster = Cluster("hub", plane)
        before = cluster.look("service", "fedward-door")

        run("upgrade", "hub", CHARTS["hub"], *values)

        assert cluster.look("service", "fedward-door")["metadata"]["uid"] == before["metadata"]["uid"]
        labels = cluster.look("deployment", "fedward-hub-operator")["spec"]["template"]["metadata"]["labels"]
        assert labels["app.kubernetes.io/component"] == "operator"
        selected = cluster.look("networkpolicy", "fedward-hub-operator")["spec"]["podSelector"]["matchLabels"]
        assert selected.items() <= labels.items()


@pytest.mark.thorough
@pytest.mark.usefixtures("_helm")
def test_the_manuals_commands_upgrade_the_previous_release_and_keep_its_values(tmp_path: Path) -> None:
    tree = releases.unpacked(RELEASES[-1])
    hub, site, doctor = tutorials.commands("how-to/upgrading.md", "Upgrade the hub and the sites")
    (tmp_path / "charts").symlink_to(ROOT / "charts")
    (tmp_path / "data.yaml").symlink_to(DATA)
    (tmp_path / "hub.yaml").symlink_to(VALUES / "hub/defaults.yaml")
    own = {"hub": ("fedward",), "site": ("fedward-site", "--values", DATA, "--set", "crds.enabled=false")}
    with control_plane(tmp_path / "plane", "previous") as plane:
        cluster, access = Cluster("hub", plane), ("--kubeconfig", plane.admin_kubeconfig, "--namespace", NAMESPACE)
        for claim in CLAIMS:
            make_volume(plane, NAMESPACE, claim)
        for part, (release, *more) in own.items():
            values = ("--values", VALUES / part / "defaults.yaml", "--set", "operator.replicas=2")
            run("install", release, tree / "charts" / CHARTS[part].name, "--create-namespace", *values, *more, *access)
            assert run_kubectl(plane, "wait", "--for=condition=Established", "crd", "--all").returncode == 0
        policy = cluster.look("spol", "north")

        tutorials.run([hub, site, f"kubectl rollout status deployment -n {NAMESPACE}"], tmp_path, **environment(plane))

        for part, chart in CHARTS.items():
            operator = cluster.look("deployment", f"fedward-{part}-operator")["spec"]
            version = yaml.safe_load((chart / "Chart.yaml").read_text())["appVersion"]
            assert operator["template"]["spec"]["containers"][0]["image"].endswith(f":{version}")
            assert operator["replicas"] == 2
        assert cluster.look("spol", "north")["metadata"]["uid"] == policy["metadata"]["uid"]
        assert "PolicyDiffers" not in tutorials.run([doctor], tmp_path, **environment(plane))
