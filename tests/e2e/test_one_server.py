"""A Linux server without Kubernetes becomes a site: `scripts/site_server.sh` installs k3s there, and it trains."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml
from hack.federation.images import archives
from hack.federation.installation import DOMAIN, ROOT, ended
from hack.kube import essentials
from hack.kube.build import cache
from hack.kube.component import Component
from hack.kube.container_runtime import PAUSE, unmount_below
from hack.kube.machine import make_cgroup
from hack.kube.network import Namespace
from hack.kube.waiting import PATIENCE_S, wait_until

K3S = os.environ.get("FEDWARD_TEST_K3S")
MISSING = "no k3s: set FEDWARD_TEST_K3S to a folder with k3s and its install.sh; see hack/kube/README.md"

pytestmark = [pytest.mark.e2e, pytest.mark.thorough, pytest.mark.skipif(not K3S, reason=MISSING)]

HUB = "10.200.0.1"
NAME = "fw-server"
PODS, SERVICES = "10.42.0.0/24", "10.43.0.0/16"  # k3s' defaults
SETUP = """
set -e
mount --make-rprivate /
for folder in /etc /usr/local /var/log; do
  mkdir -p "$0$folder/new" "$0$folder/work"
  mount -t overlay -o "lowerdir=$folder,upperdir=$0$folder/new,workdir=$0$folder/work" overlay $folder
done
mkdir -p "$0/var/lib"
mount --bind "$0/var/lib" /var/lib
mount -t tmpfs tmpfs /run
mount --make-rshared /
ip route add default dev console
cd "$0"
install -D --target-directory /etc/rancher/k3s/config.yaml.d config.yaml
install -D --target-directory /etc/cni/net.d pods.conflist
install -D --target-directory /var/lib/rancher/k3s/agent/etc/containerd config-v3.toml.tmpl
install -D --target-directory /usr/local/bin systemctl
cp containerd-here.toml /etc
mkdir -p /run/systemd/system
touch ready
exec sleep infinity
"""
"""Gives the first process of new mount and process namespaces a machine's folders of its own."""
FILES = {
    "config.yaml": f"""
disable: [traefik, servicelb, metrics-server, coredns, local-storage]
flannel-backend: none
pause-image: {PAUSE}
node-name: server
kubelet-arg: [fail-cgroupv1=false, cgroup-root=/{NAME}]
""",
    "config-v3.toml.tmpl": 'imports = ["/etc/containerd-here.toml"]\n{{ template "base" . }}',
    "containerd-here.toml": """
version = 3
[plugins.'io.containerd.cri.v1.runtime']
  restrict_oom_score_adj = true
[plugins.'io.containerd.cri.v1.runtime'.cni]
  bin_dirs = ["/usr/lib/cni"]
""",
    "pods.conflist": f"""
{{"cniVersion": "0.4.0", "name": "pods", "plugins": [{{"type": "ptp", "ipMasq": true,
  "ipam": {{"type": "host-local", "subnet": "{PODS}", "routes": [{{"dst": "0.0.0.0/0"}}]}}}}]}}
""",
    "systemctl": """#!/bin/bash
unit=/etc/systemd/system/k3s.service
case $1 in
  cat) cat $unit ;;
  restart) setsid bash -c "$(sed -n '/^ExecStart=/,$ {s/^ExecStart=//; p}' $unit)" &>/var/log/k3s.log </dev/null & ;;
esac
""",
}
"""What namespaces take in place of a machine, and a stand-in for systemd."""


