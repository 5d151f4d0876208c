"""The status and the Events of a FederatedJob."""

import math
from dataclasses import replace
from datetime import timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.operator.hub.factories import (
    REFUSED,
    RUNNING,
    SITES,
    SimulatedJob,
    aggregator,
    condition_of,
    connected,
    pod,
    progress,
    site_job,
    site_jobs,
    spec,
    states,
)

from fedward_operator.api.job import FederatedJobStatus
from fedward_operator.conditions import find
from fedward_operator.hub.decide import decide
from fedward_operator.hub.observed import Stage
from fedward_operator.hub.status import build_status
from fedward_operator.pods import Problem
from fedward_protocol.wire import federation_pb2 as pb

NO_GPU = site_job("east", state="GpuUnschedulable", reason="GpuUnschedulable", message="2 Insufficient amd.com/gpu")


def test_a_job_with_tracking_on_a_hub_without_it_has_a_condition_and_an_event():
    tracked = spec(tracking={"mlflow": {"uri": "https://mlflow.example.org"}})
    job = SimulatedJob().after(spec=tracked).after(10, spec=tracked)

    assert job.condition("Tracked") == ("False", "HubDoesNotTrack")
    assert job.events.count(("Tracked", "HubDoesNotTrack")) == 1
    assert not any(each["type"] == "Tracked" for each in SimulatedJob().after().status["conditions"])


@pytest.mark.parametrize(
    ("evaluation", "warns"),
    [
        ({"metric": "val/gap"}, True),
        ({"metric": "val/gap", "direction": "maximize"}, False),
        *(({"metric": name}, False) for name in ("distance", "kappa", "neg_mse", "dice")),
    ],
)
def test_a_job_is_asked_for_the_direction_of_an_unknown_metric(evaluation, warns):
    job = SimulatedJob().started().after(10, **RUNNING | {"spec": spec(evaluation=evaluation)})
    assert ("evaluation.direction" in find(job.status["conditions"], "Running")["message"]) == warns


def test_a_running_job_shows_its_progress():
    job = SimulatedJob().started().after(10, **RUNNING | {"progress": progress("Evaluating", 3, metrics={"dice": 0.8})})

    assert job.condition("Running") == ("True", "Evaluating")
    assert job.condition("QuorumMet") == ("True", "EnoughSites")
    assert job.condition("Completed") == ("False", "NotFinished")
    assert job.condition("Failed") == ("False", "NotFailed")
    assert job.condition("Suspended") == ("False", "NotSuspended")
    assert (job.status["round"], job.status["rounds"], job.status["progress"]) == (3, 5, "3/5")
    assert (job.status["participation"], job.status["state"]) == ("3/3", "Evaluating")
    assert job.status["metrics"] == {"dice": 0.8}
    assert job.status["sites"][0] == {
        "name": "east",
        "state": "Training",
        "message": "",
        "round": 3,
        "samples": 70,
        "metrics": {"dice": 0.8},
    }


def test_a_job_that_waits_for_training_programs_names_their_sites():
    job = SimulatedJob().after(10, **RUNNING | {"progress": progress("Waiting", 0, east="Absent", south="Absent")})
    message = next(each["message"] for each in job.status["conditions"] if each["type"] == "Running")
    assert message == "waiting for east, south to start and read the data"


def test_a_job_that_inherits_its_targets_has_the_score_of_a_classifier():
    job = SimulatedJob().started()
    job.status["choices"] = [{"field": "data.targets", "value": "[]", "reason": "as in model.initial"}]
    measured = {"progress": progress("Evaluating", 3, metrics={"auc": 0.8, "log_loss": 0.4})}
    assert job.after(10, **RUNNING | measured).status["score"] == 0.8


def test_the_score_uses_the_jobs_metric():
    metric = {"spec": spec(evaluation={"metric": "accuracy"})}
    measured = {"progress": progress("Evaluating", 3, metrics={"dice": 0.8, "accuracy": 0.9})}
    assert SimulatedJob().started().after(10, **RUNNING | measured).status["score"] == 0.8
    assert SimulatedJob().started().after(10, **RUNNING | measured | metric).status["score"] == 0.9
    assert "score" not in SimulatedJob().started().after(10, **RUNNING | metric).status


