"""Scans to predict follow the dataset.json that an evaluation of their folder would follow."""

import json

import pytest
from PIL import Image
from tests.unit.imaging.datasets.found import find_cases

from fedward_imaging.datasets.inputs import find_scans
from fedward_protocol.reasons import RefusedError

MODEL = ("ct", "pet")
PET_FIRST = {"channel_names": ["PET", "CT"], "resampleTo": "PET"}


def write_scan(folder, name="case"):
    folder.mkdir(parents=True)
    for number in range(2):
        Image.linear_gradient("L").save(folder / f"{name}_{number:04}.png")


def describe(folder, description):
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "dataset.json").write_text(json.dumps(description))


def pet_files(inputs):
    return [scan.images["pet"].path.name for scan in find_scans(inputs, MODEL)]


@pytest.mark.parametrize(
    ("described", "given"),
    [
        ("east", ["east"]),
        ("east", ["."]),
        ("east", ["east/test/images"]),
        ("east", ["east/test/images/case_0000.png", "east/test/images/case_0001.png"]),
        ("east/meta", ["east"]),
    ],
)
def test_a_description_numbers_the_channels_and_gives_the_grid_at_any_depth(tmp_path, described, given):
    write_scan(tmp_path / "east/test/images")
    describe(tmp_path / described, PET_FIRST)

    (scan,) = find_scans([tmp_path / each for each in given], MODEL)

    assert scan.images["pet"].path.name == "case_0000.png"
    assert scan.grid_channel == "pet"


def test_a_description_beside_a_linked_folder_counts(tmp_path):
    write_scan(tmp_path / "storage/images")
    describe(tmp_path / "east", PET_FIRST)
    (tmp_path / "east/images").symlink_to(tmp_path / "storage/images")

    assert pet_files([tmp_path / "east/images"]) == ["case_0000.png"]


def test_each_dataset_of_an_input_follows_only_its_own_description(tmp_path):
    for site in ("east", "north", "west"):
        write_scan(tmp_path / site / "test/images", site)
    describe(tmp_path / "east", PET_FIRST)
    describe(tmp_path / "north", {"channel_names": ["CT", "PET"]})

    assert pet_files([tmp_path]) == ["east_0000.png", "north_0001.png", "west_0001.png"]


def test_a_pattern_of_paths_is_followed_below_the_input_too(tmp_path):
    write_scan(tmp_path / "west", "west")
    for channel in MODEL:
        (tmp_path / "east" / channel).mkdir(parents=True)
        Image.linear_gradient("L").save(tmp_path / "east" / channel / "a.png")
    describe(tmp_path / "east", PET_FIRST | {"scanPath": "{channel}/{case}.png"})

    assert pet_files([tmp_path]) == ["a.png", "west_0001.png"]


def test_several_channels_of_which_the_model_has_none_are_refused(tmp_path):
    write_scan(tmp_path / "test/images")
    describe(tmp_path, {"channel_names": ["Tracer", "Anatomy"]})

    with pytest.raises(RefusedError, match="tracer, anatomy, but the model reads ct, pet"):
        find_scans([tmp_path], MODEL)


def write_cases(images, masks):
    for folder in (images, masks):
        folder.mkdir(parents=True)
    for case in range(3):
        for number in range(2):
            Image.linear_gradient("L").save(images / f"case{case}_{number:04}.png")
        Image.linear_gradient("L").point(lambda value: value // 100).save(masks / f"case{case}.png")


CT_FIRST = {"channel_names": ["CT", "PET"], "labels": {"background": 0, "liver": 1, "kidney": 2}}


def unapplied(folder):
    return [notice.hint for notice in folder.notices if notice.code == "FieldsNotApplied"]


@pytest.mark.parametrize("below", ["", "test", "2024/test"])
def test_training_and_prediction_both_follow_the_nearer_of_two_descriptions(tmp_path, below):
    write_cases(tmp_path / "east" / below / "images", tmp_path / "east" / below / "masks")
    describe(tmp_path, CT_FIRST)
    describe(tmp_path / "east", CT_FIRST | {"channel_names": ["PET", "CT"]})

    folder = find_cases(tmp_path)

    assert [case.images["pet"].path.name for case in folder.cases] == [f"case{each}_0000.png" for each in range(3)]
    assert pet_files([tmp_path]) == [f"case{each}_0000.png" for each in range(3)]
    assert unapplied(folder) == []


@pytest.mark.parametrize(
    ("inner", "fields", "is_warned"),
    [
        ("imagesTr", {"channel_names": ["PET", "CT"]}, True),
        ("labelsTr", {"labels": {"background": 0, "kidney": 1, "liver": 2}}, True),
        ("labelsTr", {"labels": {"background": 0, "Liver": 1}}, False),
        ("imagesTr", {}, False),
        ("backup", {"channel_names": ["PET", "CT"]}, False),
    ],
)
def test_a_nearer_description_that_training_reads_against_gets_a_warning(tmp_path, inner, fields, is_warned):
    write_cases(tmp_path / "imagesTr", tmp_path / "labelsTr")
    describe(tmp_path, CT_FIRST)
    describe(tmp_path / inner, CT_FIRST | fields)

    assert unapplied(find_cases(tmp_path)) == ([f"{inner}/dataset.json"] if is_warned else [])
