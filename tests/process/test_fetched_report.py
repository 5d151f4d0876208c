"""`fedward report` of a job in a cluster gives the same results as a local run."""

from __future__ import annotations

import contextlib
import io
import json
import os
import shutil
import subprocess
import sys
import tarfile
from datetime import UTC, datetime
from pathlib import Path

import pytest
import yaml
from hack import forks
from tests.process.toy_federation import PROGRAM
from typer.testing import CliRunner

from fedward_cli.cluster.fetch import fetch
from fedward_cli.cluster.kubectl import ClusterError
from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder
from fedward_cli.local.processes import SERVICES
from fedward_cli.main import app
from fedward_cli.records import METRICS, Result, read_result, read_rounds
from fedward_cli.report.content import Report
from fedward_cli.runs import Run
from fedward_cli.terminal.summary import scores
from fedward_cli.tracking.__main__ import collect

pytestmark = pytest.mark.process

ENDED = "2026-03-01T13:00:00Z"


class Cluster:
    """A fake kubectl for one finished job, whose `exec` runs the program on a copy of the volume."""

    def __init__(self, out: Path, volume: Path, state: str = "Completed") -> None:
        self.volume, self.commands, self.cuts = volume, [], []
        shutil.copytree(out / "run" / "aggregator", volume)
        (volume / "spool").mkdir(exist_ok=True)
        plan = json.loads((out / "run" / "plan.json").read_bytes())
        shutil.copyfile(out / "run" / "plan.json", volume / "plan.json")
        condition = {"type": state, "status": "True", "reason": state, "lastTransitionTime": ENDED}
        self.job = {
            "apiVersion": "fedward.io/v1alpha1",
            "kind": "FederatedJob",
            "metadata": {
                "name": "toy",
                "namespace": "research",
                "uid": plan["job"]["uid"],
                "creationTimestamp": "2026-03-01T12:00:00Z",
            },
            "spec": {"rounds": {"count": 3}, "tracking": {"mlflow": {"uri": "https://mlflow.example.org"}}},
            "status": {"attempt": 1, "round": 3, "rounds": 3, "state": state, "conditions": [condition]},
        }
        if state in ("Completed", "Failed"):
            self.job["status"]["completionTime"] = ENDED

    def __call__(self, arguments: list[str], given: str | None = None) -> str:
        self.commands.append(arguments[0])
        match arguments[:2]:
            case ["get", "federatedjobs.fedward.io"]:
                return json.dumps(self.job)
            case ["get", "pods"]:
                spec = {"containers": [{"name": "aggregator", "image": "aggregator:1"}]}
                return json.dumps({"items": [{"metadata": {"labels": {}}, "spec": spec}]})
            case ["create", _]:
                return json.dumps({"metadata": {"name": "toy-report-abcde"}} | {"given": json.loads(given)})
            case _:
                return ""

    @contextlib.contextmanager
    def pipe(self, arguments: list[str]):
        self.commands.append("exec")
        module = arguments[arguments.index("-m") + 1 :]
        command = [*forks.python(SERVICES), *module, "--state", self.volume, "--plan", self.volume / "plan.json"]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
            if self.cuts:
                yield io.BytesIO(cut_after(process.stdout.read(), self.cuts.pop(0)))
            else:
                yield process.stdout


