"""`fedward data check` and `fedward data split`."""

import base64
import io
import json
import re
from functools import partial

import nrrd
import numpy as np
import pytest
import SimpleITK
from PIL import Image
from tests.unit.cli.invoking import data
from tests.unit.imaging.datasets.found import find_cases
from tests.unit.imaging.survey.sites import NAMES, brats, ct, describe, liver, masks, save, site

from fedward_cli.data.split import split_dataset
from fedward_cli.errors import InputError
from fedward_imaging.datasets.checking import read_case
from fedward_imaging.survey import survey


def test_problems_fail_the_check_and_warnings_only_a_strict_one(tmp_path):
    north = site(tmp_path / "north")
    south = site(tmp_path / "south", labels={"liver": [1, 2], "tumour": 2})
    assert data("check", north, "--strict").exit_code == 0
    assert data("check", north, south).exit_code == 0
    assert data("check", north, south, "--strict").exit_code == 1
    (south / "labelsTr/case_1.nii.gz").unlink()
    (tmp_path / "empty").mkdir()
    result = data("check", north, south, tmp_path / "empty", "--json")
    document = json.loads(result.stdout)
    problems = [[(each["code"], each["cases"]) for each in found["problems"]] for found in document["datasets"]]
    assert result.exit_code == 1
    assert problems == [[], [("LabelMissing", ["case_1"])], [("DatasetEmpty", [])]]
    assert [each["code"] for each in document["differences"]] == ["OverlapDiffers"]


def test_problems_of_one_kind_do_not_fill_the_screen(tmp_path):
    for cut, path in enumerate(site(tmp_path).glob("labelsTr/*"), 1):
        save(path, liver()[cut:])
    assert "AffineMismatch: 2 more" in data("check", tmp_path).stdout


def test_many_labels_and_odd_names_are_shown_safely(tmp_path):
    labels = {f"organ_{value}": value for value in range(1, 118)}
    root = site(
        site(tmp_path / "north", spacing=(1, 1, 2)),
        ["<b>\x1b[2J"],
        spacing=(1, 1, 2),
        change=lambda image: image + 1024,
        labels=labels,
    )
    lines = data("check", root, "--html", tmp_path / "page.html", "--html-cases", 1).stdout.splitlines()
    assert len(lines) < 60
    assert all(len(line) <= 100 and line.isprintable() for line in lines[1:])
    assert any(r"<b>\x1b[2J" in line for line in lines)
    assert r"<h3>&lt;b&gt;\x1b[2J" in (tmp_path / "page.html").read_text()


def test_the_page_outlines_a_label_at_the_patients_right_front_in_the_top_left(tmp_path):
    mask = 0 * liver()
    mask[12:, 8:, 3] = 1
    data("check", site(tmp_path / "north", NAMES[:1], mask), "--html", tmp_path / "page.html")
    axial, _, _ = re.findall(r'src="data:image/jpeg;base64,(.*?)"', (tmp_path / "page.html").read_text())
    pixels = np.array(Image.open(io.BytesIO(base64.b64decode(axial))))
    coloured = np.argwhere(np.ptp(pixels, axis=2) > 128)
    assert (coloured.min(axis=0).tolist(), coloured.max(axis=0).tolist()) == ([0, 0], [159, 79])


def entries(names, folder=".", suffix=""):
    return [{"image": f"{folder}/imagesTr/{n}{suffix}.nii.gz", "label": f"{folder}/labelsTr/{n}.nii.gz"} for n in names]


def elsewhere(root):
    site(root.parent / "archive")
    root.mkdir()
    site(root, [], training=entries(NAMES, "../archive", "_0000"))


def named_files(root):
    site(root, dataset={n: {"images": [f"imagesTr/{n}_0000.nii.gz"], "label": f"labelsTr/{n}.nii.gz"} for n in NAMES})


def other_format(ending, root):
    for name in NAMES:
        image, mask = ct(name, liver()), liver()
        if ending == ".png":
            image, mask = image[..., 7:10].clip(0).astype(np.uint8), mask[..., 8]
        for path, values in (
            (root / f"imagesTr/{name}_0000{ending}", image),
            (root / f"labelsTr/{name}{ending}", mask),
        ):
            path.parent.mkdir(parents=True, exist_ok=True)
            SimpleITK.WriteImage(SimpleITK.GetImageFromArray(values, isVector=values.shape[-1] == 3), path)
    site(root, [], file_ending=ending)


def segments(root):
    root.mkdir()
    for name in NAMES:
        header = {"Segment0_Name": "liver", "Segment0_LabelValue": "1", "Segment0_Layer": "0"}
        nrrd.write(str(root / f"{name}.nrrd"), ct(name, liver()))
        nrrd.write(str(root / f"{name}.seg.nrrd"), liver(1), header)


def rare_mask(root):
    describe(masks(root), missingMasks="empty")
    save(root / "case_0/segmentations/aorta.nii.gz", (liver() == 0).astype(np.uint8))


