"""`fedward doctor` and `helm test` on real API servers, with the permissions that the charts grant."""

from __future__ import annotations

import json
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from hack.federation.commands import fedward, kubectl_of
from hack.federation.helm import CHARTS, MISSING, VALUES, helm, render, run
from hack.federation.operators import GROUP, ROOT, end_pod, grant, make, names, resource, the_pod
from hack.kube.waiting import wait_until

from fedward_cli.cluster.gpu_check import check_gpu

pytestmark = [pytest.mark.cluster, pytest.mark.skipif(helm() is None, reason=MISSING)]

POLICY = {"datasets": [{"name": "brats", "volume": {"persistentVolumeClaim": {"claimName": "scans"}}}]}


@pytest.fixture
def installed(federation):
    """Both charts, installed by helm on simulated nodes."""
    namespace = f"installed-{federation.system.rpartition('-')[2]}"
    for plane, part, values in (
        (federation.hub, "hub", {}),
        (federation.hospital, "site", {"hub": {"address": "hub.example.org:443", "ca": federation.hub.ca_pem}}),
    ):
        path = federation.folder / f"{part}.values.json"
        path.write_text(json.dumps({"crds": {"enabled": False}, **values}))
        run(
            *("install", "fedward", CHARTS[part], "--namespace", namespace, "--create-namespace"),
            *("--values", VALUES / part / "defaults.yaml", "--values", path, "--kubeconfig", plane.admin_kubeconfig),
        )
    yield namespace
    for plane in (federation.hub, federation.hospital):
        run("uninstall", "fedward", "--namespace", namespace, "--kubeconfig", plane.admin_kubeconfig)


@pytest.mark.thorough
def test_doctor_and_helm_test_find_the_same_problem(federation, installed):
    """The check's pod has only the permissions of its Role."""
    (rights,) = [each for each in render("site") if each["kind"] == "Role" and "check" in each["metadata"]["name"]]
    rights["metadata"] = {"name": "same-rights"}
    grant(federation.hospital, rights, f"check-{installed}", installed, 0)
    kubeconfig = federation.hospital.kubeconfig(f"check-{installed}")

    def check():
        command = [sys.executable, "-m", "fedward_operator", "check", "--namespace", installed]
        return subprocess.run([*command, "--kubeconfig", kubeconfig], capture_output=True, text=True, cwd=ROOT)

    wait_until("the Deployment's status", lambda: "MinimumReplicasUnavailable" in check().stdout)
    for done in (fedward(federation.hospital, "doctor", "-n", installed), check()):
        assert (done.returncode, "NoSitePolicy" in done.stdout) == (1, True), done.stdout + done.stderr
    policies = f"{GROUP}/namespaces/{installed}/sitepolicies"
    make(federation.hospital, policies, resource("SitePolicy", "policy", installed, POLICY))
    for done in (fedward(federation.hospital, "doctor", "-n", installed), check()):
        assert "NoSitePolicy" not in done.stdout
        assert "deployment fedward-gateway: MinimumReplicasUnavailable" in done.stdout, done.stdout + done.stderr


@pytest.mark.thorough
@pytest.mark.parametrize("part", ["hub", "site"])
def test_helm_test_waits_for_the_check_and_prints_its_log(federation, installed, part):
    plane = {"hub": federation.hub, "site": federation.hospital}[part]
    where = ["--namespace", installed, "--kubeconfig", plane.admin_kubeconfig]
    for code in (1, 0):
        command = [helm(), "test", "fedward", *where]
        testing = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        try:
            end_pod(plane, the_pod(plane, installed, "check"), code)
            output, _ = testing.communicate()
        finally:
            testing.kill()
        assert (testing.returncode == 0) == (code == 0), output
        assert output.count("TEST SUITE:") == 1, output
        assert names(plane, f"/api/v1/namespaces/{installed}/pods?labelSelector=app.kubernetes.io/component=check")


def test_the_gpu_check_runs_in_a_restricted_pod_with_the_policys_gpu(federation, installed):
    plane, kubectl = federation.hospital, kubectl_of(federation.hospital)
    kubectl(["label", "namespace", installed, "pod-security.kubernetes.io/enforce=restricted"])
    assert "set policy.gpus" in fedward(plane, "doctor", "--gpu", "-n", installed).stderr
    policy = POLICY | {"gpus": {}, "nodeSelector": {"type": "kwok"}, "limits": {"memory": "12Gi"}}
    make(plane, f"{GROUP}/namespaces/{installed}/sitepolicies", resource("SitePolicy", "policy", installed, policy))
    card = {"card": "Tesla T4", "memoryGiB": 14.6, "precision": "float16", "stepSeconds": 1.04}
    log = "a warning\n" + json.dumps({"usable": True, "driver": "580.65", "gpus": [card]})

    def with_log(arguments, given=None):  # simulated nodes have no logs
        return log if arguments[0] == "logs" else kubectl(arguments, given)

    lines = []
    with ThreadPoolExecutor() as pool:
        checking = pool.submit(check_gpu, installed, lines.append, with_log)
        wait_until("the pod is created", lambda: lines or (checking.done() and checking.result()))
        pod = the_pod(plane, installed, "gpu-check")
        end_pod(plane, pod, 0)
        assert checking.result()
    (container,) = pod["spec"]["containers"]
    assert (container["args"], container["resources"]["limits"]["nvidia.com/gpu"]) == (["gpu"], "1")
    assert (pod["spec"]["nodeSelector"], container["resources"]["requests"]["memory"]) == ({"type": "kwok"}, "12Gi")
    assert "nvidia.com/gpu" in [each["key"] for each in pod["spec"]["tolerations"]]
    assert {"GPU:       Tesla T4, 14.6 GiB", "precision: float16", "driver:    580.65"} <= set(lines)
    assert any("1.04 s" in line for line in lines)
    assert pod["metadata"]["name"] not in names(plane, f"/api/v1/namespaces/{installed}/pods")
