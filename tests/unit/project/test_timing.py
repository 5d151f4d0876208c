"""The report of the slowest tests counts the CPU time of child processes."""

import os
import subprocess
import sys

import pytest
from tests.releases import ROOT

TESTS = """
import subprocess, sys
import pytest

COMPUTE = "import time\\nwhile time.process_time() < 0.5: pass\\nprint(flush=True)\\ninput()"

@pytest.fixture(scope="session")
def server():
    with subprocess.Popen([sys.executable, "-c", COMPUTE], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        yield
        process.communicate(b"\\n")

@pytest.mark.process
def test_with_a_running_child(server): ...

def test_with_an_ended_child():
    subprocess.run([sys.executable, "-c", COMPUTE], input=b"\\n")

@pytest.mark.process
def test_that_ends_the_session(): ...
"""


@pytest.mark.linux
def test_the_cpu_time_of_a_child_counts_once_for_the_test_that_caused_it(tmp_path):
    (tmp_path / "test_three.py").write_text(TESTS)
    environment = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": str(ROOT)}
    command = [sys.executable, "-m", "pytest", "-p", "tests.timing", "--slowest=3", "-o", "markers=process"]

    printed = subprocess.check_output(command, cwd=tmp_path, env=environment, text=True)

    rows = [line.split() for line in printed.splitlines() if "test_three.py::" in line]
    has_computed = {name.partition("::")[2]: float(cpu) >= 0.4 for _, cpu, name in rows}
    assert has_computed == {
        "test_with_a_running_child": True,
        "test_with_an_ended_child": True,
        "test_that_ends_the_session": False,
    }
