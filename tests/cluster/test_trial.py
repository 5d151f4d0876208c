"""`make deploy` and `make undeploy` on a real API server. tests/e2e/tutorial.py installs and removes a whole trial."""

import signal
import subprocess
import sys

import pytest
from hack.federation.commands import environment, kubectl_of
from hack.federation.helm import MISSING, ROOT, helm, of_kind, render
from hack.federation.operators import make, names
from hack.federation.trial import HOSPITALS, MARK, Trial
from hack.kube.waiting import wait_until
from tests.cluster.conftest import control_plane

pytestmark = [pytest.mark.cluster, pytest.mark.skipif(helm() is None, reason=MISSING)]

NAMESPACES = "/api/v1/namespaces"
MARKED = f"{NAMESPACES}?labelSelector={MARK}"
TRIAL = (sys.executable, "-m", "hack.federation.trial")
DEPLOY = ("deploy", "--registry=registry.example.org/fedward")


def trial(plane, *arguments, code=0):
    options = {"cwd": ROOT, "env": environment(plane), "stdin": subprocess.DEVNULL}
    done = subprocess.run([*TRIAL, *arguments], **options, capture_output=True, text=True)
    assert done.returncode == code, done.stderr
    return done.stdout + done.stderr


def consent(plane):
    return "--confirm=" + kubectl_of(plane)(["config", "current-context"]).strip()


def allow_interrupts():
    """A shell's background job ignores SIGINT, and its children would inherit that."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)


@pytest.fixture
def bare(tmp_path):
    """A cluster with a default StorageClass, and without Fedward."""
    with control_plane(tmp_path / "bare", "bare") as plane:
        metadata = {"name": "disks", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
        make(plane, "/apis/storage.k8s.io/v1/storageclasses", {"metadata": metadata, "provisioner": "example.org/none"})
        yield plane


def test_with_consent_each_hospital_gets_the_volume_that_its_policy_offers_and_a_pod_to_fill_it(bare):
    """Simulated nodes run no containers, so the installation is interrupted before it copies the scans."""
    assert "To agree, add CONFIRM=" in trial(bare, *DEPLOY, code=1)
    assert names(bare, MARKED) == []

    def has_pods():
        return all(names(bare, f"{NAMESPACES}/{namespace}/pods") for namespace in HOSPITALS.values())

    command = [*TRIAL, *DEPLOY, consent(bare)]
    with subprocess.Popen(command, cwd=ROOT, env=environment(bare), preexec_fn=allow_interrupts) as deploying:
        try:
            wait_until("the pods are admitted", lambda: has_pods() or deploying.poll() is not None)
        finally:
            deploying.send_signal(signal.SIGINT)

    assert deploying.returncode == 130
    installed = Trial("bare", "registry.example.org/fedward", "research", None)
    assert names(bare, MARKED) == sorted(installed.namespaces)
    (policy,) = of_kind(render("site", values=installed.site_values), "SitePolicy").values()
    offered = [dataset["volume"]["persistentVolumeClaim"]["claimName"] for dataset in policy["spec"]["datasets"]]
    for namespace in HOSPITALS.values():
        assert names(bare, f"{NAMESPACES}/{namespace}/persistentvolumeclaims") == offered
        (pod,) = bare.request("GET", f"{NAMESPACES}/{namespace}/pods")["items"]
        assert pod["spec"]["containers"][0]["image"].startswith(f"{installed.registry}/")


def test_a_namespace_that_was_added_to_the_trial_stays(hub):
    # The hub's chart gives its labels to each research namespace that it creates.
    for name in ("fedward-research", "added-to-the-trial"):
        make(hub, NAMESPACES, {"metadata": {"name": name, "labels": {MARK: "true"}}})

    assert "The trial is removed" in trial(hub, "undeploy", consent(hub))

    assert names(hub, MARKED) == ["added-to-the-trial"]
    assert "has nothing that `make deploy` installed" in trial(hub, "undeploy", consent(hub))
