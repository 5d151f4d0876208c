"""Logging a finished job to MLflow: what the tracker's pod may do, and the condition `Tracked`."""

import json
from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import pytest
from tests.unit.operator.hub.factories import NOON, UID, SimulatedJob, aggregator, observed, site_job, spec

from fedward_operator.api.job import Tracking
from fedward_operator.hub import tracking
from fedward_operator.hub.cache import HubCaches
from fedward_operator.hub.children import Owner
from fedward_operator.hub.decide import decide
from fedward_operator.hub.observed import Tracker
from fedward_operator.hub.settings import HubSettings
from fedward_operator.pods import Problem

OWNER = Owner("research", "glioma", UID)
SETTINGS = HubSettings("fed.example", "hub.example:443", "aggregator:1", "trainer:1", tracker_image="tracker:1")
MLFLOW = {"mlflow": {"uri": "https://mlflow.example.org", "experiment": "$(HOME)", "secretName": "ours"}}
WANTED = spec(tracking=MLFLOW)
ENDED = {"state": "Completed", "attempt": 2}


def test_only_the_container_without_credentials_sees_the_volume_with_single_updates():
    pod = tracking.tracker_job(OWNER, WANTED, ENDED, SETTINGS)["spec"]["template"]["spec"]
    (collect,), (log,) = pod["initContainers"], pod["containers"]

    assert {mount["name"] for mount in collect["volumeMounts"]} == {"plan", "state", "run", "tmp"}
    assert {mount["name"] for mount in log["volumeMounts"]} == {"mlflow", "run", "tmp"}
    (secret,) = (volume["secret"] for volume in pod["volumes"] if "secret" in volume)
    assert {each["key"] for each in secret["items"]} == {
        "MLFLOW_TRACKING_USERNAME",
        "MLFLOW_TRACKING_PASSWORD",
        "MLFLOW_TRACKING_TOKEN",
        "ca.crt",
    }


def test_variables_in_a_jobs_fields_are_escaped():
    (collect,) = tracking.tracker_job(OWNER, WANTED, ENDED, SETTINGS)["spec"]["template"]["spec"]["initContainers"]
    status = collect["args"][collect["args"].index("--status") + 1]

    assert "$$(HOME)" in status
    assert json.loads(status.replace("$$", "$")) == ENDED | {"tracking": MLFLOW}


@pytest.mark.parametrize("name", ["", "Ours", "our secret", "-ours", "a" * 254])
def test_a_secret_with_an_impossible_name_is_refused_with_the_job(name):
    with pytest.raises(ValueError, match="secretName"):
        Tracking.model_validate({"mlflow": {"uri": "http://mlflow", "secretName": name}})


JOB = replace(aggregator(), name="glioma-tracker")
LOGGED = Tracker(True, replace(JOB, complete=True))
RUNNING = {"spec": WANTED, "aggregator": aggregator(), "site_jobs": {"east": site_job("east")}}
DONE = {"spec": WANTED, "aggregator": aggregator(complete=True)}


@pytest.mark.parametrize(
    ("facts", "tracker", "condition", "message"),
    [
        (RUNNING, Tracker(), ("False", "HubDoesNotTrack"), "tracking.enabled"),
        (RUNNING, Tracker(True), ("Unknown", "JobNotFinished"), "when the job ends"),
        (DONE, Tracker(True, refused=Problem("QuotaExceeded", "no more")), ("False", "QuotaExceeded"), "no more"),
        (DONE, Tracker(True), ("Unknown", "Logging"), "mlflow.example.org"),
        (DONE, Tracker(True, JOB), ("Unknown", "Logging"), "kubectl logs -n research job/glioma-tracker"),
        (DONE, LOGGED, ("True", "Logged"), "the whole run"),
        (
            DONE,
            Tracker(True, replace(JOB, failed=("DeadlineExceeded", "late"))),
            ("False", "NotLogged"),
            "fedward track",
        ),
    ],
)
def test_the_condition_shows_the_state_of_logging(facts, tracker, condition, message):
    job = SimulatedJob().after(**facts, tracker=tracker)

    assert job.condition("Tracked") == condition
    (found,) = [each for each in job.status["conditions"] if each["type"] == "Tracked"]
    assert message in found["message"]


def test_a_logged_job_stays_logged_when_its_tracker_is_deleted():
    job = SimulatedJob().after(**DONE, tracker=LOGGED)
    assert job.after(10, **DONE, tracker=Tracker(True)).condition("Tracked") == ("True", "Logged")


@pytest.mark.parametrize(
    ("tracker", "hours", "expired"),
    [
        (Tracker(True, JOB), 24, False),
        (Tracker(True, JOB), 26, True),
        (LOGGED, 1, True),
        (Tracker(), 1, True),
    ],
)
def test_a_job_whose_time_to_live_is_over_stays_until_it_is_logged_but_not_forever(tracker, hours, expired):
    facts = {**DONE, "spec": spec(tracking=MLFLOW, ttlSecondsAfterFinished=0)}
    job = SimulatedJob().after(**facts, tracker=tracker)
    decision = decide(observed(job.status, NOON + timedelta(hours=hours), **facts, tracker=tracker))

    assert decision.expired is expired
    assert expired or decision.again_s


async def test_the_tracker_receives_the_warnings_that_only_the_status_has():
    applied = {}

    async def apply(kind, manifest, force):
        applied[kind.name] = manifest

    warnings = [{"type": "DatasetsValid", "status": "True"}, {"type": "SettingsChecked", "status": "False"}]
    status = SimulatedJob().after(**DONE, tracker=Tracker(True)).status
    decision = decide(observed(status, NOON, **DONE, tracker=Tracker(True)))
    job = {"status": status | {"conditions": [*status["conditions"], *warnings]}}
    caches = HubCaches(lambda _: None, lambda _: None, lambda _: None, lambda: NOON)
    reconciler = tracking.TrackerReconciler(SimpleNamespace(apply=apply), caches, replace(SETTINGS, tracker_image="t"))

    await reconciler.reconcile(OWNER, job, WANTED, decision)

    (collect,) = applied["Job"]["spec"]["template"]["spec"]["initContainers"]
    assert json.loads(collect["args"][-1])["conditions"] == warnings
