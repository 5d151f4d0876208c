"""`fedward review` and `fedward audit` at a hospital, with a stand-in for kubectl that runs the gateway's programs."""

import base64
import json
import sys
from datetime import UTC, datetime

import pytest
from hack import forks
from tests.unit.node.gateway.budgets.charges import charge, charge_reported
from tests.unit.operator.site.conftest import VOLUME, plan_for, policy, resource, site_job

from fedward_cli.cluster.trainer_states import after_decline
from fedward_cli.study.audit_summary import describe_site_event
from fedward_node.gateway.audit_log.audit import AuditLog
from fedward_node.gateway.budgets.accounting import Cost
from fedward_node.gateway.budgets.ledger import Ledger
from fedward_node.gateway.integrity.policies import Policies
from fedward_node.gateway.storage.cohort_store import CohortStore
from fedward_node.gateway.storage.erasure import PendingRecords
from fedward_operator import naming
from fedward_protocol.datasets.cohort import Cohort, CohortRecord, Member, key_id, pseudonym
from fedward_protocol.plan import JobIdentity, Model, Script

pytestmark = pytest.mark.extended

KUBECTL = """
import os, sys
from pathlib import Path

here = Path(sys.argv[0]).parent
if sys.argv[1] == "exec":
    command = sys.argv[sys.argv.index("--") + 2 :]
    moved = [each.replace("/audit", f"{here}/audit").replace("/state", f"{here}/state") for each in command]
    os.execv(sys.executable, [*PYTHON, *moved[1:]] if moved[0] == "-m" else [sys.executable, *moved])
if sys.argv[1] == "delete":
    (here / "deleted").write_text(" ".join(sys.argv[2:]))
elif "--ignore-not-found" not in sys.argv or sys.argv[2] == "secret":
    print((here / sys.argv[2]).read_text())
"""
KEY = b"k" * 32
IN_THE_POD = ("fedward_node.gateway.records",)


@pytest.fixture
def pod(tmp_path, monkeypatch, share):
    """Return the folder that stands for the cluster and for the gateway's volumes."""
    folder = tmp_path / "pod"
    (folder / "state").mkdir(parents=True)
    share(IN_THE_POD)
    (folder / "kubectl").write_text(f"#!{sys.executable} -IS\nPYTHON = {forks.python(IN_THE_POD)}{KUBECTL}")
    (folder / "kubectl").chmod(0o755)
    monkeypatch.setenv("PATH", str(folder))
    answer(folder, "pods", {"metadata": {"name": "gateway"}, "status": {"phase": "Running"}})
    answer(folder, "persistentvolumeclaims")
    (folder / "secret").write_text(json.dumps({"data": {"cohort-key": base64.b64encode(KEY).decode()}}))
    return folder


def answer(pod, kind, *items):
    (pod / kind).write_text(json.dumps({"items": items}))


def test_a_review_has_the_hospitals_patients_and_its_remaining_budget(pod, command):
    job = site_job(plan_for(model=Model(script=Script(files={"train.py": "raise SystemExit"}))))
    answer(pod, "sitejobs.fedward.io", resource("brain-0123abcd", job))
    inspected = {"name": "brats", "basis": "0" * 32, "complete": 118, "patients": 96}
    rules = resource("north", policy(privacy={"budget": {"epsilon": 8}})) | {"status": {"datasets": [inspected]}}
    answer(pod, "sitepolicies.fedward.io", rules)
    charge(Ledger(pod / "state/ledger.db"), "brats", "earlier", Cost(pure=3.0), None)
    shown = " ".join(command("review", "brain", "-n", "fedward").out.split())
    assert "118 usable cases of 96 patients" in shown
    assert "5 of your budget of 8 is left" in shown


def review_under_budgets(pod, command):
    job = site_job(plan_for(model=Model(script=Script(files={"train.py": "raise SystemExit"}))))
    answer(pod, "sitejobs.fedward.io", resource("brain-0123abcd", job))
    budgets = {"budget": {"epsilon": 8}, "patientBudget": {"epsilon": 4}}
    answer(pod, "sitepolicies.fedward.io", resource("north", policy(privacy=budgets)))
    return " ".join(command("review", "brain", "-n", "fedward").out.split())


