"""`fedward run` with the built-in task: without settings, and on runs that earlier releases began."""

import hashlib
import json
import os
import re
import signal
import subprocess
import sys

import numpy as np
import pytest
from hack.kube.waiting import PATIENCE_S, wait_until
from tests import releases
from tests.process import in_process
from tests.unit.cli.scans import LABELS, write_site
from tests.unit.cli.trained_models import voxels

from fedward_cli.data.phantom import Site, write_sites
from fedward_cli.folders.run import Folder
from fedward_cli.jobs.loading import load_job
from fedward_cli.records import read_closed, read_result
from fedward_node.gateway.audit_log.audit import verify
from fedward_protocol.parsing.yaml_text import dump_all

pytestmark = [pytest.mark.process, pytest.mark.torch]

NO_NVML = "class NVMLError(Exception): ...\ndef nvmlInit(): raise NVMLError"
"""91788e6 imports NVIDIA's library, which is no longer installed; this is what it does without a driver."""
ROUNDS = 6
SMALL = (
    "model.network={name: UNet, args: {channels: [4, 8], strides: [2]}}",
    "training.patch=[16, 16, 16]",
    f"rounds.count={ROUNDS}",
)


def fedward(*arguments):
    done = subprocess.run([*releases.FEDWARD, *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def interrupt_in_second_round(release, out, arguments):
    environment = releases.environment(release)
    (out.parent / "pynvml.py").write_text(NO_NVML)
    environment["PYTHONPATH"] += f"{os.pathsep}{out.parent}"
    with subprocess.Popen([*releases.FEDWARD, *arguments], env=environment) as old:
        wait_until("a round has closed", lambda: old.poll() is not None or read_closed(out), 3 * PATIENCE_S)
        old.send_signal(signal.SIGINT)
    assert read_closed(out), "it closed no round"
    assert read_result(out).state == "Stopped"


def begin_and_finish(release, kept, *arguments):
    """Interrupt a release in its second round, and give today's code the same command."""
    out = kept.path / "out"
    arguments = ("run", *arguments, "--out", out)
    kept.once(interrupt_in_second_round, release, out, arguments)
    plan = (out / "run/plan.json").read_bytes()
    closed = read_closed(out)
    in_process.fedward("report", out)

    in_process.fedward(*arguments)

    result = read_result(out)
    assert (result.state, result.attempt, result.rounds_done) == ("Completed", 2, ROUNDS)
    assert result.plan_digest == hashlib.sha256(plan).hexdigest()
    assert read_closed(out)[: len(closed)] == closed
    assert verify(out / "audit/north").is_intact
    return [(each["region"], each["value"]) for each in json.loads((out / "labels.json").read_text())]


@pytest.mark.extended
@pytest.mark.usefixtures("segmentation_server")
@pytest.mark.parametrize("release", [releases.VERSIONS["0.2.0"], releases.RELEASES[-1]])
def test_an_automatic_run_that_a_release_began_is_finished(kept, release):
    site = write_site(kept.path / "north")
    labels = begin_and_finish(release, kept, site, f"--rounds={ROUNDS}", "--set=training.localSteps=4")
    assert dict(labels) == LABELS


@pytest.mark.extended
@pytest.mark.usefixtures("segmentation_server")
@pytest.mark.parametrize("version", releases.newest_since("0.8.0"))
def test_an_automatic_run_of_unequal_sites_with_secure_aggregation_is_finished(kept, version):
    sizes = {"north": 12, "south": 6, "west": 5}
    sites = [write_site(kept.path / name, [f"{name}{each}" for each in range(size)]) for name, size in sizes.items()]
    settings = (f"--rounds={ROUNDS}", "--set=training.localSteps=2", "--set=aggregation.secure=true")

    begin_and_finish(releases.VERSIONS[version], kept, *sites, *settings)

    assert Folder(kept.path / "out").read_plan().aggregation.secure
    assert [site.rounds for site in read_result(kept.path / "out").sites] == [ROUNDS] * len(sizes)


@pytest.mark.extended
@pytest.mark.usefixtures("segmentation_server")
@pytest.mark.thorough
def test_a_run_without_a_source_that_6f818f8_began_is_finished(kept):
    site = write_site(kept.path / "north")
    labels = begin_and_finish("6f818f8", kept, site, *(f"--set={each}" for each in SMALL))
    assert dict(labels) == LABELS


@pytest.mark.extended
@pytest.mark.usefixtures("segmentation_server")
def test_a_run_that_91788e6_began_is_finished(kept):
    list(write_sites(kept.path, [Site("north", (4, 0), (1, 0), blur=0, noise=0.05)], 16))
    job = kept.path / "job.yaml"
    job.write_text(dump_all(load_job(None, SMALL, {"north": kept.path / "north"}).documents))

    labels = begin_and_finish("91788e6", kept, job)

    assert labels == [("wt", 2), ("tc", 1), ("et", 3)]


@pytest.mark.smoke
@pytest.mark.usefixtures("own_servers")
def test_an_automatic_run_shows_warnings_and_the_score_of_each_label_and_predicts(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPROFILEIMPORTTIME", "1")
    site = write_site(tmp_path / "north", [f"P{patient:02}_TP{visit}" for patient in range(3) for visit in range(6)])
    (tmp_path / "north/imagesTr/P01_TP3_0000.nii.gz").write_bytes(b"damaged")

    terminal = fedward("run", site, "--rounds=1", "--set=training.localSteps=2", "--out", tmp_path / "out")

    report = (tmp_path / "out/report.html").read_text()
    for expected in ("SamePatientSuspected", "1 case skipped", "spleen", "liver", "fedward predict"):
        assert expected in terminal
        assert expected in report
    assert "P01_TP3" in terminal
    assert "P01" not in report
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