@pytest.mark.parametrize("evaluated", [None, 0, 2])
def test_the_score_has_the_round_of_its_model_also_after_the_end(evaluated):
    observed = progress("Training", 3, metrics={"dice": 0.8})
    observed.MergeFrom(pb.JobStatus(evaluated_round=evaluated))
    job = SimulatedJob().started().after(10, **RUNNING | {"progress": observed})
    ended = job.after(10, **RUNNING | {"progress": None, "aggregator": aggregator(complete=True)})
    assert job.status.get("evaluatedRound") == ended.status.get("evaluatedRound") == evaluated


@pytest.mark.parametrize(("rounds", "evaluated", "score"), [(5, 0, None), (5, 1, 0.1), (0, 0, 0.1)])
def test_the_untrained_model_has_no_score_unless_the_job_only_evaluates(rounds, evaluated, score):
    observed = progress("Training", 1, metrics={"dice": 0.1})
    observed.evaluated_round = evaluated
    status = SimulatedJob().after(10, **RUNNING | {"progress": observed, "spec": spec(rounds={"count": rounds})}).status
    assert (status.get("score"), status["metrics"]) == (score, {"dice": 0.1})


@pytest.mark.parametrize(("direction", "warns"), [("maximize", True), ("minimize", False)])
def test_a_direction_that_contradicts_the_metric_has_a_warning(direction, warns):
    metric = {"spec": spec(evaluation={"metric": "hd95", "direction": direction})}
    status = SimulatedJob().started().after(10, **RUNNING | metric).status
    assert ("set evaluation.direction to minimize" in str(status["conditions"])) == warns


def test_a_score_that_is_a_mean_of_aucs_is_explained():
    metric = {"spec": spec(evaluation={"metric": "auc"})}
    for marker in ({}, {"auc_mean_of_sites": 0.7}):
        measured = {"progress": progress("Evaluating", 3, metrics={"auc": 0.7} | marker)}
        status = SimulatedJob().started().after(10, **RUNNING | measured | metric).status
        assert status["score"] == status["metrics"]["auc"] == 0.7
        assert ("not the pooled AUC" in str(status["conditions"])) == bool(marker)


@pytest.mark.parametrize("is_sample", [True, False])
def test_a_score_of_samples_is_explained(is_sample):
    measured = {"progress": progress("Evaluating", 3, metrics={"dice": 0.7})}
    measured["progress"].is_sample = is_sample
    status = SimulatedJob().started().after(10, **RUNNING | measured).status
    assert ("from a sample" in str(status["conditions"])) == is_sample


def test_a_job_that_ended_early_shows_its_last_round_and_the_reason():
    early = "training ended after round 3 of 5: dice did not improve in the last 2 evaluations"
    observed = {"progress": progress("Evaluating", 3, ended_early=early)}
    job = SimulatedJob().started().after(10, **RUNNING | observed)
    ended = job.after(10, **RUNNING | observed | {"aggregator": aggregator(complete=True)})
    for later in (ended, ended.after(600, site_jobs=site_jobs())):
        conditions = {each["type"]: each["message"] for each in later.status["conditions"]}
        assert (later.status["progress"], conditions["Completed"]) == ("3/5", early)


def test_the_status_names_the_sites_of_the_model_and_those_that_it_lacks():
    ended = progress("Completed", 5)
    ended.best.CopyFrom(pb.ModelRef(round=4, digest=bytes([4]) * 32))
    ended.best_sites.CopyFrom(pb.ModelSites(trained=["north"], missing={"south": 1, "west": 0}))
    model = SimulatedJob().started().after(10, **RUNNING | {"progress": ended}).status["model"]
    assert (model["sites"], model["missingSites"]) == (["north"], ["south", "west"])
    assert model["absentSites"] == ["west"]


