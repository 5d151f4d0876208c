"""Each test runs in one stage, and a stage compares its CPU time with its budget on any machine."""

import os
import re
import subprocess
import sys

import pytest
from tests import stages
from tests.releases import ROOT
from tests.stages import BUDGETS, Cost, Group

MIXED = """
import pytest

def test_unit(): ...

@pytest.mark.process
def test_process(): ...

@pytest.mark.process
@pytest.mark.smoke
def test_smoke(): ...

@pytest.mark.process
@pytest.mark.extended
def test_extended(): ...

@pytest.mark.extended
@pytest.mark.thorough
def test_thorough(): ...
"""
COMPUTES = """
import time

def test_computes():
    end = time.process_time() + {seconds}
    while time.process_time() < end:
        pass
"""


@pytest.fixture
def run(tmp_path):
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers =\n process\n smoke\n extended\n thorough\n")
    environment = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": str(ROOT)}

    def run(*options):
        command = [sys.executable, "-m", "pytest", "-p", "tests.timing", "-p", "tests.stages", "-q", "-rp", *options]
        return subprocess.check_output(command, cwd=tmp_path, env=environment, text=True)

    return run


def test_each_test_runs_in_one_stage_and_the_recorded_times_move_the_slow_files(run, tmp_path):
    (tmp_path / "test_slow.py").write_text(MIXED)
    for name in ("quick", "new"):
        (tmp_path / f"test_{name}.py").write_text("def test_unit(): ...")
    recorded = {Group("test_slow.py", "unit"): Cost(1, BUDGETS["test"]), Group("test_quick.py", "unit"): Cost(1, 1)}
    stages.write_costs(tmp_path / stages.RECORD, recorded)

    passed = {stage: set(re.findall(r"PASSED test_(\w+).py::test_(\w+)", run(f"--stage={stage}"))) for stage in BUDGETS}

    assert passed == {
        "test": {("quick", "unit"), ("new", "unit"), ("slow", "smoke")},
        "process": {("slow", "unit"), ("slow", "process")},
        "extended": {("slow", "extended")},
    }


def test_a_stage_over_its_budget_passes_and_names_the_file_that_has_grown(run, tmp_path):
    # This machine is 1,000 times as fast as the reference.
    for name, seconds in {"one": 0.05, "two": 0.05, "grown": BUDGETS["test"] / 1000}.items():
        (tmp_path / f"test_{name}.py").write_text(COMPUTES.format(seconds=seconds))
    recorded = {Group(f"test_{name}.py", "unit"): Cost(1, 50) for name in ("one", "two", "grown")}
    stages.write_costs(tmp_path / stages.RECORD, recorded)
    (tmp_path / "test_new.py").write_text(COMPUTES.format(seconds=0.2))

    printed = run("--stage=test", "--budget")

    assert re.findall(r"\+[\d.]+  (\S+)", printed)[:2] == ["test_grown.py", "test_new.py"]
    assert len(stages.read_costs(tmp_path / stages.LAST_RUNS / "test.csv")) == 4


def test_a_slower_machine_changes_no_cost_and_hides_no_growth():
    recorded = {Group(name, "unit"): Cost(1, seconds) for name, seconds in {"a": 1, "b": 2, "c": 4}.items()}
    measured = {Group(name, "unit"): Cost(1, seconds) for name, seconds in {"a": 3, "b": 6, "c": 30, "d": 9}.items()}

    converted = stages.on_reference_machine(measured, recorded)

    assert [cost.seconds for cost in converted.values()] == [1, 2, 10, 3]
