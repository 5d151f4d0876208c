"""What `watch`, `doctor` and the list of waiting jobs show, from the statuses that the operators write."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from tests.unit.cli.jobs import UNKNOWN, Kubectl, condition, job
from tests.unit.operator.hub.factories import aggregator, pod
from tests.unit.operator.site.conftest import NOW, plan_for, resource, site_job

from fedward_cli.cluster.approvals import pending_jobs
from fedward_cli.cluster.site_watch import follow_at_hub_or_site
from fedward_cli.cluster.waiting_jobs import describe_waiting_job
from fedward_cli.cluster.watch import of_job
from fedward_cli.terminal.view import Lines
from fedward_operator.api.turn import JobProgress, Turn
from fedward_operator.conditions import find, show_time
from fedward_operator.diagnosis import diagnose
from fedward_operator.site.admission import Admitted, Pending
from fedward_operator.site.decide import ObservedSiteJob, decide
from fedward_operator.site.status import build_status
from fedward_protocol.reasons import Reason, describe

UNSIGNED = Pending("ApprovalPending", "someone at the hospital has to approve the job")
ADMITTED = Admitted(volume=None, image="trainer")


def stored(verdict, turn, before=None, trainer=None, pods=(), **changes):
    spec = site_job(plan_for(study={"title": "Gliomas", "contact": "ada@example.org"}), **changes)
    seen = ObservedSiteJob(spec, 1, before or {}, verdict, True, trainer, pods, None, None, NOW, turn=turn)
    created = show_time(datetime.now(UTC) - timedelta(days=4))
    found = resource("brain-1234", spec, annotations=turn.annotations, creationTimestamp=created)
    return found | {"kind": "SiteJob", "status": build_status(seen, decide(seen), "d" * 64, None)}


def watched(found):
    return next(follow_at_hub_or_site("brain", "fedward", print, Kubectl(federatedjobs=UNKNOWN, sitejobs=[found])))


def shown(progress):
    lines = []
    Lines(lines.append).show(progress)
    return "\n".join(lines)


@pytest.mark.parametrize("fact", ["research/brain", "Gliomas", "ada@example.org", "4 days"])
def test_a_waiting_job_is_listed_with_title_contact_and_age(fact):
    (request,) = pending_jobs("fedward", Kubectl(sitejobs=[stored(UNSIGNED, Turn())]))
    assert fact in describe_waiting_job(request)


@pytest.mark.parametrize(("ended", "suspend"), [(True, False), (True, True), (False, True)])
def test_nobody_is_asked_to_approve_a_job_that_is_paused_or_has_ended(ended, suspend):
    found = stored(UNSIGNED, Turn(ended=ended), suspend=suspend)
    assert pending_jobs("fedward", Kubectl(sitejobs=[found])) == []
    assert diagnose([found]) == []
    assert watched(found).outcome == ("Stopped" if ended else None)


@pytest.mark.parametrize("ended", [False, True])
def test_a_failed_trainer_gets_the_retry_command_until_the_job_has_ended(ended):
    before = {"attempt": 1, "conditions": [condition("Failed", "True", "TrainingFailed")]}
    found = stored(ADMITTED, Turn(ended=ended), before)
    command = "kubectl annotate sjob brain-1234 -n fedward fedward.io/retry="
    assert (command in diagnose([found])[0].command) != ended
    assert (command in shown(watched(found))) != ended


def test_a_hospital_sees_that_its_trainer_waits_for_the_gpu():
    turn = Turn(progress=JobProgress(round=7, rounds=30, time=show_time(NOW), waits_for_gpu=True))
    found = stored(ADMITTED, turn, trainer=aggregator(), pods=(replace(pod(), ready=True),))

    running = find(found["status"]["conditions"], "Running")
    assert (found["status"]["state"], running["reason"]) == ("Training", "GpuBusy")
    assert describe(Reason.GPU_BUSY) in shown(watched(found))


def test_a_hospital_sees_the_round_and_the_expected_end():
    end = NOW + timedelta(hours=5)
    progress = JobProgress(round=7, rounds=30, time=show_time(NOW), expected_end=show_time(end))
    text = shown(watched(stored(ADMITTED, Turn(progress=progress))))
    assert "round 7/30" in text
    assert f"{end.astimezone():%Y-%m-%d %H:%M}" in text


@pytest.mark.parametrize(
    "warning",
    [
        condition("SettingsChecked", "False", "SettingsDoubtful", "too few test patients"),
        condition("DatasetsValid", "True", "WarningsFound", "north: LabelMapEmpty 9"),
    ],
)
def test_the_hubs_warnings_are_shown_before_anybody_approves(warning):
    waiting = condition("Running", "True", "WaitingForAdmission", "0 of 2 sites have admitted the job")
    text = shown(of_job(job(waiting, warning, state="WaitingForAdmission")))
    assert warning["message"] in text
    assert text.count("of 2 sites") == 1


def test_the_code_of_a_data_warning_is_explained():
    warned = job(condition("DatasetsValid", "True", "WarningsFound", "north: LabelMapEmpty 9, Invented 1"))
    warned["status"]["dataWarnings"] = [{"code": code, "sites": ["north"]} for code in ("LabelMapEmpty", "Invented")]
    text = " ".join(shown(of_job(warned)).split())
    assert "a mask contains only background" in text
    assert "Invented 1" in text


def test_a_hospital_sees_a_shortage_of_disk_before_it_approves():
    found = stored(UNSIGNED, Turn())
    found["status"]["disk"] = {"shortage": "the scans need 60 GiB"}
    assert shown(watched(found)).count("60 GiB") == 1
