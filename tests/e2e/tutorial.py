"""The cluster tutorial and the commands for images work as printed. They need empty clusters, so they run alone.

The nodes have the layers of most images already, and pull from the registry what they lack.
"""

import hashlib
import json
import os
import pty
import re
import shutil
import socket
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest
from hack.federation.installation import pods
from hack.kube.build import binaries
from hack.kube.component import Component
from hack.kube.control_plane import free_ports
from hack.kube.waiting import wait_until
from tests import tutorials

pytestmark = pytest.mark.e2e

HUB = "how-to/hub-admin.md"
KINDS = "ns,crd,clusterrole,clusterrolebinding,validatingadmissionpolicy,validatingadmissionpolicybinding,csr"


@pytest.fixture(scope="session")
def complete_images():
    return True


@pytest.fixture(scope="module")
def registry(bare, tmp_path_factory):
    """A registry that has the same name on this machine and on the hub's node, as kind's has."""
    if missing := [name for name in ("docker-registry", "skopeo") if shutil.which(name) is None]:
        pytest.skip(f"no {' and no '.join(missing)}: make nodes")
    folder, (port,) = tmp_path_factory.mktemp("registry"), free_ports(1)
    storage = {"filesystem": {"rootdirectory": str(folder / "storage")}}
    config = folder / "config.yml"
    config.write_text(json.dumps({"version": "0.1", "storage": storage, "http": {"addr": f"127.0.0.1:{port}"}}))

    def is_listening():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with ExitStack() as stack:
        stack.callback(shutil.rmtree, folder / "storage", ignore_errors=True)
        for name, enter in (("node", bare.hub.network.host.enter), ("here", ())):
            server = Component([*enter, "docker-registry", "serve", config], folder / f"{name}.log", "registry")
            stack.callback(server.stop)
        server.wait_until(is_listening)
        yield f"localhost:{port}/fedward"


@pytest.fixture
def clone(tmp_path):
    """A copy of the checkout, in which make finds this environment up to date."""
    folder = tmp_path / "clone"
    listing = ["git", "ls-files", "--cached", "--others", "--exclude-standard"]
    for name in subprocess.check_output(listing, cwd=tutorials.ROOT, text=True).splitlines():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(tutorials.ROOT / name, folder / name, follow_symlinks=False)
    (folder / ".venv").mkdir()
    for name in ("bin", "lib", "pyvenv.cfg"):
        (folder / ".venv" / name).symlink_to(Path(sys.prefix, name))
    (folder / ".venv/.ready-for-cli").touch()
    yield folder
    for name in ("dist", "bundle", "wheels", "fedward-env"):  # 10 GB
        shutil.rmtree(folder / name, ignore_errors=True)


def variables(cluster, **more):
    """Return the environment of a user whose kubectl points to this cluster, outside of any make."""
    path = f"{binaries()}:{os.environ['PATH']}"
    return {"KUBECONFIG": str(cluster.plane.admin_kubeconfig), "PATH": path, "MAKEFLAGS": "", "CONFIRM": "", **more}


