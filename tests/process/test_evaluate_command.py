"""`fedward evaluate` at a hospital that has only a bundle and a plain folder of pictures and masks."""

import csv
import json

import numpy as np
import pytest
from PIL import Image
from tests.e2e.lesion_pictures import draw
from tests.process.in_process import fedward
from tests.unit.cli import trained_models as models
from tests.unit.cli.small_datasets import scan_and_mask, write, write_pairs
from tests.unit.node.trainer import program_agent as agent
from tests.unit.node.trainer.brats_folders import a_plan

from fedward_cli import api
from fedward_cli.records import read_result
from fedward_cli.report.examples import read_examples

pytestmark = [pytest.mark.process, pytest.mark.torch, pytest.mark.usefixtures("segmentation_server")]


def write_bundle(folder, seed=0, **training):
    import monai  # noqa: F401 - the program would import only a part, and later tests of bundles need all

    plan = a_plan(
        model={"network": {"name": "UNet", "args": {"channels": [4, 8], "strides": [2]}}},
        data={"dataset": "lesions", "modalities": ["photo"], "regions": {"lesion": ["lesion"]}},
        training={"patch": [32, 32], "resize": True, "activation": "softmax"} | training,
    ).model_copy(update={"seed": seed})
    folder.mkdir()
    run = models.deliver(folder / "run", plan, agent.create_model(plan, folder))
    return (run / "bundle").rename(folder / "bundle")


@pytest.fixture
def bundle(tmp_path):
    return write_bundle(tmp_path / "first")


@pytest.fixture
def east(tmp_path):
    folder = tmp_path / "east"
    for part in ("images", "masks"):
        (folder / part).mkdir(parents=True)
    for number in range(6):
        picture, lesion = draw(number)
        Image.fromarray(picture).save(folder / f"images/case{number}.png")
        Image.fromarray(255 * lesion.astype(np.uint8)).save(folder / f"masks/case{number}.png")
    return folder


def overall_dice(out):
    (score,) = (each for each in read_result(out).scores if (each.metric, each.site, each.label) == ("dice", "", ""))
    return score


def scan_notes(out):
    with (out / "run/trainers/east/cases.csv").open(encoding="utf-8-sig") as file:
        header, *rows = csv.reader(file)
    assert header[-1] == "scan_notes"
    return {row[0]: row[-1] for row in rows}


def test_the_score_is_that_of_the_predicted_masks_of_all_cases(bundle, east, tmp_path):
    out = tmp_path / "out"

    write(east / "images/case0.png", np.full_like(draw(0)[0], 7))

    printed = fedward("evaluate", bundle, east, "--out", out)

    fedward("predict", bundle, east / "images", "--out", tmp_path / "masks")
    masks = [np.array(Image.open(tmp_path / f"masks/case{number}.png")) > 0 for number in range(6)]
    expected = np.mean([models.dice(mask, draw(number)[1]) for number, mask in enumerate(masks)])
    score = overall_dice(out)
    assert expected > 0
    assert (score.split, score.cases, score.value) == ("external", 6, pytest.approx(expected, abs=1e-4))
    assert "NamesMatched" in printed
    noted = scan_notes(out)
    assert [case for case, note in noted.items() if note] == ["case0"]
    assert next(row["note"] for row in models.table(tmp_path / "masks") if row["case"] == "case0").startswith(
        noted["case0"]
    )
    assert read_result(out).sites[0].unsuitable_scans == {"ChannelConstant": 1}
    assert read_result(out).problems == ()
    ranked = sorted(models.dice(mask, draw(number)[1]) for number, mask in enumerate(masks))
    shown = [each.dice for each in read_examples(out)]
    assert shown == pytest.approx([ranked[0], ranked[2], ranked[5]], abs=1e-4)
    assert "east, case 3 (best of 6)" in (out / "report.html").read_text()
    assert "optimizer" not in (out / "model-card.md").read_text()
    assert not list(out.rglob("labels.html"))

    fedward("audit", "patient", "case0", f"--from={out}", "--erase")
    assert not (out / "examples/east.npz").exists()
    assert not any("east, case 1" in page.read_text() for page in out.glob("*.html"))


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("training", "expected"),
    [
        ({"imageSizeRange": [[8, 8], [18, 18]]}, "ViewAssumed"),
        ({"imageSizeRange": [[8, 8], [18, 18]], "resize": False}, "SizeUnlikeTraining"),
    ],
)
def test_an_evaluation_says_that_the_size_of_the_images_matters(east, tmp_path, training, expected):
    printed = fedward("evaluate", write_bundle(tmp_path / "model", **training), east, "--out", tmp_path / "out")
    assert expected in printed