@pytest.mark.parametrize("is_ready", [True, False])
def test_empty_records_count_only_if_the_gateway_is_ready(pod, command, is_ready):
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_ready)}]}
    answer(pod, "pods", {"metadata": {"name": "gateway"}, "status": status})

    shown = review_under_budgets(pod, command)

    assert ("8 of your budget of 8 is left; 4 of your patients' budget of 4 is left" in shown) is is_ready
    assert ("what is left of it is not known" in shown) is not is_ready
    for text in (shown, command("audit", "patient", "P1", code=1).out):
        assert ("records may be incomplete" in text) is not is_ready


def test_a_review_shows_no_fresh_budget_for_a_dataset_that_may_be_a_renamed_one(pod, command):
    charge(Ledger(pod / "state/ledger.db"), "old", "earlier", Cost(pure=3.0), None)
    policies = Policies(pod / "state")
    for name in ("old", "brats"):
        policies.record({"policies": [{"spec": {"datasets": [{"name": name}]}}]}, lambda *_: None)

    shown = review_under_budgets(pod, command)

    assert "your budget is 8, and what is left of it is not known" in shown
    policies.settle("old", "brats")
    assert "5 of your budget of 8 is left" in review_under_budgets(pod, command)


def test_a_review_counts_what_a_dataset_of_the_same_patients_has_spent(pod, command):
    job = site_job(plan_for(model=Model(script=Script(files={"train.py": "raise SystemExit"}))))
    answer(pod, "sitejobs.fedward.io", resource("brain-0123abcd", job))
    datasets = [{"name": "all", "volume": VOLUME}, {"name": "brats", "volume": VOLUME, "samePatientsAs": "all"}]
    budgets = {"budget": {"epsilon": 8}, "patientBudget": {"epsilon": 4}}
    answer(pod, "sitepolicies.fedward.io", resource("north", policy(datasets=datasets, privacy=budgets)))
    ledger = Ledger(pod / "state/ledger.db")
    charge(ledger, "brats", "earlier", Cost(pure=3.0), None)
    charge(ledger, "all", "other", Cost(pure=4.0), None)
    charge_reported(ledger, "all", ("other", 1, "a"), 0, 0, None)
    shown = " ".join(command("review", "brain", "-n", "fedward").out.split())
    assert "1 of your budget of 8 is left; 0 of your patients' budget of 4 is left; jobs on all spend" in shown


def test_a_name_that_two_groups_use_needs_its_namespace(pod, command):
    other = site_job(job={"namespace": "other", "name": "brain", "uid": "9876543210"})
    answer(pod, "sitejobs.fedward.io", resource("brain-1", site_job()), resource("brain-2", other))
    assert "other/brain, research/brain" in command("decline", "brain", code=2).err


def test_the_log_is_copied_from_the_gateway(pod, command, tmp_path):
    with AuditLog(pod / "audit", {"site": "north"}) as log:
        log.append("statistics", {"dataset": "brats", "shared": {"cases": 20}})
    assert f"intact, 2 records, head {log.head}" in command("audit", "export", "--out", tmp_path / "out").out


def test_a_patient_is_found_by_any_of_their_cases(pod, command):
    store = CohortStore(pod / "state")
    job = JobIdentity(name="liver", namespace="research", uid="uid-00001")
    store.write_record(CohortRecord(job=job, dataset="ct", fixed_at=datetime(2026, 3, 4, tzinfo=UTC)))
    members = tuple(Member(pseudonym(KEY, case), pseudonym(KEY, "P1"), "test") for case in ("P1_a", "P1_b"))
    store.write_cohort(job.uid, Cohort(key_id(KEY), members))
    for name in ("p1 ", "images/P1_b.png"):
        assert "research/liver on ct, from 2026-03-04: 2 cases for test" in command("audit", "patient", name).out


@pytest.mark.parametrize(
    ("has_ended", "part", "kind", "is_deleted"),
    [
        (True, "unused", "Job", True),
        (False, "training", "Job", False),
        (False, "training", "PersistentVolumeClaim", True),
    ],
)
def test_an_erasure_deletes_an_ended_or_paused_jobs_volume_and_fails_while_a_trainer_runs(
    pod, command, has_ended, part, kind, is_deleted
):
    store, job = CohortStore(pod / "state"), plan_for().job
    store.write_record(CohortRecord(job=job, dataset="ct", fixed_at=datetime(2026, 3, 4, tzinfo=UTC)))
    member = Member(pseudonym(KEY, "P1_a"), pseudonym(KEY, "P1"), part, label="a" * 16)
    store.write_cohort(job.uid, Cohort(key_id(KEY), (member,)))
    status = {"conditions": [{"type": "Completed", "status": str(has_ended)}]}
    answer(pod, "sitejobs.fedward.io", resource("brain-1", site_job()) | {"status": status})
    answer(
        pod,
        "jobs.batch,persistentvolumeclaims",
        {"kind": kind, "metadata": {"labels": {"fedward.io/site-job": "brain-1"}}},
    )
    (pod / "whoami").write_text(json.dumps({"status": {"userInfo": {"username": "ann"}}}))

    command("audit", "patient", "P1", "--erase", code=0 if is_deleted else 1)

    assert ((pod / "deleted").exists(), store.cohort(job.uid).members[0].label) == (is_deleted, "")


