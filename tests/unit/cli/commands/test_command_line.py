"""The `fedward` command from the outside: exit codes, messages, and what `--help` imports."""

import re
import subprocess
import sys

import pytest
import yaml
from tests.unit.cli import runs
from tests.unit.cli.invoking import fedward
from typer.testing import CliRunner

from fedward_cli.cluster import kubectl
from fedward_cli.main import app
from fedward_node.gateway.audit_log.audit import AuditLog


def test_help_imports_nothing_slow_and_lists_every_command():
    slow = ("torch", "monai", "numpy", "grpc", "pydantic", "yaml", "cryptography", "kubernetes", "kopf", "jinja2")
    code = f"import sys, fedward_cli.main; print([name for name in {slow!r} if name in sys.modules])"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "[]"

    shown = CliRunner().invoke(app, ["--help"])
    commands = ("run", "plan", "watch", "report", "track", "phantom", "audit", "invite", "approve", "doctor")
    assert all(f" {command} " in shown.stdout for command in commands)


@pytest.mark.parametrize(
    ("arguments", "code", "message"),
    [
        (("plan", "nowhere.yaml"), 2, "error: nowhere.yaml: No such file or directory"),
        (("run",), 2, "error: name a job file, a training program or a bundle"),
        (("report", "runs/nowhere"), 2, "error: runs/nowhere: there is no such folder"),
        (("report", "./", "--out", "other"), 2, "error: ./: is a folder, but --out"),
        (("report", "."), 2, "error: .: is not the --out folder of a run"),
        (("doctor",), 2, "needs kubectl on the PATH"),
        (("audit", "verify", "."), 2, "contains 0 audit logs"),
        (("run", "--rounds", "x"), 2, "Invalid value"),
    ],
)
def test_bad_input_is_explained_on_stderr(arguments, code, message, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", "")

    assert fedward(monkeypatch, *arguments) == code

    output = capsys.readouterr()
    assert (output.out, message in output.err) == ("", True), output.err


@pytest.mark.parametrize(
    ("typed", "word"),
    [
        *((f"{name} job", name) for name in ("logs", "describe", "sites", "backup", "completion")),
        ("doctor hub", "hub"),
        ("doctor site --gpu", "site"),
        ("run train.py --baselines", "--baselines"),
        ("run train.py --metrics", "--metrics"),
        ("run train.py --output json", "--output"),
        *((f"{name} job -o json", "-o") for name in ("run", "plan", "watch", "report", "track", "approve")),
        ("audit verify . -o json", "-o"),
    ],
)
def test_an_unknown_command_or_option_is_refused_by_name(typed, word, command):
    refusal = command(*typed.split(), code=2).err
    assert re.search(rf"(No such (command|option)|unexpected extra argument\S*):? ['(]?{word}\b", refusal), refusal


@pytest.mark.parametrize("typed", ["--context hub doctor", "doctor --context hub", "doctor --context=hub"])
def test_the_context_may_stand_before_or_after_the_command(typed, tmp_path, monkeypatch):
    (tmp_path / "kubectl").write_text(f'#!/bin/sh\necho "$@" > {tmp_path}/arguments\nexit 1\n')
    (tmp_path / "kubectl").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))

    try:
        fedward(monkeypatch, *typed.split())
    finally:
        kubectl.use(None, None)

    assert "--context hub" in (tmp_path / "arguments").read_text()


def test_a_finished_run_is_watched_from_its_folder(tmp_path, command):
    shown = command("watch", runs.write(tmp_path, runs.result(), runs.records())).out
    assert "Completed, round 6/6" in shown


def test_a_plan_is_printed_as_yaml(documents, monkeypatch, capsys):
    monkeypatch.setattr("fedward_cli.local.plan.create_first_model", lambda plan, source: None)

    assert fedward(monkeypatch, "plan", documents.path, "--set", "suspend=true") == 0

    output = capsys.readouterr()
    document = yaml.safe_load(output.out)
    assert (document["plan"]["rounds"]["count"], document["plan"]["training"]["loss"]) == (3, "DiceFocal")
    assert [each["name"] for each in document["sites"]["south"]["filters"]] == ["normClip"]
    assert "a local run ignores spec.suspend" in output.err


def test_the_report_of_a_run_is_regenerated(tmp_path, monkeypatch):
    assert fedward(monkeypatch, "report", runs.write(tmp_path, runs.result())) == 0
    assert (tmp_path / "report.html").is_file()


def test_an_altered_audit_log_is_found(tmp_path, monkeypatch, capsys):
    for site in ("north", "south"):
        with AuditLog(tmp_path / "audit" / site) as log:
            log.append("released", {"nbytes": 5})
    (tmp_path / "metrics.jsonl").touch()
    assert fedward(monkeypatch, "audit", "verify", tmp_path) == 0

    path = next((tmp_path / "audit" / "south").glob("*.jsonl"))
    path.write_bytes(path.read_bytes().replace(b"released", b"returned"))

    assert fedward(monkeypatch, "audit", "verify", tmp_path) == 1
    output = capsys.readouterr()
    assert "north: intact" in output.out
    assert "south: NOT intact" in output.err
    head = "1" * 64
    assert fedward(monkeypatch, "audit", "verify", tmp_path / "audit" / "north", "--head", head) == 1