def test_scans_without_masks_are_refused_before_anything_starts(bundle, east, tmp_path):
    scans = (east / "images").rename(tmp_path / "scans")
    printed = fedward("evaluate", bundle, scans, "--out", tmp_path / "out", code=2)
    assert printed.count("DatasetFormatUnknown") == printed.count("fedward predict") == 1
    assert not (tmp_path / "out").exists()


def test_regions_that_are_not_the_models_outputs_are_refused(bundle, east, tmp_path):
    regions = "data.regions={lesion: [lesion], rim: [lesion]}"
    assert "undrawn" in fedward("evaluate", bundle, east, "--set", regions, "--out", tmp_path / "out", code=2)


def test_a_prediction_leaves_the_callers_torch_as_it_was(bundle, east, tmp_path, monkeypatch):
    import torch

    def settings():
        flags = (cudnn.benchmark, cudnn.deterministic, cudnn.allow_tf32)
        return torch.get_num_threads(), torch.get_deterministic_debug_mode(), flags, torch.get_rng_state().tolist()

    cudnn = torch.backends.cudnn
    monkeypatch.setattr(cudnn, "benchmark", True)
    monkeypatch.setattr(cudnn, "allow_tf32", True)
    before = settings()
    api.predict(bundle, east / "images/case1.png", out=tmp_path / "out", quiet=True)
    assert settings() == before


@pytest.mark.thorough
@pytest.mark.usefixtures("classification_server")
@pytest.mark.parametrize("lesion", [None, "foreground"])
def test_a_classifiers_evaluation_has_the_notes_of_its_prediction(tmp_path, lesion):
    north = write_pairs(tmp_path / "north", count=30, classes=("benign", "malignant"))
    # If the classes looked alike, the run could select its initial model, which knows no training scans.
    for malignant in range(1, 30, 2):
        scan, mask = scan_and_mask(malignant)
        write(north / f"images/p{malignant}.png", scan * (1 - mask))
    east = write_pairs(tmp_path / "east", count=4, classes=("benign", "malignant"))
    for number in range(4):
        write(east / f"images/p{number}.png", (np.indices((24, 24))[0] // (number + 1) % 2 * 200).astype(np.uint8))
    options = {"targets": ["diagnosis"], "lesion": lesion, "effort": "quick", "rounds": 3, "quiet": True}
    run = api.run(sites={"north": north}, out=tmp_path / "run", settings={"training.penalties": [1]}, **options)

    tested = api.evaluate(run, east, out=tmp_path / "out", quiet=True)
    predicted = api.predict(run, east / "images", masks=lesion and east / "masks", out=tmp_path / "classes", quiet=True)

    assert scan_notes(tested.folder) == {each.case: ". ".join(each.notes) for each in predicted.scans}
    assert "ScanUnlikeTraining" in [each.code for each in tested.result.findings]


def test_no_patient_counts_twice(bundle, east):
    assert "twice" in fedward("evaluate", bundle, east, f"west={east}", code=2)


@pytest.mark.thorough
def test_two_models_get_a_paired_difference(bundle, east, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    outs = [tmp_path / "runs/evaluation", tmp_path / "runs/evaluation-2"]
    fedward("evaluate", bundle, east)
    assert api.evaluate(write_bundle(tmp_path / "second", seed=1), east, quiet=True).folder == outs[1]

    first, second = (overall_dice(out).value for out in outs)

    assert f"{abs(second - first):.3f} (" in fedward("report", *outs)


@pytest.mark.thorough
def test_a_label_of_another_name_fails_until_it_is_repaired(bundle, east, tmp_path):
    command = ("evaluate", bundle, east, "--out", tmp_path / "out")
    (east / "dataset.json").write_text(json.dumps({"labels": {"liver": 1}}))
    assert "liver" in fedward(*command, code=2)

    (east / "dataset.json").write_text(json.dumps({"labels": {"lesion": 1}}))
    fedward(*command)

    assert overall_dice(tmp_path / "out").cases == 6
