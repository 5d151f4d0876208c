"""A study is moved, declared in another order or corrected. Only another content may change a result, and it must."""

import json
import shutil
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np
import pytest
from PIL import Image
from tests.process.in_process import fedward

from fedward_cli.records import read_result

NETWORK = {"name": "UNet", "args": {"spatial_dims": 2, "channels": [8, 16], "strides": [2]}}
SETTINGS = (f"model.network={json.dumps(NETWORK)}", "training.optimizer.lr=0.02", "training.localSteps=20")
# A new model otherwise takes its order of inputs from the data, and each input gets other random weights.
TRAIN = tuple(f"--set={each}" for each in (*SETTINGS, "data.modalities=[t1, t2]"))
PROGRAM = """
import pathlib
import numpy as np
import fedward

model = {"rounds": np.zeros(1, np.float32)}
federation = fedward.connect(model)
best = int((federation.data / "best-round.txt").read_text())
for task in federation:
    task.load(model)
    score = SCALE / (1 + abs(float(model["rounds"][0]) - best)) / best
    model["rounds"] += 1
    task.submit(model, samples=4, metrics={"dice": score})
"""


@dataclass(frozen=True)
class Site:
    """Two discs in each case: the liver is bright in t1, and the kidney in t2."""

    seed: int
    channels: tuple = ("t1", "t2")
    labels: tuple = (("liver", 1), ("kidney", 2))
    margin: float = 0
    declared_channels: tuple = ()
    declared_labels: tuple = ()

    def write(self, root):
        shutil.rmtree(root, ignore_errors=True)
        (root / "imagesTr").mkdir(parents=True)
        (root / "labelsTr").mkdir()
        random = np.random.default_rng(self.seed)
        rows, columns = np.indices((32, 32))
        for number in range(10):
            mask = np.zeros((32, 32), np.uint8)
            for label, channel, column in zip(
                ("liver", "kidney"), ("t1", "t2"), random.permutation([8, 24]), strict=True
            ):
                distance = np.hypot(rows - random.uniform(8, 24), columns - column) - random.uniform(4, 6)
                image = (60 + 120 * (distance < 0) + random.normal(0, 15, mask.shape)).clip(0, 255).astype(np.uint8)
                Image.fromarray(image).save(root / f"imagesTr/case{number}_{self.channels.index(channel):04}.png")
                mask[distance < self.margin] = dict(self.labels)[label]
            Image.fromarray(mask).save(root / f"labelsTr/case{number}.png")
        labels = {"background": 0, **dict(self.declared_labels or self.labels)}
        channels = dict(enumerate(self.declared_channels or self.channels))
        (root / "dataset.json").write_text(json.dumps({"channel_names": channels, "labels": labels}))
        return root


SAME_MEANING = {
    "nothing": {},
    "order of labels": {"labels": (("kidney", 2), ("liver", 1))},
    "values of labels": {"labels": (("liver", 7), ("kidney", 3))},
    "order of channels": {"channels": ("t2", "t1")},
}
OTHER_MEANING = {
    "scans": {"seed": 9},
    "masks": {"margin": 1.5},
    "names of labels": {"declared_labels": (("liver", 2), ("kidney", 1))},
    "names of channels": {"declared_channels": ("t2", "t1")},
}
EAST = Site(seed=3)


@pytest.fixture(scope="module")
def study(tmp_path_factory, segmentation_server):
    """A model of north in `run`, its evaluation at east in `tested`, and its masks of east in `masks`."""
    root = tmp_path_factory.mktemp("study")
    fedward("run", f"--site=north={Site(seed=1).write(root / 'north')}", *TRAIN, "--rounds=4", "--out", root / "run")
    fedward("evaluate", root / "run", EAST.write(root / "east"), "--out", root / "tested")
    fedward("predict", root / "run", root / "east/imagesTr", "--out", root / "masks")
    return root


def dice_of(out, split):
    (value,) = [
        each.value
        for each in read_result(out).scores
        if (each.split, each.metric, each.site, each.label, each.statistic) == (split, "dice", "", "", "mean")
    ]
    return value


def masks_in(folder):
    return {path.name: np.asarray(Image.open(path)).tolist() for path in folder.glob("case*.png")}


@pytest.mark.thorough
@pytest.mark.parametrize("change", SAME_MEANING)
def test_another_folder_or_order_changes_no_result(study, tmp_path, change):
    east = replace(EAST, **SAME_MEANING[change]).write(tmp_path / "east")
    north = Site(seed=1, **SAME_MEANING[change]).write(tmp_path / "north")

    assert "0 problems" in fedward("data", "check", east)
    fedward("evaluate", study / "run", east, "--out", tmp_path / "tested")
    assert dice_of(tmp_path / "tested", "external") == dice_of(study / "tested", "external")
    fedward("report", study / "tested", tmp_path / "tested", "--out", tmp_path / "report")
    assert (tmp_path / "report/paired.csv").exists()
    fedward("predict", study / "run", east / "imagesTr", "--out", tmp_path / "masks")
    assert masks_in(tmp_path / "masks") == masks_in(study / "masks") != {}
    fedward("run", f"--site=north={north}", *TRAIN, "--rounds=4", "--out", tmp_path / "run")
    assert read_result(tmp_path / "run").model.digest == read_result(study / "run").model.digest


