"""Runs are logged completely and without duplicates to a real MLflow server, despite faults."""

from __future__ import annotations

import re
import signal
import subprocess
import threading
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
import requests
from hack import forks
from hack.kube.control_plane import free_ports, listens
from hack.kube.waiting import wait_until
from mlflow import MlflowClient, MlflowException
from mlflow.utils.rest_utils import verify_rest_response
from tests.process.mlflow_proxy import FaultyProxy
from tests.process.toy_federation import documents, federate
from tests.unit.cli import runs
from tests.unit.cli.report.pages import add_example
from tests.unit.cli.tracked import SITES, write_rounds

from fedward_cli.folders.run import Folder
from fedward_cli.records import ModelRecord, Problem, Result, write_record
from fedward_cli.report import write_report
from fedward_cli.terminal.view import Lines
from fedward_cli.tracking.mlflow_run import JOB_TAG, ROUND_TAG, RunLogger, TrackingError, explain

pytestmark = pytest.mark.process

LOG = "POST /api/2.0/mlflow/runs/log-batch"
STARTED = datetime(2026, 1, 2, tzinfo=UTC)


@pytest.fixture
def out(tmp_path: Path) -> Path:
    """The folder of a run."""
    folder = Folder(tmp_path / "out")
    folder.make()
    write_plan(folder.out, f"uid-of-{tmp_path.name}")
    return folder.out


@pytest.fixture
def tracker_command(share: forks.Share, proxy: FaultyProxy, out: Path) -> list[str]:
    """Forks the tracker from a server that has imported MLflow, with the variables that `proxy` has set."""
    modules = ["fedward_cli.tracking.track", "fedward_cli.tracking.mlflow_run"]
    share(modules)
    return [*forks.python(modules), "fedward_cli.tracking", str(out)]


def write_plan(out: Path, uid: str) -> None:
    Folder(out).plan.write_bytes(documents(out.parent).plan(uid).canonical())


def logger(out: Path, proxy: FaultyProxy) -> RunLogger:
    return RunLogger(Folder(out), proxy.address, f"research/{out.parent.name}")


def end(out: Path, state: str = "Completed", attempt: int = 1) -> None:
    """Write the result of a run."""
    result = Result(
        state=state,
        name="toy",
        started_at=STARTED,
        finished_at=datetime(2026, 1, 2, 1, tzinfo=UTC),
        attempt=attempt,
        rounds_planned=3,
        model=ModelRecord(round=2, digest="ab" * 32),
        metrics={"dice": 0.8},
        failure=Problem(reason="QuorumLost", detail="too few") if state == "Failed" else None,
    )
    write_record(out / "result.json", result)
    (out / "model.safetensors").write_bytes(b"weights")
    (out / "report.html").write_text('<p>report<img src="data:image/png;base64,U0NBTg==" alt="scan">')


class Logged:
    """The data of one job on the server."""

    def __init__(self, proxy: FaultyProxy, experiment: str, uid: str) -> None:
        self._gate, self._client = proxy, MlflowClient(proxy.server)
        found = self._client.get_experiment_by_name(experiment)
        assert found is not None
        (self.run,) = self._client.search_runs([found.experiment_id], f"tags.`{JOB_TAG}` = '{uid}'")

    @property
    def tags(self) -> dict[str, str]:
        return dict(self.run.data.tags)

    def series(self, key: str) -> list[tuple[int, float]]:
        history = self._client.get_metric_history(self.run.info.run_id, key)
        return sorted((metric.step, metric.value) for metric in history)

    def files(self) -> set[str]:
        return {file.path for file in self._client.list_artifacts(self.run.info.run_id)}

    def report(self) -> str:
        return Path(self._client.download_artifacts(self.run.info.run_id, "report.html")).read_text()

    def check(self, rounds: int) -> None:
        """Assert that every metric has each step exactly once."""
        assert self.tags[ROUND_TAG] == str(rounds)
        for key in self.run.data.metrics:
            steps = [step for step, _ in self.series(key)]
            assert len(steps) == len(set(steps)), f"{key} has duplicates: {steps}"
        for site in SITES:
            assert [step for step, _ in self.series(f"{site}/train_loss")] == list(range(1, rounds + 1))
        assert [step for step, _ in self.series("north/dice")][:rounds] == list(range(rounds))


def logged(out: Path, proxy: FaultyProxy, uid: str = "") -> Logged:
    return Logged(proxy, f"research/{out.parent.name}", uid or f"uid-of-{out.parent.name}")


def test_artifacts_at_a_path_of_the_servers_machine_are_refused(out: Path, proxy: FaultyProxy, tmp_path: Path) -> None:
    artifacts = tmp_path / "artifacts"
    MlflowClient(proxy.server).create_experiment(f"research/{tmp_path.name}", artifact_location=f"file://{artifacts}")
    end(out)
    with pytest.raises(TrackingError, match="keeps artifacts at a path of its own machine"):
        logger(out, proxy).update(is_over=True)
    assert not artifacts.exists()


