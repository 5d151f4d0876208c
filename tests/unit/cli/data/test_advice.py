"""Whoever follows the line or the command of a message gets rid of the problem, and loses no case."""

import json
import re
import shlex

import numpy as np
import pytest
from tests.process.in_process import fedward
from tests.unit.cli.small_datasets import GRID, scan_and_mask, write, write_pairs
from tests.unit.node.trainer.brats_folders import a_plan

from fedward_cli.data.check import check_folders
from fedward_cli.jobs.site_data import check_command
from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.views import compare_with_model
from fedward_imaging.survey import survey
from fedward_protocol.plan import Data

CLASSES = ("benign", "malignant")
LESIONS = {"targets": [{"name": "diagnosis", "classes": CLASSES}], "lesion": "foreground"}
VOLUMES = ("images/p{}.nii", "masks/p{}.nii")


def data_with(**fields):
    return Data.model_validate({"dataset": "d", **fields})


def segmenter(*labels, channel="image"):
    return a_plan(data={"dataset": "d", "modalities": [channel], "regions": {name: [name] for name in labels}})


def classifier():
    model = {"task": "classification", "network": {"name": "DINOv2"}}
    return a_plan(model=model, data={"dataset": "d", "modalities": ["image"], "targets": LESIONS["targets"]})


def paste(root, advice, key, *choices):
    """Copy a field from a message into dataset.json, with the user's choices in place of the angle brackets."""
    text = advice.partition(f'"{key}": ')[2]
    for choice in choices:
        assert choice in re.search("<.*?>", text)[0]
        text = re.sub("<.*?>", choice, text, count=1)
    value, _ = json.JSONDecoder().raw_decode(text)
    path = root / "dataset.json"
    write(path, json.loads(path.read_text()) | {key: value})


def refusal(root, plan):
    (mismatch,) = compare_with_model(root, plan)
    assert mismatch.is_fatal
    return "\n".join(mismatch.advice)


def check(root, **fields):
    """Return the survey of the data check, and its advice by code."""
    data = data_with(**fields)
    found = check_folders([root], data, targets=data.wanted_classes).surveys[root]
    return found, {each.code: f"{each.remedy} {each.hint}" for each in (*found.problems, *found.notices)}


@pytest.mark.parametrize(
    ("own", "plan", "key", "choices"),
    [
        ({"labels": {"GTV": 1}}, segmenter("lesion"), "labels", ()),
        ({"labels": {"0": "background", "1": "GTV"}}, segmenter("lesion"), "labels", ()),
        ({"labels": {"RV": 1, "LV": 2}}, segmenter("left", "right"), "labels", ("right", "left")),
        ({"channel_names": {"0": "MRI"}}, segmenter("lesion", channel="cine"), "channel_names", ()),
        ({"modality": {"0": "MRI"}}, segmenter("lesion", channel="cine"), "modality", ()),
        ({"classes": ("0", "1")}, classifier(), "cellValues", CLASSES),
        ({"classes": ("benign", "cancer")}, classifier(), "cellValues", ("malignant",)),
        ({"classes": ("0", "cancer"), "cellValues": {"0": "benign"}}, classifier(), "cellValues", ("malignant",)),
    ],
)
def test_the_line_for_other_names_lets_a_model_score_all_cases(tmp_path, own, plan, key, choices):
    root = write_pairs(tmp_path, **own)

    paste(root, refusal(root, plan), key, *choices)

    assert compare_with_model(root, plan) == []
    assert len(survey(root, Selection(plan.data, targets=plan.data.wanted_classes, is_external=True)).cases_used) == 6


@pytest.mark.parametrize(("declared", "stored"), [(1, 1), (1, 255), ("#ff0000", (255, 0, 0))])
def test_the_lines_for_an_undrawn_label_keep_the_drawn_one(tmp_path, declared, stored):
    root = write_pairs(tmp_path, labels={"lesion": declared})
    for number in range(6):
        write(root / f"masks/p{number}.png", np.multiply.outer(scan_and_mask(number)[1], stored).astype(np.uint8))
    plan = segmenter("lesion", "ventricle")

    advice = refusal(root, plan)
    paste(root, advice, "labels")
    paste(root, advice, "undrawn")

    assert compare_with_model(root, plan) == []
    labels = survey(root, Selection(plan.data, is_external=True)).statistics.labels
    assert {each.name: each.cases for each in labels if each.drawn} == {"lesion": 6}


def test_the_option_for_masks_that_are_named_after_their_label_maps_them(tmp_path):
    root = write_pairs(tmp_path, "p{}/ct.nii", "p{}/segmentations/gtv.nii")
    *_, option = shlex.split(refusal(root, segmenter("lesion", channel="ct")).splitlines()[-1])
    regions = json.loads(option.removeprefix("data.regions="))
    assert regions == {"lesion": ["gtv"]}
    assert compare_with_model(root, a_plan(data={"dataset": "d", "modalities": ["ct"], "regions": regions})) == []


def test_a_further_class_does_not_stop_an_evaluation(tmp_path):
    (mismatch,) = compare_with_model(write_pairs(tmp_path, classes=(*CLASSES, "normal")), classifier())
    assert not mismatch.is_fatal


@pytest.mark.parametrize("classes", [(), CLASSES])
def test_an_evaluation_without_masks_is_not_told_to_name_a_target(tmp_path, classes):
    assert "target" not in refusal(write_pairs(tmp_path, masks=None, classes=classes), segmenter("lesion"))


