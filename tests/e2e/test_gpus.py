"""Accelerators on a real kubelet: allocation, exhaustion, and failure during a job."""

from __future__ import annotations

import json
from datetime import UTC, datetime

import pytest
from hack.federation.installation import GPU, RESEARCH, ended, pods
from hack.kube.waiting import wait_until

from fedward_operator.api.policy import SitePolicySpec
from fedward_operator.site.devices import ObservedCheck, decide_check
from fedward_operator.site.policy_status import last_check
from fedward_operator.site.views import view_policy

pytestmark = [pytest.mark.e2e, pytest.mark.thorough]

RESOURCES = {"gpu": {"count": 1}}
ALONE = {"count": 2, "quorum": 1, "minSites": 1, "deadline": "5m"}


@pytest.fixture
def submit(federation):
    """Apply jobs that are deleted after the test."""
    made = []
    # The hospital's own check takes a GPU too, whenever its policy has changed.
    wait_until("north has checked its devices", lambda: has_checked_devices(federation.hospital))

    def apply(name, sites, **spec):
        made.append(name)
        federation.apply(name, sites, resources=RESOURCES, rounds=ALONE, **spec)

    yield apply
    for name in made:
        federation.hub.kubectl("delete", "fjob", name, "-n", RESEARCH, "--ignore-not-found")


def has_checked_devices(hospital):
    """Return whether the check of north's present policy has a result, and its Job is gone."""
    (stored,) = json.loads(hospital.kubectl("get", "sitepolicy", "-n", "north", "-o", "json"))["items"]
    policy = view_policy(stored)
    spec = SitePolicySpec.model_validate(policy.spec)
    seen = ObservedCheck(spec, policy.inspect, last_check(policy), (), (), has_trainer=False, now=datetime.now(UTC))
    jobs = hospital.kubectl("get", "jobs", "-n", "north", "-l", "fedward.io/component=device-check", "-o", "name")
    return not decide_check(seen).start and not jobs.strip()


def allocatable(federation):
    """Return the number of allocatable GPUs of the hospital's node."""
    (node,) = federation.hospital.plane.request("GET", "/api/v1/nodes")["items"]
    return node["status"]["allocatable"].get(GPU)


def test_a_trainer_has_its_own_gpu_and_shared_memory(federation, submit):
    before = len(federation.gpus.allocations)
    submit("with-gpu", ["north"])
    (pod,) = wait_until("a trainer", lambda: pods(federation.hospital, "north", "trainer"))
    assert pod["spec"]["containers"][0]["resources"]["limits"][GPU] == "1"
    assert any(each.get("emptyDir", {}).get("medium") == "Memory" for each in pod["spec"]["volumes"])
    assert ended(federation.wait_for_end("with-gpu")) == "Completed"
    assert len(federation.gpus.allocations) == before + 1


def test_a_job_without_gpus_trains_on_cpus_or_is_refused_as_configured(federation, submit):
    submit("on-cpu", ["south"])
    submit("refused", ["west"])
    seen = wait_until("west refuses", lambda: federation.site_of("refused", "west").get("reason"))
    assert seen == "GpuNotAllocated"
    assert ended(federation.wait_for_end("on-cpu")) == "Completed"


def test_a_failed_gpu_is_not_allocated_and_waiting_jobs_have_a_reason(federation, submit, pausing):
    wait_until("both are allocatable", lambda: allocatable(federation), is_it=lambda it: it == "2")
    before = len(federation.gpus.allocations)
    devices = []
    pause = federation.folder / "data/north/pause-1"
    pause.touch()
    try:
        submit("first", ["north"], model=pausing)
        (devices,) = wait_until("the first has its GPU", lambda: federation.gpus.allocations[before:])
        for device in devices:
            federation.gpus.set_health(device, False)
        wait_until("one is left", lambda: allocatable(federation), is_it=lambda it: it == "1")
        submit("second", ["north"], model=pausing)
        submit("third", ["north"], model=pausing)
        seen = wait_until(
            "a waiting job has a reason",
            lambda: {name: federation.site_of(name, "north").get("reason") for name in ("first", "second", "third")},
            120,
            lambda it: {"GpuUnschedulable", "WaitingForTurn"} & set(it.values()),
        )
        assert seen["first"] not in ("GpuUnschedulable", "WaitingForTurn"), "a running job continues"
    finally:
        pause.unlink()
        for device in devices:
            federation.gpus.set_health(device, True)
    for name in ("first", "second", "third"):
        assert ended(federation.wait_for_end(name)) == "Completed"
