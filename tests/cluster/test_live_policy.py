"""After each installation and upgrade, the live policy is the one in the values, with Helm 3 and Helm 4."""

import itertools
import json

import pytest
import yaml
from hack.federation.commands import run_kubectl
from hack.federation.helm import CHARTS, VALUES, HelmError, run, tool
from hack.kube.build import MISSING, binaries
from hack.kube.control_plane import ControlPlane
from hack.kube.waiting import wait_until
from tests import releases

from fedward_cli.cluster.doctor import examine
from fedward_cli.cluster.kubectl import error_of

pytestmark = pytest.mark.cluster

DATA = yaml.safe_load((CHARTS["site"] / "examples/data.yaml").read_text())["policy"]
LENIENT = DATA | {"allowedImages": ["*"]}
STRICT = DATA | {"privacy": DATA["privacy"] | {"minCases": 20, "budget": {"epsilon": 8.0}}}
NUMBERS = itertools.count()


class Site:
    """One release in a namespace of its own, whose first installation creates the definitions."""

    def __init__(self, plane, helm):
        self.plane, self.helm = plane, helm
        self.namespace = f"site-{next(NUMBERS)}"

    def kubectl(self, arguments, given=None):
        done = run_kubectl(self.plane, *arguments, manifest=given)
        if done.returncode:
            raise error_of(done.stderr, done.returncode)
        return done.stdout

    def run(self, verb, *arguments, given=None):
        access = ("--kubeconfig", self.plane.admin_kubeconfig, "--namespace", self.namespace)
        return run(verb, "fedward", *arguments, *access, given=given, binary=self.helm)

    def apply(self, policy, *options, chart=CHARTS["site"]):
        values = ("--values", VALUES / "site/defaults.yaml", "--values", "-")
        given = json.dumps({"policy": policy})
        return self.run("upgrade", chart, "--install", "--create-namespace", *values, *options, given=given)

    def live(self):
        return json.loads(self.kubectl(["get", "spol", "north", "-n", self.namespace, "-o", "json"]))

    def terms(self):
        spec = self.live()["spec"]
        return (
            spec["privacy"]["minCases"],
            spec["privacy"].get("budget", {}).get("epsilon"),
            spec.get("allowedImages", []),
        )

    def edit(self, spec):
        self.kubectl(["patch", "spol", "north", "-n", self.namespace, "--type=merge", "-p", json.dumps({"spec": spec})])

    def differences(self):
        diagnosis = examine(self.namespace, self.kubectl)
        assert not diagnosis.unreadable
        return [finding.message for finding in diagnosis.findings if finding.reason == "PolicyDiffers"]


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    if binaries() is None or tool("helm3") is None:
        pytest.skip(MISSING)
    plane = ControlPlane(binaries(), tmp_path_factory.mktemp("policies"))
    try:
        plane.start()
        plane.start_install_hook()
        yield plane
    finally:
        plane.stop()


@pytest.fixture
def site(plane, request):
    site = Site(plane, request.param)
    yield site
    site.run("uninstall", "--ignore-not-found")
    kinds = "crd,clusterrole,validatingadmissionpolicy,validatingadmissionpolicybinding"
    site.kubectl(["delete", kinds, "--selector=app.kubernetes.io/instance=fedward"])
    wait_until("the kind is gone", lambda: "fedward.io" not in site.kubectl(["api-versions"]))


@pytest.mark.parametrize("site", ["helm3", "helm"], indirect=True)
def test_every_change_of_the_values_takes_effect(site):
    site.apply(LENIENT)
    assert site.terms() == (5, None, ["*"])
    assert not site.differences()

    site.apply(STRICT)
    assert site.terms() == (20, 8, [])
    assert not site.differences()

    uid = site.live()["metadata"]["uid"]
    site.apply(LENIENT)
    assert site.terms() == (5, None, ["*"])
    assert site.live()["metadata"]["uid"] == uid, "from now on it is updated in place, and trainers keep running"

    site.edit({"tolerations": []})
    (difference,) = site.differences()
    assert difference.endswith("tolerations is [] instead of not set")
    site.apply(LENIENT)
    assert "tolerations" not in site.live()["spec"]

    site.run("uninstall")
    site.apply(STRICT)
    assert site.terms() == (20, 8, []), "the policy that was kept does not outlast a new installation"