def contents(root, layout="auto"):
    """List what training would read."""
    folder = find_cases(root, layout)
    found = []
    for case in folder.cases:
        scan = read_case(folder, case, folder.channels)
        sizes = [np.isin(scan.labels, list(scan.legend[name])).sum() for name in folder.label_values]
        found.append((hash(scan.image.tobytes()), folder.channels, folder.label_values, sizes))
    return sorted(found)


def files(root):
    return {path: path.read_bytes() for path in root.rglob("*") if path.is_file()}


@pytest.mark.parametrize(
    "write",
    [
        site,
        masks,
        rare_mask,
        segments,
        brats,
        elsewhere,
        named_files,
        *(partial(other_format, e) for e in (".png", ".mhd")),
    ],
)
def test_the_parts_together_are_read_like_the_source(tmp_path, write):
    source = tmp_path / "source"
    write(source)
    before = files(source)
    data("split", source, tmp_path / "out", "--sites", 2, "--test", 0.2)
    assert sorted(path.name for path in (tmp_path / "out").iterdir()) == ["north", "south", "test"]
    assert sorted(case for part in (tmp_path / "out").iterdir() for case in contents(part)) == contents(source)
    assert files(source) == before


def test_a_given_format_keeps_its_meaning(tmp_path):
    source = brats(tmp_path / "source", 4)
    split_dataset(source, tmp_path / "out", sites=1, layout="brats2021")
    assert contents(tmp_path / "out/north") == contents(source, "brats2021")


@pytest.mark.parametrize("is_declared", [True, False])
def test_patients_stay_together_and_declarations_carry_over(tmp_path, is_declared):
    names = [patient + visit for patient in "abcdefghij" for visit in "12"]
    source = site(tmp_path / "source", names, liver(1), undrawn=["tumour"], licence="CC BY", numTraining=20)
    (source / "LICENSE").write_text("terms")
    describe(source, patients={name: name[0] for name in names if is_declared})
    pattern = None if is_declared else "^(.)"
    result = split_dataset(source, tmp_path / "out", shares=[3, 1], test=0.2, patient_pattern=pattern)
    for part, patients in zip(result.parts.values(), (6, 2, 2), strict=True):
        found = survey(part.folder)
        document = json.loads((part.folder / "dataset.json").read_text())
        assert (found.statistics.patients, found.statistics.cases, found.notices) == (patients, 2 * patients, [])
        assert {case.name: case.patient for case, _ in found.cases_used} == {name: name[0] for name in part.cases}
        assert (document["licence"], (part.folder / "LICENSE").read_text()) == ("CC BY", "terms")


@pytest.mark.parametrize("form", ["lists", "split.json", "folds"])
def test_declared_validation_cases_stay_held_out(tmp_path, form):
    source = site(tmp_path / "source")
    if form == "lists":
        describe(source, training=entries(NAMES[:2]), validation=entries(NAMES[2:]))
    elif form == "folds":
        describe(source, validationFold=0)
        (source / "splits_final.json").write_text(json.dumps([{"train": NAMES[:2], "val": NAMES[2:]}]))
    else:
        (source / form).write_text(json.dumps({"training": NAMES[:2], "validation": NAMES[2:]}))
    for part in split_dataset(source, tmp_path / "out", sites=2).parts.values():
        sides = sorted((side, case.name in NAMES[2:]) for case, side in survey(part.folder).cases_used)
        assert sides == [("training", False), ("validation", True), ("validation", True)]


def test_the_test_set_depends_on_the_seed_and_not_on_the_sites(tmp_path):
    split = partial(split_dataset, site(tmp_path / "source", "abcdefghij"), test=0.4)
    five = split(tmp_path / "five", shares=[100, 1, 1, 1, 1]).parts
    assert list(five) == ["north", "south", "east", "west", "site-5", "test"]
    assert split(tmp_path / "one", sites=1).parts["test"].cases == five["test"].cases
    assert split(tmp_path / "other", seed=1).parts["test"].cases != five["test"].cases


def test_a_damaged_case_is_left_out_and_named(tmp_path):
    source = site(tmp_path / "source")
    (source / "labelsTr/case_3.nii.gz").write_bytes(b"")
    assert "1 case: case_3" in data("split", source, tmp_path / "out").stdout
    assert len(list(tmp_path.glob("out/*/labelsTr/*"))) == 5


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("split source source/out", "inside the dataset"),
        ("split source .", "nothing is overwritten"),
        ("split source out --sites 7", "there are 6"),
        ("split source out --sites 3 --shares 1,2", "2 numbers for 3 sites"),
        ("split source out --shares 1,nan", "above 0"),
        ("split source out --shares 1:2", "such as 8,4,2,1"),
        ("split source out --test 20", "below 1"),
        ("split source out --patient-pattern (", "not a valid regular expression"),
        ("split source out --patient-pattern ^(P)", "matches no case"),
        ("check source --format dicom", "--format"),
        ("check source --html source/dataset.json", "ends in .html"),
        ("check absent", "no such folder"),
    ],
)
def test_bad_input_is_refused_and_nothing_is_written(tmp_path, monkeypatch, command, message):
    monkeypatch.chdir(tmp_path)
    before = files(site(tmp_path / "source"))
    with pytest.raises(InputError, match=message):
        data(*command.split())
    assert files(tmp_path) == before
