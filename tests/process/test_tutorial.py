"""The tutorials for one machine work as printed, with a shorter training and without downloading scans."""

import contextlib
import csv
import json
import re
import runpy
import shlex
import shutil

import nibabel
import pytest
from tests import tutorials
from tests.process.in_process import fedward
from tests.unit.cli.scans import LABELS, write_site
from tests.unit.imaging.classification.factories import published_backbone

pytestmark = [pytest.mark.process, pytest.mark.torch, pytest.mark.extended]

SHORT = "--rounds 1 --set training.localSteps=2"
SMALL_CLASSIFIER = (
    "--rounds 3 --set training.penalties=[1] --set training.patch=[28,28] --set model.network.args.depth=1"
)
MRI = "Try real MRI scans"


def follow(page, headings, folder, shortening):
    """Run some sections' commands except downloads, and check that the pages and results which they name exist."""
    (folder / "examples").symlink_to(tutorials.ROOT / "examples")
    lines = [line for heading in headings for line in tutorials.commands(page, heading)]
    for line in lines:
        program, *arguments = shlex.split(line.replace("\\\n", ""))
        if program == "fedward":
            with contextlib.chdir(folder):
                fedward(*arguments, *(shortening.split() if arguments[0] == "run" else ()))
        elif program != "curl":
            tutorials.run([line], folder)
    text = "".join(tutorials.text(page, heading) for heading in headings)
    named = re.findall(r"`((?:out|run)/[\w/.-]+)`", text)
    assert named
    assert [path for path in named if not (folder / path).exists()] == []


def write_decathlon(folder, count):
    names = [f"hippocampus_{number:03}" for number in range(1, count + 1)]
    write_site(folder, names)
    for name in names:
        (folder / f"imagesTr/{name}_0000.nii.gz").rename(folder / f"imagesTr/{name}.nii.gz")
    description = {
        "modality": {"0": "CT"},
        "labels": {"0": "background"} | {str(value): name for name, value in LABELS.items()},
        "training": [{"image": f"./imagesTr/{name}.nii.gz", "label": f"./labelsTr/{name}.nii.gz"} for name in names],
    }
    (folder / "dataset.json").write_text(json.dumps(description))


@pytest.mark.usefixtures("segmentation_server")
def test_the_first_tutorial_and_the_readmes_python_give_the_same_masks(tmp_path):
    headings = [each for each in tutorials.sections(tutorials.text("first-model.md")) if each != MRI]

    follow("first-model.md", headings, tmp_path, SHORT)

    masks = {path.name: path.read_bytes() for path in tmp_path.glob("out/masks/*.png")}
    assert len(masks) == 4

    (creation,) = tutorials.commands("first-model.md", "Create example data")
    assert creation in tutorials.text("../README.md", "Try it")
    (code,) = tutorials.blocks("python", "../README.md")
    # The README describes the tutorial's job, so in that job's folder it needs no second training.
    as_printed = 'rounds=6, out="out/model"'
    assert as_printed in code
    code = code.replace(as_printed, 'rounds=1, settings={"training.localSteps": 2}, out="out/lesions"')
    variables = {}

    with contextlib.chdir(tmp_path):
        exec(code, variables)

    assert {path.name: path.read_bytes() for path in tmp_path.glob("out/predictions/*.png")} == masks
    assert "Test Dice" in str(variables["run"])


@pytest.mark.thorough
@pytest.mark.usefixtures("segmentation_server")
def test_the_mri_tutorial_leads_to_a_label_map_for_both_cases_of_each_test_patient(tmp_path):
    write_decathlon(tmp_path / "download/Task04_Hippocampus", 24)
    shutil.make_archive(tmp_path / "Task04_Hippocampus", "tar", tmp_path / "download")

    follow("first-model.md", [MRI], tmp_path, SHORT)

    maps = sorted((tmp_path / "labels").glob("*.nii.gz"))
    numbers = [int(path.name[12:15]) for path in maps]
    assert len(numbers) == 4
    assert len({(number + 1) // 2 for number in numbers}) == 2
    assert {nibabel.load(path).shape for path in maps} == {(16, 16, 16)}


@pytest.mark.thorough
@pytest.mark.usefixtures("classification_server")
def test_the_classification_tutorial_leads_to_a_class_for_each_new_picture(tmp_path):
    published_backbone()

    follow("how-to/classification.md", ["Train a classifier"], tmp_path, SMALL_CLASSIFIER)

    with (tmp_path / "out/classes/predictions.csv").open(encoding="utf-8-sig") as file:
        predicted = [row["predicted"] for row in csv.DictReader(file)]
    assert len(predicted) == 4
    assert set(predicted) <= {"benign", "malignant"}


@pytest.mark.thorough
def test_a_segmentation_gives_a_classifier_of_lesions_its_masks(tmp_path):
    published_backbone()
    sites = tmp_path / "data/lesions"
    runpy.run_path(str(tutorials.ROOT / "examples/made_up_lesions.py"))["write_all"](sites)
    short = ("--effort=quick", "--rounds=2", "--set=training.localSteps=15", "--set=training.batchSize=2")
    fedward("run", f"--site=south={sites / 'south'}", *short, "--out", tmp_path / "out/lesions")

    follow("how-to/classification.md", ["Segment, then classify a lesion"], tmp_path, SMALL_CLASSIFIER)

    with (tmp_path / "out/ratings/predictions.csv").open(encoding="utf-8-sig") as file:
        assert [row["predicted"] in ("benign", "malignant") for row in csv.DictReader(file)] == [True] * 4
    assert "assume ground-truth lesion masks" in (tmp_path / "out/cropped/report.html").read_text()
