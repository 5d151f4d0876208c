"""Skipped tests are summarised, and fail in continuous integration."""

import os
import subprocess
import sys

import pytest
from tests.releases import ROOT

TESTS = """
import pytest

@pytest.mark.skip(reason="no helm: run make kube")
def test_chart(): ...

@pytest.mark.parametrize("supplied", ["DATA", "K3S", "KUEUE"])
def test_optional(supplied):
    pytest.skip(f"set FEDWARD_TEST_{supplied}")
"""


@pytest.mark.parametrize("strict", ["", "1"])
def test_only_a_missing_prerequisite_fails_and_only_when_strict(tmp_path, strict):
    (tmp_path / "test_two.py").write_text(TESTS)
    environment = os.environ | {"FEDWARD_TEST_STRICT": strict, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    environment["PYTHONPATH"] = str(ROOT)
    command = [sys.executable, "-m", "pytest", "-p", "tests.conftest", "--skipped=skipped"]
    done = subprocess.run(command, cwd=tmp_path, env=environment)
    summary = (tmp_path / "skipped").read_text()
    assert done.returncode == (1 if strict else 0)
    assert all(f"1 set FEDWARD_TEST_{name}" in summary for name in ("DATA", "K3S", "KUEUE"))
    assert ("1 no helm: run make kube" in summary) == (not strict)