def test_the_best_model_takes_precedence_over_the_latest_and_stays_in_the_status():
    ended = progress("Completed", 5)
    ended.latest.CopyFrom(pb.ModelRef(round=5, digest=bytes([5]) * 32))
    job = SimulatedJob().started().after(10, **RUNNING | {"progress": ended})
    assert job.status["model"] == {"round": 5, "sha256": "05" * 32}

    ended.best.CopyFrom(pb.ModelRef(round=4, digest=bytes([4]) * 32))
    job.after(10, **RUNNING | {"progress": ended})
    assert job.after(10, aggregator=aggregator(complete=True)).status["model"] == {"round": 4, "sha256": "04" * 32}


BACKOFF = site_job("east", state="Failed", reason="BackoffLimitExceeded")
OFFLINE = {"site_jobs": site_jobs(site_job("east", answered=0)), "connected": connected("east")}
ABSENT = {"progress": progress(east="Absent")}
PROBLEMS = {
    "refused by its policy": (ABSENT | {"site_jobs": site_jobs(REFUSED)}, "Refused", "DatasetUnknown", "no brats here"),
    "no heartbeats": (ABSENT | OFFLINE, "Offline", "SiteOffline", "heartbeats"),
    "its trainer failed": ({"site_jobs": site_jobs(BACKOFF)}, "Failed", "BackoffLimitExceeded", "BackoffLimitExceeded"),
    "lost by the aggregator": ({"progress": progress(east="Lost")}, "Lost", "SiteLost", "east: Lost"),
    "no GPU": (ABSENT | {"site_jobs": site_jobs(NO_GPU)}, "GpuUnschedulable", "GpuUnschedulable", "amd.com/gpu"),
}


@pytest.mark.parametrize(("facts", "state", "reason", "message"), PROBLEMS.values(), ids=PROBLEMS)
def test_a_site_with_a_problem_degrades_the_job_but_does_not_stop_it(facts, state, reason, message):
    job = SimulatedJob().started().after(10, **RUNNING | facts)

    assert states(job.status) == {"east": state, "north": "Training", "south": "Training"}
    assert job.condition("Degraded") == ("True", reason)
    assert message in next(each for each in job.status["conditions"] if each["type"] == "Degraded")["message"]
    assert job.condition("Running")[0] == "True"
    assert job.condition("QuorumMet") == ("True", "EnoughSites")
    assert job.status["participation"] == "2/3"

    job.after(10, **RUNNING)
    assert job.condition("Degraded") == ("False", "AsExpected")


def test_a_site_with_a_connected_trainer_is_not_offline():
    job = SimulatedJob().started().after(10, **RUNNING | {"connected": connected("east")})

    assert states(job.status)["east"] == "Training"
    assert job.condition("Degraded") == ("False", "AsExpected")


def site_of(job, name):
    site = next(each for each in job.status["sites"] if each["name"] == name)
    return site["state"], site.get("reason"), site["message"]


def test_a_revoked_site_is_shown_before_and_after_the_aggregator_confirms_it():
    facts = {**RUNNING, "revoked": frozenset({"east"}), "connected": connected("east")}

    job = SimulatedJob().started().after(1, **facts)
    message = "the site was revoked; the aggregator has not confirmed it yet"
    assert site_of(job, "east") == ("Failed", "SiteRevoked", message)
    assert job.status["participation"] == "2/3"

    job.after(1, **{**facts, "progress": progress(east="Failed")})
    assert site_of(job, "east") == ("Failed", "SiteRevoked", "the site was revoked")
    assert job.condition("Degraded") == ("True", "SiteRevoked")
    assert job.condition("Running") == ("True", "Training")

    job.after(1, **{**RUNNING, "progress": progress(east="Failed")})
    assert site_of(job, "east")[:2] == ("Failed", "SiteRevoked"), "a readmitted site stays out until it has joined"


