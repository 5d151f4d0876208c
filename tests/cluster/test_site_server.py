"""`scripts/site_server.sh` on a real API server, where k3s is installed already: k3s and helm reach this server."""

from __future__ import annotations

import json
import os
import shlex
import subprocess

import pytest
from hack.federation.commands import run_kubectl
from hack.federation.helm import MISSING, ROOT, VALUES, helm
from hack.federation.operators import end_pod, make_volume, the_pod
from hack.kube.build import binaries
from hack.kube.waiting import PATIENCE_S, wait_until
from tests import tutorials
from tests.cluster.conftest import control_plane

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.skipif(helm() is None, reason=MISSING),
    pytest.mark.skipif(os.geteuid() != 0, reason="installs as root"),
]

EARLIER = "localhost/fedward-trainer:0.0.9"
"""An image of an earlier version."""


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    with control_plane(tmp_path_factory.mktemp("server"), "server") as made:
        for claim in ("fedward-gateway-state", "fedward-gateway-audit"):
            make_volume(made, "fedward", claim)
        yield made


@pytest.fixture
def install(plane, tmp_path):
    """Start the manual's command with a folder of scans; its images are imported into a log."""
    kubectl = f"{binaries()}/kubectl --kubeconfig {plane.admin_kubeconfig}"
    real_helm = f"{helm()} --kubeconfig {plane.admin_kubeconfig}"
    commands = {
        "k3s": f"""[ "$1" != kubectl ] || exec {kubectl} "${{@:2}}"
            [ "$3" != list ] || echo {EARLIER}
            echo "$@" >> {tmp_path}/ctr.log""",
        # Simulated nodes have no logs.
        "helm": f'exec {real_helm} "${{@/--logs/--logs=false}}"',
        "systemctl": "exit 0",
        "nvidia-smi": 'echo "$GPUS"',
    }
    for name, command in commands.items():
        (tmp_path / name).write_text(f"#!/bin/bash\n{command}\n")
        (tmp_path / name).chmod(0o755)
    policy = {"datasets": [{"name": "brats", "volume": {"persistentVolumeClaim": {"claimName": "liver-scans"}}}]}
    (tmp_path / "data.yaml").write_text(json.dumps({"policy": policy | {"privacy": {"exactResults": True}}}))
    (tmp_path / "north.yaml").symlink_to(VALUES / "site/defaults.yaml")
    (command,) = tutorials.commands("how-to/one-server.md", "One server without Kubernetes")
    script, *arguments = shlex.split(command.removeprefix("sudo "))

    def start(folder, gpus="580.65.06, 7.5"):
        return subprocess.Popen(
            [ROOT / script, *(each.replace("/data/liver", str(folder)) for each in arguments)],
            cwd=tmp_path,
            env={"PATH": f"{tmp_path}:{os.environ['PATH']}", "HOME": str(tmp_path), "GPUS": gpus},
            stderr=subprocess.PIPE,
            text=True,
        )

    return start


def look(plane, kind, name):
    done = run_kubectl(plane, "get", kind, name, "-n", "fedward", "-o", "json")
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def test_the_site_is_installed_and_a_second_run_changes_nothing(plane, install, tmp_path):
    scans = tmp_path / "scans of 2026"
    scans.mkdir()
    for folder in (scans, *scans.parents[:3]):
        folder.chmod(0o755)
    generations = []
    for _ in range(2):
        script = install(scans)
        try:
            end_pod(plane, the_pod(plane, "fedward", "check"), 0)
            _, errors = script.communicate(timeout=PATIENCE_S)
        finally:
            script.kill()
        assert script.returncode == 0, errors
        assert run_kubectl(plane, "get", "sitepolicies", "-n", "fedward", "-o", "name").stdout
        wait_until("the claim is bound", lambda: look(plane, "pvc", "liver-scans")["status"]["phase"] == "Bound")
        gateway = look(plane, "deployment", "fedward-gateway")
        generations.append(gateway["metadata"]["generation"])
    assert generations[0] == generations[1]
    assert look(plane, "pv", "fedward-liver-scans")["spec"]["hostPath"]["path"] == str(scans)
    image = gateway["spec"]["template"]["spec"]["containers"][0]["image"]
    log = (tmp_path / "ctr.log").read_text().splitlines()
    assert f"ctr images label {image} io.cri-containerd.pinned=pinned" in log
    assert f"ctr images label {EARLIER} io.cri-containerd.pinned=" in log


@pytest.mark.thorough
def test_scans_that_trainers_cannot_read_are_refused_by_name(install, tmp_path):
    secret = tmp_path / "scans/case/t1.nii.gz"
    secret.parent.mkdir(parents=True)
    secret.touch(mode=0o600)
    _, errors = install(tmp_path / "scans").communicate(timeout=PATIENCE_S)
    assert "user and group 65532, which cannot read" in errors
    assert "case/t1.nii.gz" in errors


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("gpus", "message"),
    [
        ("580.65.06, 8.0\n580.65.06, 7.0", "make bundle CUDA12=1"),
        ("550.54.15, 8.0", "make bundle CUDA12=1"),
        ("570.86.16, 12.0", "no trainer image fits"),
        ("515.43.04, 7.5", "no trainer image fits"),
    ],
)
def test_a_gpu_that_the_bundle_cannot_use_is_refused(install, tmp_path, gpus, message):
    script = install(tmp_path, gpus)
    assert message in script.communicate(timeout=PATIENCE_S)[1]
    assert script.returncode == 1
