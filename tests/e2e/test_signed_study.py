"""One hospital declines a job; another adds patients, loses its pod and takes a patient out while the job runs."""

import json
import shutil

import numpy as np
import pytest
from hack.federation.installation import RESEARCH, ended, pods, volume
from hack.kube.waiting import wait_until
from tests.process import cohort_program
from tests.process.cohort_program import add_patients
from tests.process.patient_traces import ANY_PATIENT, files_naming, training_patients

from fedward_cli.records import read_result
from fedward_node.gateway.audit_log.audit import read_records
from fedward_operator import naming
from fedward_protocol.tensors import read_tensors

pytestmark = [pytest.mark.e2e, pytest.mark.thorough]

PHANTOM_PATIENT = "BraTS-GLI-"
"""The name of each patient of the dataset brats begins like this."""
PATIENTS = 25
LEAVING = min(training_patients(PATIENTS))


@pytest.fixture
def data(federation):
    """The hospitals' folders, each with five validation and five test patients. South approves jobs by hand."""
    folder = federation.folder / "data"
    for number, site in enumerate(federation.sites):
        add_patients(folder / site, range(100 * number, 100 * number + PATIENTS))
    (folder / "north/pause").touch()
    set_approval(federation, "manual")
    yield folder
    federation.hub.kubectl(
        "delete", "fjob/cohort-program", "cm/cohort-program-code", "-n", RESEARCH, "--ignore-not-found"
    )
    set_approval(federation, "automatic")
    for site in federation.sites:
        shutil.rmtree(folder / site / "patients")
    for name in ("pause", "opt-out.txt"):
        (folder / "north" / name).unlink(missing_ok=True)


def set_approval(federation, approval):
    patch = json.dumps({"spec": {"approval": approval}})
    federation.hospital.kubectl("patch", "spol", "south", "-n", "south", "--type=merge", "-p", patch)


def submit(federation, data, file):
    options = [f"--site={site}={data / site}" for site in federation.sites]
    options += ["--rounds=4", "--test-fraction=0.2", "--set=data.dataset=brats"]
    options += ["--set=rounds.quorum=2", "--set=rounds.grace=1s", "--set=study.title=Who was trained on"]
    options += ["--set=rounds.deadline=30s"]
    federation.fedward(federation.hub, "run", cohort_program.__file__, *options, f"--save={file}")
    federation.hub.kubectl("apply", "-n", RESEARCH, "-f", str(file))


def test_a_job_completes_without_scoring_a_trained_patient(federation, data, tmp_path):
    name, hospital = "cohort-program", federation.hospital
    submit(federation, data, tmp_path / "job.yaml")
    wait_until("south is asked", lambda: federation.site_of(name, "south").get("reason") == "ApprovalPending")
    review = federation.fedward(hospital, "review", name, "-n", "south", "--html", str(tmp_path / "review.html"))
    assert "Who was trained on" in review
    federation.fedward(hospital, "decline", name, "-n", "south", "--reason", "no ethics vote yet")
    wait_until("the reason", lambda: "no ethics vote yet" in federation.site_of(name, "south").get("message", ""))

    def wait_for_pause(other_than=None):
        def paused():
            found = [each["metadata"]["name"] for each in pods(hospital, "north", "trainer") if is_running(each)]
            return [
                pod for pod in found if pod != other_than and "PAUSED" in hospital.kubectl("logs", pod, "-n", "north")
            ]

        return wait_until("north trains round 2", paused)[0]

    lost = wait_for_pause()
    add_patients(data / "north", range(PATIENTS, PATIENTS + 40))
    hospital.kubectl("delete", "pod", lost, "-n", "north")
    wait_for_pause(other_than=lost)
    (data / "north/opt-out.txt").write_text(f"patient-{LEAVING}\n")
    (data / "north/pause").unlink()
    status = federation.wait_for_end(name)
    assert ended(status) == "Completed", status

    out = tmp_path / "out"
    federation.fedward(federation.hub, "report", name, "-n", RESEARCH, "--out", str(out))
    trained = read_tensors(out / "model.safetensors")["trained"][:100]
    assert set(np.flatnonzero(trained)) == training_patients(PATIENTS)
    assert trained[LEAVING] == pytest.approx(1)  # two rounds, as one of two equal sites
    totals = {(each.split, each.value, each.cases) for each in read_result(out).scores if not each.site}
    assert totals == {("validation", 0, 10), ("test", 0, 10)}

    used = federation.fedward(hospital, "audit", "patient", f"patient-{LEAVING}", "-n", "north")
    assert f"{RESEARCH}/{name} on brats" in used
    for site in ("north", "south"):
        federation.fedward(hospital, "audit", "export", "-n", site, "--out", str(tmp_path / site))
    assert "1 opted out; 40 new cases not used" in (tmp_path / "north/summary.html").read_text()
    at_south = [each["event"] for each in read_records(tmp_path / "south") if name in each["facts"].get("job", "")]
    assert at_south == ["declined"]
    end_study_at_north(federation, name)