def test_a_readmitted_site_starts_one_attempt_although_the_old_aggregator_still_answers():
    job = SimulatedJob().started()
    began, joined = job.now, job.now + timedelta(seconds=60)
    facts = {**RUNNING, "members": {"east": int(joined.timestamp())}, "progress": progress(east="Failed")}

    job.after(60, **facts | {"aggregator": replace(aggregator(1), created=began.isoformat())})
    assert job.status["attempt"] == 2
    job.after(1, **facts | {"aggregator": replace(aggregator(2), created=joined.isoformat()), "pods": []})
    assert job.status["attempt"] == 2


def test_a_job_that_failed_by_revocations_keeps_the_revoked_sites():
    observed = progress(east="Failed", north="Failed", failure=("QuorumLost", "1 of 3 sites are left"))
    ended = {**RUNNING, "aggregator": aggregator(failed=("PodFailurePolicy", "exit code 3")), "progress": observed}
    job = SimulatedJob().started().after(1, **ended)
    job.after(1, site_jobs=site_jobs(), revoked=frozenset({"east", "north", "south"}))
    assert job.condition("Failed") == ("True", "QuorumLost")
    assert [site_of(job, name)[1] for name in SITES] == ["SiteRevoked", "SiteRevoked", None]


def test_a_job_without_a_running_aggregator_is_degraded():
    job = SimulatedJob().started()
    evicted = pod("Failed", reason="Evicted", message="The node was low on resource: memory.")
    job.after(10, **RUNNING | {"pods": [evicted]})

    assert job.condition("Running") == ("False", "Evicted")
    assert job.condition("Degraded") == ("True", "Evicted")
    assert job.condition("Failed") == ("False", "NotFailed")
    assert job.status["state"] == "Evicted"


def test_a_suspended_job_has_no_participants():
    job = SimulatedJob().started().after(10, spec=spec(suspend=True), site_jobs=site_jobs(state="Suspended"))

    assert job.condition("Suspended") == ("True", "Suspended")
    assert job.condition("Running") == ("False", "Suspended")
    assert job.condition("Degraded") == ("False", "NotRunning")
    assert (job.status["participation"], job.status["round"], job.status["state"]) == ("0/3", 2, "Suspended")
    assert "startTime" not in job.status


def test_a_resumed_job_starts_its_next_attempt():
    job = SimulatedJob().started().after(10, spec=spec(suspend=True)).after(50)

    assert job.status["attempt"] == 2
    assert job.status["startTime"] == "2026-03-01T12:02:00Z"
    assert job.condition("Running") == ("True", "Starting")
    assert job.condition("Suspended") == ("False", "NotSuspended")


def test_progress_of_the_previous_attempt_is_ignored():
    job = SimulatedJob().started().after(10, spec=spec(suspend=True), progress=progress())
    job.after(10, site_jobs=site_jobs(attempt=2, state="Pending"), progress=progress(attempt=1))

    assert job.status["attempt"] == 2
    assert job.condition("Running") == ("True", "Starting")
    assert set(states(job.status).values()) == {"Pending"}


QUORUM_LOST = {
    "aggregator": aggregator(failed=("PodFailurePolicy", "exit code 3")),
    "progress": progress("Failed", failure=("QuorumLost", "east (TrainingFailed)")),
}


@pytest.mark.parametrize(
    ("facts", "reason"),
    [
        (QUORUM_LOST, "QuorumLost"),
        ({"aggregator": aggregator(failed=("BackoffLimitExceeded", "reached"))}, "BackoffLimitExceeded"),
        ({"spec": spec(activeDeadlineSeconds=100)}, "DeadlineExceeded"),
    ],
)
def test_a_failed_job_keeps_its_reason_after_its_aggregator_is_deleted(facts, reason):
    job = SimulatedJob().started().after(100, **RUNNING | facts)
    for _ in range(2):
        assert job.condition("Failed") == ("True", reason)
        assert job.condition("Completed") == ("False", "NotFinished")
        assert job.condition("Running") == ("False", "Failed")
        assert job.condition("Degraded") == ("False", "NotRunning")
        assert job.status["completionTime"] == "2026-03-01T12:02:40Z"
        job.after(1000, progress=None, pods=[])

    assert ("Running", "Failed") in job.events