@pytest.mark.thorough
@pytest.mark.parametrize("change", OTHER_MEANING)
def test_other_content_never_gives_the_old_result(study, tmp_path, monkeypatch, change):
    monkeypatch.chdir(tmp_path)
    EAST.write(tmp_path / "data/east")
    replace(EAST, **OTHER_MEANING[change]).write(tmp_path / "data-v2/east")
    fedward("evaluate", study / "run", "data/east")
    (first,) = Path("runs").iterdir()
    Path("data").rename("data-v1")
    Path("data-v2").rename("data")

    fedward("evaluate", study / "run", "data/east")

    (second,) = set(Path("runs").iterdir()) - {first}
    assert dice_of(second, "external") != dice_of(first, "external")
    assert "10 cases have changed" in fedward("report", first, second, "--out", "report")
    assert not Path("report/paired.csv").exists()


@pytest.mark.thorough
def test_more_rounds_after_corrected_label_names_choose_a_model_by_the_new_labels(study, tmp_path):
    out = shutil.copytree(study / "run", tmp_path / "run", symlinks=True)
    north = Site(seed=1).write(tmp_path / "north")
    command = ("run", f"--site=north={north}", *TRAIN, "--out", out)
    assert "already complete" in fedward(*command, "--rounds=4")
    Site(seed=1, **OTHER_MEANING["names of labels"]).write(north)

    fedward(*command, "--rounds=6")

    result = read_result(out)
    assert result.model.round > 4
    assert [each.detail for each in result.problems if each.reason == "DataChanged"] == [
        "10 cases have other labels than at the job's start"
    ]


@pytest.mark.thorough
def test_a_comparison_is_trained_again_for_other_data_but_not_after_a_move(tmp_path, monkeypatch, segmentation_server):
    Site(seed=1).write(tmp_path / "before/all")
    command = ("compare", "all", "--sites=2", *TRAIN, "--rounds=1", "--only=federated,pooled")
    monkeypatch.chdir(tmp_path / "before")
    fedward(*command)
    scores = Path("runs/comparison/scores.csv").read_text()
    monkeypatch.chdir((tmp_path / "before").rename(tmp_path / "after"))

    printed = fedward(*command)

    assert "nothing left to run" in printed
    assert "earlier data" not in printed
    assert Path("runs/comparison/scores.csv").read_text() == scores

    Site(seed=1, margin=1.5).write(Path("all"))
    assert "before that dataset changed" in fedward(*command, "--out=runs/comparison", code=2)
    fedward(*command)
    assert Path("runs/comparison-2/scores.csv").read_text() != scores


@pytest.mark.thorough
def test_folds_are_joined_across_folders_but_not_across_corrections(tmp_path, segmentation_server):
    def train_fold(number, data, out):
        fold = f"--set=data.fold={json.dumps({'number': number, 'count': 2})}"
        fedward("run", f"--site=north={data}", *TRAIN, fold, "--rounds=1", "--out", tmp_path / out)
        return tmp_path / out

    first = train_fold(1, Site(seed=1).write(tmp_path / "north"), "first")
    moved = train_fold(2, Site(seed=1).write(tmp_path / "copy"), "moved")
    corrected = train_fold(2, Site(seed=1, margin=1.5).write(tmp_path / "north"), "corrected")

    assert "all 2 folds" in fedward("report", first, moved, "--out", tmp_path / "report")
    assert "not joined: scans or labels have changed" in fedward(
        "report", first, corrected, "--out", tmp_path / "report"
    )


@pytest.fixture
def project(tmp_path, monkeypatch):
    """The working folder, with a program whose best model is that of the round which its data name."""
    (tmp_path / "project/north").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "project")
    Path("north/best-round.txt").write_text("1")
    Path("train.py").write_text(PROGRAM.replace("SCALE", "1"))
    return tmp_path / "project"


def test_a_renamed_project_goes_on_and_corrected_data_restart_the_choice_of_its_model(project, monkeypatch):
    command = ("run", "train.py", "--site=north=north", "--set=evaluation.metric=dice")
    fedward(*command, "--rounds=2")
    monkeypatch.chdir(project.rename(project.with_name("renamed")))
    assert "already complete" in fedward(*command, "--rounds=2")
    assert read_result(Path("runs/project")).model.round == 1

    Path("north/best-round.txt").write_text("3")
    fedward(*command, "--rounds=4", "--out=runs/project")

    result = read_result(Path("runs/project"))
    assert result.model.round == 3
    assert "DataChanged" in {each.code for each in result.findings}


@pytest.mark.thorough
def test_a_script_that_works_in_the_users_folder_is_run_again(project):
    Path("train.py").write_text(
        PROGRAM.replace("SCALE", 'float(pathlib.Path("configs", "scale" + ".txt").read_text())')
    )
    Path("configs").mkdir()
    for scale in ("0.25", "0.5"):
        Path("configs/scale.txt").write_text(scale)
        fedward("run", "train.py", "--site=north=north", "--set=evaluation.metric=dice", "--rounds=1")

    assert [dice_of(out, "validation") for out in sorted(Path("runs").iterdir())] == [0.25, 0.5]
