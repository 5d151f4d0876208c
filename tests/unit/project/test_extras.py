"""The commands that each extra promises, with only its locked packages. `make installs` tests real installations."""

import functools
import importlib.metadata
import json
import os
import re
import shlex
import subprocess
from pathlib import Path

import pytest
import yaml
from packaging.utils import canonicalize_name
from tests.releases import FEDWARD, ROOT
from tests.unit.cli import runs
from tests.unit.cli.importing.exports import LIVER, assert_labels, write_study
from tests.unit.cli.scans import write_site
from tests.unit.project.locks import locked

IN_TURN = """
import contextlib, io, json, sys
from fedward_cli.main import main

results = []
for arguments in json.loads(sys.argv[1]):
    sys.argv = ["fedward", *arguments]
    with contextlib.redirect_stdout(io.StringIO()) as out, contextlib.redirect_stderr(io.StringIO()) as err:
        try:
            main()
        except SystemExit as ended:
            results.append([ended.code, out.getvalue(), err.getvalue()])
print(json.dumps(results))
"""

distributions = functools.cache(importlib.metadata.packages_distributions)


def environment_of(extras, folder):
    """Return variables with which Python cannot import what the extras do not install."""
    allowed = {canonicalize_name(name) for extra in extras.split(",") for name in locked(extra)} | {"fedward"}
    others = [name for name, found in distributions().items() if allowed.isdisjoint(map(canonicalize_name, found))]
    startup = (ROOT / "tests/startup/sitecustomize.py").read_text()
    (folder / "sitecustomize.py").write_text(f"{startup}import sys; sys.modules.update(dict.fromkeys({others!r}))")
    return os.environ | {"PYTHONPATH": str(folder), "PATH": ""}


@pytest.mark.parametrize(
    ("extra", "package"),
    [
        ("operator", "operator/fedward_operator"),
        ("server", "server_image/fedward_server"),
        ("gateway", "node_image/fedward_node/gateway"),
        ("tracker", "cli/fedward_cli/tracking"),
        ("tracker", "cli/fedward_cli/report"),
    ],
)
def test_an_image_has_all_that_its_modules_import(extra, package, tmp_path):
    top = ROOT / Path(package).parts[0]
    paths = [path.relative_to(top).with_suffix("") for path in (ROOT / package).rglob("[a-z]*.py")]
    assert paths
    if extra == "tracker":
        paths.append(Path("fedward_cli/tracking/__main__"))
    code = "\n".join(f"import {'.'.join(path.parts)}" for path in sorted(paths))
    done = subprocess.run([FEDWARD[0], "-c", code], env=environment_of(extra, tmp_path), capture_output=True, text=True)
    assert done.returncode == 0, done.stderr


@pytest.fixture
def fedward(tmp_path):
    """Run the command; it and its child processes cannot import what the extras do not install."""

    def run(extras, *arguments, code=0):
        environment = environment_of(extras, tmp_path)
        done = subprocess.run([*FEDWARD, *arguments], env=environment, cwd=tmp_path, capture_output=True, text=True)
        assert done.returncode == code, done.stderr
        return done

    return run


def run_in_turn(extras, folder, commands, code=0):
    """Run several commands in one interpreter that has only these extras, and return each as a completed process."""
    command = [FEDWARD[0], "-c", IN_TURN, json.dumps(commands, default=str)]
    done = subprocess.run(command, env=environment_of(extras, folder), cwd=folder, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    results = []
    for arguments, ending in zip(commands, json.loads(done.stdout), strict=True):
        results.append(subprocess.CompletedProcess(arguments, *ending))
        assert results[-1].returncode == code, results[-1]
    return results


def test_cli_checks_plans_saves_and_reports(tmp_path):
    site = write_site(tmp_path / "north")
    out = runs.write(tmp_path / "out", runs.result())
    commands = [["data", "check", "north"], ["run", site, "--save", "job.yaml"], ["report", out], ["plan", site]]

    *_, planned = run_in_turn("cli", tmp_path, commands)

    choices = {each["field"]: each for each in yaml.safe_load(planned.stdout)["choices"]}
    assert choices["training.patch"]["value"] == [16, 16, 16]
    assert all(each["reason"] for each in choices.values())
    assert "the model was not checked: training needs torch" in planned.stderr


def test_the_commands_image_runs_the_example_of_an_import(fedward, tmp_path):
    manifests = {each["kind"]: each for each in yaml.safe_load_all((ROOT / "examples/import-job.yaml").read_text())}
    (container,) = manifests["Job"]["spec"]["template"]["spec"]["containers"]
    for mount in container["volumeMounts"]:
        (tmp_path / mount["mountPath"].lstrip("/")).mkdir()
    (tmp_path / "rules/rules.yaml").write_text(manifests["ConfigMap"]["data"]["rules.yaml"])
    write_study(tmp_path / "export", 1, {"Liver": LIVER})

    fedward("cli", *(re.sub(r"(^|=)/", r"\1", word) for word in container["args"]))

    assert_labels(tmp_path / "dataset", {1: {"liver": LIVER}})


def test_commands_for_clusters_need_only_cli_and_kubectl(tmp_path):
    commands = [["approve"], ["invite", "north"], ["doctor"], ["watch", "job"], ["report", "job"]]

    for done in run_in_turn("cli", tmp_path, commands, code=2):
        assert "needs kubectl" in done.stderr, done


@pytest.mark.parametrize(
    ("installed", "words", "missing"),
    [("gateway", "--help", "cli"), ("cli", "run --site north=.", "node"), ("cli", "phantom data", "phantom")],
)
def test_a_missing_extra_gives_one_line_before_anything_starts(installed, words, missing, fedward, tmp_path):
    done = fedward(installed, *words.split(), code=2 if installed == "cli" else 1)

    (line,) = done.stderr.splitlines()
    assert Path(shlex.split(line)[-1]) == Path(f"{ROOT}[{missing}]")
    assert not (tmp_path / "runs").exists()


@pytest.mark.parametrize(
    ("system", "words", "remedy"),
    [
        ("sys.modules['fcntl'] = None", "predict model scans --out labels", "install Fedward in WSL"),
        ("sys.modules['fcntl'] = None", "run --site north=.", "install Fedward in WSL"),
        ("platform.mac_ver = lambda: ('14.5', (), 'x86_64')", "run --site north=.", "needs Apple silicon"),
        ("platform.mac_ver = lambda: ('13.6', (), 'arm64')", "run --site north=.", "macOS 14 or newer"),
    ],
)
def test_an_unsupported_system_gets_one_line(system, words, remedy, tmp_path):
    without_torch = "sys.modules['torch'] = None" if "mac" in system else ""
    code = f"import platform, sys\n{system}\n{without_torch}\n{FEDWARD[-1]}"
    done = subprocess.run([FEDWARD[0], "-c", code, *words.split()], cwd=tmp_path, capture_output=True, text=True)

    (line,) = done.stderr.splitlines()
    assert remedy in line
    assert done.returncode == 2


@pytest.mark.thorough
@pytest.mark.torch
def test_cli_and_node_create_a_model(fedward, tmp_path):
    assert "not checked" not in fedward("cli,node", "plan", write_site(tmp_path / "north")).stderr