def make(clone, cluster, *arguments, typed=None):
    """Run make without a terminal, or on one with an answer; return whether it succeeded, and its output."""
    keyboard, terminal = pty.openpty()
    try:
        os.write(keyboard, f"{typed}\n".encode())
        done = subprocess.run(
            ["make", *arguments],
            cwd=clone,
            env=os.environ | variables(cluster),
            stdin=subprocess.DEVNULL if typed is None else terminal,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
    finally:
        os.close(keyboard)
        os.close(terminal)
    return done.returncode == 0, done.stdout


def inventory(cluster):
    return set(cluster.kubectl("get", KINDS, "-o", "name").split())


def test_the_commands_lead_from_an_empty_cluster_to_a_model_and_back(bare, registry, clone):
    before = inventory(bare.hub)
    *commands, removal = tutorials.commands("tutorial-cluster.md")
    environment = variables(bare.hub, REGISTRY=registry, CONFIRM="test")

    printed = tutorials.run(commands, clone, **environment)

    result = json.loads((clone / "out/first/result.json").read_text())
    assert (result["state"], result["roundsDone"]) == ("Completed", 3)
    assert result["model"]["digest"] == hashlib.sha256((clone / "out/first/model.safetensors").read_bytes()).hexdigest()
    assert re.search(r'^fedward_gateway_released_total\{job_name="first".*\} [3-9]', printed, re.MULTILINE)
    assert "\n  kubectl apply -f examples/first-job.yaml\n" in printed
    found = json.loads(bare.hub.kubectl("get", "pods", "-A", "-l", "fedward.io/component", "-o", "json"))["items"]
    images = {each["image"] for pod in found for each in pod["spec"]["containers"]}
    assert images
    assert images <= set((clone / "charts/common/files/digests.txt").read_text().split())
    assert not [each for pod in found for each in pod["spec"]["volumes"] if "hostPath" in each]
    sys.stdout.write(printed)

    tutorials.run([removal], clone, **environment)

    assert inventory(bare.hub) == before


def test_an_upgrade_deploys_a_rebuilt_image_and_the_trial_spares_what_is_not_its_own(bare, registry, clone):
    hub = bare.hub
    hub.kubectl("create", "namespace", "research")
    before = inventory(hub)
    (push,) = tutorials.commands("tutorials/hub-first-hospital.md", "1. Build the images")
    push = push.replace("registry.example.org/fedward", registry)
    push_again, upgrade = tutorials.commands(HUB, "Deploy a rebuilt image")
    environment = variables(hub, REGISTRY=registry)

    def wait_for_operator(printed):
        (image,) = re.findall(rf"^{registry}/fedward-operator:\S+@sha256:\w+$", printed, re.MULTILINE)
        wait_until(
            f"the operator runs {image}",
            lambda: [pod["status"].get("containerStatuses", [{}])[0] for pod in pods(hub, "fedward", "hub-operator")],
            is_it=lambda seen: [each.get("imageID", "")[-64:] for each in seen] == [image[-64:]],
        )
        return image

    pushed = tutorials.run([push], clone, **environment)
    succeeded, output = make(clone, hub, "deploy", f"REGISTRY={registry}", typed="y")
    assert succeeded, output
    (apply,) = re.findall(r"kubectl apply .*", output)
    assert "fedward-research" in tutorials.run([f"{apply} --dry-run=server -o yaml"], clone, **environment)
    first = wait_for_operator(pushed)

    with (clone / "operator/Dockerfile").open("a") as dockerfile:
        dockerfile.write("COPY LICENSE /fixed\n")
    _, save = tutorials.commands(HUB, "Change a setting")
    pushed = tutorials.run([save, push_again, upgrade], clone, **environment)
    assert wait_for_operator(pushed) != first

    own_tag = f"{first.rpartition('@')[0].rpartition(':')[2]}-{first[-64:][:12]}"
    doctor = "fedward doctor -n fedward"
    unpinned = (clone / "hub.yaml").read_text()
    tutorials.add_values(clone / "hub.yaml", json.dumps({"images": {"operator": {"tag": own_tag}}}))
    pinned = tutorials.run([upgrade, upgrade, doctor], clone, **environment)
    assert (pinned.count("WARNING: your values pin"), pinned.count("ImagesPinned")) == (2, 1)
    (clone / "hub.yaml").write_text(unpinned)
    assert "pin" not in re.findall(r"[a-z]+", tutorials.run([upgrade, doctor], clone, **environment))
    wait_for_operator(pushed)

    assert "already has a trial" in make(clone, hub, "deploy", f"REGISTRY={registry}", "CONFIRM=test")[1]
    dataset = {"name": "liver", "volume": {"persistentVolumeClaim": {"claimName": "scans"}}}
    policy = {"apiVersion": "fedward.io/v1alpha1", "kind": "SitePolicy", "spec": {"datasets": [dataset]}}
    hub.kubectl("create", "-n", "research", "-f", "-", manifest=policy | {"metadata": {"name": "real"}})
    succeeded, output = make(clone, hub, "undeploy", "CONFIRM=test")
    assert (succeeded, "SitePolicy research/real" in output) == (False, True), output
    hub.kubectl("delete", "sitepolicy", "real", "-n", "research")
    assert not make(clone, hub, "undeploy", typed="")[0]
    assert bare.connected().keys() == {"north", "south"}

    succeeded, output = make(clone, hub, "undeploy", typed="y")
    assert succeeded, output
    assert inventory(hub) == before


def test_the_commands_for_a_hospital_without_internet_work(registry, clone):
    commands = tutorials.commands(HUB, "Install offline")

    printed = tutorials.run(commands, clone, REGISTRY=registry, PYTHONPATH="")

    digests = (clone / "bundle/charts/fedward-site/charts/common/files/digests.txt").read_text().split()
    assert [re.search(r"fedward-(\w+):", each)[1] for each in digests] == ["operator", "gateway", "trainer", "cli"]
    assert digests[0].rpartition("@")[0].rpartition(":")[2] in printed.splitlines()[-1], "the command's version"
    named = set(re.findall(r"docs/[\w/-]+\.md", (clone / "bundle/scripts/site_server.sh").read_text()))
    assert named
    pages = (*named, "CHANGELOG.md", "ADVISORIES.md")
    assert [page for page in pages if not (clone / "bundle" / page).exists()] == []


def test_nothing_is_installed_without_consent_or_over_another_installation(bare, clone):
    cluster = bare.hospital
    before = inventory(cluster)

    def refusal(*arguments, typed=None):
        succeeded, output = make(clone, cluster, "deploy", "REGISTRY=localhost", *arguments, typed=typed)
        assert not succeeded, output
        return output

    assert "add CONFIRM=test" in refusal()
    assert "kubectl points to the context test" in refusal("CONFIRM=another")
    assert f"the context test (https://{cluster.network.address}:6443)? [y/N]" in refusal(typed="n")
    assert "make deploy REGISTRY=" in refusal("REGISTRY=", "CONFIRM=test")
    crd = tutorials.ROOT / "charts/common/files/crds/sitepolicies.yaml"
    for found, name in ((("namespace", "hospital-south"), "hospital-south"), (("-f", str(crd)), "sitepolicies")):
        cluster.kubectl("create", *found)
        assert name in refusal("CONFIRM=test")
        assert make(clone, cluster, "undeploy", "CONFIRM=test")[0]
        cluster.kubectl("delete", *found)  # fails if it is gone
    assert inventory(cluster) == before


def test_a_cluster_that_ignores_network_policies_is_named_as_the_cause(bare, clone):
    cluster = bare.hospital
    before = inventory(cluster)
    for chain in ("INPUT", "FORWARD"):  # the last test on this node
        cluster.network.run("iptables", "-I", chain, "-j", "ACCEPT")

    succeeded, output = make(clone, cluster, "deploy", "REGISTRY=localhost", "CONFIRM=test")

    assert (succeeded, "does not enforce network policies" in output) == (False, True), output
    assert make(clone, cluster, "undeploy", "CONFIRM=test")[0]
    assert inventory(cluster) == before
