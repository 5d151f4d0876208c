"""A federation without an engineer: jobs share hospitals, a program is repaired, and the hub is restored."""

from __future__ import annotations

import pytest
from hack.federation.installation import RESEARCH, ROOT, ended
from hack.kube.waiting import wait_until

from fedward_operator import naming

pytestmark = [pytest.mark.e2e, pytest.mark.thorough, pytest.mark.usefixtures("plain_folders")]

SITES = ("north", "south")
PROGRAMS = ("process/toy_program.py", "process/pausing_program.py", "e2e/unreliable_program.py")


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
            values = (f"--set=policy.{name}={value}" for name, value in spec.items())
            federation.upgrade_site(site, *values, "--force-conflicts")  # an earlier test has patched the policy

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


def test_a_hub_that_is_lost_during_a_job_is_restored_and_makes_the_same_model(
    federation, manual_approval, apply, tmp_path
):
    hub, pause = federation.hub, federation.folder / "data/north/pause-2"

    def start(name):
        apply(name, "pausing_program.py")
        for site in SITES:
            manual_approval(name, site)

    start("undisturbed")
    completes(federation, "undisturbed")
    pause.touch()
    start("interrupted")
    federation.wait_for_round("interrupted", 2)
    disks = hub.kubectl("get", "pvc", "-n", RESEARCH, "-o", "jsonpath={.items[*].spec.volumeName}").split()
    backup, values = tmp_path / "hub.json", tmp_path / "values.yaml"
    backup.write_text(federation.fedward(hub, "dump"))
    values.write_text(hub.command("helm", "get", "values", "fedward", "-n", "fedward", "-o", "yaml"))

    # Only the disks survive, and the definitions, which a site in the hub's cluster uses.
    hub.command("helm", "uninstall", "fedward", "-n", "fedward", "--wait")
    hub.kubectl("delete", "namespace", "fedward")
    hub.kubectl("delete", "fsite", "--all")
    hub.kubectl("delete", "pv", *disks, "--wait=false")  # first, or the provisioner would erase them once released
    hub.kubectl("delete", "namespace", RESEARCH, *map(naming.site_namespace, federation.sites))
    hub.kubectl("delete", "pv", *disks, "--ignore-not-found")
    pause.unlink()

    federation.install_hub("-f", str(values))
    scale = ("scale", "deployment/fedward-hub-operator", "-n", "fedward")
    hub.kubectl(*scale, "--replicas=0")
    operators = ("get", "pod", "-n", "fedward", "-l", "fedward.io/component=hub-operator", "-o", "name")
    wait_until("the operator has stopped", lambda: not hub.kubectl(*operators))
    hub.kubectl("apply", "--server-side", "--force-conflicts", "-f", str(backup))
    hub.kubectl(*scale, "--replicas=1")
    for site in federation.sites:
        federation.upgrade_site(site, "-f", str(federation.invite(site)))
    federation.wait_until_connected()

    completes(federation, "interrupted")
    assert [federation.status(name)["attempt"] for name in ("undisturbed", "interrupted")] == [1, 2]
    for name in ("undisturbed", "interrupted"):
        federation.fedward(hub, "report", name, "-n", RESEARCH, "--out", str(tmp_path / name))
    assert len({(tmp_path / name / "model.safetensors").read_bytes() for name in ("undisturbed", "interrupted")}) == 1
