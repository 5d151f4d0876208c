"""Custom training programs on real nodes."""

from __future__ import annotations

import pytest
from hack.federation.installation import RESEARCH, ROOT, ended
from tests.process.toy_federation import CRASH, CRASHING, PROGRAM, PROJECT, SAVING

from fedward_operator.conditions import find

pytestmark = [pytest.mark.e2e, pytest.mark.thorough, pytest.mark.usefixtures("plain_folders")]

ALONE = {"count": 1, "quorum": 1, "minSites": 1, "deadline": "5m"}
SCRIPT = {"configMap": "code", "entry": PROGRAM.name}
AT_NORTH = {
    "toy": {"script": SAVING},
    "broken": {"script": SCRIPT | {"entry": "broken.py"}},
    "toy-again": {"script": SCRIPT, "initial": {"job": "toy"}},
}
"""The `model` of each job that has one hospital."""


@pytest.fixture(scope="module")
def wait_for_end(federation):
    """Apply all jobs at once, so that one runs while another waits for its pods."""
    federation.upgrade_site("north", "--set", "policy.export.crashPlace=true")
    code = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "code", "namespace": RESEARCH}}
    federation.hub.kubectl(
        "apply", "-f", "-", manifest=code | {"data": PROJECT | {"broken.py": "import no_such_package"}}
    )
    for name, model in AT_NORTH.items():
        federation.apply(name, ["north"], model=model, rounds=ALONE)
    # Without fresh pods, the first pod reports the crash.
    federation.apply(
        "crashing", ["north"], model={"script": CRASHING}, rounds=ALONE, backoffLimit=0, waitForRepair=False
    )

    files = (f"--from-file={ROOT / 'examples/bundle' / folder}" for folder in ("configs", "scripts"))
    federation.hub.kubectl("create", "configmap", "bundle", "-n", RESEARCH, *files)
    federation.apply(
        "bundle",
        model={"bundle": {"configMap": "bundle"}},
        training={"localEpochs": 1},
        evaluation={"metric": "val_mean_dice"},
        rounds=ALONE | {"quorum": 3},
    )
    yield federation.wait_for_end
    federation.hub.kubectl("delete", "fjob", "bundle", "crashing", *AT_NORTH, "-n", RESEARCH)


def test_a_program_whose_package_writes_a_checkpoint_is_trained_and_continued_by_a_second_job(wait_for_end):
    for name in ("toy", "toy-again"):
        status = wait_for_end(name)
        assert ended(status) == "Completed", status


def test_the_example_bundle_is_trained_from_a_config_map_with_secure_aggregation(wait_for_end):
    status = wait_for_end("bundle")
    assert ended(status) == "Completed", status


def test_a_program_that_cannot_start_fails_its_job_with_a_message(wait_for_end):
    status = wait_for_end("broken")

    assert ended(status) == "Failed"
    failed = find(status["conditions"], "Failed")
    assert failed["reason"] == "TrainingFailed"
    assert "needs the Python package no_such_package" in failed["message"]


def test_the_hub_shows_the_line_at_which_a_program_crashed(federation, wait_for_end):
    status = wait_for_end("crashing")

    assert ended(status) == "Failed", status
    assert CRASH in federation.hub.kubectl("describe", "fjob", "crashing", "-n", RESEARCH)
