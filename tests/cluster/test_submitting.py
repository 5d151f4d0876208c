"""The tutorial "Submit a job", with a researcher's rights. `tests/e2e/test_automatic_study.py` runs its last step."""

import re
import shlex
import shutil
import subprocess
import threading
from functools import partial

import pytest
from hack.federation.commands import FEDWARD, environment, kubectl_of
from hack.federation.operators import POLICY, jobs, make_volume
from hack.kube.waiting import PATIENCE_S, wait_until
from tests import tutorials

pytestmark = pytest.mark.cluster

RIGHTS = tutorials.ROOT / "cli/fedward_cli/cluster/rights/researcher.yaml"


def admit_researcher(federation, kubeconfig):
    kubectl, namespace = kubectl_of(federation.hub), federation.namespace
    kubectl(["apply", "-n", namespace, "-f", str(RIGHTS)])
    kubectl(["create", "rolebinding", "ada", "-n", namespace, "--role=fedward-researcher", "--user=ada"])
    kubectl(["create", "clusterrolebinding", f"ada-{namespace}", "--clusterrole=fedward-sites-reader", "--user=ada"])
    shutil.copyfile(federation.hub.kubeconfig("ada"), kubeconfig)


def watch_until(line, text, variables):
    """Run a `fedward watch` until it prints a text, and return whether it did."""
    _, *arguments = shlex.split(line)
    with subprocess.Popen([*FEDWARD, *arguments], env=variables, stdout=subprocess.PIPE, text=True) as process:
        timeout = threading.Timer(PATIENCE_S, process.kill)
        timeout.start()
        try:
            return any(text in printed for printed in process.stdout)
        finally:
            timeout.cancel()
            process.kill()


def test_the_saved_script_waits_for_both_hospitals_and_trains_once_they_have_approved(federation, tmp_path):
    policy = {"datasets": [POLICY["datasets"][0] | {"name": "slices"}], "privacy": {"exactResults": True}}
    north = federation.invite("north", policy)
    south = federation.invite("south", policy)
    federation.start_hub()
    federation.start_site(north)
    federation.start_site(south)
    make_volume(federation.hub, federation.namespace, "lesions-aggregator")
    admit_researcher(federation, tmp_path / "hub.kubeconfig")
    tutorials.run(tutorials.commands("own-script.md", "1. Get a script and data"), tmp_path)

    lines = tutorials.commands("submit-a-job.md")
    names = {"north=": f"{north}=", "south=": f"{south}=", "-n research": f"-n {federation.namespace}"}
    for printed, own in names.items():
        lines = [line.replace(printed, own) for line in lines]
    export, sites, save, review, apply, watch, _ = lines
    variables = environment(federation.hub) | {"KUBECONFIG": str(tmp_path / "hub.kubeconfig")}

    def run(*commands):
        return tutorials.run([export, *commands], tmp_path, PATH=variables["PATH"])

    federation.wait_for_connection(north)
    assert re.search(rf"{north} +True .*slices", run(sites))
    assert "Lesions in 2D slices" in run(save, review)
    run(apply)
    assert watch_until(watch, "ApprovalPending", variables)

    federation.approve("lesions", north)
    federation.approve("lesions", south)

    federation.wait_for("lesions", "Running", "True")
    for site in (north, south):
        wait_until(f"a trainer at {site}", partial(jobs, federation.hospital, site))
