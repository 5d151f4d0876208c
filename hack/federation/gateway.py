"""A site's gateway as a local process. Simulated nodes run no containers, so `kubectl exec` is redirected to it."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from hack.federation.operators import read_secret
from hack.kube.control_plane import ControlPlane

_KUBECTL = """#!{python}
import os, re, sys

if sys.argv[1] != "exec":
    os.execv({kubectl!r}, [{kubectl!r}, *sys.argv[1:]])
mounts = r"(?<![\\w.])/(state|audit|tls|operator)\\b"
command = [re.sub(mounts, {folder!r} + r"/\\1", each) for each in sys.argv[sys.argv.index("--") + 2 :]]
os.execv(sys.executable, [sys.executable, *command])
"""


def write_kubectl(path: Path, pod: Path, kubectl: Path) -> None:
    """Write a kubectl whose `exec` runs here, with the pod's mounts in the folder `pod`. All else goes to `kubectl`."""
    path.parent.mkdir(exist_ok=True)
    path.write_text(_KUBECTL.format(python=sys.executable, kubectl=str(kubectl), folder=str(pod)))
    path.chmod(0o755)


def mount_keys(plane: ControlPlane, namespace: str, pod: Path) -> None:
    """Write the gateway's Secret and ConfigMap into the folder `pod`, as a kubelet does."""
    published = plane.request("GET", f"/api/v1/namespaces/{namespace}/configmaps/fedward-operator-key")["data"]
    files = {f"tls/{name}": content for name, content in read_secret(plane, namespace, "fedward-gateway-tls").items()}
    files |= {f"operator/{name}": text.encode() for name, text in published.items()}
    for name, content in files.items():
        (pod / name).parent.mkdir(parents=True, exist_ok=True)
        (pod / name).write_bytes(content)


def start_gateway(pod: Path, listen: str, probes: str) -> subprocess.Popen[bytes]:
    """Start a gateway with the chart's arguments, whose mounts are in the folder `pod`."""
    options = ["--state=state", "--audit=audit", "--tls=tls", "--operator-key=operator/operator.pub"]
    command = [sys.executable, "-m", "fedward_node.gateway", *options, f"--listen={listen}", f"--metrics={probes}"]
    return subprocess.Popen(command, cwd=pod)
