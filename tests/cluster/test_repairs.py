"""Faults at a hospital are repaired, or their remedy is named."""

from __future__ import annotations

import pytest
from hack.federation.commands import run_kubectl
from hack.federation.operators import POLICY, end_pod, jobs, site_jobs, the_pod
from hack.kube.waiting import wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.thorough]


def fresh_pods_of(pod):
    return next(each["value"] for each in pod["spec"]["containers"][0]["env"] if each["name"] == "FEDWARD_FRESH_PODS")


def next_pod(federation, site, before):
    return wait_until(
        "another trainer",
        lambda: the_pod(federation.hospital, site, "trainer"),
        is_it=lambda pod: pod["metadata"]["uid"] != before["metadata"]["uid"],
    )


def test_a_failing_program_gets_fresh_pods_and_a_repaired_site_joins_the_same_attempt(federation):
    north, hospital = federation.invite("north", POLICY), federation.hospital
    federation.start_hub()
    federation.start_site(north)
    federation.submit("brain", [north], backoffLimit=1)
    assert (
        "--wait-for-repair"
        in the_pod(federation.hub, federation.namespace, "aggregator")["spec"]["containers"][0]["args"]
    )

    first = the_pod(hospital, north, "trainer")
    end_pod(hospital, first, 5)
    last = next_pod(federation, north, first)
    assert [fresh_pods_of(pod) for pod in (first, last)] == ["1", "0"]
    end_pod(hospital, last, 4, message="TrainingFailed: RuntimeError in train.py")
    federation.wait_for("brain", "Running", "True", "WaitingForRepair")

    (name,) = site_jobs(hospital, north)
    assert run_kubectl(hospital, "annotate", "sjob", name, "-n", north, "fedward.io/retry=1").returncode == 0
    assert fresh_pods_of(next_pod(federation, north, last)) == "1"
    federation.wait_for_site(state="Training")
    assert (jobs(hospital, north), federation.get("brain")["status"]["attempt"]) == ([f"{name}-1"], 1)


def test_a_trainer_waits_in_the_hospitals_queue_and_has_one_gpu_for_a_built_in_task(federation):
    only_trainers = {
        "trainerLabels": {"cost": "research"},
        "trainerAnnotations": {"karpenter.sh/do-not-disrupt": "true"},
    }
    policy = {**POLICY, "gpus": {**POLICY["gpus"], "count": 2}, "queue": "gpus", **only_trainers}
    north, hospital = federation.invite("north", policy), federation.hospital
    federation.start_hub()
    federation.start_site(north)
    federation.wait_for_connection(north)
    federation.submit("brain", [north], resources={"gpu": {"upTo": 4}})
    federation.wait_for_site(state="Queued")
    path = f"/apis/batch/v1/namespaces/{north}/jobs/{jobs(hospital, north)[0]}"
    wanted = {"kueue.x-k8s.io/queue-name": "gpus", "cost": "research"}
    assert wanted.items() <= hospital.request("GET", path)["metadata"]["labels"].items()

    for is_suspended, state in ((False, "Training"), (True, "Queued"), (False, "Training")):  # as Kueue does
        hospital.patch(path, {"spec": {"suspend": is_suspended}})
        federation.wait_for_site(state=state)
    pod = the_pod(hospital, north, "trainer")
    assert pod["spec"]["containers"][0]["resources"]["limits"]["nvidia.com/gpu"] == "1"
    assert only_trainers["trainerAnnotations"].items() <= pod["metadata"]["annotations"].items()
