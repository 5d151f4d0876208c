"""An automatic job on real nodes."""

from __future__ import annotations

import json

import pytest
import yaml
from hack.federation.installation import RESEARCH, ROOT, ended, policy
from hack.kube.waiting import wait_until

from fedward_operator.conditions import find

pytestmark = pytest.mark.e2e

SITES = ["south", "west"]


def test_an_automatic_job_completes_once_the_hospitals_share_statistics(federation):
    job = yaml.safe_load((ROOT / "examples/automatic.yaml").read_text())
    job["spec"] |= {"sites": {"names": SITES}, "rounds": {"count": 1}, "training": {"localSteps": 2, "batchSize": 1}}
    federation.hub.kubectl("apply", "-f", "-", manifest=job)
    waiting = wait_until("a verdict", lambda: find(federation.status("automatic").get("conditions", ()), "Admitted"))
    assert waiting["reason"] == "StatisticsMissing"

    for name in SITES:
        datasets = [each | {"share": "statistics"} for each in policy(federation.sites[name])["datasets"]]
        federation.upgrade_site(name, "--set-json", f"policy.datasets={json.dumps(datasets)}")
    status = federation.wait_for_end("automatic")

    assert ended(status) == "Completed", status
    assert status["progress"] == "1/1"
    assert status["score"] == status["metrics"]["dice"]
    chosen = {each["field"] for each in status["choices"]}
    assert "training.patch" in chosen
    assert "training.batchSize" not in chosen
    federation.hub.kubectl("delete", "fjob", "automatic", "-n", RESEARCH)
