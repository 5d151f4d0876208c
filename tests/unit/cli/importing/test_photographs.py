"""Photographs, such as of the fundus or the skin, and the screenshots that resemble them."""

import csv
import json

import nibabel
import numpy as np
import pytest
from hack.dicom_files import save, write_seg, write_series
from pydicom import uid
from tests.photographs import PHOTOGRAPH, write_photograph

from fedward_import.dicom.headers import read_header
from fedward_import.dicom.series import group_series

OTHER = PHOTOGRAPH[::-1].copy()
GREY = PHOTOGRAPH[..., 0].copy()
CAPTURE = {"SOPClassUID": uid.SecondaryCaptureImageStorage}
VOLUME = np.arange(6 * 5 * 4).reshape(6, 5, 4)


def in_colour(conditions):
    return f"channels: {{red: {conditions}, green: {conditions}, blue: {conditions}}}"


def imported(out, folder="imagesTs"):
    """Return each case's pixels as (rows, columns, channels)."""
    firsts = sorted(out.glob(f"{folder}/*_0000.nii.gz"))
    cases = [sorted(path.parent.glob(path.name.replace("_0000.", "_*."))) for path in firsts]
    return [np.dstack([nibabel.load(path).get_fdata()[:, :, 0].T for path in files]) for files in cases]


def channels_of(out):
    return list(json.loads((out / "dataset.json").read_text())["channel_names"].values())


@pytest.mark.parametrize("modality", ["OP", "XC", "DMS", "ES", "GM"])
def test_each_photograph_of_a_series_is_a_case_in_colour(run, source, out, modality):
    write_photograph(source / "right", modality=modality)
    write_photograph(source / "left", OTHER, modality)
    assert "note (2): photographs can show the patient's name as burnt-in text" in run()
    assert channels_of(out) == ["red", "green", "blue"]
    assert sorted(case.tolist() for case in imported(out)) == sorted([PHOTOGRAPH.tolist(), OTHER.tolist()])


def test_the_drafted_rules_give_what_the_default_gives(command, run, source, out):
    write_photograph(source / "photo", modality="DMS")
    run()
    draft, _ = command("data", "import", source, "--dry-run")
    assert "1 unchanged" in run(rules=draft)


def test_photographs_get_their_diagnoses_and_pass_the_check(command, run, source, out, tmp_path):
    for number in range(4):
        pixels = np.random.default_rng(number).integers(0, 256, (32, 48, 3), np.uint8)
        write_photograph(source / str(number), pixels, PatientID=f"P{number}", StudyInstanceUID=f"1.{number}")
    (tmp_path / "table.csv").write_text("patient_id,diagnosis\nP0,glaucoma\nP1,glaucoma\nP2,normal\nP3,normal\n")
    run("--labels", tmp_path / "table.csv", "--target", "diagnosis")
    rows = csv.DictReader((out / "labels.csv").read_text(encoding="utf-8-sig").splitlines())
    assert sorted(row["diagnosis"] for row in rows) == ["glaucoma", "glaucoma", "normal", "normal"]
    assert "glaucoma (2)" in "".join(command("data", "check", out, "--target", "diagnosis"))


def test_a_segmentation_labels_only_its_own_photograph(run, source, out):
    disc = np.zeros((48, 32), bool)
    disc[5:9, 6:20] = True
    write_seg(source / "seg", [write_photograph(source / "drawn", modality="XC")], {"Lesion": disc})
    write_photograph(source / "other", OTHER, "XC")
    run()
    assert np.array_equal(imported(out, "imagesTr"), [PHOTOGRAPH])
    assert np.array_equal(nibabel.load(*out.glob("labelsTr/*")).get_fdata()[:, :, 0], disc)


@pytest.mark.parametrize(
    "attributes",
    [
        CAPTURE | {"ConversionType": "SD"},
        CAPTURE | {"ImageType": ["DERIVED", "SECONDARY", "SCREEN SAVE"]},
        CAPTURE | {"modality": "CT"},
        CAPTURE | {"modality": "DOC"},
        {"modality": "SM", "ImageType": ["ORIGINAL", "PRIMARY", "LABEL"]},
        {"NumberOfFrames": 2},
    ],
)
def test_no_rule_takes_screenshots_documents_slide_labels_or_videos(run, source, out, attributes):
    write_photograph(source / "photo")
    pixels = np.stack([OTHER, OTHER]) if "NumberOfFrames" in attributes else OTHER
    write_photograph(source / "other", pixels, SeriesInstanceUID="1.9", **attributes)
    assert "left out (1)" in run(rules=in_colour("{modality: [OP, CT, DOC, SM]}") + "\nuseCaptures: true")
    assert np.array_equal(imported(out), [PHOTOGRAPH])


