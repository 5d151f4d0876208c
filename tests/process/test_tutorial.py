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

from fedward_cli.jobs.default_policy import UNDER_DEFAULT
from fedward_cli.records import read_result

pytestmark = [pytest.mark.process, pytest.mark.torch, pytest.mark.extended]

SHORT = "--rounds 1 --set training.localSteps=2"
SMALL_CLASSIFIER = (
    "--rounds 3 --set training.penalties=[1] --set training.patch=[28,28] --set model.network.args.depth=1"
)


def follow(page, folder, shortening, headings=(None,)):
    """Run a page's commands except downloads, check that the results which it names exist, and return the output."""
    printed = ""
    lines = [line for heading in headings for line in tutorials.commands(page, heading)]
    for line in lines:
        program, *arguments = shlex.split(line.replace("\\\n", ""))
        if program == "fedward":
            with contextlib.chdir(folder):
                printed += fedward(*arguments, *(shortening.split() if arguments[0] == "run" else ()))
        elif program != "curl":
            printed += tutorials.run([line], folder)
    text = "".join(tutorials.text(page, heading) for heading in headings)
    named = re.findall(r"`((?:out|run|labels)/[\w/.-]+)`", text)
    assert named
    assert [path for path in named if not (folder / path).exists()] == []
    return printed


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
def test_the_first_tutorial_the_readmes_python_and_the_page_for_own_scans_give_the_same_masks(tmp_path):
    follow("first-model.md", tmp_path, SHORT)

    masks = {path.name: path.read_bytes() for path in tmp_path.glob("out/masks/*.png")}
    assert len(masks) == 4

    for line in tutorials.commands("first-model.md", "Create example data"):
        assert line in tutorials.text("../README.md", "Try it")
    (code,) = tutorials.blocks("python", "../README.md", "Try it")
    # The README describes the tutorial's job, so in that job's folder it needs no second training.
    as_printed = 'rounds=6, out="out/model"'
    assert as_printed in code
    code = code.replace(as_printed, 'rounds=1, settings={"training.localSteps": 2}, out="out/lesions"')
    variables = {}

    with contextlib.chdir(tmp_path):
        exec(code, variables)

    assert {path.name: path.read_bytes() for path in tmp_path.glob("out/predictions/*.png")} == masks
    assert "Test Dice" in str(variables["run"])

    # The page for one's own scans describes that job too, in other folders.
    moves = {"data/lesions/north": "data/north", "data/lesions/south": "data/south", "data/lesions/new": "new-scans"}
    for old, new in (moves | {"out/lesions": "run"}).items():
        (tmp_path / old).rename(tmp_path / new)

    printed = follow("own-scans.md", tmp_path, SHORT)

    assert {path.name: path.read_bytes() for path in tmp_path.glob("labels/*.png")} == masks
    assert re.search(r"Test Dice .* mean of 12 patients", printed)
    with contextlib.chdir(tmp_path):
        planned = fedward("plan", "--site=north=data/north", "--site=south=data/south", "--test-fraction=0.2")
    assert f"note: {UNDER_DEFAULT}" in planned
    assert f"warning: {UNDER_DEFAULT}" not in planned


def scored_sites(out):
    return {score.site for score in read_result(out).scores if score.metric == "accuracy" and score.site}


def test_the_converted_script_is_rehearsed_and_its_saved_job_is_scored_under_default_policies(tmp_path, share):
    share(["torch", "torch._dynamo"])

    printed = follow("own-script.md", tmp_path, "--rounds 1")

    assert "last model: accuracy" in printed
    assert scored_sites(tmp_path / "out/script") == {"north", "south"}

    tutorials.run(tutorials.commands("submit-a-job.md", "2. Write the job file"), tmp_path)
    # The page says that 13 patients are enough for a score.
    for file in tmp_path.glob("data/slices/south/*/*.png"):
        if int(file.stem) >= 13:
            file.unlink()
    (policy,) = tutorials.yaml_blocks("how-to/train.md", "See what the hospitals' policies change")
    policy = policy.replace("glioma", "slices").replace("data/north", "data/slices/north")
    with (tmp_path / "job.yaml").open("a") as job:
        job.write(policy + policy.replace("north", "south"))

    with contextlib.chdir(tmp_path):
        fedward("run", "job.yaml", "--rounds=1", "--out=out/hospitals")

    assert scored_sites(tmp_path / "out/hospitals") == {"north", "south"}


@pytest.mark.thorough
@pytest.mark.usefixtures("segmentation_server")
def test_the_mri_tutorial_leads_to_a_label_map_for_both_cases_of_each_test_patient(tmp_path):
    write_decathlon(tmp_path / "download/Task04_Hippocampus", 24)
    shutil.make_archive(tmp_path / "Task04_Hippocampus", "tar", tmp_path / "download")

    follow("real-mri.md", tmp_path, SHORT)

    maps = sorted((tmp_path / "labels").glob("*.nii.gz"))
    numbers = [int(path.name[12:15]) for path in maps]
    assert len(numbers) == 4
    assert len({(number + 1) // 2 for number in numbers}) == 2
    assert {nibabel.load(path).shape for path in maps} == {(16, 16, 16)}


@pytest.mark.thorough
@pytest.mark.usefixtures("classification_server")
def test_the_classification_tutorial_leads_to_a_class_for_each_new_picture(tmp_path):
    published_backbone()

    follow("how-to/classification.md", tmp_path, SMALL_CLASSIFIER, ["Train a classifier"])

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

    follow("how-to/classification.md", tmp_path, SMALL_CLASSIFIER, ["Segment, then classify a lesion"])

    with (tmp_path / "out/ratings/predictions.csv").open(encoding="utf-8-sig") as file:
        assert [row["predicted"] in ("benign", "malignant") for row in csv.DictReader(file)] == [True] * 4
    assert "assume ground-truth lesion masks" in (tmp_path / "out/cropped/report.html").read_text()
