"""`fedward plan` shows the hub's warnings about a job that nobody has approved yet."""

import json
import os

import pytest
import yaml
from tests.unit.cli.jobs import condition, job
from tests.unit.operator.site.conftest import plan_for
from typer.testing import CliRunner

from fedward_cli.main import app


@pytest.mark.linux
@pytest.mark.parametrize(
    ("kind", "status", "reason", "times"),
    [
        ("SettingsChecked", "False", "SettingsDoubtful", 1),
        ("DatasetsValid", "True", "WarningsFound", 1),
        ("Degraded", "True", "GpuNeeded", 1),
        ("Degraded", "False", "AsExpected", 0),
    ],
)
def test_a_warning_is_shown_once_beside_a_readable_plan(tmp_path, monkeypatch, kind, status, reason, times):
    waiting = job(condition(kind, status, reason, "the cause"), state="WaitingForAdmission")
    (tmp_path / "federatedjobs.fedward.io").write_text(json.dumps(waiting))
    (tmp_path / "configmap").write_text(json.dumps({"data": {"plan.json": plan_for().canonical().decode()}}))
    (tmp_path / "kubectl").write_text('#!/bin/sh\ncat "$2"\n')
    (tmp_path / "kubectl").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.chdir(tmp_path)

    done = CliRunner().invoke(app, ["plan", "brain", "-n", "research"], catch_exceptions=False)

    assert done.exit_code == 0
    assert done.stderr.count("the cause") == times
    assert list(yaml.safe_load(done.stdout)) == ["plan", "secureAggregation"]
