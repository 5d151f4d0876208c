"""`make installs`: install each extra into an empty environment outside the checkout, and use it.

It downloads the newest and the lowest allowed dependencies, so pytest collects this file only when it is named. The git
URL installs the last commit, the wheel the working tree.
"""

import os
import shlex
import shutil
import socket
import subprocess
import sys
import tomllib
from pathlib import Path

import nibabel
import numpy as np
import pytest
from tests import tutorials
from tests.releases import ROOT
from tests.unit.cli.importing.exports import LIVER, assert_labels, write_study
from tests.unit.cli.scans import LABELS, write_site

pytestmark = pytest.mark.timeout(3600)

USES = {
    "operator": ["fedward-operator --help", "python -c 'import fedward_operator.handlers'"],
    "server": ["python -m fedward_server --help"],
    "gateway": ["python -m fedward_node.gateway --help"],
    "tracking": ["python -c 'from mlflow import MlflowClient'"],
    "tracker": ["python -c 'import fedward_cli.tracking.__main__, fedward_cli.tracking.mlflow_run'"],
    "imaging": ["python -c 'import fedward_imaging.survey, fedward_imaging.io.writing'"],
    "dicom": ["python -c 'import fedward_import.importing.dicomweb'"],
    "node": ["python -m fedward_node.trainer inspect --data north --report counts.json"],
    "phantom": ["python -c 'import fedward_cli.data.phantom'"],
    "cli": ["fedward data check north", "fedward plan --site north=north", "kubectl-fedward --version"],
    "all": ["fedward phantom phantom --sites 1 --size 16"],
}


@pytest.fixture(scope="module")
def sources(tmp_path_factory):
    folder = tmp_path_factory.mktemp("wheel")
    subprocess.run([sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", folder], cwd=ROOT, check=True)
    return {"wheel": next(folder.glob("*.whl")).as_uri(), "git": f"git+{ROOT.as_uri()}"}


@pytest.fixture
def shell(tmp_path):
    """Run a command in a new environment that has nothing but uv."""
    venv = tmp_path / "venv"
    uv = Path(sys.executable).with_name("uv")
    subprocess.run([uv, "venv", "--quiet", "--python", sys.executable, venv], cwd=tmp_path, check=True)
    (venv / "bin/uv").symlink_to(uv)
    environment = os.environ | {
        "VIRTUAL_ENV": str(venv),
        "PYTHONPATH": "",
        "no_proxy": f"127.0.0.1,{os.getenv('no_proxy', '')}",
    }
    write_site(tmp_path / "north")

    def run(line, code=0):
        program, *arguments = shlex.split(line)
        command = [venv / "bin" / program, *arguments]
        done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == code, done.stdout + done.stderr
        return done

    yield run
    shutil.rmtree(venv)  # gigabytes


def test_every_extra_is_tried():
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]
    assert USES.keys() == extras.keys() - {"dev"}


# The git URL builds the same wheel, so one extra proves it.
@pytest.mark.parametrize(("extra", "source"), [*((extra, "wheel") for extra in USES), ("cli", "git")])
def test_an_extra_works_by_itself(extra, source, sources, shell):
    shell(f"uv pip install 'fedward[{extra}] @ {sources[source]}'")
    for line in USES[extra]:
        shell(line)


@pytest.mark.parametrize("source", ["wheel", "git"])
def test_the_command_in_an_error_installs_what_is_missing(source, sources, shell):
    shell(f"uv pip install 'fedward @ {sources[source]}'")
    (line,) = shell("fedward data check north", code=1).stderr.splitlines()
    shell(line.partition("install it with: ")[2])
    shell("fedward data check north")


def test_the_readme_installs_with_pip_from_a_clone(tmp_path):
    subprocess.run(["git", "clone", "--quiet", ROOT, tmp_path], check=True)
    # The line for CPUs is optional, and needs PyTorch's own index.
    skipped = ("make ", "nvidia-smi ||")
    lines = [line for line in tutorials.commands("../README.md", "Try it") if not line.startswith(skipped)]
    assert any(line.startswith("pip install") for line in lines)
    script = "\n".join([*lines, "fedward data check data/lesions/north"])
    environment = os.environ | {"PYTHONPATH": ""}

    done = subprocess.run(
        ["bash", "-ec", script], cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
    )

    shutil.rmtree(tmp_path / ".venv", ignore_errors=True)  # gigabytes
    assert done.returncode == 0, done.stdout + done.stderr
    assert "72 usable" in done.stdout


def install_lowest(shell, extra, wheel):
    """Only what pyproject.toml names is direct for uv; the requirements of a wheel would be the newest."""
    shell(f"uv pip install --resolution lowest-direct -r {shlex.quote(str(ROOT / 'pyproject.toml'))} --extra {extra}")
    shell(f"uv pip install --no-deps 'fedward @ {wheel}'")


@pytest.mark.parametrize("extra", USES)
def test_an_extra_works_with_its_lowest_versions(extra, sources, shell):
    install_lowest(shell, extra, sources["wheel"])
    for line in USES[extra]:
        shell(line)


def test_the_lowest_versions_import_dicom_and_call_a_pacs(sources, shell, tmp_path):
    install_lowest(shell, "cli", sources["wheel"])
    write_study(tmp_path / "export", 1, {"Liver": LIVER})
    shell("fedward data import export liver --state state")
    assert_labels(tmp_path / "liver", {1: {"liver": LIVER}})

    (tmp_path / "studies").write_text("1.2.3.4")
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"http://127.0.0.1:{closed.getsockname()[1]}"
        done = shell(f"fedward data import {address} new --studies studies --state state --retries 0", code=2)
    assert "cannot be reached" in done.stderr


@pytest.mark.parametrize("versions", ["newest", "lowest"])
def test_the_dependencies_train_and_predict(versions, sources, shell, tmp_path):
    if versions == "lowest":
        install_lowest(shell, "all", sources["wheel"])
    else:
        shell(f"uv pip install --upgrade 'fedward[all] @ {sources['wheel']}'")
    (tmp_path / "versions.txt").write_text(shell("uv pip freeze").stdout)
    write_site(tmp_path / "new", ["fay"])

    shell("fedward run --site north=north --rounds 2 --set training.localSteps=60 --out run")
    shell("fedward predict run new/imagesTr --out labels")

    truth = nibabel.load(tmp_path / "new/labelsTr/fay.nii.gz").get_fdata()
    predicted = nibabel.load(tmp_path / "labels/fay.nii.gz").get_fdata()
    for value in (0, *LABELS.values()):
        assert np.mean(predicted[truth == value] == value) > 0.8
