"""The documented commands of the examples, on small synthetic data."""

from __future__ import annotations

import json
import math
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import nibabel
import numpy as np
import pytest
from dp_accounting import GaussianDpEvent, PoissonSampledDpEvent, SelfComposedDpEvent
from dp_accounting.rdp import RdpAccountant
from PIL import Image
from tests import tutorials
from tests.process.example_headers import ROOT, header_commands
from tests.process.in_process import fedward

from fedward import Task
from fedward_cli.folders.run import Folder
from fedward_cli.folders.run_cohorts import cohort_of
from fedward_cli.records import read_result
from fedward_protocol.tensors import read_tensors

PAGE = ROOT / "docs/how-to/training-programs.md"

pytestmark = [pytest.mark.process, pytest.mark.torch]


@pytest.fixture
def run(tmp_path, monkeypatch, share):
    """Return a function that runs a documented command in a folder that has the examples."""
    shutil.copytree(ROOT / "examples", tmp_path / "examples")
    monkeypatch.chdir(tmp_path)
    share(["torch", "torch._dynamo"])
    share(["monai", "torch", "torch._dynamo"])

    def run(command: str, *more: str) -> str:
        program, *arguments = shlex.split(command)
        if program == "fedward":
            return fedward(*arguments, *more)
        return run_python(*arguments, *more)

    return run


