"""`fedward run` with the built-in task and without settings."""

import re
import subprocess
import sys

import numpy as np
import pytest
from tests import releases
from tests.unit.cli.scans import LABELS, write_site
from tests.unit.cli.trained_models import voxels

pytestmark = [pytest.mark.process, pytest.mark.torch]


def fedward(*arguments):
    done = subprocess.run([*releases.FEDWARD, *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


@pytest.mark.smoke
@pytest.mark.usefixtures("own_servers")
def test_an_automatic_run_shows_warnings_and_the_score_of_each_label_and_predicts(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPROFILEIMPORTTIME", "1")
    site = write_site(tmp_path / "north", [f"P{patient:02}_TP{visit}" for patient in range(3) for visit in range(5)])
    (tmp_path / "north/imagesTr/P01_TP3_0000.nii.gz").write_bytes(b"damaged")

    terminal = fedward("run", site, "--rounds=1", "--set=training.localSteps=2", "--out", tmp_path / "out")

    report = (tmp_path / "out/report.html").read_text()
    for expected in ("SamePatientSuspected", "1 case skipped", "spleen", "liver", "fedward predict"):
        assert expected in terminal
        assert expected in report
    assert "P01_TP3" in terminal
    assert "P01" not in re.sub(r"base64,[\w+/=]+", "", report)  # a picture's text can contain any letters
    assert (tmp_path / "out/examples/north.npz").exists()
    imported = re.findall(r"\| +(\S+)$", (tmp_path / "out/logs/examples-north.log").read_text(), re.MULTILINE)
    assert "fedward_node.trainer.main" in imported
    if sys.platform == "linux":  # other systems have no fork server
        assert "torch" not in imported, "the pictures are drawn by a fork of the process that has imported it"

    scan = tmp_path / "north/imagesTr/P00_TP0_0000.nii.gz"
    imported = fedward("predict", tmp_path / "out", scan, "--out", tmp_path / "labels").split()

    (predicted,) = map(voxels, (tmp_path / "labels").glob("*.nii.gz"))
    assert predicted.shape == voxels(scan).shape
    assert set(np.unique(predicted)) <= {0, *LABELS.values()}
    assert {"torch", "torch._dynamo"}.intersection(imported) == {"torch"}, "torch's compiler takes seconds to import"
