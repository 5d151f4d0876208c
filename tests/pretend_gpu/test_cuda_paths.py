"""The CUDA paths run on pretend cards. hack/pretend_gpu says what that cannot show."""

import json
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from hack import pretend_gpu
from hack.kube.waiting import wait_until
from hack.pretend_gpu import WITH_BFLOAT16, WITHOUT_BFLOAT16
from tests.unit.cli.scans import write_site

from fedward_cli.folders.run import Folder
from fedward_cli.records import read_closed, read_result

pytestmark = [pytest.mark.thorough, pytest.mark.torch]

ROOT = Path(__file__).parents[2]
FEDWARD = (sys.executable, "-m", "fedward_cli.main")
MERGED = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}


@pytest.fixture
def machine_with(tmp_path_factory):
    """Return a function that returns the environment of a machine with these cards."""
    if missing := pretend_gpu.missing_prerequisite():
        pytest.skip(missing)
    return lambda *cards: pretend_gpu.environment(tmp_path_factory.mktemp("cards"), cards)


def output_of(command, machine):
    done = subprocess.run(command, env=machine, cwd=ROOT, check=False, **MERGED)
    assert done.returncode == 0, done.stdout
    return done.stdout


@pytest.mark.timeout(3600)  # a whole folder of tests, which shares the cores with the other lane of suites
def test_the_gpu_tests_pass_on_a_card_without_bfloat16(machine_with, tmp_path):
    machine = machine_with(WITHOUT_BFLOAT16, WITH_BFLOAT16) | {"FEDWARD_TEST_GPU": "1"}
    options = ["-q", "-rfEs", "--disable-warnings", "-p", "no:cacheprovider", f"--basetemp={tmp_path}"]

    printed = output_of([sys.executable, "-m", "pytest", "tests/gpu", *options], machine)

    assert "needs a GPU" not in printed


def test_a_full_job_begins_on_a_shared_card_and_ends_on_two_others(machine_with, tmp_path):
    out = tmp_path / "out"
    sites = [write_site(tmp_path / name) for name in ("north", "south")]
    run = [*FEDWARD, "run", *sites, "--effort=full", "--rounds=3", "--set=training.localSteps=2", f"--out={out}"]
    full_card = "86:700"

    with subprocess.Popen(run, env=machine_with(full_card, "86:6444"), **MERGED) as first:
        try:
            wait_until("a round has closed", lambda: first.poll() is not None or read_closed(out), seconds=600)
        finally:
            first.send_signal(signal.SIGINT)
        begun = first.communicate()[0]
    assert "Pretend GPU in bfloat16" in begun, begun
    assert "2.5 GiB of a GPU" in begun
    assert read_result(out).state == "Stopped", begun

    machine = machine_with(WITHOUT_BFLOAT16, WITHOUT_BFLOAT16)
    resumed = output_of(run, machine)

    result = read_result(out)
    assert (result.state, result.attempt, [site.rounds for site in result.sites]) == ("Completed", 2, [3, 3])
    assert not any(word in resumed for word in ("of a GPU", "failed", "restarting")), resumed
    assert "Pretend GPU in bfloat16, Pretend GPU in float16" in (out / "report.html").read_text()
    assert "device: Pretend GPU" in Folder(out).log("trainer-north").read_text()
    assert (out / "bundle/models/model.pt").exists()

    scans = tmp_path / "north/imagesTr"
    assert "on the CPU" not in output_of([*FEDWARD, "predict", out, scans, f"--out={tmp_path}/masks"], machine)
    assert len(list(tmp_path.glob("masks/*.nii.gz"))) == len(list(tmp_path.glob("north/labelsTr/*"))) > 0


@pytest.mark.timeout(1800)
def test_sites_whose_steps_do_not_fit_at_once_take_turns(machine_with, tmp_path):
    sites = [write_site(tmp_path / name) for name in ("north", "south")]
    network = "model.network={name: DynUNet, args: {filters: [4, 4, 4]}}"
    settings = [
        network,
        "training.patch=[64,64,64]",
        "training.batchSize=8",
        "training.localSteps=1",
        "training.amp=false",
    ]
    run = [*FEDWARD, "run", *sites, "--effort=full", "--rounds=1", f"--out={tmp_path}/out"]

    printed = output_of([*run, *(f"--set={each}" for each in settings)], machine_with("86:2800"))

    assert "take turns" in printed
    assert not any(word in printed for word in ("failed", "restarting")), printed
    assert [site.rounds for site in read_result(tmp_path / "out").sites] == [1, 1]


def test_the_check_times_a_small_slice_and_objects_to_its_memory(machine_with):
    command = [sys.executable, "-m", "fedward_node.trainer", "gpu"]
    done = subprocess.run(command, env=machine_with("80:4864"), capture_output=True, text=True, check=False)

    report = json.loads(done.stdout)
    assert (done.returncode, report["usable"]) == (1, False)
    assert "model.auto.memory: 4Gi" in report["problem"]
    assert report["gpus"][0]["stepSeconds"] > 0
