"""A federation without an engineer: jobs share hospitals, and a program is repaired."""

from __future__ import annotations

import pytest
from hack.federation.installation import RESEARCH, ROOT, ended
from hack.kube.waiting import wait_until

from fedward_operator import naming

pytestmark = [pytest.mark.e2e, pytest.mark.thorough]

SITES = ("north", "south")
PROGRAMS = ("process/toy_program.py", "e2e/unreliable_program.py")


@pytest.fixture
def apply(federation):
    """Apply a job of three rounds with one of the programs; jobs are deleted after the test."""
    hub, applied = federation.hub, []
    files = (f"--from-file={ROOT / 'tests' / each}" for each in PROGRAMS)
    hub.kubectl("create", "configmap", "unattended", "-n", RESEARCH, *files)

    def apply_job(name, entry):
        model = {"script": {"configMap": "unattended", "entry": entry}}
        federation.apply(name, SITES, model=model, rounds={"count": 3, "deadline": "1m"})
        applied.append(name)

    yield apply_job
    hub.kubectl("delete", "fjob", *applied, "-n", RESEARCH)
    hub.kubectl("delete", "configmap", "unattended", "-n", RESEARCH)


@pytest.fixture
def manual_approval(federation):
    """Let both hospitals approve each job, and run one at a time."""

    def change(**spec):
        for site in SITES:
            federation.upgrade_site(site, *(f"--set=policy.{name}={value}" for name, value in spec.items()))

    def approve(name, site):
        wait_until("it is asked", lambda: federation.site_of(name, site).get("reason") == "ApprovalPending")
        federation.fedward(federation.hospital, "approve", naming.site_job(name, RESEARCH), "-n", site, "--yes")

    change(approval="manual", concurrency=1)
    yield approve
    change(approval="automatic", concurrency=2)


def completes(federation, name):
    status = federation.wait_for_end(name)
    assert (ended(status), status["round"]) == ("Completed", 3), status


def test_two_jobs_that_are_approved_in_opposite_order_both_complete(federation, manual_approval, apply):
    for name in ("one", "two"):
        apply(name, "toy_program.py")
    for name, site in (("one", "north"), ("two", "south"), ("two", "north"), ("one", "south")):
        manual_approval(name, site)
    for name in ("two", "one"):
        completes(federation, name)


def test_a_job_survives_a_failing_and_then_a_hanging_program(federation, apply):
    apply("unreliable", "unreliable_program.py")
    completes(federation, "unreliable")
    name, hospital = naming.site_job("unreliable", RESEARCH), federation.hospital
    assert hospital.kubectl("get", "sjob", name, "-n", "north", "-o", "jsonpath={.status.restarts}") == "1"
    log = hospital.kubectl("logs", "-n", "north", "-c", "trainer", "--tail=-1", "-l", f"{naming.LABEL_SITE_JOB}={name}")
    assert 'unreliable_program.py", line 25 in work' in log
