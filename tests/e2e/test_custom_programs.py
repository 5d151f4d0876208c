"""Custom training programs on real nodes."""

from __future__ import annotations

import pytest
from hack.federation.installation import RESEARCH, ROOT, ended

from fedward_operator.conditions import find

pytestmark = pytest.mark.e2e

PROGRAM = ROOT / "tests/process/toy_program.py"
ALONE = {"count": 1, "quorum": 1, "minSites": 1, "deadline": "5m"}


@pytest.fixture(scope="module")
def submit(federation):
    """Apply a job for one hospital that runs a program from the ConfigMap; return a function that waits for its end."""
    texts = f"--from-file={PROGRAM}", "--from-literal=broken.py=import no_such_package"
    federation.hub.kubectl("create", "configmap", "code", "-n", RESEARCH, *texts)

    def apply(name, **model):
        script = {"configMap": "code", "entry": PROGRAM.name}
        federation.apply(name, ["north"], model={"script": script} | model, rounds=ALONE)
        return lambda: federation.wait_for_end(name)

    return apply


def test_a_program_from_a_config_map_is_trained_and_continued_by_a_second_job(submit):
    first, second = submit("toy"), submit("toy-again", initial={"job": "toy"})

    assert ended(first()) == "Completed"
    status = second()
    assert ended(status) == "Completed", status


def test_the_example_bundle_is_trained_from_a_config_map_with_secure_aggregation(federation):
    files = (f"--from-file={ROOT / 'examples/bundle' / folder}" for folder in ("configs", "scripts"))
    federation.hub.kubectl("create", "configmap", "bundle", "-n", RESEARCH, *files)
    settings = {
        "model": {"bundle": {"configMap": "bundle"}},
        "evaluation": {"metric": "val_mean_dice"},
        "aggregation": {"algorithm": "FedAvg", "secure": True},
        "rounds": ALONE | {"quorum": 3},
    }
    federation.apply("bundle", ["north", "south", "west"], **settings)

    status = federation.wait_for_end("bundle")
    assert ended(status) == "Completed", status
    federation.hub.kubectl("delete", "fjob", "bundle", "-n", RESEARCH)


def test_a_program_that_cannot_start_fails_its_job_with_a_message(submit):
    status = submit("broken", script={"configMap": "code", "entry": "broken.py"})()

    assert ended(status) == "Failed"
    failed = find(status["conditions"], "Failed")
    assert failed["reason"] == "TrainingFailed"
    assert "needs the Python package no_such_package" in failed["message"]