@pytest.mark.parametrize(
    "release",
    [
        pytest.param(releases.RELEASES[-1], id="the last release"),
        pytest.param(releases.VERSIONS["0.12.0"], id="a release with other defaults"),
    ],
)
@pytest.mark.parametrize("site", ["helm"], indirect=True)
def test_doctor_compares_the_policy_of_an_earlier_release_with_the_defaults_of_that_release(site, release):
    chart = releases.unpacked(release) / "charts/fedward-site"
    example = yaml.safe_load((chart / "examples/data.yaml").read_text())["policy"]
    example["privacy"].pop("minCases", None)
    site.apply({"datasets": example["datasets"], "privacy": example["privacy"]}, chart=chart)
    assert not site.differences()

    site.edit({"concurrency": 3})
    (difference,) = site.differences()
    assert difference.endswith(": concurrency is 3 instead of 1")


@pytest.mark.thorough
@pytest.mark.parametrize("site", ["helm3"], indirect=True)
def test_an_upgrade_completes_an_installation_whose_kind_was_offered_too_late(site):
    # Another definition holds the kind's short name, which keeps the API server from offering the kind.
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    names = {"kind": "Obstacle", "plural": "obstacles", "shortNames": ["spol"]}
    spec = {"group": "fedward.io", "scope": "Namespaced", "names": names, "versions": [version]}
    definition = {"metadata": {"name": "obstacles.fedward.io"}, "spec": spec}
    site.plane.request("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
    wait_until("the name is taken", lambda: "fedward.io/v1" in site.kubectl(["api-versions"]))
    with pytest.raises(HelmError, match="failed post-install"):
        site.apply(STRICT, "--timeout=1s")

    site.kubectl(["delete", "crd", "obstacles.fedward.io"])
    wait_until("the kind is offered", lambda: "SitePolicy" in site.kubectl(["get", "--raw=/apis/fedward.io/v1alpha1"]))
    site.apply(STRICT)
    assert site.terms() == (20, 8, [])
    assert not site.differences()


@pytest.mark.thorough
@pytest.mark.parametrize("site", ["helm"], indirect=True)
def test_helm_4_undoes_an_edit_of_a_field_in_the_values_only_when_forced(site):
    site.apply(STRICT)
    site.edit({"privacy": {"minCases": 2}})
    with pytest.raises(HelmError, match="conflict"):
        site.apply(STRICT)
    assert site.differences()
    site.apply(STRICT, "--force-conflicts")
    assert site.terms() == (20, 8, [])


@pytest.mark.thorough
@pytest.mark.parametrize("site", ["helm3"], indirect=True)
def test_the_policy_is_updated_in_place_if_flux_keeps_the_records_in_its_own_namespace(site, monkeypatch):
    # Helm's command cannot store records in another namespace. So it writes ConfigMaps, and the test copies the last.
    monkeypatch.setenv("HELM_DRIVER", "configmap")
    site.apply(STRICT)
    site.apply(LENIENT)
    label = "helm.toolkit.fluxcd.io/namespace=flux-system"
    site.kubectl(["label", "deployment", "fedward-site-operator", "-n", site.namespace, label])
    name = "sh.helm.release.v1.fedward.v2"
    record = json.loads(site.kubectl(["get", "configmap", name, "-n", site.namespace, "-o", "json"]))
    secret = {"metadata": {"name": name, "labels": record["metadata"]["labels"]}, "stringData": record["data"]}
    site.kubectl(["create", "namespace", "flux-system"])
    site.plane.request("POST", "/api/v1/namespaces/flux-system/secrets", secret)
    assert not site.differences()

    uid = site.live()["metadata"]["uid"]
    site.apply(STRICT)
    assert site.terms() == (20, 8, [])
    assert site.live()["metadata"]["uid"] == uid
