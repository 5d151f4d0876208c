"""Metrics of the job and its host."""

from __future__ import annotations

import shutil
import subprocess
from datetime import UTC, datetime

import pytest
from tests.unit.server.metrics.simulated_job import SimulatedJob, update_arrived

from fedward_protocol.reasons import Reason
from fedward_protocol.scores.estimates.means import summarise
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events
from fedward_server.messages import job_status


def test_exactly_one_state_is_set():
    job = SimulatedJob().start()
    states = {sample.labels["state"]: sample.value for sample in job.families()["fedward_aggregator_state"].samples}
    assert states == {
        "Waiting": 0, "Training": 1, "Aggregating": 0, "Evaluating": 0, "Completed": 0, "Failed": 0,
    }  # fmt: skip


def test_only_an_open_round_has_a_deadline():
    job = SimulatedJob(rounds=1).start()
    assert job.sample("round_deadline_timestamp_seconds") == job.now + 100
    job.submit("east")
    assert (job.sample("updates_arrived"), job.sample("quorum")) == (1, 1)
    job.close()
    job.record(events.JobCompleted, missing=())
    assert job.sample("round_deadline_timestamp_seconds") is None
    assert job.sample("state", state="Completed") == 1


def test_the_federations_mean_is_weighted_by_cases_and_needs_a_closed_round():
    job = SimulatedJob().start()
    job.submit("east", {"dice": (3.0, 10)})
    assert job.sample("metric", metric="dice") is None
    job.submit("north", {"dice": (27.0, 30)})
    job.close()
    assert job.sample("metric", metric="dice") == pytest.approx(30 / 40)
    job.submit("east", {"dice": (0.0, 10)})
    assert job.sample("metric", metric="dice") == pytest.approx(30 / 40)
    status = job_status(job.state, job.connections, job.now)
    assert (status.metrics, status.sites[0].metrics["dice"].sum) == ({"dice": pytest.approx(30 / 40)}, 3.0)
    for scored in (status, status.sites[0]):
        assert scored.HasField("evaluated_round")
        assert scored.evaluated_round == status.latest.round - 1


def test_the_best_score_uses_the_jobs_metric_and_never_gets_worse():
    job = SimulatedJob(metric="val.accuracy").start()
    job.submit("east", {"dice": (9.0, 10)})
    job.close()
    assert job.families()["fedward_aggregator_best_score"].samples == []
    for correct in (7.0, 4.0):
        job.submit("east", {"dice": (9.0, 10), "val.accuracy": (correct, 10)})
        job.close()
    assert job.sample("metric", metric="val.accuracy") == pytest.approx(0.4)
    assert job.sample("best_score", metric="val.accuracy") == pytest.approx(0.7)
    assert len(job.families()["fedward_aggregator_best_score"].samples) == 1


@pytest.mark.parametrize(("marked", "name"), [((), "Dice"), ((1, 0), "mixed Dice")])
def test_the_dice_of_a_job_with_healthy_patients_is_named_mixed(marked, name):
    job = SimulatedJob(sites=("east",), regions={"tumour": ("tumour",)}).start()
    sums = {"dice_present": summarise([0.8, 1.0]), "false_alarms": summarise(marked)}
    summaries = Summaries(presence={name: each for name, each in sums.items() if each.cases}).message()
    update = update_arrived("east", {"dice": events.Mean(sum=1.8, count=2 + sum(marked))}, at=job.now)
    report = update.report.model_copy(update={"summaries": summaries.SerializeToString()})
    job.take(update.model_copy(update={"report": report}))
    job.close()

    assert job.sample("site_metric", site="east", metric="dice_present") == pytest.approx(0.9)
    assert job.sample("metric", metric="false_alarms") == (0.5 if marked else None)
    assert job.sample("metric_direction", metric="dice_present") == 1
    assert job.sample("metric_name", metric="dice", name=name) == 1


def test_each_known_metric_has_its_own_direction():
    job = SimulatedJob(sites=("east",), metric="kappa").start()
    names = ("kappa", "accuracy", "log_loss", "hd95_et", "volume")
    job.submit("east", dict.fromkeys(names, (5.0, 10)))
    job.close()
    assert [job.sample("metric_direction", metric=name) for name in names] == [1, 1, -1, -1, None]


