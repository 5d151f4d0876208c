"""A program records the share of cases that it has prepared."""

from pathlib import Path

import pytest
from tests.loading import load
from tests.unit.node.trainer.brats_folders import brats

import fedward
from fedward.job_state import VARIABLE
from fedward.preparation import Preparation, prepared_share
from fedward_protocol.plan import Data


@pytest.fixture
def state(tmp_path, monkeypatch):
    fedward.Job({}, "north", (), tmp_path).write(tmp_path / "job.json")
    monkeypatch.setenv(VARIABLE, str(tmp_path / "job.json"))
    fedward.job.cache_clear()
    yield tmp_path
    fedward.job.cache_clear()


def test_the_share_rises_with_each_case_that_is_read(state):
    seen = []
    load(
        brats(state / "data", 4), Data(dataset="brats"), 0, lambda _: lambda *_: seen.append(prepared_share(state)) or 1
    )

    assert [*seen, prepared_share(state)] == [None, 0.25, 0.5, 0.75, 1.0]


def test_the_share_is_recorded_after_a_program_has_changed_its_working_folder(state, monkeypatch):
    monkeypatch.chdir(state.parent)
    fedward.Job({}, "north", (), Path(state.name)).write(state / "job.json")
    monkeypatch.chdir(state)

    Preparation(2).advance()

    assert prepared_share(state) == 0.5
