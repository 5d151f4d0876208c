"""The cluster tutorial works as printed. It needs an empty cluster, so it runs alone: `make tutorial`."""

import hashlib
import json
import os
import re

import pytest
from hack.kube.build import binaries
from tests import tutorials

pytestmark = pytest.mark.e2e


def test_the_commands_lead_from_an_empty_cluster_to_a_model_and_its_metrics(bare):
    clone = bare.folder / "clone"
    clone.mkdir()
    for name in ("charts", "examples"):
        (clone / name).symlink_to(tutorials.ROOT / name)

    printed = tutorials.run(
        tutorials.commands("tutorial-cluster.md"),
        clone,
        REGISTRY="localhost",
        KUBECONFIG=str(bare.hub.plane.admin_kubeconfig),
        PATH=f"{binaries()}:{os.environ['PATH']}",
    )

    result = json.loads((clone / "out/first/result.json").read_text())
    assert (result["state"], result["roundsDone"]) == ("Completed", 3)
    assert result["model"]["digest"] == hashlib.sha256((clone / "out/first/model.safetensors").read_bytes()).hexdigest()
    assert re.search(r'^fedward_gateway_released_total\{job_name="first".*\} [3-9]', printed, re.MULTILINE)
