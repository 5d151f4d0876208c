"""Runs and imports work with a TMPDIR in which no Unix socket can be created."""

import subprocess
import sys
import tempfile

import pytest
from tests.process.started_programs import SMALL
from tests.process.toy_federation import federate

from fedward_cli.local.processes import SHARED_FORKSERVERS

pytestmark = pytest.mark.process

LIKE_A_LOADER = """
import multiprocessing.connection, os, tempfile
multiprocessing.connection.Listener().close()
assert tempfile.gettempdir() == os.environ["TMPDIR"]
"""
IMPORT = """
from fedward_import.importing.workers import Workers
print(*Workers(1).map(abs, [-2]))
"""


@pytest.fixture(autouse=True)
def long_temporary_folder(tmp_path, monkeypatch):
    folder = tmp_path / ("long" * 30)
    folder.mkdir()
    monkeypatch.setenv("TMPDIR", str(folder))
    monkeypatch.setattr(tempfile, "tempdir", None)


def test_a_run_completes_and_keeps_other_temporary_files_in_tmpdir(tmp_path, monkeypatch):
    monkeypatch.delenv(SHARED_FORKSERVERS, raising=False)
    program = tmp_path / "train.py"
    program.write_text(LIKE_A_LOADER + SMALL.format(work="model['w'] += 1"))
    settings = ("sites.names=[north]", "rounds.count=1", "evaluation.metric=accuracy")

    result = federate(tmp_path, overrides=settings, program=program)

    assert result.state == "Completed"
    assert {"too long" in log.read_text() for log in tmp_path.rglob("*.log")} == {False}


def test_the_workers_of_an_import_start():
    assert subprocess.check_output([sys.executable, "-c", IMPORT], text=True) == "(-2, 2)\n"