def test_without_a_last_report_the_sites_keep_their_previous_state():
    job = SimulatedJob().started().after(10, **RUNNING | {"progress": progress(east="Lost")})
    job.after(10, aggregator=aggregator(failed=("BackoffLimitExceeded", "reached")), progress=None)

    assert states(job.status) == {"east": "Lost", "north": "Training", "south": "Training"}
    assert job.status["sites"][0]["samples"] == 70


def test_the_status_of_a_job_with_many_sites_and_long_messages_is_valid():
    many = tuple(f"hospital-{n}" for n in range(256))
    trouble = {name: replace(REFUSED, site=name, message="x" * 2048) for name in many}
    job = SimulatedJob().after(sites=many, connected=dict.fromkeys(many, True), site_jobs=trouble)

    FederatedJobStatus.model_validate(job.status)
    assert job.condition("Degraded") == ("True", "DatasetUnknown")


def running(state="Training", **facts):
    return RUNNING | {"progress": progress(state, **facts)}


def test_each_step_until_the_first_round_has_an_event():
    job = SimulatedJob().after(connected=connected(*SITES[:2]))
    job.after(10, aggregator=aggregator(), site_jobs=site_jobs())
    job.after(10, **running("Waiting", round_=0))
    job.after(10, **running(round_=1))
    assert [event for event in job.events if event[0] == "Running"] == [
        ("Running", reason) for reason in ("WaitingForSites", "Starting", "WaitingForQuorum", "Training")
    ]


def test_rounds_have_no_events_but_the_final_evaluation_has_one():
    job = SimulatedJob().started()
    job.events.clear()
    for number in range(2, 6):
        job.after(10, **running(round_=number))
        job.after(10, **running("Aggregating", round_=number))
    assert job.events == []
    job.after(10, **running("Evaluating", round_=5))
    job.after(10, aggregator=aggregator(complete=True))
    assert job.events == [("Running", "Evaluating"), ("Running", "Completed")]


def test_each_loss_of_a_site_is_an_event():
    job = SimulatedJob().started()
    job.events.clear()
    for lost in ({"east": "Lost"}, {"east": "Lost"}, {"east": "Lost", "north": "Lost"}, {}, {"east": "Lost"}):
        job.after(10, **running(**lost))
    assert job.events == [("Degraded", "SiteLost")] * 3


SITE_JOB_STATES = st.sampled_from(["Pending", "Refused", "Training", "Failed", "Completed", "Suspended"])
SITE_STATES = st.sampled_from(["Absent", "Attending", "Training", "Submitted", "Lost", "Failed"])
UNSCHEDULABLE = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
PODS = st.sampled_from(
    [[], [pod()], [pod("Failed", reason="Evicted")], [pod("Pending", conditions=[UNSCHEDULABLE])]],
)


@st.composite
def progresses(draw, attempt):
    failure = draw(st.sampled_from([None, None, ("QuorumLost", "text")]))
    state = draw(st.sampled_from(["Waiting", "Training", "Aggregating", "Evaluating", "Completed", "Failed"]))
    sites = {site: draw(SITE_STATES) for site in SITES}
    return progress(state, draw(st.integers(0, 5)), attempt, failure=failure, metrics={"dice": 0.5}, **sites)


@st.composite
def facts(draw, recorded):
    """Any observed state of a job whose status has this attempt."""
    attempt = max(recorded, 1)
    found = {
        "spec": spec(
            suspend=draw(st.booleans()),
            activeDeadlineSeconds=draw(st.sampled_from([None, None, 30, 300])),
            ttlSecondsAfterFinished=draw(st.sampled_from([None, 30])),
        ),
        "generation": draw(st.integers(1, 3)),
        "connected": {site: draw(st.booleans()) for site in SITES},
        "site_jobs": {
            site: site_job(site, attempt, draw(st.integers(0, attempt)), draw(SITE_JOB_STATES), message="so")
            for site in SITES
            if draw(st.booleans())
        },
        "pods": draw(PODS),
        "not_created": draw(st.sampled_from([None, "exceeded quota"])),
        "refused": draw(st.sampled_from([None, None, Problem("SiteNamespaceMissing", "x" * 9000)])),
    }
    if recorded == 0 and draw(st.booleans()):
        return found | {"sites": None, "unplanned": draw(st.sampled_from([None, Problem("SpecInvalid", "text")]))}
    if draw(st.booleans()):
        ending = draw(st.sampled_from(["runs", "runs", "complete", "failed", "failed without a reason"]))
        failed = {"failed": ("BackoffLimitExceeded", "text"), "failed without a reason": ("", "")}.get(ending)
        found["aggregator"] = aggregator(attempt, ending == "complete", failed)
        found["progress"] = draw(st.none() | progresses(attempt))
    return found