def test_a_run_has_parameters_metrics_times_files_and_status(out: Path, proxy: FaultyProxy) -> None:
    end(out, "Running")
    run_logger = logger(out, proxy)
    write_rounds(out, 1, 2)
    run_logger.update(is_over=False)
    assert logged(out, proxy).run.info.status == "RUNNING"
    write_rounds(out, 3, 3, evaluated=True)
    end(out)
    run_logger.update(is_over=True)

    found = logged(out, proxy)
    found.check(rounds=3)
    assert found.series("dice") == [(0, 0.1), (1, 0.2), (2, 0.3), (3, 0.9)]
    assert found.series("delivered_dice") == [(2, 0.8)]
    assert found.run.data.params["rounds.count"] == "3"
    assert (found.run.info.status, found.run.info.start_time, found.run.info.end_time) == (
        "FINISHED",
        1000 * STARTED.timestamp(),
        1000 * (STARTED.timestamp() + 3600),
    )
    assert (found.tags["fedward.best_round"], found.tags["fedward.job"]) == ("2", "research/toy")
    assert found.files() == {"plan.json", "model.safetensors", "report.html"}
    assert found.report() == "<p>report<span>(picture not uploaded)</span>"


def test_the_uploaded_report_neither_has_scans_nor_says_so(out: Path, proxy: FaultyProxy, tmp_path: Path) -> None:
    end(out)
    add_example(runs.write(tmp_path, runs.result()), "north")
    local = write_report(tmp_path).replace(out / "report.html").read_text()

    logger(out, proxy).update(is_over=True)

    uploaded = logged(out, proxy).report()
    for sign in ("image/jpeg", "patient images", "are patient data"):
        assert sign in local
        assert sign not in uploaded


@pytest.mark.parametrize("state", ["Failed", "Stopped"])
def test_a_run_has_the_jobs_outcome_and_is_continued_when_the_job_is_resumed(
    out: Path, proxy: FaultyProxy, state: str
) -> None:
    write_rounds(out, 1, 2)
    end(out, state)
    logger(out, proxy).update(is_over=True)
    first = logged(out, proxy)
    assert first.run.info.status == {"Failed": "FAILED", "Stopped": "KILLED"}[state]
    assert first.tags["fedward.failure"] == ("QuorumLost: too few" if state == "Failed" else "")

    again = logger(out, proxy)
    again.update(is_over=False)
    assert logged(out, proxy).run.info.status == "RUNNING"
    write_rounds(out, 3, 3, evaluated=True)
    end(out, attempt=2)
    again.update(is_over=True)
    last = logged(out, proxy)
    last.check(rounds=3)
    assert (last.run.info.run_id, last.run.info.status) == (first.run.info.run_id, "FINISHED")
    assert last.tags["fedward.failure"] == ""


def test_jobs_with_the_same_name_are_runs_of_one_experiment(out: Path, proxy: FaultyProxy) -> None:
    write_rounds(out, 1, 2)
    for uid in ("first-uid", "second-uid"):
        write_plan(out, uid)
        logger(out, proxy).update(is_over=False)
    first, second = (logged(out, proxy, uid) for uid in ("first-uid", "second-uid"))
    first.check(rounds=2)
    second.check(rounds=2)
    assert first.run.info.experiment_id == second.run.info.experiment_id


def test_an_outage_during_a_round_causes_no_gaps_or_duplicates(out: Path, proxy: FaultyProxy) -> None:
    run_logger = logger(out, proxy)
    write_rounds(out, 1, 1)
    run_logger.update(is_over=False)
    write_rounds(out, 2, 4)
    # The server stores the metrics, but its response is lost.
    proxy.after = lambda request: request != LOG
    for _ in range(2):
        with pytest.raises(TrackingError, match="cannot be reached"):
            run_logger.update(is_over=False)
    proxy.close()
    with pytest.raises(TrackingError, match="cannot be reached"):
        run_logger.update(is_over=False)
    proxy.after = lambda request: True
    proxy.open()
    run_logger.update(is_over=False)
    logged(out, proxy).check(rounds=4)


def test_a_deleted_run_is_logged_again_from_the_first_round(out: Path, proxy: FaultyProxy) -> None:
    run_logger = logger(out, proxy)
    write_rounds(out, 1, 2)
    run_logger.update(is_over=False)
    MlflowClient(proxy.server).delete_run(logged(out, proxy).run.info.run_id)
    write_rounds(out, 3, 3)
    with pytest.raises(TrackingError, match="rejects the request"):
        run_logger.update(is_over=False)
    run_logger.update(is_over=False)
    logged(out, proxy).check(rounds=3)


