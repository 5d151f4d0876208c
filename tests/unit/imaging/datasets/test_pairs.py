"""Scans beside masks are read without renaming, and masks are told from scans by their values."""

import numpy as np
import pytest
from PIL import Image
from tests.unit.imaging.datasets.found import find_any, find_cases, find_classified
from tests.unit.imaging.datasets.paired_files import NAMED_PAIRS, NUMBERS, drawing, lay_out, pairs_of, warnings_of
from tests.unit.imaging.datasets.sites import declare, sizes_of, write

from fedward_cli.data.split import split_dataset
from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.inputs import find_scans
from fedward_imaging.survey import survey
from fedward_protocol.reasons import RefusedError


@pytest.mark.parametrize(("scan", "mask"), NAMED_PAIRS)
def test_each_scan_gets_the_mask_that_is_named_after_it(tmp_path, scan, mask):
    lay_out(tmp_path, scan, mask)
    assert pairs_of(tmp_path) == {(scan.format(n=n, p=n // 2), mask.format(n=n, p=n // 2)) for n in NUMBERS}
    folder = find_cases(tmp_path)
    first = next(index for index, case in enumerate(folder.cases) if case.files[0] == tmp_path / scan.format(n=10, p=5))
    assert sizes_of(tmp_path, first) == {"foreground": 80 if ".nii" in scan else 40}


def test_the_files_of_a_scan_are_its_channels(tmp_path):
    lay_out(tmp_path, "s{n}/s{n}_flair.nii|s{n}/s{n}_adc.nii", "s{n}/s{n}_infarct.nii", range(10, 14), value=1)
    folder = find_cases(tmp_path)
    assert (folder.channels, [len(case.files) for case in folder.cases]) == (("t2f", "adc"), [3] * 4)


def test_folders_give_the_split_and_equal_names_stay_apart(tmp_path):
    lay_out(tmp_path, "train_x/{n}.png|valid_x/{n}.png|test_x/{n}.png", "train_y/{n}.png|valid_y/{n}.png")
    assert all(scan.replace("_x", "_y") == mask for scan, mask in pairs_of(tmp_path))
    found = survey(tmp_path)
    assert {(case.files[0].parent.name, side) for case, side in found.cases_used} == {
        ("train_x", "training"),
        ("valid_x", "validation"),
    }
    assert "12 files for testing, without labels" in found.account.line()


def test_folders_or_a_table_give_the_patients(tmp_path):
    assert survey(lay_out(tmp_path / "a", "H_{p}/H_{p}_{n}.tif", "H_{p}/H_{p}_{n}_m.tif")).patients == 6
    root = lay_out(tmp_path / "b", "x/{n}.png", "y/{n}.png")
    (root / "info.csv").write_text("file,patient\n" + "".join(f"{n}.png,P{n // 4}\n" for n in NUMBERS))
    assert survey(root).patients == 4


def test_a_scan_without_a_mask_and_a_mask_without_a_scan_are_named(tmp_path):
    lay_out(tmp_path, "x/{n}.png", "y/{n}.png")
    (tmp_path / "y/10.png").rename(tmp_path / "y/99.png")
    found = warnings_of(tmp_path)
    assert {code: each.cases for code, each in found.items()} == {"LabelMissing": ("10",), "FilesUnused": ("y/99.png",)}


@pytest.mark.parametrize(
    ("scans", "masks", "offered", "fields", "sizes"),
    [
        (
            "img/{n}_train.tif",
            "1st_manual/{n}_manual1.gif|fov/{n}_train_fov.gif",
            "1st_manual/{case}_manual1.gif",
            {"maskNames": "1st manual"},
            {"foreground": 40},
        ),
        (
            "cxr/{n}.png",
            "drawn/leftLung/{n}.png|drawn/rightLung/{n}.png",
            {"left": "drawn/leftLung/{case}.png", "right": "drawn/rightLung/{case}.png"},
            {"maskNames": {"left": "left", "right": "right"}},
            {"left": 40, "right": 40},
        ),
        ("{n}.png", "{n}_gt_1.png|{n}_gt_2.png", "{case}_gt_2.png", {"maskNames": "gt 2"}, {"foreground": 40}),
        ("raw/{n}.png|overlay/{n}.png", "y/{n}.png", "raw/{case}.png", {"scanNames": "raw"}, {"foreground": 40}),
    ],
)
def test_two_readings_stop_with_a_description_of_each_and_words_decide_too(
    tmp_path, scans, masks, offered, fields, sizes
):
    lay_out(tmp_path, scans, masks)
    with pytest.raises(RefusedError) as refused:
        find_any(tmp_path)
    [description] = [each.fields for each in refused.value.choices if offered in each.fields.values()]
    assert "{case}" not in refused.value.detail, "what leaves the site quotes no name"
    declare(tmp_path, **description)
    assert (sizes_of(tmp_path), sum(case.is_labelled for case in find_cases(tmp_path).cases)) == (sizes, 12)
    (tmp_path / "dataset.json").unlink()
    declare(tmp_path, **fields)
    assert sizes_of(tmp_path) == sizes


def test_a_numbered_further_mask_is_a_second_lesion(tmp_path):
    lay_out(tmp_path, "cyst ({n}).png", "cyst ({n})_mask.png")
    write(tmp_path / "cyst (10)_mask_1.png", drawing(6)[::-1] > 0)
    assert sizes_of(tmp_path) == {"foreground": 40 + 24}


def test_several_values_become_labels_with_a_warning_and_the_background_may_be_white(tmp_path):
    for number in NUMBERS:
        write(tmp_path / f"x/{number}.png")
        write(tmp_path / f"y/{number}.bmp", 255 - drawing(number, 127) - drawing(3, 128))
    assert {"LabelsAssumed", "LabelCoversMost"} <= warnings_of(
        tmp_path, selection=Selection(refuses_misreadings=False)
    ).keys()
    declare(tmp_path, labels={"background": 255, "rim": 128, "cup": 0})
    assert (sizes_of(tmp_path), warnings_of(tmp_path)) == ({"rim": 28, "cup": 12}, {})


@pytest.mark.parametrize(
    ("scan", "mask"),
    [
        ("{0}/pictures/{1}.png", "{0}/organ outlines/{1}.png"),
        ("{0}/e{1}.png", "{0}/e{1}_roi.png"),
        ("{0}/e{1}.png", "drawn/e{1}.png"),
    ],
)
def test_masks_are_no_cases_to_classify_or_predict(tmp_path, scan, mask):
    for number in NUMBERS:
        name = ("cyst", "solid")[number % 2]
        write(tmp_path / scan.format(name, number))
        write(tmp_path / mask.format(name, number), drawing(number if number > 11 else 0))
    cases = find_classified(tmp_path, {"kind": ()}).cases
    assert sorted(case.classes["kind"] for case in cases) == ["cyst"] * 6 + ["solid"] * 6
    assert len(find_scans([tmp_path], ["image"])) == 12


def test_masks_that_are_named_after_no_scan_get_a_warning(tmp_path):
    lay_out(tmp_path, "cyst/a{n}.png|solid/b{n}.png", "")
    write(tmp_path / "cyst/sketch.png", drawing(20))
    assert warnings_of(tmp_path, selection=Selection(targets={"kind": ()}))["MaskSuspected"].cases == ("sketch",)


def test_a_table_with_scans_that_lack_masks_is_classified_once_its_target_is_declared(tmp_path):
    lay_out(tmp_path, "images/{n}.png", "")
    lay_out(tmp_path, "images/{n}.png", "masks/{n}.png", range(10, 14))
    (tmp_path / "labels.csv").write_text("image,grade\n" + "".join(f"{n}.png,{n % 2}\n" for n in NUMBERS))
    assert find_any(tmp_path).has_masks
    declare(tmp_path, targets=["grade"])
    assert (find_any(tmp_path).targets, len(find_any(tmp_path).cases)) == (("grade",), 12)


@pytest.mark.parametrize(("size", "layout"), [((24, 32), "pairs"), ((12, 16), "folders")])
def test_folders_of_declared_classes_are_segmented_only_if_their_masks_fit(tmp_path, size, layout):
    for number in NUMBERS:
        write(tmp_path / "ab"[number % 2] / f"images/{number}.png")
        write(tmp_path / "ab"[number % 2] / f"masks/{number}.png", drawing(number)[: size[0], : size[1]])
    assert find_any(tmp_path).has_masks
    declare(tmp_path, targets=["class"])
    assert (find_any(tmp_path).format, len(find_any(tmp_path).cases)) == (layout, 12)


def test_the_parts_of_a_split_keep_masks_and_patients(tmp_path):
    source = lay_out(tmp_path / "all", "P{p}/{n}.png", "P{p}/{n}_roi.png")
    parts = split_dataset(source, tmp_path / "out", sites=2).parts.values()
    assert [(len(pairs_of(part.folder)), survey(part.folder).patients) for part in parts] == [(6, 3), (6, 3)]


def listed(root, mask):
    declare(root, channel_names={0: "photo"}, labels={"background": 0, "spot": 1})
    for number in NUMBERS:
        write(root / f"imagesTr/c{number}_0000.png")
        (root / "labelsTr").mkdir(exist_ok=True)
        mask(number).save(root / f"labelsTr/c{number}.png")
    return root


def paletted(indices, *colours):
    picture = Image.fromarray(indices.astype(np.uint8), "P")
    picture.putpalette([value for colour in colours for value in colour])
    return picture


@pytest.mark.parametrize(
    "mask",
    [
        lambda number: paletted(1 - drawing(number, 1), (0, 200, 0), (0, 0, 0)),
        lambda number: paletted(drawing(number, 1), (255, 255, 240), (0, 0, 0)),
        lambda number: Image.fromarray(drawing(number, 240) + np.arange(24 * 32, dtype=np.uint8).reshape(24, 32) % 9),
    ],
    ids=["green has index 0", "black on ivory", "almost black and white"],
)
def test_the_drawing_of_a_mask_is_its_label(tmp_path, mask):
    assert (sizes_of(listed(tmp_path, mask)), warnings_of(tmp_path)) == ({"spot": 40}, {})


@pytest.mark.parametrize("odd", [255 - drawing(15), np.pad(np.full((20, 28), 255, np.uint8), 2)])
def test_a_label_that_covers_most_of_one_picture_is_suspect(tmp_path, odd):
    listed(tmp_path, lambda number: Image.fromarray(odd if number == 15 else drawing(number)))
    assert [(each.code, each.cases) for each in survey(tmp_path).notices] == [("LabelCoversMost", ("c15",))]


def test_a_label_that_is_large_in_every_picture_is_not_suspect(tmp_path):
    listed(tmp_path, lambda _: Image.fromarray(np.pad(np.full((20, 28), 255, np.uint8), 2)))
    assert survey(tmp_path).notices == []


def in_folders(root, folders):
    """Write two scans with their masks into each folder."""
    for position, folder in enumerate(folders):
        lay_out(root, f"{folder}/{{n}}{position:02}.png", f"{folder}/{{n}}{position:02}_roi.png", (10, 11))
    return root


def test_the_studies_of_a_dozen_patients_stay_together(tmp_path):
    in_folders(tmp_path, [f"P{n // 2}/{20200101 + n}" for n in range(24)])
    assert len({case.patient for case in find_cases(tmp_path).cases}) == 12


@pytest.mark.parametrize(
    ("folders", "patients"),
    [([f"P{n // 2}/{20200101 + n}" for n in range(8)], 4), (["ash", "elm", "fir", "oak", "pine", "yew"], 6)],
)
def test_folders_that_may_be_patients_are_not_parted_silently(tmp_path, folders, patients):
    in_folders(tmp_path, folders)
    assert [each.hint for each in survey(tmp_path).notices if each.hint] == ['"patientFolder": 1']
    declare(tmp_path, patientFolder=1)
    assert (survey(tmp_path).patients, find_cases(tmp_path).notices) == (patients, ())


def test_a_table_for_each_side_gives_split_and_patients(tmp_path):
    lay_out(tmp_path, "x/{n}.png", "y/{n}.png")
    for name, numbers in (("train", range(10, 18)), ("val", range(18, 22))):
        (tmp_path / f"{name}.csv").write_text("file,patient\n" + "".join(f"{n}.png,P{n // 2}\n" for n in numbers))
    cases = find_cases(tmp_path).cases
    assert {case.patient for case in cases if case.split == "validation"} == {"P9", "P10"}
    assert len({case.patient for case in cases}) == 6


@pytest.mark.parametrize(
    ("name", "text", "code"),
    [
        ("Meier.csv", "file,patient\n10.png,A\n11.png,A\n10.png,B\n", "PatientUnknown"),
        ("Meier.csv", "file,patient,note\n10.png,A,small, round\n11.png,A,\n", "PatientUnknown"),
        ("Meier.csv", "file,split\n10.png,0\n11.png,1\n", "SplitNotApplied"),
        ("test_notes.txt", "Drawn by two readers.\n", None),
    ],
)
def test_patients_or_a_split_that_are_not_followed_get_a_warning(tmp_path, name, text, code):
    lay_out(tmp_path, "x/{n}.png", "y/{n}.png")
    (tmp_path / "lists").mkdir()
    (tmp_path / name).write_text(text)
    notices = find_cases(tmp_path).notices
    assert [each.code for each in notices] == ([code] if code else [])
    assert not any("Meier" in each.message + each.remedy for each in notices)
