"""The commands in the header of the nnU-Net example. `test_examples.py` runs them in new interpreters, for longer."""

import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import nibabel
import pytest
from hack.forks import forked_programs, standing_in
from tests.process.example_headers import ROOT, header_commands
from tests.process.in_process import fedward

from fedward import forkserver
from fedward_cli.records import read_result

pytestmark = [pytest.mark.process, pytest.mark.torch, pytest.mark.extended, pytest.mark.linux]


@pytest.fixture
def python(tmp_path, monkeypatch, share):
    """Return a function that runs a Python file. It and the run's programs are forks that have imported nnU-Net."""
    shutil.copytree(ROOT / "examples", tmp_path / "examples")
    monkeypatch.chdir(tmp_path)
    server = share(["forked_nnunet"])
    with forked_programs(server), standing_in(server, ["torch", "torch._dynamo"]):
        yield lambda *arguments: subprocess.run([*forkserver.CLIENT, *arguments], check=True)


def test_a_site_trains_with_nnunets_plans_and_nnunet_predicts_with_the_exported_model(python, tmp_path, monkeypatch):
    write_data, plan, federate, export, predict = map(shlex.split, header_commands("nnunet/train.py"))
    python(*write_data[1:])
    python(*plan[1:])
    monkeypatch.setenv("nnUNet_n_proc_DA", "0")  # no workers augment batches in advance

    fedward(*federate[1:], "--rounds=1", "--set=training.localSteps=1", "--set=sites.names=[north]")

    result = read_result(tmp_path / "out/nnunet")
    assert (result.state, result.rounds_done, result.problems) == ("Completed", 1, ())
    assert "dice" in result.metrics

    python(*export[1:])
    scan = min((tmp_path / "data/volumes/south/imagesTr").iterdir())
    (tmp_path / "scans").mkdir()
    shutil.copyfile(scan, tmp_path / "scans/case_0000.nii.gz")
    variable, program, *arguments = predict
    monkeypatch.setenv(*variable.split("="))
    shutil.copyfile(Path(sys.executable).with_name(program), "predict.py")  # a fork runs only files with this ending
    python("predict.py", *arguments, "-npp", "0", "-nps", "0", "--disable_tta")

    assert nibabel.load(tmp_path / "labels/case.nii.gz").shape == nibabel.load(scan).shape