def test_a_site_that_has_to_upgrade_can_still_erase_a_patient(pod, command):
    store, job = CohortStore(pod / "state"), plan_for().job
    store.write_record(CohortRecord(job=job, dataset="ct", fixed_at=datetime(2026, 3, 4, tzinfo=UTC)))
    member = Member(pseudonym(KEY, "P1_a"), pseudonym(KEY, "P1"), "training", label="a" * 16)
    store.write_cohort(job.uid, Cohort(key_id(KEY), (member,)))
    owner = {"namespace": "fedward", "name": "upgrade-this-site", "uid": f"{naming.VERSION_NOTICE}0123"}
    notice = site_job(job=owner, plan="north runs 0.10, and the hub needs 0.12 or 0.13; upgrade north", dataset="none")
    ended = {"status": {"conditions": [{"type": "Completed", "status": "True"}]}}
    answer(pod, "sitejobs.fedward.io", resource("upgrade-this-site", notice), resource("brain-1", site_job()) | ended)
    answer(pod, "jobs.batch,persistentvolumeclaims", {"metadata": {"labels": {"fedward.io/site-job": "brain-1"}}})
    (pod / "whoami").write_text(json.dumps({"status": {"userInfo": {"username": "ann"}}}))

    command("audit", "patient", "P1", "--erase")

    assert store.cohort(job.uid).members[0].label == ""
    assert "fedward.io/site-job=brain-1" in (pod / "deleted").read_text()


@pytest.mark.parametrize(("local", "said"), [((), "Delete the patient's files"), (("head.*",), "fedward decline")])
def test_a_paused_job_without_a_cohort_keeps_its_volume_only_for_local_layers(pod, command, local, said):
    job = site_job(plan_for(model=Model(script=Script(files={"train.py": ""}), local=local)))
    answer(pod, "sitejobs.fedward.io", resource("brain-1", job))
    claim = {"kind": "PersistentVolumeClaim", "metadata": {"labels": {"fedward.io/site-job": "brain-1"}}}
    answer(pod, "jobs.batch,persistentvolumeclaims", claim)
    (pod / "whoami").write_text(json.dumps({"status": {"userInfo": {"username": "ann"}}}))

    shown = command("audit", "patient", "P1", "--erase", "--only=brats", code=1 if local else 0).out

    assert (pod / "deleted").exists() != bool(local)
    assert "is paused" in shown
    assert said in shown


@pytest.mark.parametrize("has_cohort", [False, True])
def test_naming_the_data_set_deletes_a_volume_unless_its_cohort_lacks_the_patient(pod, command, has_cohort):
    if has_cohort:
        store, job = CohortStore(pod / "state"), plan_for().job
        store.write_record(CohortRecord(job=job, dataset="brats", fixed_at=datetime(2026, 3, 4, tzinfo=UTC)))
        other = Member(pseudonym(KEY, "P2_a"), pseudonym(KEY, "P2"), "training")
        store.write_cohort(job.uid, Cohort(key_id(KEY), (other,)))
    status = {"conditions": [{"type": "Completed", "status": "True"}]}
    answer(pod, "sitejobs.fedward.io", resource("brain-1", site_job()) | {"status": status})
    answer(pod, "jobs.batch,persistentvolumeclaims", {"metadata": {"labels": {"fedward.io/site-job": "brain-1"}}})
    (pod / "whoami").write_text(json.dumps({"status": {"userInfo": {"username": "ann"}}}))

    command("audit", "patient", "P1", "--erase", "--only=brats", code=2 if has_cohort else 0)

    assert (pod / "deleted").exists() != has_cohort