def run_python(*arguments: str) -> str:
    done = subprocess.run([sys.executable, *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.parametrize(
    ("example", "metric"),
    [
        ("classification/study.py", "accuracy"),
        ("segmentation_3d/train.py", "dice"),
        ("spleen.yaml", "dice"),
    ],
)
@pytest.mark.thorough
def test_the_commands_in_an_examples_header_work(run, tmp_path, example, metric):
    *prepare, federate = header_commands(example)
    for command in prepare:
        run(command)
    run(federate, "--out=out", "--set=rounds.count=1")
    check_completed(tmp_path / "out", metric)


def write_volumes_without_some_masks(run, tmp_path):
    run("python examples/made_up_data.py volumes data/volumes")
    for mask in sorted(tmp_path.glob("data/volumes/*/labelsTr/*"))[::4]:
        mask.unlink()


def overall(out: Path, metric: str, split: str = "validation") -> float:
    (score,) = [item for item in read_result(out).scores if (item.split, item.site, item.metric) == (split, "", metric)]
    return score.value


@pytest.mark.thorough
def test_pretraining_uses_scans_without_masks_and_starts_a_segmentation_with_unseen_test_patients(run, tmp_path):
    _, pretrain, segment = header_commands("own_network/pretrain.py")
    write_volumes_without_some_masks(run, tmp_path)
    run(pretrain, "--rounds=1", "--set=training.localEpochs=1")
    pretrained = Folder(tmp_path / "runs/pretrained")
    first_loss = overall(pretrained.out, "loss")
    run(pretrain, "--rounds=2", "--set=training.localEpochs=1")
    assert overall(pretrained.out, "loss") < first_loss < 1  # predicting zeros gives 1

    run(segment, "--rounds=1")
    segmentation = Folder(tmp_path / "runs/segmentation")
    start, end = read_tensors(segmentation.initial), read_tensors(pretrained.model)
    assert all(np.array_equal(start[name], end[name]) for name in end)
    assert overall(segmentation.out, "dice", "test") > 0.8
    for site, cases in {"north": 36, "south": 24}.items():
        before = {member.case: member.split for member in cohort_of(pretrained, site).members}
        tested = [member.case for member in cohort_of(segmentation, site).members if member.split == "test"]
        assert len(before) == cases
        assert {before[case] for case in tested} <= {"test"}


@pytest.mark.thorough
def test_the_regression_example_predicts_the_age_in_the_hospitals_table(run, tmp_path):
    prepare, federate = header_commands("regression/train.py")
    run(prepare)
    run(federate.replace(" -- ", " --out=out -- "))
    assert overall(tmp_path / "out", "mae") < 7.5  # half the error of predicting the mean of ages from 20 to 80


@pytest.mark.thorough
def test_the_tabular_example_learns_from_the_complete_rows_of_each_sites_own_table(run, tmp_path):
    random = np.random.default_rng(0)
    (tmp_path / "data/heart").mkdir(parents=True)
    for site, patients in {"cleveland": 100, "hungarian": 50, "switzerland": 50, "va": 50}.items():
        rows = ["60,1,4,?,0,?,0,130,1,?,?,?,7,3"]
        for number in range(patients):
            age = random.normal(70 if number % 2 else 40, 3)
            rows.append(f"{age:.0f},1,4,140,260,0,1,112,1,.7,?,?,?,{2 * (number % 2)}")
        (tmp_path / f"data/heart/processed.{site}.data").write_text("\n".join(rows))
    (federate,) = header_commands("heart_disease/train.py")
    run(federate, "--rounds=2", "--out=out", "--", "--lr=0.05")
    assert [site.training_cases for site in read_result(tmp_path / "out").sites] == [66, 33, 33, 33]
    assert overall(tmp_path / "out", "accuracy") == 1


LONGER = {
    "classification/train.py": ("accuracy", 8, []),
    "classification/study.py": ("accuracy", 8, []),
    "segmentation_3d/train.py": ("dice", 3, []),
    # With more than a few training scans, the first round leaves nothing to learn.
    "own_network/train.py": ("dice", 2, ["--set=training.localEpochs=1", "--set=data.validationFraction=0.75"]),
    "regression/train.py": ("mae", 4, []),
    "scaffold/train.py": ("scaffold", 4, []),
    "bundle": ("val_mean_dice", 3, []),
}
"""For each example, a metric, the rounds to which a run of one round is continued, and further options."""
VOLUMES = "python examples/made_up_data.py volumes data"
WITHOUT_DATA_COMMAND = {
    "own_network/train.py": [VOLUMES, "fedward run examples/own_network/train.py --site south=data/south"],
    "bundle": ["fedward phantom data", "fedward run examples/bundle --site south=data/south"],
}


@pytest.mark.parametrize("example", LONGER)
@pytest.mark.thorough
def test_an_example_can_be_trained_for_longer_and_the_added_rounds_learn(run, tmp_path, example):
    metric, rounds, options = LONGER[example]
    prepare, federate = WITHOUT_DATA_COMMAND.get(example) or header_commands(example)
    command, separator, arguments = federate.partition(" -- ")
    run(prepare)
    values = []
    for count in (1, rounds):
        printed = run(f"{command} {shlex.join(options)} --rounds={count} --out=out{separator}{arguments}")
        values.append(overall(tmp_path / "out", metric))
    assert "continuing after round 1" in printed
    first, last = values
    if metric == "mae":
        assert last < first
    else:
        assert last > first or last == first == 1


def write_site(root: Path, scans: str, masks: str, labels: dict[str, int], seed: int) -> None:
    """Write pictures with a bright liver and a dark spleen."""
    random = np.random.default_rng(seed)
    for number in range(100, 112):
        scan = random.normal(120, 8, (30, 30))
        mask = np.zeros(scan.shape, np.uint8)
        for name, top, contrast in (("liver", 3, 80), ("spleen", 17, -80)):
            left = random.integers(2, 18)
            scan[top : top + 9, left : left + 9] += contrast
            mask[top : top + 9, left : left + 9] = labels[name]
        for pattern, pixels in ((scans, scan.clip(0, 255)), (masks, mask)):
            path = root / pattern.format(f"P{number}")
            path.parent.mkdir(parents=True, exist_ok=True)
            Image.fromarray(pixels.astype(np.uint8)).save(path)
    described = {"channel_names": {"0": "image"}, "labels": {"background": 0, **labels}}
    (root / "dataset.json").write_text(json.dumps(described))


@pytest.mark.thorough
def test_an_own_network_learns_at_hospitals_with_other_layouts_and_label_numbers(run, tmp_path):
    write_site(tmp_path / "data/north", "images/{}.png", "masks/{}.png", {"liver": 1, "spleen": 2}, 0)
    write_site(tmp_path / "data/south", "imagesTr/{}_0000.png", "labelsTr/{}.png", {"liver": 6, "spleen": 1}, 1)
    (federate,) = header_commands("own_network/train.py")
    run(federate, "--out=out")
    scores = [site.metrics["dice"] for site in read_result(tmp_path / "out").sites]
    assert [dice.sum / dice.count > 0.9 for dice in scores] == [True, True]
    assert "own-network" in run("fedward audit patient P105 --from out --only north")


@pytest.mark.thorough
def test_scaffold_finds_the_optimum_that_fedavg_misses(run, own_servers, tmp_path):
    prepare, federate = header_commands("scaffold/train.py")
    run(prepare)
    # One example starts as a user's does: in a new interpreter, with fork servers of its own.
    run_python("-m", "fedward_cli.main", *shlex.split(federate)[1:], "--out=out")
    model = read_tensors(tmp_path / "out/model.safetensors")
    # Ten steps take a site this share of the way to its own optimum.
    north, south = 1 - 0.9**10, 1 - 0.6**10
    assert (model["scaffold"][0], model["fedavg"][0]) == pytest.approx((0.8, south / (north + south)), abs=1e-3)


def write_organs(root: Path, diagnoses: list[str], seed: int) -> None:
    """Write two volumes of each patient. An organ that is large, or that shrinks between them, is the diagnosis."""
    random = np.random.default_rng(seed)
    sides = {"normal": (8, 8), "large": (12, 12), "shrinking": (12, 8)}
    rows = ["patient,diagnosis"]
    for number, diagnosis in enumerate(diagnoses):
        patient = f"{root.name}{number:03}"
        rows.append(f"{patient},{diagnosis}")
        for phase, side in enumerate(sides[diagnosis]):
            mask = np.zeros((16, 16, 16), np.uint8)
            mask[2 : 2 + side, 2 : 2 + side, 2 : 2 + side + random.integers(2)] = 1
            scan = (random.normal(60, 10, mask.shape) + 120 * mask).astype(np.int16)
            for file, voxels in (("imagesTr/{}_0000.nii.gz", scan), ("labelsTr/{}.nii.gz", mask)):
                path = root / file.format(f"{patient}_phase{phase}")
                path.parent.mkdir(parents=True, exist_ok=True)
                nibabel.save(nibabel.Nifti1Image(voxels, np.diag([2.0, 2, 2, 1])), path)
    labels = {"background": 0, "organ": 1}
    described = {"channel_names": {"0": "MR"}, "labels": labels, "patientPattern": "^([a-z]+[0-9]+)"}
    (root / "dataset.json").write_text(json.dumps(described))
    (root / "labels.csv").write_text("\n".join(rows))


@pytest.mark.thorough
def test_measurements_of_a_segmentation_classify_volumes_at_hospitals_that_lack_classes(run, tmp_path):
    write_organs(tmp_path / "data/north", ["normal", "large"] * 3, 0)
    write_organs(tmp_path / "data/south", ["normal", "shrinking"] * 3, 1)
    write_organs(tmp_path / "data/west", ["normal", "large", "shrinking"] * 2, 2)
    segment, *measure, classify = header_commands("classification/measurements.py")
    small = [
        "--set=model.network.name=DynUNet",
        "--set=training.localSteps=10",
        "--set=training.predictionChecks=false",
    ]
    run(segment, "--rounds=3", *small)
    for command in measure:
        run(command)
    for rounds in (1, 40):  # the first round only finds the scale, so the added ones do all the learning
        run(classify.partition(" -- ")[0], f"--rounds={rounds}", "--", "--regions=organ", "--scans=2")
    scores = read_result(tmp_path / "runs/diagnosis").scores
    (accuracy,) = [each for each in scores if (each.split, each.site, each.metric) == ("external", "", "accuracy")]
    assert (accuracy.value, accuracy.patients) == (1, 6)


def check_completed(out: Path, metric: str) -> None:
    result = read_result(out)
    assert (result.state, result.rounds_done) == ("Completed", 1)
    assert all(metric in site.metrics for site in result.sites)


@pytest.mark.thorough
def test_the_nnunet_example_ends_with_a_model_that_nnunet_predicts_with(run, tmp_path):
    *prepare, federate, export, predict = header_commands("nnunet/train.py")
    for command in prepare:
        run(command)
    small = ("--set=training.localSteps=2", "--set=sites.names=[north]")
    run(federate, "--set=rounds.count=1", *small)
    check_completed(tmp_path / "out/nnunet", "dice")
    first_dice = overall(tmp_path / "out/nnunet", "dice")
    assert "continuing after round 1" in run(federate, "--set=rounds.count=12", *small)
    assert overall(tmp_path / "out/nnunet", "dice") > first_dice
    run(export)
    scan = min((tmp_path / "data/volumes/south/imagesTr").iterdir())
    (tmp_path / "scans").mkdir()
    shutil.copyfile(scan, tmp_path / "scans/case_0000.nii.gz")

    variable, program, *arguments = shlex.split(predict)
    in_one_process = ("-npp", "0", "-nps", "0")
    command = ["env", variable, Path(sys.executable).with_name(program), *arguments, *in_one_process]
    subprocess.run(command, cwd=tmp_path, check=True)

    assert nibabel.load(tmp_path / "labels/case.nii.gz").shape == nibabel.load(scan).shape


def without_documented_changes(script: str) -> str:
    """Undo the tutorial's list of changes in a script."""
    (changes,) = tutorials.blocks("diff", "own-script.md")
    for part in changes.split("@@\n"):
        lines = part.splitlines(keepends=True)
        before, after = ("".join(line[1:] or line for line in lines if line[0] != sign) for sign in "-+")
        assert script.count(before) == 1
        script = script.replace(before, after)
    return script


@pytest.mark.thorough
def test_the_documented_changes_turn_a_standalone_script_into_the_example(run, tmp_path):
    script = (ROOT / "examples/classification/train.py").read_text()
    (tmp_path / "train.py").write_text(without_documented_changes(script))
    run("python examples/made_up_data.py slices data")
    assert "epoch 10: accuracy" in run("python train.py data/north")


@pytest.mark.thorough
def test_the_private_example_reports_its_epsilon_also_for_added_rounds(run, tmp_path):
    prepare, federate = header_commands("classification/private.py")
    run(prepare)
    run(federate, "--rounds=1", "--out=out")
    before = read_tensors(tmp_path / "out/model.safetensors")
    assert "continuing after round 1" in run(federate, "--rounds=2", "--out=out")
    after = read_tensors(tmp_path / "out/model.safetensors")
    assert not any(np.array_equal(before[name], after[name]) for name in before)
    records = [json.loads(line) for file in (tmp_path / "out/audit/north").iterdir() for line in file.open()]
    first, second = (record["facts"] for record in records if record["event"] == "update")
    batches = math.ceil(first["samples"] / 4)
    step = PoissonSampledDpEvent(1 / batches, GaussianDpEvent(1.0))
    for steps, record in ((2 * batches, first), (4 * batches, second)):
        expected = RdpAccountant().compose(SelfComposedDpEvent(step, steps)).get_epsilon(record["reported_delta"])
        assert record["reported_epsilon"] == pytest.approx(expected, rel=0.01)


COUNTING = """
import numpy as np
model = {"files": np.zeros(1, "f4")}
def train(model, files): model["files"] += len(files)
def evaluate(model, files): return float(model["files"][0]) / 100
"""


def test_the_readmes_script_trains_on_four_fifths_of_the_patients(tmp_path, monkeypatch):
    (tmp_path / "data/lesion").mkdir(parents=True)
    for number in range(25):
        Image.new("L", (8, 8), number).save(tmp_path / f"data/lesion/P{number}.png")
    (code,) = tutorials.blocks("python", "../README.md", "Bring your own script")
    (tmp_path / "train.py").write_text(COUNTING + code)
    monkeypatch.setenv("FEDWARD_DATA", str(tmp_path / "data"))

    assert "round 2/2: accuracy 0.2\n" in tutorials.run(["python train.py"], tmp_path)


def test_the_page_documents_every_attribute_of_a_task():
    attributes = re.findall(r"^ +([a-z]\w*):", Task.__doc__ or "", re.MULTILINE)
    public = {*attributes, *(name for name in vars(Task) if name[0] != "_")}
    table = PAGE.read_text().split("## A task")[1].split("##")[0]
    assert public - set(re.findall(r"`(\w+)", table)) == set()