def end_study_at_north(federation, name):
    """Decline the completed job, and erase one of its patients at the gateway."""
    hospital = federation.hospital
    site_job = naming.site_job(name, RESEARCH)
    claims = (naming.state(site_job), "fedward-gateway-state", "fedward-gateway-audit")
    trainer, gateway, log = (volume(hospital, "north", claim) for claim in claims)
    named = {path.name for path in files_naming(trainer, ANY_PATIENT)}
    assert {"cases.csv", cohort_program.PREPARED} <= named

    ask = ("audit", "patient", f"patient-{max(training_patients(PATIENTS))}", "-n", "north", "--only=brats")
    assert f"held: the trainer's volume and log of {RESEARCH}/{name}" in federation.fedward(hospital, *ask)

    decline_at_north(federation, name, trainer)
    assert files_naming(gateway, ANY_PATIENT) + files_naming(log, ANY_PATIENT) == []

    assert "erased: fingerprints" in federation.fedward(hospital, *ask, "--erase")
    assert "No copy of their name" in federation.fedward(hospital, *ask)

    def causes():
        erasures = [each["facts"] for each in read_records(log) if each["event"] == "erased"]
        return {each["cause"] for each in erasures if each["job"] == f"{RESEARCH}/{name}"}

    wait_until("the erasures are recorded", causes, is_it=lambda found: found == {"opt-out", "decline", "request"})


@pytest.fixture
def segmentation(federation):
    """The name of a built-in job at north that does not complete, since that too would delete its prepared scans."""
    federation.apply("declined", ["north"], rounds={"count": 200, "quorum": 1, "minSites": 1})
    yield "declined"
    federation.hub.kubectl("delete", "fjob", "declined", "-n", RESEARCH)


def test_declining_a_running_job_leaves_no_prepared_scan_and_no_name(federation, segmentation):
    hospital, site_job = federation.hospital, naming.site_job(segmentation, RESEARCH)
    status = federation.wait_for_round(segmentation, 1)
    assert not ended(status), status
    trainer = volume(hospital, "north", naming.state(site_job))
    wait_until("a validation names its patients", lambda: files_naming(trainer / "scores", PHANTOM_PATIENT))
    assert list(trainer.glob("cases/*.case")), "the prepared scans are on the volume"
    others = [volume(hospital, "north", claim) for claim in ("fedward-gateway-state", "fedward-gateway-audit")]
    others.append(volume(federation.hub, RESEARCH, f"{segmentation}-aggregator"))

    decline_at_north(federation, segmentation, trainer)

    for folder in others:
        assert [*folder.rglob("*.case"), *files_naming(folder, PHANTOM_PATIENT)] == []
    for component in ("gateway", "site-operator"):
        (pod,) = pods(hospital, "north", component)
        assert PHANTOM_PATIENT not in hospital.kubectl("logs", pod["metadata"]["name"], "-n", "north")
    assert PHANTOM_PATIENT not in hospital.kubectl("get", "sjob,spol,events", "-n", "north", "-o", "json")


def decline_at_north(federation, name, trainer):
    """Decline a job, and wait until its pods are gone, and also `trainer`, the folder of its volume."""
    hospital, site_job = federation.hospital, naming.site_job(name, RESEARCH)
    federation.fedward(hospital, "decline", name, "-n", "north")
    left = ("get", "pvc,jobs,pods", "-n", "north", "-l", f"{naming.LABEL_SITE_JOB}={site_job}", "-o", "name")
    wait_until("the trainer's objects are deleted", lambda: hospital.kubectl(*left).split(), is_it=lambda it: not it)
    wait_until("its volume is deleted", lambda: not trainer.exists())


def is_running(pod):
    return pod["status"]["phase"] == "Running" and "deletionTimestamp" not in pod["metadata"]