def test_an_inspections_record_is_erased_also_for_a_patient_whom_no_job_has_used(pod, command):
    answer(pod, "sitejobs.fedward.io")
    answer(pod, "jobs.batch,persistentvolumeclaims")
    claims = ({"metadata": {"labels": {"fedward.io/dataset": name}}} for name in ("brats", "liver"))
    answer(pod, "persistentvolumeclaims", *claims)
    (pod / "whoami").write_text(json.dumps({"status": {"userInfo": {"username": "ann"}}}))
    assert command("audit", "patient", "P1", code=1).out.count("held: perhaps thumbnails") == 2
    assert not (pod / "deleted").exists()

    shown = command("audit", "patient", "P1", "--erase", "--only=brats", code=1).out  # the name may be misspelt

    assert "fedward.io/component=inspection,fedward.io/dataset=brats" in (pod / "deleted").read_text()
    assert "Nothing was erased" not in shown
    assert "~/.cache/fedward/checked" in shown
    logged = []
    PendingRecords(pod / "state").flush(lambda event, facts: logged.append(describe_site_event(event, facts)))
    assert logged == ["The thumbnails and measurements of brats were erased by ann. Cause: request."]


def test_deleting_the_volume_of_a_job_without_a_cohort_does_not_make_a_misspelt_name_succeed(pod, command):
    store = CohortStore(pod / "state")
    job = JobIdentity(name="earlier", namespace="research", uid="uid-00001")
    store.write_record(CohortRecord(job=job, dataset="brats", fixed_at=datetime(2026, 3, 4, tzinfo=UTC)))
    member = Member(pseudonym(KEY, "P01_a"), pseudonym(KEY, "P01"), "training", label="a" * 16)
    store.write_cohort(job.uid, Cohort(key_id(KEY), (member,)))
    status = {"conditions": [{"type": "Completed", "status": "True"}]}
    answer(pod, "sitejobs.fedward.io", resource("brain-1", site_job()) | {"status": status})
    answer(pod, "jobs.batch,persistentvolumeclaims", {"metadata": {"labels": {"fedward.io/site-job": "brain-1"}}})
    (pod / "whoami").write_text(json.dumps({"status": {"userInfo": {"username": "ann"}}}))

    assert "misspelt" in command("audit", "patient", "P1", "--erase", "--only=brats", code=1).out
    command("audit", "patient", "P01", "--erase", "--only=brats")


@pytest.mark.parametrize(("verdict", "said"), [("PolicyAllows", "also deletes"), ("Declined", "site-job=brain-1")])
def test_a_second_decline_does_not_claim_to_delete_the_volume(verdict, said):
    status = {"conditions": [{"type": "Admitted", "reason": verdict}]}
    assert said in after_decline(resource("brain-1", site_job()) | {"status": status})


def test_a_namesake_in_another_data_set_is_not_erased(pod, command):
    store = CohortStore(pod / "state")
    member = Member(pseudonym(KEY, "P1_a"), pseudonym(KEY, "P1"), "training", label="a" * 16)
    for dataset in ("liver", "brain"):
        job = JobIdentity(name=dataset, namespace="research", uid=f"uid-{dataset}")
        store.write_record(CohortRecord(job=job, dataset=dataset, fixed_at=datetime(2026, 3, 4, tzinfo=UTC)))
        store.write_cohort(job.uid, Cohort(key_id(KEY), (member,)))
    answer(pod, "sitejobs.fedward.io")
    answer(pod, "jobs.batch,persistentvolumeclaims")
    (pod / "whoami").write_text(json.dumps({"status": {"userInfo": {"username": "ann"}}}))

    assert "brain, liver" in command("audit", "patient", "P1", "--erase", code=2).err
    command("audit", "patient", "p1", "--erase", "--only=liver")

    assert [store.cohort(job).members[0].label for job in ("uid-liver", "uid-brain")] == ["", member.label]


def test_a_name_of_two_patients_erases_neither(pod, command):
    store, job = CohortStore(pod / "state"), plan_for().job
    store.write_record(CohortRecord(job=job, dataset="ct", fixed_at=datetime(2026, 3, 4, tzinfo=UTC)))
    members = (Member(pseudonym(KEY, f"{name}_a"), pseudonym(KEY, name), "test", "a" * 16) for name in ("07", "007"))
    cohort = Cohort(key_id(KEY), tuple(members))
    store.write_cohort(job.uid, cohort)

    assert "several patients" in command("audit", "patient", "7", "--erase", code=2).err
    assert store.cohort(job.uid) == cohort