def test_wrong_credentials_are_reported_and_right_ones_accepted(
    out: Path, proxy: FaultyProxy, monkeypatch: pytest.MonkeyPatch
) -> None:
    proxy.password = "me:secret"
    write_rounds(out, 1, 1)
    monkeypatch.setenv("MLFLOW_TRACKING_USERNAME", "me")
    monkeypatch.setenv("MLFLOW_TRACKING_PASSWORD", "wrong")
    with pytest.raises(TrackingError, match="rejects the credentials") as raised:
        logger(out, proxy).update(is_over=True)
    assert "secret" not in str(raised.value)
    monkeypatch.setenv("MLFLOW_TRACKING_PASSWORD", "secret")
    logger(out, proxy).update(is_over=True)
    logged(out, proxy).check(rounds=1)


@pytest.mark.thorough
def test_a_killed_logger_causes_no_gaps_or_duplicates(
    out: Path, proxy: FaultyProxy, tracker_command: list[str]
) -> None:
    write_rounds(out, 1, 5, evaluated=True)
    end(out)
    (out / "run" / "tracking.json").write_text(f'{{"mlflow": {{"uri": "{proxy.address}"}}}}')
    stopped, seen = threading.Event(), [0]

    def kill_at_the_fourth(request: str) -> bool:
        seen[0] += request == LOG
        if seen[0] == 4 and not stopped.is_set():
            stopped.set()
            process.kill()
            return False
        return True

    proxy.after = kill_at_the_fourth
    process = subprocess.Popen(tracker_command, stdout=subprocess.PIPE, text=True)
    assert process.wait() == -signal.SIGKILL
    again = subprocess.run(tracker_command, stdout=subprocess.PIPE, text=True)
    assert (again.returncode, "logged to" in again.stdout) == (0, True), again.stdout
    found = Logged(proxy, "research/toy", f"uid-of-{out.parent.name}")
    found.check(rounds=5)
    assert found.files() == {"plan.json", "model.safetensors", "report.html"}
    assert found.run.data.params["rounds.count"] == "3"


class ObservedOutput(Lines):
    """The output of a run; calls `completed` when the job has completed."""

    def __init__(self, completed: Any) -> None:
        self.lines: list[str] = []
        self._completed = completed
        super().__init__(self._take)

    def _take(self, line: str) -> None:
        self.lines.append(line)
        if ": Completed" in line:
            self._completed()

    def position(self, text: str) -> int:
        return next(index for index, line in enumerate(self.lines) if text in line)


@pytest.mark.parametrize("how", [pytest.param("unreachable", marks=pytest.mark.thorough), "hanging"])
def test_a_job_completes_while_the_server_does_not_answer(tmp_path: Path, proxy: FaultyProxy, how: str) -> None:
    is_back = threading.Event()
    answered_before: list[str] = []

    def recover() -> None:
        answered_before.extend(proxy.answered)
        is_back.set()
        if how == "unreachable":
            proxy.open()

    if how == "unreachable":
        proxy.close()
    else:
        proxy.before = lambda request: is_back.wait() and None
    view = ObservedOutput(recover)
    settings = (f"tracking.mlflow.uri={proxy.address}", f"tracking.mlflow.experiment={tmp_path.name}")
    result = federate(tmp_path, view, (*settings, "sites.names=[north]"))
    assert (result.state, result.rounds_done, answered_before) == ("Completed", 3, [])
    assert view.position(": Completed") < view.position("logged to")
    client = MlflowClient(proxy.address)
    (found,) = client.search_runs([client.get_experiment_by_name(tmp_path.name).experiment_id])
    assert (found.info.status, found.data.tags[ROUND_TAG]) == ("FINISHED", "3")


def test_a_host_name_that_the_server_does_not_allow_is_not_blamed_on_credentials(server: str) -> None:
    path = "/api/2.0/mlflow/experiments/get"
    response = requests.get(server + path, headers={"Host": "mlflow.mlflow.svc:5000"}, timeout=60)
    with pytest.raises(MlflowException) as refused:
        verify_rest_response(response, path)
    assert "--allowed-hosts" in explain(refused.value)


def test_the_tracker_counts_failures_in_its_metrics(out: Path, proxy: FaultyProxy, tracker_command: list[str]) -> None:
    proxy.password = "ada:a secret"
    end(out)
    (out / "run/tracking.json").write_text(f'{{"mlflow": {{"uri": "{proxy.address}"}}}}')
    (port,) = free_ports(1)
    with subprocess.Popen([*tracker_command, f"--metrics=127.0.0.1:{port}"]) as tracker:
        wait_until("it serves metrics", lambda: listens(port))
        wait_until(
            "a failure is counted",
            lambda: requests.get(f"http://127.0.0.1:{port}/metrics", timeout=60).text,
            is_it=re.compile(r"fedward_tracker_failures_total{.*job_name=.*} [1-9]").search,
        )
        tracker.terminate()