@given(st.data())
def test_a_finished_job_never_changes_its_outcome_and_attempts_never_decrease(data):
    job, ended, attempt = SimulatedJob(), None, 0
    for _ in range(data.draw(st.integers(1, 12))):
        job.after(data.draw(st.integers(0, 60)), **data.draw(facts(job.status.get("attempt", 0))))
        true = [kind for kind in ("Completed", "Failed") if condition_of(job.status, kind)[0] == "True"]

        assert len(true) <= 1
        if ended is not None:
            assert true == [ended[0]]
            assert job.status["completionTime"] == ended[1]
        elif true:
            ended = true[0], job.status["completionTime"]
        assert attempt <= job.status["attempt"] <= attempt + 1
        attempt = job.status["attempt"]
        assert job.decision.stage in (Stage.COMPLETED, Stage.FAILED) or ended is None


@given(st.data())
def test_the_status_is_stable_without_changes(data):
    job = SimulatedJob()
    for _ in range(data.draw(st.integers(1, 6))):
        job.after(data.draw(st.integers(0, 60)), **data.draw(facts(job.status.get("attempt", 0))))
        digest = job.status.get("planDigest")

        seen = replace(job.seen, status=job.status)
        again = build_status(seen, decide(seen), digest)
        assert again == job.status

        later = replace(seen, now=seen.now + timedelta(seconds=0.4))
        assert build_status(later, job.decision, digest) == job.status


def test_means_that_overflow_and_empty_metrics_are_omitted():
    job = SimulatedJob().started()
    job.after(10, **running(metrics={"dice": 0.8, "loss": math.inf}))
    assert job.status["metrics"] == job.status["sites"][0]["metrics"] == {"dice": 0.8}
    job.after(10, **running(metrics={}))
    assert "metrics" not in job.status
    assert not [site for site in job.status["sites"] if "metrics" in site]


@pytest.mark.parametrize(
    ("code", "condition"),
    [
        ("MasksMirrored", ("True", "LabelsDisagree")),
        ("NoCommonFault", ("False", "NoCommonFault")),
        ("ModelTooWeak", ("Unknown", "LabelsNotJudged")),
        ("", ("Unknown", "LabelsNotJudged")),
    ],
)
def test_the_labels_count_as_sound_only_if_every_site_was_judged_and_that_outlasts_the_aggregator(code, condition):
    reported = progress()
    for site in reported.sites:
        site.label_check.reason = code if site.name == "north" else "NoCommonFault"
    job = SimulatedJob().started().after(10, **RUNNING | {"progress": reported})

    assert job.condition("LabelsDoubtful") == condition
    assert job.after(10, **RUNNING | {"progress": None}).condition("LabelsDoubtful") == condition


def test_a_site_with_unusual_updates_is_named_also_after_the_aggregator_has_gone():
    reported = progress()
    job = SimulatedJob().started().after(10, **RUNNING | {"progress": reported})
    assert find(job.status["conditions"], "UpdatesDoubtful") is None

    reported.sites[0].update_verdicts.add(reason="UpdateRefused", statement="Left out.", remedy="Ask.")
    for seen in (reported, None):
        job = job.after(10, **RUNNING | {"progress": seen})
        assert job.condition("UpdatesDoubtful") == ("True", "UnusualUpdates")
        assert (
            find(job.status["conditions"], "UpdatesDoubtful")["message"] == f"{reported.sites[0].name}: Left out. Ask."
        )