def test_the_command_for_a_lesion_job_checks_and_draws_its_masks(tmp_path):
    root = write_pairs(tmp_path / "my site", classes=CLASSES)
    (root / "masks/p1.png").unlink()
    write(root / "masks/p2.png", np.zeros((24, 24), np.uint8))
    _, *arguments = shlex.split(check_command(root, data_with(**LESIONS)))

    (found,) = json.loads(fedward(*arguments, "--json"))["datasets"]
    fedward(*arguments, "--html", tmp_path / "check.html")

    assert [each["cases"] for each in found["warnings"] if each["code"] == "LesionAbsent"] == [["p1", "p2"]]
    assert "foreground" in (tmp_path / "check.html").read_text()


@pytest.mark.parametrize("diagnosis", CLASSES)
@pytest.mark.parametrize(("shift", "is_same_lesion"), [(10, False), (1, True)])
def test_a_copy_of_the_scan_for_each_lesion_is_one_patient_and_no_fault(tmp_path, diagnosis, shift, is_same_lesion):
    root = write_pairs(tmp_path, classes=CLASSES)
    scan, mask = scan_and_mask(0)
    write(root / "images/p9.png", scan)
    write(root / "masks/p9.png", np.roll(mask, shift, axis=0))
    write(root / "labels.csv", [*(root / "labels.csv").read_text().split(), f"images/p9.png,{diagnosis}"])

    found, advice = check(root, **LESIONS)

    assert (len(found.cases_used), found.patients) == (7, 6)
    assert ("CasesRepeated" in advice) == is_same_lesion
    assert "--lesion" in check(root, targets=LESIONS["targets"])[1]["CasesRepeated"]


def with_published_folds(root, **description):
    write_pairs(root, count=9, **description)
    names = [f"p{number}" for number in range(9)]
    for fold in (1, 2, 3):
        held_out = names[fold - 1 :: 3]
        write(root / f"busi_val{fold}.txt", held_out)
        write(root / f"busi_train{fold}.txt", [name for name in names if name not in held_out])
    return root


def test_a_chosen_fold_validates_without_a_warning(tmp_path):
    assert "validationFold" in check(with_published_folds(tmp_path))[1]["SplitNotApplied"]

    found, advice = check(with_published_folds(tmp_path, validationFold=3))

    assert "SplitNotApplied" not in advice
    assert [case.name for case, split in found.cases_used if split == "validation"] == ["p2", "p5", "p8"]


@pytest.mark.parametrize(("own", "code"), [({}, "SplitNotApplied"), ({"validationFold": 3}, "CasesLeftOut")])
def test_the_advice_of_a_cross_validation_tests_every_patient(tmp_path, own, code):
    root = with_published_folds(tmp_path, **own)

    paste(root, check(root, fold={"number": 1, "count": 3})[1][code], "splitFrom")

    tested = []
    for number in (1, 2, 3):
        found, advice = check(root, fold={"number": number, "count": 3})
        assert code not in advice
        tested += [case.name for case, split in found.cases_used if split == "test"]
    assert sorted(tested) == [f"p{number}" for number in range(9)]


def as_ct(scan, mask):
    return np.where(np.indices(scan.shape)[0] < 14, scan.astype(np.int16) - 60, -1000).astype(np.int16), mask


def with_unnamed_values(scan, mask):
    return scan, 100 * mask + 200 * np.roll(mask, 10, axis=0)


@pytest.mark.parametrize(
    ("change", "ending", "code", "key"),
    [(as_ct, "nii", "CtNotDeclared", "channel_names"), (with_unnamed_values, "png", "LabelsAssumed", "labels")],
)
def test_the_line_of_a_warning_ends_it(tmp_path, change, ending, code, key):
    write(tmp_path / "dataset.json", {"channel_names": {"0": "venous"}})
    for number in range(6):
        scan, mask = change(*scan_and_mask(number, 3 if ending == "nii" else 2))
        write(tmp_path / f"images/p{number}.{ending}", scan)
        write(tmp_path / f"masks/p{number}.{ending}", mask)

    paste(tmp_path, check(tmp_path)[1][code], key)

    found, advice = check(tmp_path)
    assert code not in advice
    assert len(found.cases_used) == 6


def test_the_line_for_a_mask_on_a_coarser_grid_makes_it_usable(tmp_path):
    root = write_pairs(tmp_path, *VOLUMES)
    write(root / "masks/p0.nii", scan_and_mask(0, 3)[1][::2], GRID @ np.diag([2, 1, 1, 1]))

    paste(root, check(root)[1]["AffineMismatch"].replace("CHANNEL", "image"), "resampleTo")

    assert len(check(root)[0].cases_used) == 6


@pytest.mark.parametrize(("lost", "named"), [(2, [("p0", "p1")]), (6, [])])
def test_the_check_names_headers_without_geometry_if_others_have_one(tmp_path, lost, named):
    root = write_pairs(tmp_path, *VOLUMES)
    for number in range(lost):
        for path, values in zip(VOLUMES, scan_and_mask(number, 3), strict=True):
            write(root / path.format(number), values, np.eye(4))
    assert [each.cases for each in check(root)[0].notices if each.code == "GeometryMissing"] == named
