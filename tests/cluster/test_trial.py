"""`make undeploy` on a real API server. tests/e2e/tutorial.py installs and removes a whole trial."""

import subprocess
import sys

import pytest
from hack.federation.commands import environment
from hack.federation.helm import ROOT
from hack.federation.operators import make, names
from hack.federation.trial import MARK

pytestmark = pytest.mark.cluster

NAMESPACES = "/api/v1/namespaces"


def test_a_namespace_that_was_added_to_the_trial_stays(hub, kubectl):
    # The hub's chart gives its labels to each research namespace that it creates.
    for name in ("fedward-research", "added-to-the-trial"):
        make(hub, NAMESPACES, {"metadata": {"name": name, "labels": {MARK: "true"}}})
    context = kubectl("config", "current-context").stdout.strip()
    command = [sys.executable, "-m", "hack.federation.trial", "undeploy", f"--confirm={context}"]

    def undeploy():
        done = subprocess.run(command, cwd=ROOT, env=environment(hub), capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return done.stdout

    assert "The trial is removed" in undeploy()

    assert names(hub, f"{NAMESPACES}?labelSelector={MARK}") == ["added-to-the-trial"]
    assert "has nothing that `make deploy` installed" in undeploy()
