"""A test that the user's deadline has cut off is made up by running the job again."""

import shutil
import threading
from pathlib import Path

import pytest
from tests.process.toy_federation import documents

from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder
from fedward_cli.local.run import run_local
from fedward_cli.records import read_result
from fedward_cli.terminal.view import View

pytestmark = pytest.mark.process

PROGRAM = Path(__file__).with_name("hanging_test_program.py")
SETTINGS = (
    f"model.script.entry={PROGRAM.name}",
    "sites.names=[east, north]",
    "evaluation.externalSites=[east]",
    "rounds.count=1",
    "rounds.deadline=3s",
    "rounds.grace=0s",
)


class StoppingView(View):
    """Stops a run when it first shows its progress."""

    def __init__(self, stop):
        self._stop = stop

    def show(self, progress):
        self._stop.set()


def external_dice(result):
    return {each.value for each in result.scores if each.split == "external"}


def test_a_missing_test_is_made_up_without_the_other_sites_and_with_the_same_model(tmp_path):
    job = documents(tmp_path, SETTINGS, PROGRAM)
    out = tmp_path / "out"
    (tmp_path / "east/hang").touch()
    cut_off = run_local(job, out)
    assert (cut_off.state, external_dice(cut_off)) == ("Completed", set())
    log_of_north = (out / "logs/trainer-north.log").read_bytes()

    stop = threading.Event()
    assert run_local(job, out, stop=stop, view=StoppingView(stop)).state == "Stopped"
    assert read_result(out) == cut_off

    (tmp_path / "east/hang").unlink()
    whole = run_local(job, out)
    assert external_dice(whole) == {0.625}
    assert (whole.model, whole.started_at, whole.sites[1]) == (cut_off.model, cut_off.started_at, cut_off.sites[1])
    assert "NotEvaluated" not in {each.reason for each in whole.problems}
    assert (out / "logs/trainer-north.log").read_bytes() == log_of_north
    assert run_local(job, out) == whole


def test_an_undelivered_test_is_sent_only_for_the_data_that_it_has_scored(tmp_path):
    job = documents(tmp_path, SETTINGS, PROGRAM)
    out, copy = tmp_path / "out", tmp_path / "copy"
    (tmp_path / "east/hang").touch()
    run_local(job, out)
    (tmp_path / "east/hang").unlink()
    # The test is computed in a copy of the run, and only the trainer's state is taken over.
    shutil.copytree(out, copy)
    run_local(job, copy)
    shutil.copytree(Folder(copy).trainer("east"), Folder(out).trainer("east"), dirs_exist_ok=True)
    (tmp_path / "east/hang").write_text("changed")
    with pytest.raises(InputError, match="east: 1 file"):
        run_local(job, out)

    (tmp_path / "east/hang").write_text("")  # as when the run began; a new test would hang
    assert external_dice(run_local(job, out)) == {0.625}
