"""A run of the tests has the same cases on every machine, and a short output."""

import os
import subprocess
import sys

import pytest
from tests.releases import ROOT

PROPERTY = """
from hypothesis import given, strategies as st
import source

@given(st.text())
def test_property(text):
    print("case", ascii(text))
"""
MANY = """
import os, warnings
import pytest

@pytest.mark.parametrize("number", range(200))
def test_many(number):
    warnings.warn(f"warning {number}")
    assert os.environ["CUDA_VISIBLE_DEVICES"] == "-1"
"""
GARBAGE = """
import gc

class Cycle:
    def __del__(self):
        print("collected")

def test_garbage():
    gc.disable()
    cycle = Cycle()
    cycle.itself = cycle
"""


def printed_by(tests, folder, *options, **variables):
    (folder / "test_it.py").write_text(tests)
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("CI", "FEDWARD_TEST"))}
    environment |= {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": str(ROOT), **variables}
    command = [sys.executable, "-m", "pytest", "-q", "-p", "tests.conftest", *options]
    return subprocess.check_output(command, cwd=folder, env=environment, text=True).splitlines()


@pytest.mark.thorough
def test_the_cases_of_a_property_depend_neither_on_ci_nor_on_the_imported_source(tmp_path):
    def cases(source, **variables):
        (tmp_path / "source.py").write_text(source)
        return [line for line in printed_by(PROPERTY, tmp_path, "-s", **variables) if line.startswith("case")]

    in_ci = cases("", CI="true")

    assert len(in_ci) == 100
    assert cases(f"WORDS = {[f'word{number}' for number in range(100)]}") == in_ci


@pytest.mark.thorough
def test_a_brief_run_hides_the_gpu_and_prints_only_progress_and_totals(tmp_path):
    progress, totals = printed_by(MANY, tmp_path, "--brief", CUDA_VISIBLE_DEVICES="0", COLUMNS="80")

    assert progress.startswith("10% 20% ")
    assert totals.startswith("200 passed, 200 warnings")


@pytest.mark.thorough
def test_garbage_is_collected_before_the_session_ends_and_a_worker_may_be_interrupted(tmp_path):
    printed = "\n".join(printed_by(GARBAGE, tmp_path, "-s"))

    assert printed.index("collected") < printed.index("1 passed")
