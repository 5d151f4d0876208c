"""One run whose data change: a patient opts out in round 2, and patients are added before it is continued."""

import csv
import shutil
import subprocess
import sys
from collections import Counter

import numpy as np
import pytest
from hack.kube.waiting import wait_until
from tests.process import cohort_program
from tests.process.cohort_program import add_patients
from tests.process.in_process import fedward
from tests.process.patient_traces import ANY_PATIENT, LEAVING, files_naming, training_patients

from fedward_cli.folders.run import Folder
from fedward_cli.privacy.account import account_of
from fedward_cli.records import read_result
from fedward_cli.study.leaving import what_leaves
from fedward_node.gateway.audit_log.audit import read_records
from fedward_protocol.tensors import read_tensors

pytestmark = [pytest.mark.process, pytest.mark.extended, pytest.mark.usefixtures("dataset_server")]

FEDWARD = (sys.executable, "-m", "fedward_cli.main")
STAYS_OR_NAMES_THE_JOB = {"token", "job", "job_uid", "attempt", "dataset", "plan", "aggregator", "round", "model"}
CHOSEN_BY_THE_GATEWAY = {"split", "nbytes", "nbytes_in", "filters", "meaningful", "terms"}


@pytest.fixture(scope="module")
def study(tmp_path_factory):
    """Return the run's folder, and its plan and audit records before it was continued."""
    root = tmp_path_factory.mktemp("study")
    folder = Folder(root / "out")
    add_patients(root / "north", range(20))
    (root / "north/pause").touch()
    command = ("run", cohort_program.__file__, f"--site=north={root}/north", "--test-fraction=0.2", f"--out={root}/out")
    with subprocess.Popen([*FEDWARD, *command, "--rounds=3"], stdout=subprocess.DEVNULL) as run:
        try:
            wait_until("round 2 trains", lambda: "PAUSED" in folder.tail("trainer-north") or run.poll() is not None)
            (root / "north/opt-out.txt").write_text(f"patient-{LEAVING}\n")
        finally:
            (root / "north/pause").unlink()
    assert run.returncode == 0
    first = folder.read_plan(), list(read_records(folder.audit("north")))
    add_patients(root / "north", range(20, 60))
    shutil.rmtree(folder.trainer("north") / "cohort")  # as with a lost pod, only the gateway has it
    fedward(*command, "--rounds=4")
    return folder, *first


def test_the_cohort_stays_and_an_opt_out_counts_from_the_next_round(study):
    folder, *_ = study
    assert training_patients(20) - training_patients(60)  # these would be scored without a cohort
    expected = np.zeros(cohort_program.MOST_PATIENTS)
    expected[sorted(training_patients(20))] = 4
    expected[LEAVING] = 2
    assert read_tensors(folder.model)["trained"].tolist() == expected.tolist()
    result = read_result(folder.out)
    assert {(each.split, each.value, each.cases) for each in result.scores} == {("validation", 0, 4), ("test", 0, 4)}
    assert "40 new cases wait for the next job" in [each.detail for each in result.problems]
    assert {"cases.csv", cohort_program.PREPARED} <= {path.name for path in files_naming(folder.run, ANY_PATIENT)}
    assert not files_naming(folder.gateway("north"), ANY_PATIENT)


def test_the_review_lists_all_that_the_audit_log_shows_leaving(study):
    _, plan, records = study
    logged = Counter(
        fact
        for record in records
        if record["event"] in ("attend", "update", "evaluation")
        for fact, value in record["facts"].items()
        if value is not None and fact not in STAYS_OR_NAMES_THE_JOB | CHOSEN_BY_THE_GATEWAY
    )
    listed = list(what_leaves(account_of(plan, "north", None)))
    in_other_jobs = {"histograms", "reason", "traits", "validation_revision"}
    assert {fact for each in listed for fact in each.facts} - in_other_jobs == set(logged)
    for fact in ("digest", "samples", "loss", "metrics", "moments"):
        assert sum(each.most for each in listed if fact in each.facts) == logged[fact]


def test_the_hospital_can_ask_which_jobs_used_a_patient(study):
    out = study[0].out
    ask = ("audit", "patient", f"--from={out}")
    assert "1 case for training; has opted out since" in fedward(*ask, f"patient-{LEAVING}")
    assert "this name is unknown" in fedward(*ask, "patient-59", code=1)


def test_the_export_summarises_the_run(study, tmp_path):
    log = study[0].audit("north")
    assert "intact" in fedward("audit", "export", f"--from={log}", f"--out={tmp_path}/audit")
    rows = list(csv.DictReader((tmp_path / "audit/releases.csv").read_text("utf-8-sig").splitlines()))
    assert sum(int(row["updates"]) for row in rows) == 4
    page = (tmp_path / "audit/summary.html").read_text()
    assert "11 for training, 4 for validation, 4 for test; 1 opted out; 40 new cases not used" in page
    assert "patient-" not in page