def cut_after(content: bytes, member: str) -> bytes:
    """Truncate a tar stream after one of its files, or at its start."""
    if member == "nothing":
        return b""
    with tarfile.open(fileobj=io.BytesIO(content)) as tar:
        found = tar.getmember(member)
        return content[: found.offset_data + -(-found.size // 512) * 512]


def fetched(cluster: Cluster, out: Path) -> Path:
    return fetch("toy", "research", out, cluster, cluster.pipe)


def test_a_fetched_job_equals_a_local_run(ran: tuple[Path, Result], tmp_path: Path) -> None:
    out, result = ran
    cluster = Cluster(out, tmp_path / "volume")
    before = sorted(each.name for each in cluster.volume.iterdir())

    written = fetched(cluster, tmp_path / "fetched")

    assert written.read_text().lstrip().startswith("<!doctype html>")
    copy = read_result(tmp_path / "fetched")
    assert copy.model == result.model
    assert copy.metrics == result.metrics
    assert (copy.state, copy.rounds_done) == ("Completed", 3)
    assert copy.finished_at == datetime(2026, 3, 1, 13, tzinfo=UTC)
    assert (tmp_path / "fetched" / METRICS).read_text() == (out / METRICS).read_text()
    assert (tmp_path / "fetched/model.safetensors").read_bytes() == (out / "model.safetensors").read_bytes()
    assert (tmp_path / "fetched/program/toy_program.py").read_text() == PROGRAM.read_text()
    for charts in ("tensorboard", "tensorboard/north"):
        assert len(list((tmp_path / "fetched" / charts).glob("events.out.tfevents.*"))) == 1
    assert "mlflow.example.org" in (tmp_path / "fetched/run/tracking.json").read_text(), "for `fedward track`"
    assert sorted(each.name for each in cluster.volume.iterdir()) == before, "nothing is written on the volume"
    assert cluster.commands[-3:] == ["wait", "exec", "delete"]


@pytest.mark.parametrize(("reason", "message"), [("WarningsFound", "north: SlicesSkipped 12"), ("NothingWrong", "")])
def test_report_and_model_card_repeat_the_jobs_warnings_about_the_data(ran, tmp_path, reason, message):
    cluster = Cluster(ran[0], tmp_path / "volume")
    inspected = {"type": "DatasetsValid", "status": "True", "reason": reason, "message": message}
    cluster.job["status"]["conditions"].append(inspected)

    report = fetched(cluster, tmp_path / "fetched")

    for text in (report.read_text(), report.with_name("model-card.md").read_text()):
        assert ("troubleshooting.md" in text) == bool(message)
        assert ("SlicesSkipped 12" in text) == bool(message)


def test_the_records_in_the_status_count_instead_of_a_shortened_summary(ran, tmp_path):
    cluster = Cluster(ran[0], tmp_path / "volume")
    status = cluster.job["status"]
    status["conditions"].append({"type": "DatasetsValid", "status": "True", "reason": "WarningsFound", "message": "no"})
    status["dataWarnings"] = [{"code": "LabelMapEmpty", "sites": ["north", "south"], "count": 19}]

    fetched(cluster, tmp_path / "fetched")

    findings = {each.code: each for each in read_result(tmp_path / "fetched").findings}
    assert findings["LabelMapEmpty"].sites == ("north", "south")
    assert findings["LabelMapEmpty"].message == "A mask contains only background (count: 19)."
    assert "WarningsFound" not in findings


def test_report_and_tracker_have_the_same_findings_each_with_its_own_code(ran, tmp_path):
    cluster = Cluster(ran[0], tmp_path / "volume")
    status = cluster.job["status"]
    status["dataWarnings"] = [
        {"code": "OverlapDiffers", "sites": ["north", "south"]},
        {"code": "LabelMapEmpty", "sites": ["north"], "count": 9},
    ]
    status["conditions"] += [
        {"type": "SettingsChecked", "status": "False", "reason": "SettingsDoubtful", "message": "a channel is unused"},
    ]

    fetched(cluster, tmp_path / "fetched")
    collect(cluster.volume, cluster.volume / "plan.json", status | {"tracking": {}}, Folder(tmp_path / "tracked"))

    findings = read_result(tmp_path / "fetched").findings
    assert read_result(tmp_path / "tracked").findings == findings
    assert {(each.code, *each.sites) for each in findings} >= {
        ("OverlapDiffers", "north", "south"),
        ("LabelMapEmpty", "north"),
        ("SettingsDoubtful",),
    }


def test_the_commands_show_the_plan_and_the_scores_of_a_clusters_job(ran, tmp_path, monkeypatch):
    cluster = Cluster(ran[0], tmp_path / "volume")
    choices = [{"field": "rounds.count", "value": "3", "reason": "the dataset is small"}]
    cluster.job["status"]["choices"] = choices
    plan = cluster.volume / "plan.json"
    (tmp_path / "configmap").write_text(json.dumps({"data": {"plan.json": plan.read_text()}}))
    for kind in ("federatedjobs.fedward.io", "pods"):
        (tmp_path / kind).write_text(cluster(["get", kind]))
    (tmp_path / "kubectl").write_text(f"""#!/bin/sh
        case $1 in
          get) cat "$2" ;;
          create) echo '{{"metadata": {{"name": "reader"}}}}' ;;
          exec) exec "{sys.executable}" -m fedward_server.export --state volume --plan volume/plan.json ;;
        esac""")
    (tmp_path / "kubectl").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.chdir(tmp_path)

    def fedward(command):
        done = CliRunner().invoke(app, [command, "toy", "-n", "research"], catch_exceptions=False)
        assert done.exit_code == 0
        return done.output

    shown = yaml.safe_load(fedward("plan"))
    assert (shown["plan"]["rounds"]["count"], shown["choices"]) == (3, choices)
    assert fedward("watch").endswith("fedward report toy -n research\n")
    assert fedward("report").startswith("\n".join(scores(Report.of(Run.open(ran[0])))))


def test_an_interrupted_stream_is_retried(ran: tuple[Path, Result], tmp_path: Path) -> None:
    cluster = Cluster(ran[0], tmp_path / "volume")
    cluster.cuts = ["nothing", "history.bin"]
    fetched(cluster, tmp_path / "fetched")
    assert len(read_rounds(tmp_path / "fetched")) == len(read_rounds(ran[0]))

    cluster.cuts = ["history.bin", "model.safetensors", "nothing"]
    with pytest.raises(ClusterError, match="broke off 3 times"):
        fetched(cluster, tmp_path / "again")
    assert cluster.commands[-1] == "delete"


def test_events_in_the_journals_write_ahead_log_are_read(ran: tuple[Path, Result], tmp_path: Path) -> None:
    import sqlite3

    cluster = Cluster(ran[0], tmp_path / "volume")
    before = sqlite3.connect(cluster.volume / "journal.db", isolation_level=None)
    before.execute("PRAGMA journal_mode=WAL")
    before.execute("BEGIN")
    (last,) = before.execute("SELECT event FROM events ORDER BY number DESC LIMIT 1").fetchone()
    before.execute("DELETE FROM events WHERE number = (SELECT max(number) FROM events)")
    before.execute("COMMIT")
    before.execute("PRAGMA wal_checkpoint(TRUNCATE)")
    before.execute("INSERT INTO events (event) VALUES (?)", (last,))
    assert (cluster.volume / "journal.db-wal").stat().st_size > 0

    fetched(cluster, tmp_path / "fetched")
    before.close()
    assert read_result(tmp_path / "fetched").model == ran[1].model


def test_a_running_job_and_a_folder_of_another_job_are_refused(ran: tuple[Path, Result], tmp_path: Path) -> None:
    running = Cluster(ran[0], tmp_path / "running", "Running")
    with pytest.raises(ClusterError, match="toy is still running"):
        fetched(running, tmp_path / "fetched")
    assert "create" not in running.commands

    cluster = Cluster(ran[0], tmp_path / "volume")
    fetched(cluster, tmp_path / "fetched")
    cluster.job["metadata"]["uid"] = "another"
    with pytest.raises(InputError, match="the run of another job"):
        fetched(cluster, tmp_path / "fetched")
