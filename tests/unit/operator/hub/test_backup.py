"""What a FederatedJob keeps through a backup."""

import pytest
from tests.unit.operator.hub.factories import KEY, UID, SimulatedJob, aggregator, pod, progress, site_job, site_jobs

from fedward_operator import naming
from fedward_operator.conditions import find
from fedward_operator.hub.backup import job_uid, read_record, record_of, restored_status
from fedward_operator.hub.observed import PlanNotes

SPEC = {"rounds": {"count": 5}, "suspend": False}


def restored(status, name=KEY[1], spec=SPEC):
    original = {"metadata": {"namespace": KEY[0], "name": KEY[1], "uid": UID}, "spec": SPEC, "status": status}
    annotations = {naming.RECORD: record_of(original, UID)}
    return {"metadata": {"namespace": KEY[0], "name": name, "uid": "new", "annotations": annotations}, "spec": spec}


@pytest.mark.parametrize(
    ("changes", "uid"),
    [
        ({}, UID),
        ({"spec": SPEC | {"suspend": True}}, UID),
        ({"spec": {"rounds": {"count": 6}}}, "new"),
        ({"name": "copy"}, "new"),
    ],
)
def test_a_restored_job_is_the_same_job_and_an_edited_copy_is_another(changes, uid):
    assert job_uid(restored(SimulatedJob().started().status, **changes)) == uid


def trained():
    reported = progress(metrics={"dice": 0.7, "hd95": 3.0})
    reported.latest.round, reported.latest.digest = 1, bytes(32)
    return SimulatedJob().started().after(60, aggregator=aggregator(), site_jobs=site_jobs(), progress=reported)


def test_a_finished_job_keeps_its_outcome_score_and_model():
    job = trained().after(60, aggregator=aggregator(complete=True))
    before = job.status
    job.status = restored_status(read_record(restored(before)))
    job.after(3600)
    for name in ("state", "score", "model", "completionTime", "progress", "attempt"):
        assert job.status[name] == before[name]


def test_a_finished_job_keeps_its_warnings():
    reported = progress()
    reported.sites[0].label_check.reason, reported.sites[0].label_check.message = "MasksMirrored", "Mirrored."
    reported.sites[0].update_verdicts.add(reason="UpdateRefused", statement="Left out.")
    notes = PlanNotes(5, (), None, "the positive class is guessed")
    job = trained().after(60, aggregator=aggregator(), site_jobs=site_jobs(), progress=reported, new_notes=notes)
    before = job.after(60, aggregator=aggregator(complete=True)).status
    job.status = restored_status(read_record(restored(before)))
    job.after(3600)
    for kind in ("SettingsChecked", "LabelsDoubtful", "UpdatesDoubtful"):
        assert find(job.status["conditions"], kind)["message"] == find(before["conditions"], kind)["message"]


def test_a_job_on_an_empty_volume_says_so():
    job = trained()
    job.status = restored_status(read_record(restored(job.status)))
    job.after(60, aggregator=aggregator(2), pods=[pod(attempt=2)], progress=progress("Waiting", 0, attempt=2))
    assert job.condition("Running") == ("False", "VolumeMissing")


@pytest.mark.parametrize(("answered", "attempt"), [(1, 2), (2, 2), (4, 5), (1_000_000, 2)])
def test_a_job_that_was_resumed_after_its_backup_continues_after_the_attempt_of_its_sites(answered, attempt):
    job = trained()
    parts = site_jobs(site_job("north", 2, answered, "Training"), attempt=2)
    assert job.after(1, aggregator=aggregator(), site_jobs=parts).status["attempt"] == 1, "only after a restore"
    job.status = restored_status(read_record(restored(job.status)))
    for _ in range(2):
        assert job.after(1, site_jobs=parts).status["attempt"] == attempt


def test_a_job_whose_journal_is_of_a_later_attempt_than_its_backup_tries_the_next_one():
    job = trained()
    job.status = restored_status(read_record(restored(job.status)))
    ended = {"exitCode": 3, "message": "OldAttempt: this is attempt 2, and the job has been at attempt 3"}
    refused = pod("Failed", 2, containerStatuses=[{"state": {"terminated": ended}}])
    job.after(60, aggregator=aggregator(2, failed=("PodFailurePolicy", "")), pods=[refused])
    assert (job.status["attempt"], job.condition("Failed")) == (3, ("False", "NotFailed"))