class Server:
    """A Linux server: namespaces and folders of its own on this machine, in `folder`."""

    def __init__(self, folder, hub):
        self._folder = folder
        for name, content in FILES.items():
            (folder / name).write_text(content)
        self._network = Namespace(NAME, "10.200.0.3", PODS, SERVICES)
        self._network.make()
        self._network.wire(hub, "server")
        make_cgroup(NAME)
        unshare = ("unshare", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child")
        command = [*self._network.host.enter, *unshare, "bash", "-c", SETUP, folder]
        self._init = Component(command, folder / "init.log", "server")
        self._init.wait_until((folder / "ready").exists)
        (pid,) = Path(f"/proc/{self._init.pid}/task/{self._init.pid}/children").read_text().split()
        self._enter = ("nsenter", "--target", pid, "--mount", "--pid", "--net")

    def start(self, *command, log):
        """Start a command on the server."""
        return subprocess.Popen([*self._enter, *command], stdout=log, stderr=subprocess.STDOUT)

    def kubectl(self, *arguments, given=None):
        """Run kubectl on the server; return None if it failed."""
        command = [*self._enter, "/usr/local/bin/k3s", "kubectl", *arguments]
        done = subprocess.run(command, input=given, capture_output=True, text=True)
        return None if done.returncode else done.stdout

    def stop(self):
        """End every process on it."""
        self._init.kill()
        unmount_below(self._folder)
        self._network.remove()


@pytest.fixture
def server(federation, tmp_path_factory):
    made = Server(tmp_path_factory.mktemp("server"), federation.hub.network)
    yield made
    made.stop()


@pytest.fixture
def bundle(federation, tmp_path):
    """The manual's folder for one server: the unpacked bundle, and k3s with its installer, helm and images."""
    downloaded = [Path(K3S) / name for name in ("k3s", "install.sh")]
    assert all(file.is_file() for file in downloaded), MISSING
    for name, archive in archives(complete=True).items():
        (tmp_path / f"{name}.tar").symlink_to(archive)
    for name in ("charts", "scripts"):
        shutil.copytree(ROOT / name, tmp_path / name)
    (tmp_path / "k3s").mkdir()
    binaries = cache() / "bin"
    needed = essentials.archives(binaries, federation.folder / "essentials")
    for file in (binaries / "helm", *downloaded, *needed):
        (tmp_path / "k3s" / file.name).symlink_to(file.resolve())
    return tmp_path


def manifests(folder):
    """Return DNS, and volumes for the claims of the site."""
    found = [each for each in essentials.manifests(SERVICES, {DOMAIN: HUB}) if each["kind"] != "StorageClass"]
    for number in range(4):
        path = folder / f"volume-{number}"
        path.mkdir()
        path.chmod(0o777)
        spec = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "100Gi"}, "hostPath": {"path": str(path)}}
        found.append({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": path.name}, "spec": spec})
    return found


def test_a_server_without_kubernetes_becomes_a_site_and_trains(federation, server, bundle, tmp_path):
    data = tmp_path / "data.yaml"
    dataset = {"name": "brats", "volume": {"persistentVolumeClaim": {"claimName": "scans"}}}
    policy = {"datasets": [dataset], "approval": "automatic", "privacy": {"exactResults": True}}
    data.write_text(yaml.safe_dump({"policy": policy}))
    invitation, scans, log = federation.invite("server"), federation.folder / "data/west", tmp_path / "log"
    with log.open("wb") as output:
        script = server.start(bundle / "scripts/site_server.sh", invitation, data, f"scans={scans}", log=output)
    wait_until("k3s answers", lambda: server.kubectl("get", "--raw", "/readyz") or script.poll() is not None)
    items = {"apiVersion": "v1", "kind": "List", "items": manifests(tmp_path)}
    assert server.kubectl("apply", "-f", "-", given=json.dumps(items)), log.read_text()
    assert script.wait(3 * PATIENCE_S) == 0, log.read_text()
    wait_until("it is connected", lambda: federation.connected()["server"][0] == "True")

    federation.apply("one-server", sites=["server", "west"], rounds={"count": 2, "quorum": 2})
    status = federation.wait_for_end("one-server")
    assert ended(status) == "Completed", server.kubectl("get", "pods,events", "-n", "fedward")
    assert federation.site_of("one-server", "server")["round"] == 2