@pytest.mark.parametrize("attributes", [CAPTURE | {"ConversionType": "WSD"}, {"modality": "OT"}, {"modality": ""}])
def test_a_capture_that_may_be_a_screenshot_is_imported_only_on_request(run, source, out, attributes):
    write_photograph(source / "photo", **attributes)
    assert "set useCaptures: true" in run(code=2)
    run(rules="useCaptures: true")
    assert np.array_equal(imported(out), [PHOTOGRAPH])


def test_a_workstations_capture_is_left_out_beside_the_cameras_own(run, source, out):
    write_photograph(source / "photo", ConversionType="DI", **CAPTURE)
    write_photograph(source / "report", OTHER, ConversionType="WSD", **CAPTURE)
    assert "left out (1): OP images that may be screenshots" in run()
    assert np.array_equal(imported(out), [PHOTOGRAPH])


def test_colours_that_name_the_modality_ot_take_its_captures(run, source, out):
    write_photograph(source / "photo", modality="OT")
    run(rules=in_colour("{modality: OT}"))
    assert np.array_equal(imported(out), [PHOTOGRAPH])


@pytest.mark.parametrize("rules", [None, "channels: {image: {}}"])
def test_photographs_of_the_face_do_not_join_or_displace_a_ct(run, source, out, rules):
    write_series(source, VOLUME)
    write_photograph(source / "face", modality="XC")
    write_photograph(source / "couch", OTHER, "XC")
    assert "left out (2)" in run(rules=rules)
    assert [nibabel.load(path).shape for path in out.glob("imagesTs/*")] == [VOLUME.shape]


def test_a_volume_of_the_modality_ot_gets_no_screenshot_and_loses_no_slice_unnoticed(run, source, out):
    slices = write_series(source, VOLUME, Modality="OT")
    write_photograph(source / "screenshot", modality="OT")
    run()
    assert [nibabel.load(path).shape for path in out.glob("imagesTs/*")] == [VOLUME.shape]
    del slices[-1].ImagePositionPatient
    save(slices[-1])
    assert "a slice has no position" in run(code=1)


def test_angiograms_are_no_colour_photographs(run, source, out):
    write_photograph(source / "photo")
    write_photograph(source / "early", GREY)
    write_photograph(source / "late", GREY)
    assert "left out (2): greyscale OP images" in run()
    assert np.array_equal(imported(out), [PHOTOGRAPH])


def test_greyscale_photographs_alone_get_one_channel(run, source, out):
    write_photograph(source / "photo", GREY)
    run()
    assert channels_of(out) == ["OP"]
    assert np.array_equal(imported(out), [GREY[..., None]])


def test_a_rule_can_take_one_colour_of_the_last_photograph(run, source, out):
    write_photograph(source / "blurred", OTHER, AcquisitionTime="101500")
    write_photograph(source / "repeated", AcquisitionTime="101600")
    run(rules="channels: {green: {modality: OP, take: last}}")
    assert np.array_equal(imported(out), [PHOTOGRAPH[..., 1:2]])


@pytest.mark.parametrize("kept", [-100, 620])
def test_a_damaged_photograph_is_reported_and_spares_the_others_of_its_series(run, source, out, kept):
    write_photograph(source / "photo")
    write_photograph(source / "damaged", OTHER, ImageComments="x" * 200)
    (source / "damaged").write_bytes((source / "damaged").read_bytes()[:kept])
    assert "problem (1): a file is cut short" in run(code=1)
    assert np.array_equal(imported(out), [PHOTOGRAPH])


@pytest.mark.parametrize("conditions", ["{}", "{description: neck}", "{modality: '*'}"])
def test_a_photograph_does_not_join_ultrasound_in_colour_unless_its_modality_is_named(run, source, out, conditions):
    doppler = {"SOPClassUID": uid.UltrasoundImageStorage, "SeriesInstanceUID": "1.9"}
    write_photograph(source / "doppler", modality="US", SeriesDescription="neck", **doppler)
    write_photograph(source / "face", OTHER, "XC", SeriesDescription="neck")
    assert "left out (1): photographs; to take them, set modality: 'XC'" in run(rules=in_colour(conditions))
    assert np.array_equal(imported(out), [PHOTOGRAPH])


def test_a_screenshot_within_a_ct_series_stays_one_of_its_files(source):
    # Earlier releases have counted it, and a later import takes a series with fewer files for an incomplete one.
    slices = write_series(source, VOLUME)
    write_photograph(source / "screenshot", modality="OT", SeriesInstanceUID=slices[0].SeriesInstanceUID)
    [series] = group_series(map(read_header, source.iterdir()))
    assert len(series.headers) == len(slices) + 1


@pytest.mark.parametrize(("modality", "advice"), [("ES", "as single images"), ("OT", "convert them to NIfTI")])
def test_only_the_frames_of_a_camera_are_called_a_video(run, source, modality, advice):
    image = write_photograph(source / "frames", GREY, modality)
    image.set_pixel_data(np.stack([GREY, GREY]), "MONOCHROME2", 8)
    save(image)
    assert advice in run(code=2)
