"""The wheel that pip builds from a clone, and that a release publishes."""

import importlib.metadata
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest
from tests import tutorials

ROOT = Path(__file__).resolve().parents[3]


@pytest.mark.torch
def test_the_readmes_pip_command_installs_the_examples_the_manual_and_all_that_a_plan_takes(tmp_path):
    (line,) = [each for each in tutorials.commands("../README.md") if each.startswith("pip ")]
    # `make installs` also downloads the dependencies.
    offline = ["--no-index", "--no-deps", "--no-build-isolation", "--no-compile", "--target", str(tmp_path)]
    pip = subprocess.run([sys.executable, "-m", *shlex.split(line), *offline], cwd=ROOT, capture_output=True, text=True)
    assert pip.returncode == 0, pip.stderr
    assert (tmp_path / "bin/fedward").exists()

    (installed,) = importlib.metadata.distributions(path=[str(tmp_path)])
    (extra,) = re.findall(r"\[(.+)\]", line)
    assert extra in installed.metadata.get_all("Provides-Extra")

    def installed_command(*arguments):
        code = "import fedward_cli.main as command; print(command.__file__); command.main()"
        environment = {**os.environ, "PYTHONPATH": f"{tmp_path}{os.pathsep}{ROOT / 'tests/startup'}"}
        command = [sys.executable, "-c", code, *arguments]
        done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        assert done.stdout.startswith(str(tmp_path))
        return done.stdout

    installed_command("examples")
    assert (tmp_path / "examples/made_up_lesions.py").read_text() == (ROOT / "examples/made_up_lesions.py").read_text()
    installed_command("plan", "examples/brain-tumour.yaml")
    assert tutorials.text("own-scans.md") in installed_command("manual", "own-scans")