def test_rounds_and_their_stages_are_timed():
    job = SimulatedJob().start()
    opened = job.now
    job.submit("east", submit_seconds=4.0)
    job.submit("north", submit_seconds=6.0)
    job.close()
    assert job.sample("round_duration_seconds_sum") == job.now - opened
    assert job.sample("stage_duration_seconds_sum", stage="submit") == 10
    assert job.sample("stage_duration_seconds_sum", stage="wait") == 1
    assert job.sample("stage_duration_seconds_sum", stage="aggregate") == 0.25
    assert job.sample("stage_duration_seconds_count", stage="filter") == 0


@pytest.mark.parametrize("invalid", [float("nan"), float("inf"), -1.0, 1e308, 62.0])
def test_an_impossible_duration_is_left_out(invalid):
    job = SimulatedJob().start()
    job.submit("east", train_seconds=invalid)
    job.submit("north", train_seconds=30.0)
    job.close()
    assert job.sample("stage_duration_seconds_sum", stage="train") == 30
    assert job.sample("site_stage_seconds", site="east", stage="train") is None


def test_a_restarted_aggregator_exports_the_same_metrics():
    job = SimulatedJob().start()
    job.submit("east", {"dice": (3.0, 10)})
    job.submit("north", {"dice": (27.0, 30)})
    job.close()
    job.submit("north")
    before = job.page()
    job.restart()
    for site in job.plan.sites:
        job.connections.connect(site, job.now)
    seen = ("last_seen", "attaches")
    kept = [line for line in before.splitlines() if not any(word in line for word in seen)]
    assert [line for line in job.page().splitlines() if not any(word in line for word in seen)] == kept


def test_an_attempts_restart_counts_a_closed_round_once():
    job = SimulatedJob().start()
    job.submit("east")
    job.record(events.RoundClosed, round=1, counted={"east": bytes(32)}, missing=("north",), why="")
    job.restart()
    job.record(events.AttemptStarted, attempt=2, plan=job.plan.digest())
    job.record(events.ModelMade, model=job.model(1), seconds=0.5, shares={"east": 1.0})
    assert job.sample("stage_duration_seconds_count", stage="train") == 1
    assert job.sample("site_stage_seconds", site="east", stage="train") == 30
    assert job.sample("updates_total", site="east") == 1


def test_disk_and_certificate_are_read_at_each_scrape(tmp_path):
    job, sizes = SimulatedJob(), [7]
    job.metrics.watch_host(tmp_path, lambda: sizes[-1], lambda: datetime(2030, 1, 1, tzinfo=UTC))
    assert job.sample("spool_bytes") == 7
    sizes.append(9)
    assert job.sample("spool_bytes") == 9
    assert 0 < job.sample("volume_free_bytes") <= job.sample("volume_size_bytes")
    assert job.sample("certificate_not_after_timestamp_seconds") == datetime(2030, 1, 1, tzinfo=UTC).timestamp()


def test_a_disk_that_cannot_be_read_does_not_hide_other_metrics(tmp_path):
    def broken():
        raise OSError("no such device")

    job = SimulatedJob()
    job.metrics.watch_host(tmp_path / "gone", broken, lambda: datetime(2030, 1, 1, tzinfo=UTC))
    assert job.sample("spool_bytes") is None
    assert job.sample("volume_free_bytes") is None
    assert job.sample("certificate_not_after_timestamp_seconds") is not None
    assert job.sample("round") == 0


PROMTOOL = shutil.which("promtool")


@pytest.mark.skipif(PROMTOOL is None, reason="no promtool")
def test_promtool_accepts_the_metrics(tmp_path):
    job = SimulatedJob().start()
    job.metrics.watch_host(tmp_path, lambda: 7, lambda: datetime(2030, 1, 1, tzinfo=UTC))
    job.metrics.refused("east", Reason.TOO_LARGE)
    for site in job.plan.sites:
        job.submit(site, {"dice": (3.0, 10), "val.mean-dice": (3.0, 10)})
        job.connections.of(site).progress = pb.Progress(round=1, stage="train", fraction=0.5)
    job.close()
    done = subprocess.run([PROMTOOL, "check", "metrics"], input=job.page(), capture_output=True, text=True)
    assert (done.returncode, done.stdout + done.stderr) == (0, "")
