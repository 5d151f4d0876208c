"""The history, the export and the copied initial weights of a job."""

import hashlib
import signal
import subprocess
import sys
import threading

import pytest
from tests.unit.server.aggregator_bench import PLAN, update_arrived

from fedward_protocol.plan import Model, Network
from fedward_server import events, export, models
from fedward_server.messages import History
from fedward_server.models import REFUSED

COMMAND = (sys.executable, "-m", "fedward_server.export")


def test_a_volume_without_a_journal_is_an_error_and_stays_unchanged(tmp_path):
    (tmp_path / "plan.json").write_bytes(PLAN.canonical())

    done = subprocess.run([*COMMAND, "--state", tmp_path, "--plan", tmp_path / "plan.json"], capture_output=True)

    assert (done.returncode, done.stdout) == (1, b"")
    assert b"the job's volume cannot be read" in done.stderr
    assert b"journal.db" in done.stderr
    assert b"Traceback" not in done.stderr
    assert [each.name for each in tmp_path.iterdir()] == ["plan.json"]


def test_a_held_pod_ends_on_sigterm():
    before = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM, signal.SIGINT})
    try:
        signal.pthread_kill(threading.get_ident(), signal.SIGTERM)
        assert signal.sigpending() == {signal.SIGTERM}
        assert export.main(["--hold"]) == 0
        assert signal.sigpending() == set()
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def test_a_round_closed_before_a_restart_keeps_its_times():
    history = History()
    recorded = (
        events.AttemptStarted(at=1, attempt=1, plan=bytes(32)),
        events.TrainingStarted(at=2),
        update_arrived("east", at=8),
        update_arrived("north", at=9),
        events.RoundClosed(at=10, round=1, counted={"east": bytes(32), "north": bytes(32)}, missing=(), why=""),
        events.AttemptStarted(at=50, attempt=2, plan=bytes(32)),
        events.ModelMade(at=52, model=events.Model(round=1, digest=bytes(32), nbytes=9), seconds=1, shares={}),
    )
    *_, last = (entry for event in recorded for entry in history.add(event))
    assert (last.round_closed.opened_at, last.round_closed.closed_at) == (2, 10)


@pytest.fixture
def copy(tmp_path):
    """Run the copying container for weights of this content; return exit code and copy."""
    (tmp_path / "models").mkdir()
    for number in (3, 4):
        (tmp_path / "models" / f"0000{number}.safetensors").write_text(f"round {number}")

    def run(content, source):
        model = Model(network=Network(), initial=hashlib.sha256(content).hexdigest())
        plan = PLAN.model_copy(update={"model": model})
        (tmp_path / "plan.json").write_bytes(plan.canonical())
        out = tmp_path / "out"
        code = models.main([f"--plan={tmp_path / 'plan.json'}", f"--source={tmp_path / source}", f"--out={out}"])
        return code, out.read_bytes() if out.exists() else None

    return run


@pytest.mark.parametrize("source", ["models", "models/00004.safetensors"])
def test_weights_are_copied(copy, source):
    assert copy(b"round 4", source) == (0, b"round 4")


@pytest.mark.parametrize("source", ["models", "models/00003.safetensors", "elsewhere"])
def test_other_weights_are_refused_permanently(copy, source, capsys):
    assert copy(b"round 5", source) == (REFUSED, None)
    assert "spec.model.initial" in capsys.readouterr().err
