"""The tutorials' commands succeed at the first attempt in a cluster that delays new kinds, with Helm 3 and 4."""

import shlex
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from hack import forks
from hack.federation import helm
from hack.federation.operators import GROUP, OPERATOR_MODULES, end_pod, make, names
from hack.kube.build import MISSING, binaries
from hack.kube.control_plane import ControlPlane
from hack.kube.waiting import PATIENCE_S, wait_until
from tests.cluster.hub_pages import write_hub_values
from tests.tutorials import commands

from fedward_cli.cluster.kubectl import kubectl
from fedward_cli.cluster.sites import invite

pytestmark = pytest.mark.cluster

PODS = "/api/v1/namespaces/fedward/pods"


def installation_of(chart):
    """Return helm's arguments in the tutorial's command that installs a chart."""
    page = {"hub": "hub-first-hospital.md", "site": "hospital-first-job.md"}[chart]
    (line,) = [each for each in commands(page) if each.startswith("helm install ")]
    return shlex.split(line)[1:]


@pytest.fixture
def plane(tmp_path, monkeypatch):
    """An empty cluster whose API server acts as one of three. The working folder has the tutorials' files."""
    if binaries() is None or helm.tool("helm3") is None:
        pytest.skip(MISSING)
    (tmp_path / "charts").symlink_to(helm.ROOT / "charts")
    (tmp_path / "data.yaml").symlink_to(helm.CHARTS["site"] / "examples/data.yaml")
    (tmp_path / "north.yaml").write_text((helm.VALUES / "site/defaults.yaml").read_text())
    write_hub_values(tmp_path)
    plane = ControlPlane(binaries(), tmp_path / "plane", api_servers=3)
    monkeypatch.setenv("KUBECONFIG", str(plane.admin_kubeconfig))
    monkeypatch.setenv("PATH", str(binaries()), prepend=":")
    monkeypatch.chdir(tmp_path)
    try:
        plane.start()
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        make(plane, "/api/v1/namespaces", {"metadata": {"name": "fedward", "labels": labels}})
        yield plane
    finally:
        plane.stop()


def run_program_of(pod, plane):
    """Run a pod's program with the pod's account, and end the pod with its exit code."""
    kubeconfig = plane.kubeconfig(f"system:serviceaccount:fedward:{pod['spec']['serviceAccountName']}")
    arguments = [*pod["spec"]["containers"][0]["args"], f"--kubeconfig={kubeconfig}"]
    done = subprocess.run([*forks.python(OPERATOR_MODULES), "fedward_operator", *arguments], timeout=PATIENCE_S)
    end_pod(plane, pod, done.returncode)


@pytest.mark.parametrize("binary", ["helm3", "helm"])
def test_a_site_is_installed_with_its_policy_and_a_hub_beside_it(plane, binary):
    with ThreadPoolExecutor() as pool:
        installing = pool.submit(helm.run, *installation_of("site"), binary=binary)
        wait_until("the hook's pod", lambda: installing.result() if installing.done() else names(plane, PODS))
        (pod,) = plane.request("GET", PODS)["items"]
        run_program_of(pod, plane)
        installing.result()

    assert names(plane, f"{GROUP}/sitepolicies") == ["north"]
    assert names(plane, PODS) == []
    policies = plane.request("GET", "/apis/networking.k8s.io/v1/networkpolicies")["items"]
    labels = pod["metadata"]["labels"].items()
    applying = [each for each in policies if each["spec"]["podSelector"]["matchLabels"].items() <= labels]
    assert [each["metadata"]["name"] for each in applying] == ["fedward-site-check"]

    helm.run(*installation_of("hub"), binary=binary)
    assert len(names(plane, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions")) == 4


@pytest.mark.thorough
def test_sites_share_the_definitions_of_a_new_hub_unless_these_are_older(plane, tmp_path):
    plane.start_install_hook()
    # In place of the controller manager.
    kubectl(["create", "configmap", "kube-root-ca.crt", "-n", "fedward", f"--from-file=ca.crt={plane.authority.ca}"])

    helm.run(*installation_of("hub"))
    (tmp_path / "north.yaml").write_text(invite("north", "fedward", run=kubectl).values())
    helm.run(*installation_of("site"))
    helm.run(*installation_of("site"), "--namespace=south", "--create-namespace", "--set=site=south", binary="helm3")
    assert names(plane, f"{GROUP}/sitepolicies") == ["north", "south"]

    kubectl(["label", "crd", "sitepolicies.fedward.io", "app.kubernetes.io/version=0.1.0", "--overwrite"])
    with pytest.raises(helm.HelmError, match=r"the release fedward in the namespace fedward, .* 0\.1\.0"):
        helm.run("upgrade", *installation_of("site")[1:])


@pytest.mark.parametrize("binary", [pytest.param("helm3", marks=pytest.mark.thorough), "helm"])
def test_uninstalling_stops_what_reads_scans_and_deletes_the_thumbnails(plane, binary):
    helm.run(*installation_of("site"), "--no-hooks", binary=binary)
    jobs, claims = "/apis/batch/v1/namespaces/fedward/jobs", "/api/v1/namespaces/fedward/persistentvolumeclaims"
    template = {"spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": "none"}]}}
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    for name in ("trainer", "inspection", "import"):
        metadata = {"name": name, "labels": {"fedward.io/component": name}}
        make(plane, jobs, {"metadata": metadata, "spec": {"template": template}})
        make(plane, claims, {"metadata": metadata, "spec": claim})

    with ThreadPoolExecutor() as pool:
        removing = pool.submit(helm.run, "uninstall", "fedward-site", "-n", "fedward", binary=binary)
        wait_until("the hook's pod", lambda: removing.result() if removing.done() else names(plane, PODS))
        (pod,) = plane.request("GET", PODS)["items"]
        run_program_of(pod, plane)
        removing.result()

    found = [each["metadata"] for each in plane.request("GET", claims)["items"]]
    kept = {each["name"] for each in found if "deletionTimestamp" not in each}
    assert kept == {"trainer", "import", "fedward-gateway-state", "fedward-gateway-audit"}
    assert (names(plane, jobs), names(plane, PODS)) == (["import"], [])
    assert names(plane, "/apis/rbac.authorization.k8s.io/v1/namespaces/fedward/roles") == []
